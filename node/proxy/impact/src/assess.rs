//! Replays a sample of recent requests against the configuration before and after a change. For a role that sees only
//! some entities, only requests to its own routes are evaluated, and the routes and services of other roles are never
//! named.

use crate::{
    certificates::Certificates,
    change::Change,
    cluster_sample::ClusterSample,
    effects::{Comparison, Effect},
    findings::Findings,
    routing::{Lookup, Routing, Transition, implied_headers, transitions},
    sample::SampledRequest,
    side::Side,
    verdict::Evidence,
};
use std::collections::{BTreeSet, HashMap, HashSet};
use troop_api_types::impact::{FindingKind, Impact};
use troop_model::{ENTITIES, Model};
use troop_store::{Key, ReadView, ViewError};
use uuid::Uuid;

/// The maximum total number of candidate routes across all sampled requests. If a header value was not sampled, every
/// route that matches on that header is a candidate, and there may be thousands. Requests beyond this limit are
/// reported as undecided.
const CANDIDATES_MAX: usize = 2_000_000;

/// A change to evaluate, together with what the requesting role is allowed to see.
pub struct ProposedChange<'a> {
    /// The unfiltered store before the change.
    pub view: &'a dyn ReadView,
    /// The part of the store that the role can see, or `None` if it sees everything.
    pub visible: Option<&'a dyn ReadView>,
    /// Whether the role may see the secrets of all plugins, including global plugins.
    pub sees_secrets: bool,
    /// The configuration model before the change.
    pub model: &'a Model,
    pub changes: &'a [Change],
    pub before: &'a dyn Routing,
    pub after: &'a dyn Routing,
}

/// Predicts the impact of a change on the sampled requests.
///
/// # Errors
/// Fails if the store cannot be read.
pub fn assess(change: &ProposedChange<'_>, mut sample: ClusterSample) -> Result<Impact, ViewError> {
    let mut unevaluated = BTreeSet::new();
    // Only changes to existing entities are listed as unevaluated. A new consumer or certificate cannot harm existing
    // requests.
    for other in change.changes.iter().filter(|one| !one.is_evaluated()) {
        if !unevaluated.contains(other.entity.as_str()) && change.view.get(&other.key())?.is_some() {
            unevaluated.insert(other.entity.as_str());
        }
    }
    let mut evidence = Evidence::default();
    if change.changes.iter().any(Change::is_evaluated) {
        let records = change
            .changes
            .iter()
            .filter(|one| one.after.as_ref().is_none_or(|json| !json.is_empty()));
        let old = change.model;
        let new = old.with(records.map(|one| (one.entity.as_str(), one.id, one.after.as_deref())));
        let (before, after) = (Side::of(old), Side::of(&new));
        for side in [&before, &after] {
            unevaluated.extend(
                change
                    .changes
                    .iter()
                    .filter_map(|one| side.unsampled_traffic_kind(&one.entity, one.id)),
            );
        }
        let mut evaluation = Evaluation {
            change,
            hidden: hidden(change.visible, old)?,
            comparison: Comparison {
                before,
                after,
                compares_secrets: change.sees_secrets,
            },
            by_routes: HashMap::new(),
            candidates: 0,
        };
        if change.visible.is_some() {
            let is_visible = |route: Uuid| old.route(route).is_some() && !evaluation.hidden.contains(&route);
            sample
                .requests
                .retain(|(request, _)| request.route.is_some_and(is_visible));
        }
        let findings = evaluation.findings(&sample);
        evidence.is_undecided = findings.any(|effect| effect.kind == FindingKind::Undecided);
        evidence.changes_address = findings.any(|effect| effect.kind == FindingKind::OtherAddress);
        let total = sample.requests.iter().map(|(_, weight)| weight).sum();
        (evidence.findings, evidence.findings_omitted) =
            findings.into_list(&evaluation.comparison.before, total);
        evidence.is_limited_to_role = change.visible.is_some();
        evidence.sample = Some(sample);
    }
    evidence.unevaluated = unevaluated.into_iter().map(str::to_owned).collect();
    Ok(evidence.into_impact())
}

/// Returns the ids of the routes and services that the role cannot see.
fn hidden(visible: Option<&dyn ReadView>, model: &Model) -> Result<HashSet<Uuid>, ViewError> {
    let mut hidden = HashSet::new();
    let Some(visible) = visible else {
        return Ok(hidden);
    };
    let mut check = |entity: &str, id: Uuid| {
        if visible.get(&Key::record(entity, id.as_bytes()))?.is_none() {
            hidden.insert(id);
        }
        Ok::<_, ViewError>(())
    };
    model.ids("services").try_for_each(|id| check("services", id))?;
    model.ids("routes").try_for_each(|id| check("routes", id))?;
    Ok(hidden)
}

struct Evaluation<'a> {
    change: &'a ProposedChange<'a>,
    hidden: HashSet<Uuid>,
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
        let certificates = Certificates::of(before, after);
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
            let (route, mut effects) = self.of_request(request);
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
        !self.hidden.contains(&route) && services.all(|service| !self.hidden.contains(&service))
    }

    /// Returns the route that currently matches `request`, if that is certain, and the effects of the change on the
    /// request.
    fn of_request(&mut self, request: &SampledRequest) -> (Option<Uuid>, Vec<Effect>) {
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
            routes: request.with_partial(&values, |partial| self.change.before.possible_routes(partial)),
        };
        let after = Lookup {
            side: &self.comparison.after,
            routes: request.with_partial(&values, |partial| self.change.after.possible_routes(partial)),
        };
        self.candidates += before.routes.len() + after.routes.len();
        let Some(mut transitions) = transitions(request, before, after) else {
            return (None, undecided());
        };
        let from = |(from, _): &Transition| from.map(|found| found.route);
        // Ignore routes that are hidden from this role. Such a route may have taken over the request since it was
        // sampled.
        transitions.retain(|one| from(one).is_none_or(|route| !self.hidden.contains(&route)));
        let route = transitions.first().and_then(from);
        let route = route.filter(|_| transitions.iter().all(|one| from(one) == route));
        let mut outcomes: Vec<_> = transitions
            .iter()
            .map(|one| self.of_transition(request, one))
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

    fn of_transition(&mut self, request: &SampledRequest, transition: &Transition) -> Vec<Effect> {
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
        let old = self.change.before.forwarding(from, request);
        let new = self.change.after.forwarding(to, request);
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
