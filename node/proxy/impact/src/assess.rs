//! Computes whom a change lets in, and replays a sample of recent requests against the configuration before and after it.
//! For a role that sees only some entities, only its own routes are evaluated, and the routes and services of other roles
//! are never named.

use crate::{
    certificates::{Certificates, uncovered_names},
    cluster_sample::ClusterSample,
    effects::{Comparison, Effect},
    findings::Findings,
    routing::{Lookup, Routing, Transition, implied_headers, transitions},
    sample::SampledRequest,
    side::Side,
    verdict::Evidence,
};
use std::collections::{BTreeSet, HashMap};
use troop_access::{Change, Entities, Proposal, Reader, Report, Revoked};
use troop_api_types::impact::{FindingKind, Impact};
use troop_model::{ENTITIES, Model};
use troop_schema::Registry;
use uuid::Uuid;

/// The maximum total number of candidate routes across all sampled requests. If a header value was not sampled, every
/// route that matches on that header is a candidate, and there may be thousands. Requests beyond this limit are
/// reported as undecided.
const CANDIDATES_MAX: usize = 2_000_000;

/// A change to evaluate, together with what the requesting role is allowed to see.
pub struct ProposedChange<'a> {
    pub registry: &'a Registry,
    /// All entities before the change.
    pub entities: &'a dyn Entities,
    pub revoked: &'a Revoked,
    pub reader: Reader<'a>,
    /// Whether the role sees only some entities.
    pub is_limited_to_role: bool,
    /// The configuration model before the change.
    pub model: &'a Model,
    pub changes: &'a [Change],
    /// The routers before and after the change, or `None` if they could not be built.
    pub routers: Option<[&'a dyn Routing; 2]>,
}

/// Predicts the impact of a change on access, and on the sampled requests.
pub fn assess(change: &ProposedChange<'_>, mut sample: ClusterSample) -> Impact {
    let (old, new) = (change.model, &Change::applied_to(change.changes, change.model));
    let access = troop_access::compare(&Proposal {
        registry: change.registry,
        before: old,
        after: new,
        changes: change.changes,
        entities: change.entities,
        revoked: change.revoked,
        reader: change.reader,
        now_ms: troop_stdx::clock::now_ms(),
    });
    let comparison = Comparison {
        before: Side::of(old),
        after: Side::of(new),
        compares_secrets: change.reader.sees_secrets,
    };
    let may_break = |one: &&Change| one.entity != "plugins" || !comparison.only_admits_more(one.id);
    let (evaluated, others): (Vec<&Change>, Vec<&Change>) = change
        .changes
        .iter()
        .filter(may_break)
        .partition(|one| one.is_evaluated());
    let mut unevaluated = BTreeSet::new();
    // Only changes to existing entities are listed as unevaluated. A new consumer or certificate cannot harm existing
    // requests.
    for other in others {
        let name = other.entity.as_str();
        if !unevaluated.contains(name)
            && change.registry.entity(name).is_some()
            && change.entities.get(name, other.id).is_some()
        {
            unevaluated.insert(name);
        }
    }
    for side in [&comparison.before, &comparison.after] {
        unevaluated.extend(
            evaluated
                .iter()
                .filter_map(|one| side.unsampled_traffic_kind(&one.entity, one.id)),
        );
    }
    let mut evaluation = Evaluation {
        change,
        access: &access,
        comparison,
        by_routes: HashMap::new(),
        candidates: 0,
    };
    if change.is_limited_to_role {
        let is_visible = |route: Uuid| old.route(route).is_some() && !evaluation.is_hidden("routes", route);
        sample
            .requests
            .retain(|(request, _)| request.route.is_some_and(is_visible));
    }
    let mut findings = if evaluated.is_empty() {
        Findings::default()
    } else {
        evaluation.findings(&sample)
    };
    findings.add_access(&access);
    uncovered_names(change.changes, change.entities, [old, new])
        .into_iter()
        .for_each(|one| findings.add_sentence(one));
    let mut evidence = Evidence {
        access: Some(access.access()),
        is_undecided: findings.any(|effect| effect.kind == FindingKind::Undecided),
        lacks_routers: change.routers.is_none() && !evaluated.is_empty(),
        changes_address: findings.any(|effect| effect.kind == FindingKind::OtherAddress),
        unevaluated: unevaluated.into_iter().map(str::to_owned).collect(),
        is_limited_to_role: change.is_limited_to_role,
        ..Evidence::default()
    };
    let total = sample.requests.iter().map(|(_, weight)| weight).sum();
    let Comparison { before, after, .. } = &evaluation.comparison;
    (evidence.findings, evidence.findings_omitted) = findings.into_list([before, after], total);
    evidence.sample = (!evaluated.is_empty()).then_some(sample);
    evidence.into_impact()
}

struct Evaluation<'a> {
    change: &'a ProposedChange<'a>,
    access: &'a Report,
    comparison: Comparison<'a>,
    /// Cached results of [`Comparison::of_requests`], keyed by the routes before and after the change.
    by_routes: HashMap<(Uuid, Uuid), Vec<Effect>>,
    /// The number of candidate routes examined so far, which is limited by [`CANDIDATES_MAX`].
    candidates: usize,
}

impl Evaluation<'_> {
    fn findings<'s>(&mut self, sample: &'s ClusterSample) -> Findings<'s> {
        let mut findings = Findings::default();
        let Comparison { before, after, .. } = &self.comparison;
        let certificates = Certificates::of(self.change.changes, before, after);
        let lost = |host: &str| certificates.as_ref()?.lost_by(host);
        for route in self.affected_routes(certificates.is_some()) {
            if before.serves(route) && after.serves(route) && self.is_shown_after(route) {
                let hosts = after
                    .model
                    .route(route)
                    .into_iter()
                    .flat_map(|changed_route| &changed_route.prefixes);
                let effects = self
                    .comparison
                    .of_route(route)
                    .into_iter()
                    .chain(hosts.filter_map(|(_, host)| lost(host)));
                effects.for_each(|effect| findings.add_route(effect, route));
            }
        }
        for (request, weight) in &sample.requests {
            let (route, mut effects) = match self.change.routers {
                Some(routers) => self.of_request(request, routers),
                None => (
                    request.route,
                    Vec::from_iter(request.route.and_then(|route| self.lost_route(route))),
                ),
            };
            if request.is_secure && route.is_some_and(|route| self.comparison.after.serves(route)) {
                effects.extend(lost(
                    &troop_router::split_host(&request.host).0.to_ascii_lowercase(),
                ));
            }
            for effect in effects {
                findings.add(effect, route, request, *weight);
            }
        }
        findings
    }

    /// Reports, without a router, that the route which a request had is gone. Another route may take its place.
    fn lost_route(&self, route: Uuid) -> Option<Effect> {
        let Comparison { before, after, .. } = &self.comparison;
        (before.serves(route) && !after.serves(route))
            .then(|| Effect::harm(FindingKind::NoRoute, "would lose their route"))
    }

    fn is_hidden(&self, entity: &str, id: Uuid) -> bool {
        (self.change.reader.is_hidden)(entity, id)
    }

    fn affected_routes(&self, mut is_all: bool) -> BTreeSet<Uuid> {
        let Comparison { before, after, .. } = &self.comparison;
        let subject = |one: &Change| Some((ENTITIES.into_iter().find(|name| *name == one.entity)?, one.id));
        let mut routes = BTreeSet::new();
        for side in [before, after] {
            let affected = side
                .model
                .routes_affected_by(self.change.changes.iter().filter_map(subject));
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

    /// Returns the route that currently matches `request`, if that is certain, and the effects of the change on the
    /// request.
    fn of_request(
        &mut self,
        request: &SampledRequest,
        routers: [&dyn Routing; 2],
    ) -> (Option<Uuid>, Vec<Effect>) {
        const DEPENDING: &str = "depending on header values, queries or client addresses";
        let undecided = || {
            let predicate = format!("may be harmed, {DEPENDING}, which are not sampled");
            vec![Effect::notice(FindingKind::Undecided, predicate)]
        };
        if self.candidates > CANDIDATES_MAX {
            return (None, undecided());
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
            return (None, undecided());
        };
        let from = |(from, _): &Transition| from.map(|found| found.route);
        // Ignore routes that are hidden from this role. Such a route may have taken over the request since it was
        // sampled.
        transitions.retain(|one| from(one).is_none_or(|route| !self.is_hidden("routes", route)));
        let route = transitions.first().and_then(from);
        let route = route.filter(|_| transitions.iter().all(|one| from(one) == route));
        let mut outcomes: Vec<_> = transitions
            .iter()
            .map(|one| self.of_transition(request, one, routers))
            .collect();
        outcomes.dedup();
        let is_serious = |effect: &Effect| effect.harmful || effect.kind == FindingKind::Undecided;
        let effects = if outcomes.len() <= 1 {
            outcomes.pop().unwrap_or_default()
        } else if outcomes.iter().flatten().any(is_serious) {
            undecided()
        } else {
            let predicate = format!("may be handled differently, {DEPENDING}");
            vec![Effect::notice(FindingKind::OtherRoute, predicate)]
        };
        (route, effects)
    }

    fn of_transition(
        &mut self,
        request: &SampledRequest,
        transition: &Transition,
        routers: [&dyn Routing; 2],
    ) -> Vec<Effect> {
        let (from, to) = match transition {
            (None, None) => return Vec::new(),
            (Some(_), None) => return vec![Effect::harm(FindingKind::NoRoute, "would get 404")],
            (_, Some(to)) if !self.is_shown_after(to.route) => {
                let predicate = "would go to a service that this role does not see";
                return vec![Effect::harm(FindingKind::OtherService, predicate)];
            }
            (None, Some(to)) => {
                let name = self.comparison.after.named(to.route).name_or_id();
                let predicate = format!("would go to route {name} instead of getting 404");
                return vec![Effect::notice(FindingKind::NewlyRouted, predicate)];
            }
            (Some(from), Some(to)) => (from, to),
        };
        let old = routers[0].forwarding(from, request);
        let new = routers[1].forwarding(to, request);
        if !new.accepts_protocol {
            let effect = Effect::harm(
                FindingKind::WrongProtocol,
                "would be refused or redirected for their protocol",
            );
            return old.accepts_protocol.then_some(effect).into_iter().collect();
        }
        let (comparison, from, to) = (&self.comparison, from.route, to.route);
        let of_routes = self.by_routes.entry((from, to));
        let mut effects = of_routes
            .or_insert_with(|| comparison.of_requests(from, to))
            .clone();
        let widenings = self.access.of_requests.get(&(from, to)).into_iter().flatten();
        effects.extend(
            widenings
                .map(|one| Effect::of_used_access(one, from == to))
                .filter(|effect| effect.harmful),
        );
        let is_other_path = old.path.zip(new.path).is_some_and(|(old, new)| old != new);
        if is_other_path && old.accepts_protocol && comparison.is_same_application(from, to) {
            effects.push(Effect::harm(
                FindingKind::OtherPath,
                "would reach their service with another path",
            ));
        }
        effects
    }
}
