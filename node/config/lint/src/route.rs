//! The matching conditions of an HTTP route, parsed so that two routes can be compared.

use crate::values::{list, texts};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{cmp::Ordering, collections::BTreeMap};
use troop_entities::MatchFields;
use troop_router::{Endpoint, RouteFields, RoutePart};
use troop_schema::{Flavor, handshake_protocol, managed};

const FIELDS: &str = "hosts paths methods headers snis sources destinations listeners regex_priority match expression priority";

pub(crate) struct Parsed {
    fields: Value,
    /// One list for each path or rule of the route, with one part for each host.
    pub(crate) parts: Vec<Vec<RoutePart>>,
}

impl Parsed {
    /// Parses the matching conditions of an HTTP route. Returns `None` for a stream route.
    pub(crate) fn of(route: &Value, flavor: Flavor) -> Option<Self> {
        let has = |names: [&str; 2]| {
            texts(&route["protocols"])
                .any(|route_protocol| names.contains(&handshake_protocol(route_protocol)))
        };
        let has_tls = has(["https", "grpcs"]);
        if !has_tls && !has(["http", "grpc"]) {
            return None;
        }
        let set = FIELDS.split(' ').filter(|name| !route[*name].is_null());
        let mut fields = Value::Object(set.map(|name| (name.to_owned(), route[name].clone())).collect());
        if texts(&route["protocols"])
            .all(|route_protocol| handshake_protocol(route_protocol) != route_protocol)
        {
            let mut headers = route["headers"].as_object().cloned().unwrap_or_default();
            headers.retain(|name, _| !name.eq_ignore_ascii_case("upgrade"));
            headers.insert("upgrade".to_owned(), json!(["websocket"]));
            fields["headers"] = Value::Object(headers);
        }
        let is_managed = route
            .as_object()
            .is_some_and(|route| managed::is_managed("routes", route));
        if is_managed && route["listeners"].is_null() && route["match"].is_object() {
            fields["match"]["is_ingress"] = json!(true);
        }
        // Kong: only with the `expressions` router flavor does a route's protocol affect matching.
        if flavor == Flavor::Expressions && route["match"].is_null() && !has_tls {
            fields["plain"] = json!(true);
        }
        Parsed::of_fields(fields, flavor)
    }

    fn of_fields(fields: Value, flavor: Flavor) -> Option<Parsed> {
        let owned = |name: &str| texts(&fields[name]).map(str::to_owned).collect::<Vec<_>>();
        // The priority of a route depends only on whether it has sources and destinations, and not on their values.
        let endpoints = |name: &str| {
            vec![
                Endpoint {
                    net: None,
                    port: None
                };
                list(&fields[name]).len()
            ]
        };
        let headers = BTreeMap::<String, Vec<String>>::deserialize(&fields["headers"]).unwrap_or_default();
        let headers: Vec<_> = headers.into_iter().collect();
        let matching = Option::<MatchFields>::deserialize(&fields["match"]).ok()?;
        let route = RouteFields {
            methods: &owned("methods"),
            hosts: &owned("hosts"),
            paths: &owned("paths"),
            headers: &headers,
            snis: &owned("snis"),
            regex_priority: fields["regex_priority"].as_i64().unwrap_or(0),
            sources: &endpoints("sources"),
            destinations: &endpoints("destinations"),
            flavor,
            ..RouteFields::default()
        };
        let parts = RoutePart::all(route, matching.as_ref()).ok()?;
        Some(Parsed { fields, parts })
    }
}

/// Returns a text that is equal for stream routes with the same conditions.
pub(crate) fn stream_key(route: &Value) -> Box<str> {
    let fields = FIELDS
        .split(' ')
        .chain(["protocols"])
        .map(|name| route[name].clone());
    Value::Array(fields.collect()).to_string().into()
}

impl Parsed {
    /// Returns the methods of the path or rule at index `at`. The list is empty if every method matches.
    pub(crate) fn methods(&self, at: usize) -> &[Value] {
        let rule = self.fields["match"]["rules"].get(at);
        list(&rule.unwrap_or(&self.fields)["methods"])
    }

    /// Whether every request of `other` meets the conditions of this route, apart from host, path and method.
    pub(crate) fn admits(&self, other: &Parsed) -> bool {
        let (ours, theirs) = (&self.fields, &other.fields);
        let mut headers = ours["headers"].as_object().into_iter().flatten();
        ours["expression"] == theirs["expression"]
            && (ours["plain"].is_null() || ours["plain"] == theirs["plain"])
            && (ours["listeners"] == theirs["listeners"]
                || includes(&ours["listeners"], &theirs["listeners"]))
            && headers.all(|(name, values)| includes(values, &theirs["headers"][name]))
            && ["snis", "sources", "destinations"]
                .into_iter()
                .all(|name| list(&ours[name]).is_empty() || includes(&ours[name], &theirs[name]))
    }

    /// Returns how this route ranks against `part` of the route `other` if it matches all of that part's requests, like
    /// [`RoutePart::takes`]. The caller must have checked `admits` first. A `method` of `None` stands for all methods.
    pub(crate) fn takes(&self, other: &Parsed, part: &RoutePart, method: Option<&Value>) -> Option<Ordering> {
        if self.fields["expression"].is_string() {
            let priority = |route: &Parsed| route.fields["priority"].as_u64().unwrap_or(0);
            return Some(priority(self).cmp(&priority(other))).filter(|order| order.is_ge());
        }
        let methods = list(&self.fields["methods"]);
        if !methods.is_empty() && method.is_none_or(|method| !methods.contains(method)) {
            return None;
        }
        self.parts
            .iter()
            .flatten()
            .filter_map(|our_part| our_part.takes(part))
            .max()
    }
}

fn includes(all: &Value, some: &Value) -> bool {
    !list(some).is_empty() && list(some).iter().all(|one| list(all).contains(one))
}

/// Returns whether a route's `methods` include OPTIONS, or `None` if the route matches every method.
pub(crate) fn lists_options(route: &Value) -> Option<bool> {
    let rules = match list(&route["match"]["rules"]) {
        [] => std::slice::from_ref(route),
        rules => rules,
    };
    let mut methods = rules.iter().map(|rule| list(&rule["methods"]));
    methods.try_fold(false, |has, rule_methods| {
        (!rule_methods.is_empty()).then(|| has || rule_methods.iter().any(|one| one == "OPTIONS"))
    })
}
