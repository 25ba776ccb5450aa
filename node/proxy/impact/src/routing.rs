//! Determines which route a sampled request matches before and after a change. A route condition on a value that was
//! not sampled may be true or false. The route that the request actually matched resolves some of these conditions, and
//! every combination of the rest is considered.

use crate::{sample::SampledRequest, side::Side};
use std::collections::{HashMap, HashSet};
use troop_router::{PartialRequest, PossibleRoute};

/// The maximum number of candidate routes that depend on unsampled values. With more candidates, their combinations are
/// not enumerated and the request is reported as undecided.
const UNCERTAIN_ROUTES_MAX: usize = 16;

/// The router of one configuration.
pub trait Routing: Send {
    /// Returns the routes that a partially known request could match. See [`troop_router::Router::possible_routes`].
    fn possible_routes(&self, request: &PartialRequest<'_>) -> Vec<PossibleRoute>;

    fn forwarding(&self, found: &PossibleRoute, request: &SampledRequest) -> Forwarding;
}

/// What a route does with a request that matches it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forwarding {
    pub accepts_protocol: bool,
    /// The path that the service gets, if it is known.
    pub path: Option<String>,
}

/// The routes that a request matches before and after the change. `None` means that no route matches, so the response
/// is 404.
pub(crate) type Transition = (Option<PossibleRoute>, Option<PossibleRoute>);

/// The possible routes of a request in one configuration.
pub(crate) struct Lookup<'a, 'r> {
    pub(crate) side: &'a Side<'r>,
    pub(crate) routes: Vec<PossibleRoute>,
}

/// Infers header values, which are not sampled, from the route that the request matched. A value is known if the
/// request sent the header once and the route accepts exactly one literal value for it.
pub(crate) fn implied_headers(request: &SampledRequest, side: &Side<'_>) -> Vec<(String, String)> {
    let route = request
        .route
        .filter(|route| side.is_unchanged("routes", *route, request.revision));
    let Some((route, sent)) = route
        .and_then(|route| side.model.route(route))
        .zip(request.header_names.as_ref())
    else {
        return Vec::new();
    };
    let implied = route.headers.iter().flatten().filter_map(|(name, values)| {
        let [value] = &values[..] else {
            return None;
        };
        let (name, value) = (name.to_ascii_lowercase().replace('_', "-"), value.as_str());
        let is_sent_once = sent.split(' ').filter(|sent_name| *sent_name == name).count() == 1;
        (is_sent_once && !value.starts_with("~*")).then(|| (name, value.to_owned()))
    });
    implied.collect()
}

/// Returns every possible pair of routes that the request could match before and after the change, or `None` if there
/// are too many combinations.
pub(crate) fn transitions(
    request: &SampledRequest,
    mut before: Lookup<'_, '_>,
    mut after: Lookup<'_, '_>,
) -> Option<Vec<Transition>> {
    if before.is_certain() && after.is_certain() {
        return Some(vec![(before.routes.pop(), after.routes.pop())]);
    }
    let known = before.known_conditions(request);
    before.settle(&known);
    after.settle(&known);
    let is_same = |(one, other): (&PossibleRoute, &PossibleRoute)| {
        one == other && before.conditions(one) == after.conditions(other)
    };
    if before.routes.len() == after.routes.len() && before.routes.iter().zip(&after.routes).all(is_same) {
        return Some(before.outcomes().map(|(_, route)| (route, route)).collect());
    }
    if before.routes.len().max(after.routes.len()) > UNCERTAIN_ROUTES_MAX {
        return None;
    }
    let mut transitions = Vec::new();
    for (skipped_before, old) in before.outcomes() {
        for (skipped_after, new) in after.outcomes() {
            let skipped = before
                .all_conditions(skipped_before)
                .chain(after.all_conditions(skipped_after));
            let false_ones: HashSet<u64> = skipped.collect();
            let true_ones = [
                old.and_then(|old| before.conditions(&old)),
                new.and_then(|new| after.conditions(&new)),
            ];
            if !true_ones.iter().flatten().any(|one| false_ones.contains(one)) {
                transitions.push((old, new));
            }
        }
    }
    Some(transitions)
}

impl Lookup<'_, '_> {
    fn is_certain(&self) -> bool {
        self.routes.iter().all(|route| route.is_certain)
    }

    /// Returns a hash of the conditions that decide whether `route` matches, or `None` if the route certainly matches.
    fn conditions(&self, route: &PossibleRoute) -> Option<u64> {
        self.side.model.route(route.route).filter(|_| !route.is_certain)?;
        Some(self.side.conditions(route.route))
    }

    /// Returns the condition hashes of the first `count` candidate routes.
    fn all_conditions(&self, count: usize) -> impl Iterator<Item = u64> {
        self.routes[..count]
            .iter()
            .filter_map(|route| self.conditions(route))
    }

    /// Returns each possible routing outcome: a route, or `None` for a 404. Each comes with the number of preceding
    /// candidate routes that must have failed to match.
    fn outcomes(&self) -> impl Iterator<Item = (usize, Option<PossibleRoute>)> {
        let may_miss = !self.routes.iter().any(|route| route.is_certain);
        let routes = self.routes.iter().copied().map(Some);
        routes.chain(may_miss.then_some(None)).enumerate()
    }

    /// Infers the truth of route conditions from how the request was actually routed: the matched route's conditions
    /// were true, and those of higher-priority routes were false. Nothing is inferred from a route that has changed
    /// since, or whose service may have been disabled at the time.
    fn known_conditions(&self, request: &SampledRequest) -> HashMap<u64, bool> {
        let (side, since) = (self.side, request.revision);
        let unchanged = |route: &PossibleRoute| {
            let is_unchanged = side.is_unchanged("routes", route.route, since);
            side.model
                .route(route.route)
                // Whether a route with several rules has matched says nothing about any single rule.
                .filter(|_| {
                    is_unchanged
                        && side
                            .model
                            .route(route.route)
                            .is_none_or(|found| found.rules().len() < 2)
                })
        };
        let mut known = HashMap::new();
        let mut skipped = &self.routes[..];
        if let Some(matched) = request.route {
            let is_matched = |route: &PossibleRoute| route.route == matched && unchanged(route).is_some();
            let Some(at) = self.routes.iter().position(is_matched) else {
                return known;
            };
            known.extend(
                self.conditions(&self.routes[at])
                    .map(|conditions| (conditions, true)),
            );
            skipped = &self.routes[..at];
        }
        for route in skipped {
            let Some(record) = unchanged(route) else { continue };
            if record
                .service
                .is_none_or(|service| side.is_unchanged("services", service, since))
                && let Some(conditions) = self.conditions(route)
            {
                known.entry(conditions).or_insert(false);
            }
        }
        known
    }

    fn settle(&mut self, known: &HashMap<u64, bool>) {
        for mut route in std::mem::take(&mut self.routes) {
            match self
                .conditions(&route)
                .and_then(|conditions| known.get(&conditions))
            {
                Some(false) => continue,
                Some(true) => route.is_certain = true,
                None => {}
            }
            self.routes.push(route);
            if route.is_certain {
                return;
            }
        }
    }
}
