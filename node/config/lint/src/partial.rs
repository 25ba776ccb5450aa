//! Detects protected routes that lose requests for some methods or hosts to another route that has a shorter path and
//! lacks the same protection.

use crate::{
    overlap::shares_service,
    plugins::{chain, protections},
    route::Parsed,
    warning::{Warning, route_label},
};
use std::{collections::BTreeSet, rc::Rc};
use troop_model::{Model, Plugin, Route};
use troop_router::RoutePart;
use troop_schema::Code;
use uuid::Uuid;

/// The methods that are checked for a route without `methods`. OPTIONS is left out, because an OPTIONS-only route
/// exists to let preflight requests through.
const METHODS: [&str; 6] = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD"];

/// Returns a warning if some requests of the protected route `id` go to an unprotected route instead. `routes` holds
/// the route itself and the other routes whose conditions its requests satisfy.
pub(crate) fn partly_hidden(
    model: &Model,
    id: Uuid,
    this_route: &Parsed,
    routes: &[(Uuid, Rc<Parsed>)],
) -> Option<Warning> {
    let route = model.route(id)?;
    let about = |part: &RoutePart, method: &str| {
        let (other, first) = first_for(routes, part, method)?;
        let winner = model.route(other)?;
        // If the other route is for a more specific host and has a different service, it is treated as a separate site.
        let is_same_site = first.covers_host(part) || shares_service(route, winner);
        if !is_same_site || first.order(part).is_le() || !first.has_wider_path(part) {
            return None;
        }
        let lost = skipped(model, (id, route), (other, winner))?;
        let message = format!(
            "loses some requests, such as with {method}: the route {} has a wider path but is tried first for its hosts and methods; requests that go there skip this route's {lost}",
            route_label(model, other)
        );
        Some(Warning {
            causes: vec![other],
            ..Warning::new(
                Code::PartialProtection,
                ("routes", id),
                &route_label(model, id),
                "",
                &message,
            )
        })
    };
    this_route.parts.iter().enumerate().find_map(|(at, parts)| {
        let mut methods = this_route.methods(at);
        if methods.is_empty() {
            methods.extend(METHODS);
        }
        methods
            .into_iter()
            .filter(|method| *method != "OPTIONS")
            .find_map(|method| parts.iter().find_map(|part| about(part, method)))
    })
}

fn first_for<'a>(
    routes: &'a [(Uuid, Rc<Parsed>)],
    part: &RoutePart,
    method: &str,
) -> Option<(Uuid, &'a RoutePart)> {
    let mut found: Vec<(Uuid, &RoutePart)> = Vec::new();
    for (id, route) in routes {
        for (at, parts) in route.parts.iter().enumerate() {
            let methods = route.methods(at);
            if methods.is_empty() || methods.contains(&method) {
                found.extend(
                    parts
                        .iter()
                        .filter(|one| one.overlaps(part))
                        .map(|one| (*id, one)),
                );
            }
        }
    }
    found.into_iter().max_by(|a, b| a.1.order(b.1))
}

/// Lists the protective plugins of the route `this_route` for which the route `winner` has no replacement with the same
/// effect. A plugin that both routes have does not count as a replacement for another. Returns `None` if there are
/// none, or if `winner` has `backends`, because its plugins are then unknown.
fn skipped(model: &Model, this_route: (Uuid, &Route), winner: (Uuid, &Route)) -> Option<String> {
    let winner_plugins = chain(model, winner.0, winner.1, winner.1.service);
    let route_plugins = chain(model, this_route.0, this_route.1, this_route.1.service);
    let replaces = |other: &Plugin, plugin: &Plugin| {
        other.name == plugin.name
            || (other.effect == plugin.effect && !route_plugins.contains_key(other.name.as_str()))
    };
    let lost = protections(model, this_route.0, this_route.1)
        .into_iter()
        .filter(|plugin| !winner_plugins.values().any(|other| replaces(other, plugin)));
    let lost: BTreeSet<&str> = lost.map(|plugin| plugin.name.as_str()).collect();
    (!lost.is_empty() && winner.1.backends().is_empty()).then(|| Vec::from_iter(lost).join(", "))
}
