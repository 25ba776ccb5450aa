//! Identifies a site, which is a plugin instance on a particular route. Workers compute a site's id with one
//! instruction, without registering anything.
//! Mapping an id back to names requires a scan of all routes. Only the watchdog does that, and rarely.

use crate::config::CompiledConfig;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Weak};
use troop_plugin_api::{Handler, Scope};
use uuid::Uuid;

/// The route tag for plugins that run before routing.
pub const NO_ROUTE: u64 = 0;

pub fn route_tag(route: Uuid) -> u64 {
    /// A multiplier that scatters sequential route ids, which would otherwise differ in the same bits as handler
    /// addresses do.
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    let (high, low) = route.as_u64_pair();
    (high.wrapping_mul(SPREAD) ^ low).wrapping_mul(SPREAD)
}

#[inline]
pub fn site_id(route_tag: u64, handler: &Arc<dyn Handler>) -> u64 {
    route_tag ^ (Arc::as_ptr(handler).addr() as u64)
}

pub struct Site {
    /// A description for logs, such as `plugin cors of route shop`.
    pub name: String,
    /// The id of the route, or the nil UUID for a plugin that runs before routing.
    pub route: Uuid,
    /// Prevents the handler's address, and thus the site id, from being reused, and shows whether the instance still
    /// exists.
    pub handler: Weak<dyn Handler>,
}

impl Site {
    pub fn find(config: &CompiledConfig, id: u64) -> Option<Site> {
        Site::find_in(config, id).or_else(|| Site::find_in(&config.share.as_ref()?.1, id))
    }

    pub fn is_in(&self, config: &CompiledConfig) -> bool {
        let mut instances = config.instances.all().chain(config.streams.instances.all());
        let route = config.model.route(self.route);
        let services = route
            .map(|route| config.model.named_services(route))
            .unwrap_or_default();
        // An equal instance on another route or service may have the same handler.
        let applies = |scope: Scope| {
            scope.route.is_none_or(|route| route == self.route)
                && (scope.service.is_none() || services.contains(&scope.service))
        };
        (self.route.is_nil() || config.routes.contains_key(&self.route))
            && instances.any(|one| {
                std::ptr::addr_eq(Arc::as_ptr(&one.handler), self.handler.as_ptr()) && applies(one.scope)
            })
    }

    fn find_in(config: &CompiledConfig, id: u64) -> Option<Site> {
        let instances = config.instances.all().chain(config.streams.instances.all());
        // XOR is its own inverse, so this gives for each instance the route tag that would produce `id`.
        let by_tag: FxHashMap<_, _> = instances.map(|one| (site_id(id, &one.handler), one)).collect();
        let (instance, route, place) = match by_tag.get(&NO_ROUTE) {
            Some(instance) => (instance, Uuid::nil(), "before routing".to_owned()),
            None => config.routes.values().find_map(|entry| {
                let route = entry.settings.matched();
                let instance = by_tag.get(&route_tag(route.id))?;
                let name = route.name.map_or_else(|| route.id.to_string(), str::to_owned);
                Some((instance, route.id, format!("of route {name}")))
            })?,
        };
        Some(Site {
            name: format!("plugin {} {place}", instance.position.plugin()),
            route,
            handler: Arc::downgrade(&instance.handler),
        })
    }
}
