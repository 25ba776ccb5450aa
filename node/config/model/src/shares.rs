//! Divides the requests of a route among its weighted backends.

use crate::entities::Plugin;
use crate::model::Model;
use std::{collections::BTreeMap, sync::Arc};
use troop_entities::{FiltersRecord, Traffic};
use troop_schema::Scope;
use uuid::Uuid;

/// The portion of a route's requests that goes to one service. This is either all of its requests, or those of one
/// weighted backend.
pub struct Share {
    pub route: Uuid,
    pub service: Option<Uuid>,
    /// The fraction of the route's requests in this portion, between 0 and 1.
    pub part: f64,
    /// The status that these requests get if there is no service to send them to.
    pub status: u16,
    /// The filters of the route, followed by the filters of the backend.
    pub filters: [Option<Arc<FiltersRecord>>; 2],
}

impl Share {
    /// Returns the filter that `part` selects. A backend's filter overrides the route's filter.
    pub fn filter<T>(&self, part: fn(&FiltersRecord) -> &Option<Box<T>>) -> Option<&T> {
        let mut filters = self.filters.iter().rev().flatten();
        filters.find_map(|filters| part(filters).as_deref())
    }

    /// Pairs each share of `new` with the shares of `old` that its requests may come from. These are the share with the
    /// same service and, if its part grows, all shares whose part shrinks.
    pub fn pairs<'s>(old: &'s [Share], new: &'s [Share]) -> Vec<(&'s Share, &'s Share)> {
        let part = |shares: &[Share], of: &Share| -> f64 {
            let same = shares.iter().filter(|share| share.service == of.service);
            same.map(|share| share.part).sum()
        };
        let mut pairs = Vec::new();
        for (at, other) in new.iter().enumerate() {
            // Prefer the backend at the same position, because a service may appear several times with different
            // filters.
            let is_same = |one: &&Share| one.service == other.service;
            let same = old.get(at).filter(is_same).or_else(|| old.iter().find(is_same));
            let grows = part(new, other) > part(old, other);
            let shrinking = old.iter().filter(|&one| grows && part(new, one) < part(old, one));
            pairs.extend(same.into_iter().chain(shrinking).map(|one| (one, other)));
        }
        pairs
    }

    pub fn path_template(&self) -> Option<&str> {
        let mut filters = self.filters.iter().rev().flatten();
        filters.find_map(|filters| filters.rewrite.as_ref()?.path.as_ref()?.template.as_deref())
    }
}

impl Model {
    /// Returns how a route's requests are divided among services. The list always has at least one item.
    pub fn shares(&self, id: Uuid) -> Vec<Share> {
        let route = self.route(id);
        let own = route.and_then(|route| route.filters.as_ref());
        let backends = route.map_or(&[][..], |route| route.backends());
        let total: u64 = backends.iter().map(|entry| u64::from(entry.weight)).sum();
        let weighted = backends.iter().filter(|entry| entry.weight > 0);
        let shares = weighted.map(|backend| Share {
            route: id,
            service: route.and_then(|route| self.backend_service(route, backend.service.as_deref())),
            part: f64::from(backend.weight) / total as f64,
            status: backend.status,
            filters: [own.cloned(), backend.filters.clone()],
        });
        let whole = (total == 0).then(|| Share {
            route: id,
            service: route.and_then(|route| route.service),
            part: 1.0,
            status: if backends.is_empty() { 503 } else { 500 },
            filters: [own.cloned(), None],
        });
        shares.chain(whole).collect()
    }

    /// Returns the plugin instances that run for the requests of a share that have no consumer.
    pub fn plugins_of_share(&self, share: &Share) -> BTreeMap<&str, &Plugin> {
        let traffic = self
            .route(share.route)
            .map_or(Traffic::Http, |route| route.traffic());
        self.plugins_of(Scope::of(Some(share.route), share.service), &[], traffic)
    }
}
