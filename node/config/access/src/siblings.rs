//! Compares a route with the other routes of the service that it newly leads to. A route that lacks their checks has probably
//! forgotten them, even if it reaches other pages than they do. A tag declares that it is public on purpose.

use crate::{
    gate::Gate,
    protections::{Protections, is_replaced},
    report::{Comparand, What, Widening},
    side::Side,
    ways::{mirrored_services, resolved_path},
};
use std::collections::BTreeSet;
use troop_api_types::{impact::AccessChange, route_access::Audience};
use troop_model::{Route, Scope, Server, Share};
use troop_schema::{Effect, Property};
use uuid::Uuid;

/// The number of a service's routes that a new way to that service is compared with, and the number of services with the same
/// address that count as the same service.
const SIBLINGS_MAX: usize = 64;

pub(crate) struct Siblings<'a> {
    pub(crate) protections: &'a Protections<'a>,
    pub(crate) before: &'a Side<'a>,
    pub(crate) after: &'a Side<'a>,
}

impl<'a> Siblings<'a> {
    /// Compares each way to a service that the route did not have before with the ways that led to that service.
    /// `has_new_pages` says whether the route reaches pages that were closed to its clients.
    pub(crate) fn compare(&self, id: Uuid, route: &Route, has_new_pages: bool) -> Vec<Widening> {
        let (reached, model) = (reached_services(self.before, id), self.after.model);
        let is_new_route = self.before.served(id).is_none();
        let mut found = Vec::new();
        for share in &model.shares(id) {
            let gate = Gate::of(model, route, share);
            for service in services_of(&gate, share) {
                let name = self.protections.sides.name("services", service);
                let is_new_way = !reached.contains(&service);
                found
                    .extend((is_new_way && !is_new_route).then(|| What::ReachesService(name.clone()).into()));
                let mut missing = if is_new_way {
                    self.below_all(&gate, service)
                } else {
                    Vec::new()
                };
                if missing.is_empty() {
                    missing = self.below_protected(&gate, id, service, has_new_pages);
                }
                for one in missing {
                    match one.is_missing_check() {
                        true if route.is_declared_public() => {}
                        true => found.push(one.compared_with(Comparand::Service(name.clone()))),
                        false => found.push(one),
                    }
                }
            }
            // A plugin such as a script or a cache can also serve the requests of a route that has no service.
            if is_new_route && (share.service.is_none() || gate.ends_requests()) {
                let added = gate
                    .plugins
                    .values()
                    .filter(|plugin| self.before.model.plugin(plugin.id).is_none());
                found.extend(added.flat_map(|plugin| self.protections.added(plugin)));
            }
        }
        found
    }

    /// Returns how `gate` protects a service less than every route that led to it before. If no route did, it is compared
    /// with the service's own plugins.
    fn below_all(&self, gate: &Gate<'_>, service: Uuid) -> Vec<Widening> {
        let of_routes = self.gates(service).map(|(_, other)| self.missing(&other, gate));
        mildest(of_routes).unwrap_or_else(|| {
            let of_service = Gate::of_scope(self.before.model, Scope::of(None, Some(service)), gate.traffic);
            self.missing(&of_service, gate)
        })
    }

    /// Returns the checks of a protected route of the service, if `gate` admits everybody on a path where no public route did.
    fn below_protected(
        &self,
        gate: &Gate<'_>,
        id: Uuid,
        service: Uuid,
        has_new_pages: bool,
    ) -> Vec<Widening> {
        let sides = self.protections.sides;
        let is_public = |gate: &Gate<'_>| gate.known_audience(&sides.callers_before) == Audience::Everybody;
        if gate.known_audience(&sides.callers_after) != Audience::Everybody || !self.has_new_path(id, service)
        {
            return Vec::new();
        }
        let services = [service]
            .into_iter()
            .chain(self.twins(service).into_iter().filter(|_| has_new_pages));
        let others = services.flat_map(|service| self.gates(service));
        let protected = others.filter(|(other, gate)| *other != id && !is_public(gate));
        let missing = protected.map(|(_, other)| self.missing(&other, gate));
        mildest(missing.filter(|found| !found.is_empty())).unwrap_or_default()
    }

    /// Returns whether the route has a path on which neither it nor a public route led to the service before.
    fn has_new_path(&self, id: Uuid, service: Uuid) -> bool {
        let (model, callers) = (self.before.model, &self.protections.sides.callers_before);
        let is_earlier = |other: Uuid| {
            let (route, shares) = (self.before.served(other), model.shares(other));
            let mut shares = shares.iter().filter(|share| share.service == Some(service));
            let is_public = |share| {
                route.is_some_and(|route| {
                    Gate::of(model, route, share).known_audience(callers) == Audience::Everybody
                })
            };
            shares.any(|share| other == id || is_public(share))
        };
        self.after.parts(id).iter().any(|part| {
            let covers = |other: Uuid| {
                self.before
                    .parts(other)
                    .iter()
                    .any(|old| old.covers_path_of(part))
                    && is_earlier(other)
            };
            !covers(id) && !model.routes_of(service).take(SIBLINGS_MAX).any(covers)
        })
    }

    /// Returns the other services that had the address and the path which `service` has after the change.
    fn twins(&self, service: Uuid) -> BTreeSet<Uuid> {
        let (model, Some(new)) = (self.before.model, self.after.model.service(service)) else {
            return BTreeSet::new();
        };
        let base = |path: &Option<String>| {
            let resolved = path.as_deref().and_then(resolved_path).unwrap_or_default();
            resolved.trim_end_matches('/').to_owned()
        };
        let servers: BTreeSet<Server> = self.after.model.servers_of(&new.host, new.port);
        let others = servers
            .iter()
            .flat_map(|server| model.services_at(server))
            .take(SIBLINGS_MAX);
        let is_twin = |id: &Uuid| {
            *id != service
                && model
                    .service(*id)
                    .is_some_and(|old| base(&old.path) == base(&new.path))
        };
        others.filter(is_twin).collect()
    }

    /// Returns the routes that led to the service before the change, each with its checks.
    fn gates(&self, service: Uuid) -> impl Iterator<Item = (Uuid, Gate<'a>)> {
        let model = self.before.model;
        model.routes_of(service).take(SIBLINGS_MAX).flat_map(move |id| {
            let shares = model
                .shares(id)
                .into_iter()
                .filter(move |share| share.service == Some(service));
            let gates =
                shares.filter_map(move |share| Some(Gate::of(model, self.before.served(id)?, &share)));
            gates
                .filter(|gate| !gate.ends_requests())
                .map(move |gate| (id, gate))
        })
    }

    /// Returns the protections of a service that `to` lacks. Checks that belong to one route, such as a limit or the schema
    /// of its requests, are left out.
    fn missing(&self, from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
        let mut found = self.protections.compare(from, to);
        found.retain(|one| {
            let plugin = one
                .plugin
                .as_deref()
                .map(|name| from.model.descriptors().get(name));
            one.access() > AccessChange::Wider
                && one.what != What::WithoutTls
                && !plugin.is_some_and(|plugin| {
                    plugin.has(Property::SkipsEnvelopes) || plugin.effect == Effect::Limits
                })
                && !is_replaced(one, from, to)
        });
        found
    }
}

/// Returns the list whose gravest finding is the least grave. An empty list is milder than any other.
fn mildest(lists: impl Iterator<Item = Vec<Widening>>) -> Option<Vec<Widening>> {
    let gravest = |found: &[Widening]| found.iter().map(Widening::access).max();
    let mut mildest = None::<Vec<Widening>>;
    for found in lists {
        if found.is_empty() {
            return Some(found);
        }
        mildest = mildest
            .into_iter()
            .chain([found])
            .min_by_key(|found| gravest(found));
    }
    mildest
}

/// Returns the service of one of a route's weighted backends, and the services to which its requests are mirrored.
fn services_of(gate: &Gate<'_>, share: &Share) -> Vec<Uuid> {
    let all = share
        .service
        .into_iter()
        .chain(mirrored_services(gate.model, share));
    all.filter(|_| !gate.ends_requests()).collect()
}

fn reached_services(side: &Side<'_>, id: Uuid) -> Vec<Uuid> {
    let Some(route) = side.served(id) else {
        return Vec::new();
    };
    let shares = side.model.shares(id);
    shares
        .iter()
        .flat_map(|share| services_of(&Gate::of(side.model, route, share), share))
        .collect()
}
