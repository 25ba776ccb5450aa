//! Limits that count by one path, and that also get the requests for other paths. Those requests are not exempt: they
//! are counted by client address, with the same limit.

use crate::{
    plugins::chain,
    values::{list, texts},
};
use serde_json::Value;
use troop_model::{Model, Plugin};
use uuid::Uuid;

pub(crate) const MESSAGE: &str = "does not exempt the other paths of its routes: their requests get the same limit, for each client address";

/// The most routes that are read for one instance, because the response to a write waits for the warnings.
const ROUTES_MAX: usize = 1_024;

/// Whether the instance runs on a route that has another path than `path`.
pub(crate) fn meets_other_paths(model: &Model, plugin: &Plugin, path: &str) -> bool {
    let routes: Vec<Uuid> = match (plugin.scope.route, plugin.scope.service) {
        (Some(route), _) => vec![route],
        (None, Some(service)) => model.routes_of(service).take(ROUTES_MAX).collect(),
        (None, None) => model.ids("routes").take(ROUTES_MAX).collect(),
    };
    routes
        .into_iter()
        .any(|id| runs_on(model, plugin, id) && has_other_paths(&model.record(("routes", id)), path))
}

fn runs_on(model: &Model, plugin: &Plugin, id: Uuid) -> bool {
    model.route(id).is_some_and(|route| {
        let is_chosen = |service| {
            chain(model, id, route, service)
                .values()
                .any(|own| own.id == plugin.id)
        };
        // A chain has no instances of consumers and groups.
        !plugin.scope.is_for_all() || model.services_of(route).into_iter().any(is_chosen)
    })
}

/// A route with `path` as its only prefix is taken to be the route of that path, although it matches longer paths too.
pub(crate) fn has_other_paths(route: &Value, path: &str) -> bool {
    let is_only = |pattern: &str| {
        pattern
            .trim_start_matches('^')
            .trim_end_matches('$')
            .replace('\\', "")
            == path
    };
    if let Some(expression) = route["expression"].as_str() {
        return !expression.contains(path);
    }
    let rules = list(&route["match"]["rules"]);
    if !rules.is_empty() {
        return rules.iter().any(|rule| {
            let conditions = rule["path"]
                .as_object()
                .into_iter()
                .flat_map(|kinds| kinds.values());
            !conditions.filter_map(Value::as_str).any(is_only)
        });
    }
    list(&route["paths"]).is_empty()
        || texts(&route["paths"]).any(|own| !is_only(own.trim_start_matches('~')))
}
