//! The matching conditions of an HTTP route, parsed so that two routes can be compared.

use serde_json::json;
use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};
use troop_entities::RouteRecord;
use troop_router::RoutePart;
use troop_schema::{Flavor, handshake_protocol};

pub(crate) struct Parsed {
    route: Arc<RouteRecord>,
    headers: BTreeMap<String, Vec<String>>,
    /// Whether the route matches only plaintext requests.
    is_plain: bool,
    /// One list for each path or rule of the route, with one part for each host.
    pub(crate) parts: Vec<Vec<RoutePart>>,
}

impl Parsed {
    /// Parses the matching conditions of an HTTP route. Returns `None` for a stream route.
    pub(crate) fn of(route: &Arc<RouteRecord>, flavor: Flavor) -> Option<Self> {
        let has = |names: [&str; 2]| {
            let mut protocols = route.protocols.iter();
            protocols.any(|route_protocol| names.contains(&handshake_protocol(route_protocol)))
        };
        let has_tls = has(["https", "grpcs"]);
        if !has_tls && !has(["http", "grpc"]) {
            return None;
        }
        Some(Parsed {
            parts: RoutePart::of_route(route, flavor).ok()?,
            route: Arc::clone(route),
            headers: route.matched_headers(),
            // Kong: only with the `expressions` router flavor does a route's protocol affect matching.
            is_plain: flavor == Flavor::Expressions && route.r#match.is_none() && !has_tls,
        })
    }

    /// Returns the methods of the path or rule at index `at`. The list is empty if every method matches.
    pub(crate) fn methods(&self, at: usize) -> Vec<&str> {
        methods(&self.route, at)
    }

    /// Whether every request of `other` meets the conditions of this route, apart from host, path and method.
    pub(crate) fn admits(&self, other: &Parsed) -> bool {
        let (ours, theirs) = (&self.route, &other.route);
        let has_header = |(name, values): (&String, &Vec<String>)| {
            other.headers.get(name).is_some_and(|some| includes(values, some))
        };
        ours.expression == theirs.expression
            && (!self.is_plain || other.is_plain)
            && (ours.listeners == theirs.listeners
                || includes(list(&ours.listeners), list(&theirs.listeners)))
            && self.headers.iter().all(has_header)
            && allows(&ours.snis, &theirs.snis)
            && allows(&ours.sources, &theirs.sources)
            && allows(&ours.destinations, &theirs.destinations)
    }

    /// Returns how this route ranks against `part` of the route `other` if it matches all of that part's requests, like
    /// [`RoutePart::takes`]. The caller must have checked `admits` first. A `method` of `None` stands for all methods.
    pub(crate) fn takes(&self, other: &Parsed, part: &RoutePart, method: Option<&str>) -> Option<Ordering> {
        if self.route.expression.is_some() {
            let priority = |parsed: &Parsed| parsed.route.priority.unwrap_or(0);
            return Some(priority(self).cmp(&priority(other))).filter(|order| order.is_ge());
        }
        let methods = list(&self.route.methods);
        if !methods.is_empty() && method.is_none_or(|method| methods.iter().all(|listed| listed != method)) {
            return None;
        }
        self.parts
            .iter()
            .flatten()
            .filter_map(|our_part| our_part.takes(part))
            .max()
    }
}

/// Returns a text that is equal for stream routes with the same conditions.
pub(crate) fn stream_key(route: &RouteRecord) -> Box<str> {
    let connections = json!([
        route.protocols,
        route.listeners,
        route.snis,
        route.sources,
        route.destinations
    ]);
    let order = json!([
        route.regex_priority,
        route.r#match,
        route.expression,
        route.priority
    ]);
    format!("{connections}{order}").into()
}

fn list<T>(field: &Option<Vec<T>>) -> &[T] {
    field.as_deref().unwrap_or_default()
}

fn includes<T: PartialEq>(all: &[T], some: &[T]) -> bool {
    !some.is_empty() && some.iter().all(|one| all.contains(one))
}

/// Returns whether the condition `ours` holds wherever `theirs` does. An empty condition always holds.
fn allows<T: PartialEq>(ours: &Option<Vec<T>>, theirs: &Option<Vec<T>>) -> bool {
    list(ours).is_empty() || includes(list(ours), list(theirs))
}

fn methods(route: &RouteRecord, at: usize) -> Vec<&str> {
    match route.rules().get(at) {
        Some(rule) => list(&rule.methods).iter().map(|method| &**method).collect(),
        None => list(&route.methods).iter().map(String::as_str).collect(),
    }
}

/// Returns whether a route's `methods` include OPTIONS, or `None` if the route matches every method.
pub(crate) fn lists_options(route: &RouteRecord) -> Option<bool> {
    let mut of_rules = (0..route.rules().len().max(1)).map(|at| methods(route, at));
    of_rules.try_fold(false, |has, methods| {
        (!methods.is_empty()).then(|| has || methods.contains(&"OPTIONS"))
    })
}
