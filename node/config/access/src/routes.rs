//! Finds the requests that a change of routes lets in: those that a route newly matches, those that reach a service or a page
//! on a new way, and those that go from one route to a less protected one.

use crate::{
    conditions::{Overlap, Part},
    destinations::Destinations,
    gate::Gate,
    protections::{Protections, is_replaced},
    report::{Comparand, Report, What, Widening},
    siblings::Siblings,
    side::Side,
};
use std::{cell::Cell, collections::BTreeSet, rc::Rc};
use troop_api_types::{impact::AccessChange, route_access::Audience};
use troop_model::{Route, Share};
use troop_schema::Effect;
use uuid::Uuid;

/// The number of comparisons that any change may need, which take about a second, and the number that each affected route
/// adds. Only routes that overlap thousands of others need more, and their effect is then unknown.
const STEPS_MAX: usize = 1_000_000;
const STEPS_PER_ROUTE: usize = 200;

pub(crate) struct Routes<'a> {
    protections: &'a Protections<'a>,
    before: &'a Side<'a>,
    after: &'a Side<'a>,
    siblings: Siblings<'a>,
    destinations: Destinations<'a>,
    steps_left: Cell<usize>,
}

impl<'a> Routes<'a> {
    pub(crate) fn new(protections: &'a Protections<'a>, before: &'a Side<'a>, after: &'a Side<'a>) -> Self {
        Routes {
            protections,
            before,
            after,
            siblings: Siblings {
                protections,
                before,
                after,
            },
            destinations: Destinations::new(protections, before, after),
            steps_left: Cell::new(STEPS_MAX),
        }
    }

    /// Reports all that the change opens on or around one affected route.
    pub(crate) fn compare(&self, id: Uuid, report: &mut Report) {
        let (old, new) = (self.before.served(id), self.after.served(id));
        let matches_alike = old.zip(new).is_some_and(|(old, new)| old.matches_alike(new));
        if let Some(route) = new {
            let mut found = match old {
                Some(_) => self.between(id, id),
                None => vec![What::NewRoute(self.audience(id, route)).into()],
            };
            let allows_ambiguous_paths = |route: &Route| route.allow_ambiguous_paths == Some(true);
            if allows_ambiguous_paths(route) && !old.is_some_and(allows_ambiguous_paths) {
                found.push(What::AllowsAmbiguousPaths.into());
            }
            if !matches_alike || !self.destinations.leads_alike(id) || self.destinations.begins_to_admit(id) {
                let reached = self.destinations.compare(id, None);
                let of_service = self.siblings.compare(id, route, reached.has_new_pages);
                // Where both name the same check, the finding about pages is the more exact one.
                add_new(&mut found, reached.found.into_iter().chain(of_service));
                found.extend(self.destinations.exhaustion());
            }
            report.add_requests(id, id, found);
        }
        if matches_alike {
            return;
        }
        self.steps_left.set(self.steps_left.get() + STEPS_PER_ROUTE);
        if let Some(route) = new {
            let near = self.near(route);
            report.add_requests(id, id, self.widened(id, route, &near[0]).map(Widening::from));
            near[0]
                .iter()
                .for_each(|from| self.handover(*from, id, &near, report));
        }
        if let Some(route) = old {
            let near = self.near(route);
            for to in &near[1] {
                self.handover(id, *to, &near, report);
                self.uncovered(id, *to, report);
            }
        }
        if self.steps_left.get() == 0 {
            report.add_requests(id, id, [What::TooManyRoutes.into()]);
        }
    }

    /// Reports the pages that the route `to` reaches with requests which the route `from` kept from it.
    fn uncovered(&self, from: Uuid, to: Uuid, report: &mut Report) {
        let (old, new) = (self.before.parts(from), self.after.parts(to));
        let took = |one: &Rc<Part>| {
            new.iter()
                .any(|other| !other.precedes(one) && one.overlap(other) > Overlap::None)
        };
        if from == to || !self.spend(old.len() * new.len()) || !old.iter().any(took) {
            return;
        }
        // The requests themselves may have been reported to lose the same check.
        let known = |routes| report.of_requests.get(&routes).into_iter().flatten().cloned();
        let mut found = Vec::from_iter(known((from, to)).chain(known((to, to))));
        let reported = found.len();
        add_new(
            &mut found,
            self.destinations.compare(to, Some(from)).found.into_iter(),
        );
        found.extend(self.destinations.exhaustion());
        let added = found.split_off(reported);
        if !(self.protections.sides.proposal.reader.is_hidden)("routes", to) {
            return report.add_requests(to, to, added);
        }
        let grave = added.into_iter().filter(|one| one.access() > AccessChange::Wider);
        report.add_requests(
            from,
            from,
            grave.map(|one| Widening::from(What::ReachesPages(None)).rated(one.access())),
        );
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
                widening.is_partial = is_split;
                widening
            }));
        }
        found
    }

    fn audience(&self, id: Uuid, route: &Route) -> Audience {
        let (model, callers) = (self.after.model, &self.protections.sides.callers_after);
        let shares = model.shares(id);
        let audiences = shares
            .iter()
            .map(|share| Gate::of(model, route, share).audience(callers));
        audiences.max().unwrap_or(Audience::Nobody)
    }

    /// Reports the requests that a route newly matches. A new route is compared with the deleted routes of its service,
    /// because a file replaces a route that has no name.
    fn widened(&self, id: Uuid, route: &Route, near: &BTreeSet<Uuid>) -> Option<What> {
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
        let earlier: Vec<Rc<[Rc<Part>]>> = earlier.into_iter().map(|one| self.before.parts(one)).collect();
        let (old, mut found) = (
            Vec::from_iter(earlier.iter().flat_map(|parts| parts.iter())),
            None,
        );
        for part in self.after.parts(id).iter() {
            if !self.spend(old.len()) || old.iter().any(|one| one.covers_common(part, part)) {
                continue;
            }
            let met = Vec::from_iter(old.iter().filter(|one| one.overlap(part) > Overlap::None));
            if (is_known || !met.is_empty())
                && (part.is_expression() || met.iter().any(|one| one.is_expression()))
            {
                return Some(What::ExpressionChanges);
            }
            let mut lifted = met.first().map(|one| one.restrictions()).unwrap_or_default();
            lifted.retain(|field| {
                !part.restrictions().contains(field)
                    && met.iter().all(|one| one.restrictions().contains(field))
            });
            if !lifted.is_empty() {
                return Some(What::Unrestricted(
                    lifted.into_iter().map(str::to_owned).collect(),
                ));
            }
            found = is_known.then_some(What::MatchesMore);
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
        let is_same_application = !self.before.servers(from).is_disjoint(&self.after.servers(to))
            || !self.before.addresses(from).is_disjoint(&self.after.addresses(to));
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
                _ if is_harmless || !is_same_application => one.unless_used(AccessChange::Wider),
                Overlap::None | Overlap::Contrived => one.unless_used(AccessChange::Wider),
                Overlap::Unknown => one.unless_used(AccessChange::Unknown),
                Overlap::Likely => one,
            }
        };
        let (sides, found) = (self.protections.sides, found.into_iter().map(rated));
        let is_hidden = |id: Uuid| (sides.proposal.reader.is_hidden)("routes", id);
        if is_hidden(from) {
            let is_open = found.into_iter().any(|one| one.access() == AccessChange::Open);
            return report.add_requests(to, to, is_open.then(|| What::TakesFromHiddenRoute.into()));
        }
        let successor = Comparand::Successor((!is_hidden(to)).then(|| sides.name("routes", to)));
        report.add_requests(from, to, found.map(|one| one.compared_with(successor.clone())));
    }

    /// Returns whether some request matches `from` first before the change, and `to` first after it.
    fn moving(&self, from: Uuid, to: Uuid, near: &[BTreeSet<Uuid>; 2]) -> Overlap {
        let mut found = Overlap::None;
        for old in self.before.parts(from).iter() {
            for new in self.after.parts(to).iter() {
                let overlap = if self.spend(1) {
                    old.overlap(new)
                } else {
                    Overlap::None
                };
                let is_taken = |side: &Side<'_>, other: Uuid, part: &Part| {
                    let parts = side.parts(other);
                    !self.spend(parts.len())
                        || parts
                            .iter()
                            .any(|one| one.precedes(part) && one.covers_common(old, new))
                };
                // Most often one of the two routes itself comes first, so these are tried before the others.
                if overlap > found
                    && !is_taken(self.after, from, new)
                    && !is_taken(self.before, to, old)
                    && !near[0]
                        .iter()
                        .any(|other| *other != from && is_taken(self.before, *other, old))
                    && !near[1]
                        .iter()
                        .any(|other| *other != to && is_taken(self.after, *other, new))
                {
                    found = overlap;
                }
            }
        }
        found
    }

    fn near(&self, route: &Route) -> [BTreeSet<Uuid>; 2] {
        [self.before, self.after].map(|side| match self.steps_left.get() > STEPS_PER_ROUTE {
            true => side.model.routes_near(route),
            false => {
                self.steps_left.set(0);
                BTreeSet::new()
            }
        })
    }

    /// Counts comparisons, and returns whether they may be made.
    fn spend(&self, steps: usize) -> bool {
        self.steps_left.set(self.steps_left.get().saturating_sub(steps));
        self.steps_left.get() > 0
    }
}

/// Adds the findings, except those about a plugin that already has a finding of the same kind which is as grave.
fn add_new(found: &mut Vec<Widening>, more: impl Iterator<Item = Widening>) {
    for one in more {
        let is_repeated = |other: &Widening| {
            (other.kind(), &other.plugin) == (one.kind(), &one.plugin) && other.access() >= one.access()
        };
        if one.plugin.is_none() || !found.iter().any(is_repeated) {
            found.push(one);
        }
    }
}
