//! Detects rate limits that count by one specific path but also run for requests to other paths. Those other requests
//! are not exempt: they get the same limit, counted by client address.

use crate::plugins::chain;
use troop_entities::RouteRecord;
use troop_model::{Model, Plugin};
use uuid::Uuid;

pub(crate) const MESSAGE: &str = "does not exempt the other paths of its routes: their requests get the same limit, for each client address";

/// The maximum number of routes examined for one plugin instance, because the response to a write waits for its
/// warnings.
const ROUTES_MAX: usize = 1_024;

/// Returns whether the plugin instance runs on any route that matches paths other than `path`.
pub(crate) fn meets_other_paths(model: &Model, plugin: &Plugin, path: &str) -> bool {
    let routes: Vec<Uuid> = match (plugin.scope.route, plugin.scope.service) {
        (Some(route), _) => vec![route],
        (None, Some(service)) => model.routes_of(service).take(ROUTES_MAX).collect(),
        (None, None) => model.ids("routes").take(ROUTES_MAX).collect(),
    };
    routes.into_iter().any(|id| {
        runs_on(model, plugin, id) && model.route(id).is_some_and(|route| has_other_paths(route, path))
    })
}

fn runs_on(model: &Model, plugin: &Plugin, id: Uuid) -> bool {
    model.route(id).is_some_and(|route| {
        let is_chosen = |service| {
            chain(model, id, route, service)
                .values()
                .any(|instance| instance.id == plugin.id)
        };
        // `chain` leaves out instances that are scoped to a consumer or group, so assume that such an instance runs.
        !plugin.scope.is_for_all() || model.services_of(route).into_iter().any(is_chosen)
    })
}

/// Returns whether a route matches paths other than `path`. A route whose only prefix is `path` does not count,
/// although it also matches longer paths.
pub(crate) fn has_other_paths(route: &RouteRecord, path: &str) -> bool {
    let is_only = |pattern: &str| {
        pattern
            .trim_start_matches('^')
            .trim_end_matches('$')
            .replace('\\', "")
            == path
    };
    if let Some(expression) = &route.expression {
        return !expression.contains(path);
    }
    if !route.rules().is_empty() {
        return route
            .rules()
            .iter()
            .any(|rule| !rule.path_text().is_some_and(is_only));
    }
    route.paths().is_empty()
        || route
            .paths()
            .iter()
            .any(|route_path| !is_only(route_path.trim_start_matches('~')))
}
