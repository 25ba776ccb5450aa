//! Joins a route with its services. Each of the route's `backends` becomes a separate route with one service, so that
//! plugins, logs and counters see the service that a request actually goes to.

use crate::{
    compile::{Route, RouteEntry, Service},
    policy::{Backend, Policy, millis, timeouts_of, weighted::Weighted},
};
use imbl::OrdMap;
use std::sync::Arc;
use troop_model::Model;
use uuid::Uuid;

/// The response status for a route whose backends all have weight 0.
const NO_WEIGHT_STATUS: u16 = 500;

/// Joins a route with its service or backends. Returns `None` if the route is not served. Kong: routes of a disabled
/// service do not match. Neither do HTTP routes of a TCP or UDP service.
pub(crate) fn route_of(
    entry: &RouteEntry,
    model: &Model,
    services: &OrdMap<Uuid, Arc<Service>>,
) -> Option<Route> {
    let usable = |id: Uuid| {
        services
            .get(&id)
            .filter(|service| service.enabled && !service.raw)
            .cloned()
    };
    let backends = entry.backends();
    if backends.is_empty() {
        let service = match entry.service() {
            Some(id) => Some(usable(id)?),
            None => None,
        };
        return Some(with_service(entry, service, None, None));
    }
    let shares = backends.iter().map(|backend| {
        let service = backend
            .service
            .as_ref()
            .and_then(|name| usable(model.find("services", name)?));
        let status = service.is_none().then_some(backend.status);
        (
            backend.weight,
            Arc::new(with_service(entry, service, status, Some(backend))),
        )
    });
    Some(match Weighted::new(shares) {
        Some(shares) => Route {
            settings: entry.settings.clone(),
            service: None,
            policy: None,
            backends: Some(shares),
        },
        None => with_service(entry, None, Some(NO_WEIGHT_STATUS), None),
    })
}

fn with_service(
    entry: &RouteEntry,
    service: Option<Arc<Service>>,
    status: Option<u16>,
    backend: Option<&Backend>,
) -> Route {
    let mut route = Route {
        settings: entry.settings.clone(),
        service,
        policy: None,
        backends: None,
    };
    let Some(forwarding) = &entry.forwarding else {
        return route;
    };
    if let Some(service) = &mut route.service {
        let timeouts = timeouts_of(forwarding.timeouts, service.timeouts);
        // If the route has `retry`, its policy handles the retries, so the service's are turned off.
        let retries = if forwarding.retry.is_some() {
            0
        } else {
            service.retries
        };
        if (timeouts, retries) != (service.timeouts, service.retries) {
            let copy = Arc::make_mut(service);
            (copy.timeouts, copy.retries) = (timeouts, retries);
        }
    }
    let of_backend = backend.and_then(|backend| backend.filters.as_ref());
    let policy = Policy {
        filters: forwarding.filters.iter().chain(of_backend).cloned().collect(),
        status,
        request_timeout: forwarding.timeouts.request.map(millis),
        attempt_timeout: forwarding.timeouts.attempt.map(millis),
        retry: forwarding.retry.clone(),
    };
    route.policy = policy.if_needed(entry.settings.is_ingress_nginx);
    route
}
