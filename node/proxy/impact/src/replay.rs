//! Replays a sample of recent requests against the configuration before and after a change. For a role that sees only some
//! entities, the routes, services and requests of other roles are never named.

use crate::{
    certificates::Certificates,
    cluster_sample::ClusterSample,
    comparison::Comparison,
    effect::{Effect, Outcome, Severity, Unchecked, What},
    findings::Findings,
    proposed::ProposedChange,
    routing::{Lookup, Routing, Transition, implied_headers, transitions},
    sample::{SampledRequest, Weighted},
    triage::Triage,
};
use std::collections::{BTreeSet, HashMap};
use troop_access::Report;
use troop_model::ENTITIES;
use uuid::Uuid;

/// The maximum total number of candidate routes across all sampled requests. If a header value was not sampled, every
/// route that matches on that header is a candidate, and there may be thousands. Requests beyond this limit are
/// reported as undecided.
const CANDIDATES_MAX: usize = 2_000_000;

pub(crate) struct Replay<'a> {
    change: &'a ProposedChange<'a>,
    access: &'a Report,
    comparison: &'a Comparison<'a>,
    /// Cached results of [`Comparison::of_requests`], keyed by the routes before and after the change.
    by_routes: HashMap<(Uuid, Uuid), Outcome>,
    /// The number of candidate routes examined so far, which is limited by [`CANDIDATES_MAX`].
    candidates: usize,
    /// Whether the entities that are hidden from the role are evaluated too.
    sees_all: bool,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(
        change: &'a ProposedChange<'a>,
        access: &'a Report,
        comparison: &'a Comparison<'a>,
    ) -> Self {
        Replay {
            change,
            access,
            comparison,
            by_routes: HashMap::new(),
            candidates: 0,
            sees_all: false,
        }
    }

    /// Returns one effect that stands for all harm to the requests of hidden routes, and tells nothing else about them.
    pub(crate) fn of_hidden(mut self, requests: &[Weighted], routers: [&dyn Routing; 2]) -> Option<Effect> {
        self.sees_all = true;
        let gravity = |(request, _): &Weighted| {
            let outcome = self.of_request(request, routers).1;
            let of_checks = outcome.checks.first().map(|_| Severity::Unknown);
            outcome
                .effects
                .iter()
                .map(Effect::severity)
                .chain(of_checks)
                .max()
        };
        let gravest = requests.iter().filter_map(gravity).max()?;
        let is_certain = gravest == Severity::Harmful;
        (gravest > Severity::Harmless).then(|| What::HiddenRequests { is_certain }.into())
    }

    /// Returns the effects on the sampled requests. `routers` are those before and after the change.
    pub(crate) fn run(
        mut self,
        triage: &Triage,
        sample: &ClusterSample,
        routers: Option<[&dyn Routing; 2]>,
    ) -> Findings {
        let mut findings = Findings::default();
        let Comparison { before, after, .. } = self.comparison;
        let certificates = Certificates::of(self.change.changes, before, after);
        let lost = |host: &str| certificates.as_ref()?.lost_by(host);
        let sampled = BTreeSet::from_iter(sample.requests.iter().filter_map(|(request, _)| request.route));
        for route in self.affected_routes(triage, certificates.is_some()) {
            if before.serves(route) && !sampled.contains(&route) && !self.is_hidden("routes", route) {
                findings.unsampled.push(route);
            }
            if before.serves(route) && after.serves(route) && self.is_shown_after(route) {
                let hosts = after
                    .model
                    .route(route)
                    .into_iter()
                    .flat_map(|changed| changed.prefixes());
                let effects = self
                    .comparison
                    .of_route(route)
                    .into_iter()
                    .chain(hosts.filter_map(|(_, host)| lost(&host)));
                effects.for_each(|effect| findings.add_route(effect, route));
            }
        }
        for (request, weight) in &sample.requests {
            let (routes, mut outcome) = match routers.filter(|_| !triage.replayed.is_empty()) {
                Some(routers) => self.of_request(request, routers),
                None => ((request.route, request.route), self.lost_route(request.route)),
            };
            if request.is_secure && routes.0.is_some_and(|route| after.serves(route)) {
                outcome.effects.extend(lost(
                    &troop_router::split_host(&request.host).0.to_ascii_lowercase(),
                ));
            }
            let renamed = triage
                .new_server_names
                .iter()
                .filter(|name| request.asks_for_server_name(name));
            renamed.for_each(|name| outcome.add(Unchecked::NewServerName(name.clone())));
            outcome.effects.retain(|effect| effect.only.applies_to(request));
            findings.add(outcome, routes, request, *weight);
        }
        findings
    }

    /// Reports, without a router, that the route which a request had is gone. Another route may take its place.
    fn lost_route(&self, route: Option<Uuid>) -> Outcome {
        let Comparison { before, after, .. } = self.comparison;
        match route.is_some_and(|route| before.serves(route) && !after.serves(route)) {
            true => Outcome::of(What::LosesRoute),
            false => Outcome::default(),
        }
    }

    fn is_hidden(&self, entity: &str, id: Uuid) -> bool {
        !self.sees_all && (self.change.reader.is_hidden)(entity, id)
    }

    fn affected_routes(&self, triage: &Triage, mut is_all: bool) -> BTreeSet<Uuid> {
        let Comparison { before, after, .. } = self.comparison;
        let changes = triage.replayed.iter().map(|at| &self.change.changes[*at]);
        let subjects =
            changes.filter_map(|one| Some((ENTITIES.into_iter().find(|name| *name == one.entity)?, one.id)));
        let mut routes = BTreeSet::new();
        for side in [before, after] {
            let affected = side.model.routes_affected_by(subjects.clone());
            is_all |= affected.is_all;
            routes.extend(affected.routes);
        }
        if is_all {
            before.model.ids("routes").collect()
        } else {
            routes
        }
    }

    fn is_shown_after(&self, route: Uuid) -> bool {
        let shares = self.comparison.after.model.shares(route);
        let mut services = shares.iter().filter_map(|share| share.service);
        !self.is_hidden("routes", route) && services.all(|service| !self.is_hidden("services", service))
    }

    /// Returns the routes that match `request` before and after the change, as far as they are certain, and what the change
    /// does to the request.
    fn of_request(
        &mut self,
        request: &SampledRequest,
        routers: [&dyn Routing; 2],
    ) -> ((Option<Uuid>, Option<Uuid>), Outcome) {
        let undecided = || Outcome::of(What::UnsampledValues { is_serious: true });
        if self.candidates > CANDIDATES_MAX {
            return ((None, None), undecided());
        }
        let implied = implied_headers(request, &self.comparison.before);
        let values = Vec::from_iter(implied.iter().map(|(name, value)| (name.clone(), value.as_str())));
        let before = Lookup {
            side: &self.comparison.before,
            routes: request.with_partial(&values, |partial| routers[0].possible_routes(partial)),
        };
        let after = Lookup {
            side: &self.comparison.after,
            routes: request.with_partial(&values, |partial| routers[1].possible_routes(partial)),
        };
        self.candidates += before.routes.len() + after.routes.len();
        let Some(mut transitions) = transitions(request, before, after) else {
            return ((None, None), undecided());
        };
        let from = |(from, _): &Transition| from.map(|found| found.route);
        let to = |(_, to): &Transition| to.map(|found| found.route);
        // Ignore routes that are hidden from this role. Such a route may have taken over the request since it was
        // sampled.
        transitions.retain(|one| from(one).is_none_or(|route| !self.is_hidden("routes", route)));
        let certain = |end: &dyn Fn(&Transition) -> Option<Uuid>| {
            let route = transitions.first().and_then(end);
            route.filter(|_| transitions.iter().all(|one| end(one) == route))
        };
        let routes = (certain(&from), certain(&to));
        let mut outcomes: Vec<_> = transitions
            .iter()
            .map(|one| self.of_transition(request, one, routers))
            .collect();
        outcomes
            .iter_mut()
            .for_each(|outcome| outcome.effects.retain(|effect| effect.only.applies_to(request)));
        outcomes.dedup();
        // The counts of a route say nothing of a request that may have had another route.
        let has_route = routes.0.is_some() || transitions.iter().all(|one| from(one).is_none());
        let outcome =
            if outcomes.len() <= 1 && (has_route || outcomes.iter().all(|one| one.checks.is_empty())) {
                outcomes.pop().unwrap_or_default()
            } else {
                Outcome::of(What::UnsampledValues {
                    is_serious: !outcomes.iter().all(Outcome::is_harmless),
                })
            };
        (routes, outcome)
    }

    fn of_transition(
        &mut self,
        request: &SampledRequest,
        transition: &Transition,
        routers: [&dyn Routing; 2],
    ) -> Outcome {
        let comparison = self.comparison;
        let (from, to) = match transition {
            (None, None) => return Outcome::default(),
            (Some(_), None) => return Outcome::of(What::NoRoute),
            (_, Some(to)) if !self.is_shown_after(to.route) => return Outcome::of(What::HiddenService),
            (None, Some(to)) => {
                let mut outcome = comparison.of_new_requests(to.route);
                outcome.add(What::NewlyRouted(comparison.after.named(to.route).name_or_id()));
                return outcome;
            }
            (Some(from), Some(to)) => (from, to),
        };
        let (old, new) = (
            routers[0].forwarding(from, request),
            routers[1].forwarding(to, request),
        );
        if old.accepts_protocol && !new.accepts_protocol {
            return Outcome::of(What::WrongProtocol);
        }
        let (from, to) = (from.route, to.route);
        let mut outcome = self
            .by_routes
            .entry((from, to))
            .or_insert_with(|| comparison.of_requests(from, to))
            .clone();
        if !new.accepts_protocol {
            // Such a request meets only the fields of its route, some of which say how it is redirected.
            outcome.checks.clear();
            outcome
                .effects
                .retain(|effect| matches!(effect.what, What::Unchecked(Unchecked::Field(Some("route"), _))));
            return outcome;
        }
        let widenings = self.access.of_requests.get(&(from, to)).into_iter().flatten();
        let of_access = widenings.map(|one| Effect::of_access(one.used(), from == to));
        outcome
            .effects
            .extend(of_access.filter(|effect| effect.severity() == Severity::Harmful));
        if old.accepts_protocol && comparison.destinations().is_same_application(from, to) {
            match old.path.zip(new.path) {
                Some((old, new)) if old != new => outcome.add(What::OtherPath),
                None if comparison.may_change_path(from, to) => outcome.add(What::PerhapsOtherPath),
                _ => {}
            }
        }
        outcome.sorted()
    }
}
