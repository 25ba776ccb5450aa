//! Finds the requests that a change of routes lets in: those that a route newly matches, those that reach a service on a new
//! way, and those that go from one route to a less protected one.

use crate::{
    conditions::{Overlap, Part, matches_alike},
    gate::Gate,
    lists::named,
    protections::{Protections, WITHOUT_TLS},
    report::{Report, Widening},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap},
    rc::Rc,
};
use troop_api_types::{
    impact::{AccessChange, FindingKind},
    route_access::Audience,
};
use troop_model::{Model, Route, Scope, Share};
use troop_schema::{Effect, Property};
use uuid::Uuid;

/// The number of a service's routes that a new way to that service is compared with. If all of these are protected, the
/// service counts as protected.
const SIBLINGS_MAX: usize = 64;
/// The number of comparisons that any change may need, which take about a second, and the number that each affected route
/// adds. Only routes that overlap thousands of others need more, and their effect is then unknown.
const STEPS_MAX: usize = 1_000_000;
const STEPS_PER_ROUTE: usize = 200;

pub(crate) struct Routes<'a> {
    protections: &'a Protections<'a>,
    before: Side<'a>,
    after: Side<'a>,
    steps_left: Cell<usize>,
}

struct Side<'a> {
    model: &'a Model,
    parts: RefCell<HashMap<Uuid, Rc<[Part]>>>,
}

impl<'a> Routes<'a> {
    pub(crate) fn new(protections: &'a Protections<'a>) -> Self {
        let side = |model| Side {
            model,
            parts: RefCell::default(),
        };
        let proposal = protections.sides.proposal;
        Routes {
            protections,
            before: side(proposal.before),
            after: side(proposal.after),
            steps_left: Cell::new(STEPS_MAX),
        }
    }

    /// Reports all that the change opens on or around one affected route.
    pub(crate) fn compare(&self, id: Uuid, report: &mut Report) {
        let (old, new) = (self.before.served(id), self.after.served(id));
        if let Some(route) = new {
            let mut found = match old {
                Some(_) => self.between(id, id),
                None => vec![Widening::wider(format!(
                    "would be new, and admit {}",
                    self.audience(id, route)
                ))],
            };
            found.extend(self.new_ways(id, route, &found));
            report.add_requests(id, id, found);
        }
        if old.zip(new).is_some_and(|(old, new)| matches_alike(old, new)) {
            return;
        }
        self.steps_left.set(self.steps_left.get() + STEPS_PER_ROUTE);
        if let Some(route) = new {
            let near = self.near(route);
            report.add_requests(id, id, self.widened(id, route, &near[0]));
            near[0]
                .iter()
                .for_each(|from| self.handover(*from, id, &near, report));
        }
        if let Some(route) = old {
            let near = self.near(route);
            near[1]
                .iter()
                .for_each(|to| self.handover(id, *to, &near, report));
        }
        if self.steps_left.get() == 0 {
            let text = "may open access, but overlaps too many routes to be compared with all of them";
            report.add_requests(id, id, [Widening::unknown(text)]);
        }
    }

    /// Compares the checks for requests that match the route `from` before the change and the route `to` after it.
    fn between(&self, from: Uuid, to: Uuid) -> Vec<Widening> {
        let (before, after) = (self.before.model, self.after.model);
        let (Some(old), Some(new)) = (before.route(from), after.route(to)) else {
            return Vec::new();
        };
        let (old_shares, new_shares) = (before.shares(from), after.shares(to));
        let is_split = old_shares.len().max(new_shares.len()) > 1;
        let mut found = Vec::new();
        for (one, other) in Share::pairs(&old_shares, &new_shares) {
            let differences = self
                .protections
                .compare(&Gate::of(before, old, one), &Gate::of(after, new, other));
            found.extend(differences.into_iter().map(|mut widening| {
                if is_split {
                    widening.predicate = widening.predicate.replacen("would ", "would in part ", 1);
                }
                widening
            }));
        }
        found
    }

    fn audience(&self, id: Uuid, route: &Route) -> &'static str {
        let (model, callers) = (self.after.model, &self.protections.sides.callers_after);
        let shares = model.shares(id);
        let audiences = shares
            .iter()
            .map(|share| Gate::of(model, route, share).audience(callers));
        audiences.max().map_or("nobody", |audience| match audience {
            Audience::Unknown => "whom its scripts admit",
            known => known.text(),
        })
    }

    /// Compares each way to a service that the route did not have before with the ways that led to that service. `known`
    /// are the findings that the route already has.
    fn new_ways(&self, id: Uuid, route: &Route, known: &[Widening]) -> Vec<Widening> {
        let (reached, model) = (self.before.reached_services(id), self.after.model);
        let mut found = Vec::new();
        for share in &model.shares(id) {
            let gate = Gate::of(model, route, share);
            let is_new_route = self.before.served(id).is_none();
            for service in self
                .after
                .targets(&gate, share)
                .into_iter()
                .filter(|service| !reached.contains(service))
            {
                let name = self.protections.sides.name("services", service);
                found.extend((!is_new_route).then(|| Widening::wider(format!("would reach service {name}"))));
                found.extend(self.below_others(&gate, service, &name));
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
        let is_repeated = |one: &Widening| {
            one.plugin.is_some()
                && known
                    .iter()
                    .any(|other| (other.kind, &other.plugin) == (one.kind, &one.plugin))
        };
        found.retain(|one| !is_repeated(one));
        found
    }

    /// Returns how `gate` protects a service less than every route that led to it before. If no route did, it is compared
    /// with the service's own plugins.
    fn below_others(&self, gate: &Gate<'_>, service: Uuid, name: &str) -> Vec<Widening> {
        let (model, mut least) = (self.before.model, None::<Vec<Widening>>);
        let gravest = |found: &[Widening]| found.iter().map(Widening::access).max();
        for id in model.routes_of(service).take(SIBLINGS_MAX) {
            let Some(route) = self.before.served(id) else {
                continue;
            };
            for share in model
                .shares(id)
                .iter()
                .filter(|share| share.service == Some(service))
            {
                let other = Gate::of(model, route, share);
                if other.ends_requests() {
                    continue;
                }
                let found = self.missing(&other, gate, name);
                if found.is_empty() {
                    return found;
                }
                least = least
                    .into_iter()
                    .chain([found])
                    .min_by_key(|found| gravest(found));
            }
        }
        least.unwrap_or_else(|| {
            self.missing(
                &Gate::of_scope(model, Scope::of(None, Some(service)), gate.traffic),
                gate,
                name,
            )
        })
    }

    /// Returns the protections of a service that `to` lacks. Checks that belong to one route, such as a limit or the schema
    /// of its requests, are left out.
    fn missing(&self, from: &Gate<'_>, to: &Gate<'_>, service: &str) -> Vec<Widening> {
        let mut found = self.protections.compare(from, to);
        found.retain(|one| {
            let plugin = one
                .plugin
                .as_deref()
                .map(|name| from.model.descriptors().get(name));
            one.access() > AccessChange::Wider
                && one.predicate != WITHOUT_TLS
                && !plugin.is_some_and(|plugin| {
                    plugin.has(Property::SkipsEnvelopes) || plugin.effect == Effect::Limits
                })
                && !is_replaced(one, from, to)
        });
        for one in &mut found {
            if let Some(plugin) = one
                .predicate
                .strip_prefix("would lose ")
                .filter(|_| one.kind == FindingKind::LosesProtection)
            {
                one.predicate = format!("would reach service {service} without {plugin}");
            }
        }
        found
    }

    /// Reports the requests that a route newly matches. A new route is compared with the deleted routes of its service,
    /// because a file replaces a route that has no name.
    fn widened(&self, id: Uuid, route: &Route, near: &BTreeSet<Uuid>) -> Option<Widening> {
        let is_known = self.before.served(id).is_some();
        let is_replaced = |other: &&Uuid| {
            self.after.model.route(**other).is_none()
                && self
                    .before
                    .served(**other)
                    .is_some_and(|old| old.service == route.service)
        };
        let earlier = if is_known {
            vec![id]
        } else {
            near.iter().filter(is_replaced).copied().collect()
        };
        let earlier: Vec<Rc<[Part]>> = earlier
            .into_iter()
            .map(|one| self.parts(&self.before, one))
            .collect();
        let (old, mut found) = (
            Vec::from_iter(earlier.iter().flat_map(|parts| parts.iter())),
            None,
        );
        for part in self.parts(&self.after, id).iter() {
            if !self.spend(old.len()) || old.iter().any(|one| one.covers_common(part, part)) {
                continue;
            }
            let met = Vec::from_iter(old.iter().filter(|one| one.overlap(part) > Overlap::None));
            if (is_known || !met.is_empty())
                && (part.is_expression() || met.iter().any(|one| one.is_expression()))
            {
                return Some(Widening::unknown(
                    "may match any request, because its expression changes",
                ));
            }
            let mut lifted = met.first().map(|one| one.restrictions()).unwrap_or_default();
            lifted.retain(|field| {
                !part.restrictions().contains(field)
                    && met.iter().all(|one| one.restrictions().contains(field))
            });
            if !lifted.is_empty() {
                return Some(Widening::open(format!(
                    "would no longer be restricted by {}",
                    named(&Vec::from_iter(lifted))
                )));
            }
            found = is_known.then(|| Widening::wider("would match more requests"));
        }
        found
    }

    /// Reports what requests lose if they can go from the route `from` to the route `to`. `near` holds the routes that may
    /// take those requests first, before and after the change.
    fn handover(&self, from: Uuid, to: Uuid, near: &[BTreeSet<Uuid>; 2], report: &mut Report) {
        if from == to
            || !self.spend(1)
            || self.before.served(from).is_none()
            || self.after.served(to).is_none()
        {
            return;
        }
        let found = self.between(from, to);
        let overlap = if found.is_empty() {
            Overlap::None
        } else {
            self.moving(from, to, near)
        };
        if overlap == Overlap::None {
            return;
        }
        let is_same_application = self
            .before
            .addresses(from)
            .intersection(&self.after.addresses(to))
            .next()
            .is_some();
        let (old_shares, new_shares) = (self.before.model.shares(from), self.after.model.shares(to));
        let gates = self
            .before
            .served(from)
            .zip(self.after.served(to))
            .map(|(old, new)| {
                (
                    Gate::of(self.before.model, old, &old_shares[0]),
                    Gate::of(self.after.model, new, &new_shares[0]),
                )
            });
        let Some((old, new)) = gates else { return };
        let rated = |one: Widening| {
            let is_limit = one
                .plugin
                .as_deref()
                .is_some_and(|name| old.model.descriptors().get(name).effect == Effect::Limits);
            let is_harmless = is_limit || new.ends_requests() || is_replaced(&one, &old, &new);
            match overlap {
                _ if is_harmless || !is_same_application => one.only_if_used(),
                Overlap::None | Overlap::Contrived => one.only_if_used(),
                Overlap::Unknown if one.access() == AccessChange::Open => Widening {
                    kind: FindingKind::UnknownAccess,
                    ..one
                },
                Overlap::Unknown | Overlap::Likely => one,
            }
        };
        let (sides, found) = (self.protections.sides, found.into_iter().map(rated));
        let is_hidden = |id: Uuid| (sides.proposal.reader.is_hidden)("routes", id);
        if is_hidden(from) {
            let is_open = found.into_iter().any(|one| one.access() == AccessChange::Open);
            let text = "would take requests from a better protected route that this role does not see";
            return report.add_requests(to, to, is_open.then(|| Widening::open(text)));
        }
        let way = match is_hidden(to) {
            true => " by going to a route that this role does not see".to_owned(),
            false => format!(" by going to route {}", sides.name("routes", to)),
        };
        report.add_requests(from, to, found.map(|one| one.with_suffix(&way)));
    }

    /// Returns whether some request matches `from` first before the change, and `to` first after it.
    fn moving(&self, from: Uuid, to: Uuid, near: &[BTreeSet<Uuid>; 2]) -> Overlap {
        let mut found = Overlap::None;
        for old in self.parts(&self.before, from).iter() {
            for new in self.parts(&self.after, to).iter() {
                let overlap = if self.spend(1) {
                    old.overlap(new)
                } else {
                    Overlap::None
                };
                let is_taken = |side: &Side<'_>, other: Uuid, part: &Part| {
                    let parts = self.parts(side, other);
                    !self.spend(parts.len())
                        || parts
                            .iter()
                            .any(|one| one.precedes(part) && one.covers_common(old, new))
                };
                // Most often one of the two routes itself comes first, so these are tried before the others.
                if overlap > found
                    && !is_taken(&self.after, from, new)
                    && !is_taken(&self.before, to, old)
                    && !near[0]
                        .iter()
                        .any(|other| *other != from && is_taken(&self.before, *other, old))
                    && !near[1]
                        .iter()
                        .any(|other| *other != to && is_taken(&self.after, *other, new))
                {
                    found = overlap;
                }
            }
        }
        found
    }

    fn near(&self, route: &Route) -> [BTreeSet<Uuid>; 2] {
        [&self.before, &self.after].map(|side| match self.steps_left.get() > STEPS_PER_ROUTE {
            true => side.model.routes_near(route),
            false => {
                self.steps_left.set(0);
                BTreeSet::new()
            }
        })
    }

    fn parts(&self, side: &Side<'_>, id: Uuid) -> Rc<[Part]> {
        let flavor = self.protections.sides.proposal.registry.flavor();
        let mut known = side.parts.borrow_mut();
        let parts = || {
            side.served(id)
                .map(|route| Part::all_of(route, flavor))
                .unwrap_or_default()
                .into()
        };
        Rc::clone(known.entry(id).or_insert_with(parts))
    }

    /// Counts comparisons, and returns whether they may be made.
    fn spend(&self, steps: usize) -> bool {
        self.steps_left.set(self.steps_left.get().saturating_sub(steps));
        self.steps_left.get() > 0
    }
}

/// Returns whether the finding is about a login for which `to` has another login.
fn is_replaced(found: &Widening, from: &Gate<'_>, to: &Gate<'_>) -> bool {
    let name = found.plugin.as_deref().unwrap_or_default();
    from.plugins
        .get(name)
        .is_some_and(|old| old.effect == Effect::Authenticates)
        && !to.plugins.contains_key(name)
        && to.any(|new| !from.plugins.contains_key(new.name.as_str()) && to.demands_credential(new))
}

impl<'a> Side<'a> {
    fn served(&self, id: Uuid) -> Option<&'a Route> {
        self.model.route(id).filter(|route| self.model.is_served(route))
    }

    /// Returns the services that get the requests of a share, or copies of them.
    fn targets(&self, gate: &Gate<'_>, share: &Share) -> Vec<Uuid> {
        let mirrors = share
            .filters
            .iter()
            .flatten()
            .flat_map(|filters| filters.mirrors.iter().flatten());
        let copied = mirrors
            .filter(|mirror| mirror.percent > 0.0)
            .filter_map(|mirror| self.model.find("services", &mirror.service));
        share
            .service
            .into_iter()
            .chain(copied)
            .filter(|_| !gate.ends_requests())
            .collect()
    }

    fn reached_services(&self, id: Uuid) -> Vec<Uuid> {
        let Some(route) = self.served(id) else {
            return Vec::new();
        };
        let shares = self.model.shares(id);
        shares
            .iter()
            .flat_map(|share| self.targets(&Gate::of(self.model, route, share), share))
            .collect()
    }

    /// Returns the hosts and ports of a route's services.
    fn addresses(&self, id: Uuid) -> BTreeSet<(&'a str, u16)> {
        let services = self
            .model
            .shares(id)
            .into_iter()
            .filter_map(|share| self.model.service(share.service?));
        services
            .map(|service| (service.host.as_str(), service.port))
            .collect()
    }
}
