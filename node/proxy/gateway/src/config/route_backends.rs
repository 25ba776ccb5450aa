//! Joins a route with its services. Each of its `backends` becomes a route of its own with one service, so that
//! plugins, logs and counters see the service that a request really goes to.

use crate::{
    config::compile::{Route, RouteEntry, Service},
    policy::{Backend, Policy, ServiceKey, millis, weighted::Weighted},
};
use imbl::{HashMap, OrdSet};
use std::sync::Arc;
use uuid::Uuid;

/// For a route whose backends all have the weight 0.
const NO_WEIGHT_STATUS: u16 = 500;

/// The names of services, and the routes that use them in `backends`.
#[derive(Clone, Default)]
pub(crate) struct ServiceKeys {
    ids: HashMap<Arc<str>, Uuid>,
    /// With the id of the route.
    uses: OrdSet<(ServiceKey, Uuid)>,
}

impl ServiceKeys {
    pub fn id(&self, key: &ServiceKey) -> Option<Uuid> {
        match key {
            ServiceKey::Id(id) => Some(*id),
            ServiceKey::Name(name) => self.ids.get(name).copied(),
        }
    }

    /// A service is created, changed or deleted.
    pub fn replace(&mut self, old: Option<&Service>, new: Option<&Service>) {
        // Within one change, another service may have taken the name already.
        if let Some(Service {
            id, name: Some(name), ..
        }) = old
            && self.ids.get(name) == Some(id)
        {
            self.ids.remove(name);
        }
        if let Some(Service {
            id, name: Some(name), ..
        }) = new
        {
            self.ids.insert(Arc::clone(name), *id);
        }
    }

    pub fn add_route(&mut self, route: Uuid, backends: &[Backend]) {
        let keys = backends.iter().filter_map(|backend| backend.service.clone());
        self.uses.extend(keys.map(|key| (key, route)));
    }

    pub fn remove_route(&mut self, route: Uuid, backends: &[Backend]) {
        for key in backends.iter().filter_map(|backend| backend.service.clone()) {
            self.uses.remove(&(key, route));
        }
    }

    /// The routes that have it among their backends.
    pub fn routes_of(&self, service: &Service) -> Vec<Uuid> {
        let name = service.name.clone().map(ServiceKey::Name);
        let keys = name.into_iter().chain([ServiceKey::Id(service.id)]);
        let uses = keys.flat_map(|key| self.uses.range((key.clone(), Uuid::nil())..=(key, Uuid::max())));
        uses.map(|(_, route)| *route).collect()
    }
}

/// `None` if the route is not served. Kong: routes of a disabled service are not there. The same holds for HTTP routes
/// of a TCP or UDP service.
pub(super) fn route_of(
    entry: &RouteEntry,
    find: impl Fn(&ServiceKey) -> Option<Arc<Service>>,
) -> Option<Route> {
    let usable = |key: &ServiceKey| find(key).filter(|service| service.enabled && !service.raw);
    let backends = entry.backends();
    if backends.is_empty() {
        let service = match entry.service {
            Some(id) => Some(usable(&ServiceKey::Id(id))?),
            None => None,
        };
        return Some(with_service(entry, service, None, None));
    }
    let shares = backends.iter().map(|backend| {
        let service = backend.service.as_ref().and_then(&usable);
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
        let timeouts = forwarding.timeouts.over(service.timeouts);
        // The policy counts the attempts of a route with `retry`.
        let retries = if forwarding.retry.is_some() {
            0
        } else {
            service.retries
        };
        if (timeouts, retries) != (service.timeouts, service.retries) {
            let own = Arc::make_mut(service);
            (own.timeouts, own.retries) = (timeouts, retries);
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
