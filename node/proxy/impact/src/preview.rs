//! Predicts the impact of a change in two steps. The first compares the two configurations and replays the sample. The second
//! answers its open questions from what the nodes have counted, which only few changes need.

use crate::{
    backends::{Backends, probes},
    callers::Consumers,
    certificates::uncovered_names,
    cluster_sample::ClusterSample,
    comparison::Comparison,
    effect::{Check, Effect},
    fields::Rules,
    findings::{Asked, Findings, Names},
    limits,
    load::{Callers, Hit, Load},
    observed::{Observations, Wanted},
    proposed::{ProposedChange, needs_sample},
    rates::{COUNTED_S, RateCheck},
    replay::Replay,
    routing::Routing,
    sample::Weighted,
    side::Side,
    triage::Triage,
    unsampled::Unsampled,
    verdict::Evidence,
};
use std::collections::BTreeSet;
use troop_access::{Change, ChangedEntities, Proposal, Revoked};
use troop_api_types::impact::{AccessChange, Impact};
use troop_entities::Typed;
use troop_model::Model;
use troop_traffic::{Caller, ClusterLoad, LoadQuestion};
use uuid::Uuid;

/// The most routes that a question to the nodes lists. Asking for all routes is shorter, and the reply is limited anyway.
const ASKED_ROUTES_MAX: usize = 1_000;

pub struct Preview {
    before: Model,
    after: Model,
    rules: Rules,
    triage: Triage,
    findings: Findings,
    access: AccessChange,
    needs_consent: bool,
    /// The request sample, reduced to the requests that the role can see. It is `None` if it was not collected.
    sample: Option<ClusterSample>,
    is_replayed: bool,
    lacks_routers: bool,
}

impl Preview {
    /// Computes whom a change lets in, and replays the sample. `routers` are those before and after the change, or `None` if
    /// they could not be built.
    pub fn new(
        change: &ProposedChange<'_>,
        revoked: &Revoked,
        mut sample: ClusterSample,
        routers: Option<[&dyn Routing; 2]>,
    ) -> Self {
        let (before, after) = (
            change.model.clone(),
            Change::applied_to(change.changes, change.model),
        );
        let access = troop_access::compare(&Proposal {
            registry: change.registry,
            before: &before,
            after: &after,
            changes: change.changes,
            entities: change.entities,
            revoked,
            reader: change.reader,
            now_ms: change.now_ms,
        });
        let rules = Rules::of(change.registry);
        let mut comparison = comparison(change, [&before, &after], &rules);
        let triage = Triage::of(change, &comparison);
        let replayed = triage.replayed.iter().map(|at| &change.changes[*at]);
        comparison.after.changed_upstreams = replayed
            .flat_map(|one| upstream_names(one, [&before, &after]))
            .collect();
        let hidden = take_hidden(&mut sample, change);
        let is_replayed = !triage.replayed.is_empty() || !triage.new_server_names.is_empty();
        let mut findings = match is_replayed {
            true => Replay::new(change, &access, &comparison).run(&triage, &sample, routers),
            false => Findings::default(),
        };
        if let Some(routers) = routers.filter(|_| !triage.replayed.is_empty() && change.may_write)
            && let Some(effect) = Replay::new(change, &access, &comparison).of_hidden(&hidden, routers)
        {
            findings.add_entity("the change".to_owned(), effect);
        }
        findings.end_sample();
        findings.add_access(&access);
        for effect in uncovered_names(change.changes, change.entities, [&before, &after]) {
            findings.add_entity(effect.entity().unwrap_or_default(), effect);
        }
        Preview {
            lacks_routers: routers.is_none() && !triage.replayed.is_empty(),
            sample: needs_sample(change.changes).then_some(sample),
            is_replayed,
            access: access.access(),
            needs_consent: access.needs_consent,
            before,
            after,
            rules,
            triage,
            findings,
        }
    }

    /// Returns what [`Preview::conclude`] needs to know.
    pub fn wanted(&self) -> Wanted {
        let mut wanted = Wanted::default();
        let (mut routes, mut question) = (BTreeSet::new(), LoadQuestion::default());
        let mut instances = self.triage.client_plugins.clone();
        for (check, asked) in &self.findings.checks {
            routes.extend(asked.requests.by_route.keys());
            match check {
                Check::Rate { instance, .. } => instances.push(*instance),
                Check::Retries { service, .. } => _ = question.services.insert(*service),
                Check::Servers { service, .. } | Check::Health { service, .. } => {
                    question.services.insert(*service);
                    let host = self.before.service(*service).map(|service| &service.host);
                    if let Some(id) = host.and_then(|host| self.before.find("upstreams", host)) {
                        let asked = wanted.upstreams.entry(id).or_default();
                        if let (Check::Health { .. }, Some(Typed::Upstream(new))) =
                            (check, self.after.typed(("upstreams", id)))
                        {
                            *asked = probes(&new.healthchecks).then_some(new);
                        }
                    }
                }
                Check::Time { .. } | Check::Concurrency { .. } | Check::Size { .. } => {}
            }
        }
        let mut is_all = !self.triage.consumers.is_empty() || !self.triage.new_logins.is_empty();
        for model in [&self.before, &self.after] {
            let affected = model.routes_affected_by(instances.iter().map(|id| ("plugins", *id)));
            is_all |= affected.is_all;
            routes.extend(affected.routes);
        }
        question.callers_window_s = if is_all || !instances.is_empty() {
            COUNTED_S
        } else {
            0
        };
        routes.extend(&self.findings.unsampled);
        question.routes = (!is_all && routes.len() <= ASKED_ROUTES_MAX).then_some(routes);
        wanted.load = (self.rests_on_load() || !self.findings.unsampled.is_empty()).then_some(question);
        wanted
    }

    /// Answers the open questions, and returns the impact. The model of `change` is not read again.
    pub fn conclude(mut self, change: &ProposedChange<'_>, observed: &Observations) -> Impact {
        let comparison = comparison(change, [&self.before, &self.after], &self.rules);
        let entities_after = ChangedEntities::new(change.entities, change.changes);
        let consumers = [
            troop_access::Callers::new(change.entities),
            troop_access::Callers::new(&entities_after),
        ];
        let no_load = ClusterLoad::default();
        let load = Load(observed.load.as_ref().unwrap_or(&no_load));
        let is_shown = |route: Uuid| !(change.reader.is_hidden)("routes", route);
        let concerns_consumers = self.concerns_consumers();
        let of_consumers = Consumers {
            comparison: &comparison,
            triage: &self.triage,
            before: &consumers[0],
            after: &consumers[1],
        };
        let lacks_consumers = (concerns_consumers || !self.triage.new_logins.is_empty())
            && !of_consumers.evaluate(&load, is_shown, &mut self.findings);
        let unsampled = Unsampled {
            comparison: &comparison,
            routes: &std::mem::take(&mut self.findings.unsampled),
        };
        unsampled.evaluate(&load, &mut self.findings);
        self.findings.counted = load.requests_of(is_shown);
        let rests_on_load = self.rests_on_load();
        for (check, asked) in std::mem::take(&mut self.findings.checks) {
            let evaluation = Evaluation {
                comparison: &comparison,
                consumers: &consumers[1],
                findings: &self.findings,
                observed,
            };
            for mut hit in evaluation.hits(&check, &asked, &load) {
                // A limit of the role can be shared with routes that it does not see.
                hit.by_route.retain(|route, _| is_shown(*route));
                self.findings.add_hit(hit, &asked);
            }
        }
        let restarted = self.sample.iter().flat_map(|sample| &sample.restarted_lately);
        let mut restarted = Vec::from_iter(restarted.cloned());
        if !restarted.is_empty() && !unsampled.must_be_idle() {
            restarted.clear();
        }
        let evidence = Evidence {
            access: self.access,
            needs_consent: self.needs_consent,
            lacks_routers: self.lacks_routers,
            lacks_consumers,
            renames_consumer: self.triage.renames_consumer,
            unevaluated: self.triage.unevaluated.iter().cloned().collect(),
            sample: self.sample.as_ref(),
            is_replayed: self.is_replayed,
            restarted,
            lacks_routes: observed.load.is_some() && !load.is_complete() && unsampled.must_be_idle(),
            load: observed.load.as_ref().filter(|_| rests_on_load),
            counted: concerns_consumers.then(|| load.requests_of(is_shown)),
            is_limited_to_role: change.is_limited_to_role,
        };
        let names = Names {
            sides: [&comparison.before, &comparison.after],
            caller: &|caller| caller_name(change, caller),
        };
        evidence.into_impact(self.findings, &names)
    }

    fn rests_on_load(&self) -> bool {
        self.concerns_consumers() || !self.triage.new_logins.is_empty() || !self.findings.checks.is_empty()
    }

    fn concerns_consumers(&self) -> bool {
        !self.triage.client_plugins.is_empty() || !self.triage.consumers.is_empty()
    }
}

/// What the checks are answered from.
struct Evaluation<'a> {
    comparison: &'a Comparison<'a>,
    consumers: &'a troop_access::Callers<'a>,
    findings: &'a Findings,
    observed: &'a Observations,
}

impl Evaluation<'_> {
    fn hits(&self, check: &Check, asked: &Asked, load: &Load<'_>) -> Vec<Hit> {
        let (comparison, after) = (self.comparison, self.comparison.after.model);
        let backends = |service: &Uuid| Backends::of(*service, &comparison.before, self.observed, load);
        let for_all = |effects: Vec<Effect>| {
            let hit = |effect| Hit {
                effect,
                by_route: asked.requests.by_route.clone(),
                callers: Callers::default(),
            };
            effects.into_iter().map(hit).collect()
        };
        match check {
            Check::Servers { service, servers } => for_all(backends(service).untried(servers)),
            Check::Health { service, upstream } => for_all(
                after
                    .upstream(*upstream)
                    .map(|new| backends(service).checked_by(new))
                    .unwrap_or_default(),
            ),
            Check::Rate {
                instance,
                at,
                continues,
            } => {
                let instance = after
                    .plugin(*instance)
                    .expect("invariant: a check names an instance of the new model");
                let mut bounds = comparison.of_plugins().bounds(instance);
                let check = RateCheck {
                    comparison,
                    consumers: self.consumers,
                    moves: &self.findings.moves,
                    asked,
                    instance,
                    rate: bounds.rates.swap_remove(*at),
                    key: bounds.key,
                    continues: *continues,
                };
                Vec::from_iter(check.evaluate(load))
            }
            Check::Time { .. } | Check::Retries { .. } | Check::Concurrency { .. } | Check::Size { .. } => {
                Vec::from_iter(limits::evaluate(check, asked, load))
            }
        }
    }
}

/// Returns the name of a caller, unless the role may not see it.
fn caller_name(change: &ProposedChange<'_>, caller: Caller) -> Option<String> {
    let id = match caller {
        Caller::Client(address) => return (!change.is_limited_to_role).then(|| address.to_string()),
        Caller::Consumer(id) if (change.reader.is_hidden)("consumers", id) => return None,
        Caller::Consumer(id) => id,
    };
    let record = change.entities.get("consumers", id)?;
    let name = ["username", "custom_id"]
        .into_iter()
        .find_map(|field| record.get(field)?.as_str());
    Some(name.map_or_else(|| id.to_string(), str::to_owned))
}

/// Reduces the sample to the requests that the role can see, and returns those of the other routes.
fn take_hidden(sample: &mut ClusterSample, change: &ProposedChange<'_>) -> Vec<Weighted> {
    if !change.is_limited_to_role {
        return Vec::new();
    }
    let is_visible =
        |route| change.model.route(route).is_some() && !(change.reader.is_hidden)("routes", route);
    let others = sample
        .requests
        .extract_if(.., |(request, _)| !request.route.is_some_and(is_visible));
    others.filter(|(request, _)| request.route.is_some()).collect()
}

fn comparison<'r>(
    change: &ProposedChange<'_>,
    [before, after]: [&'r Model; 2],
    rules: &'r Rules,
) -> Comparison<'r> {
    Comparison {
        before: Side::of(before),
        after: Side::of(after),
        rules,
        compares_secrets: change.reader.sees_secrets,
    }
}

/// Returns the names of the upstream that a change writes, or whose target it writes.
fn upstream_names(change: &Change, models: [&Model; 2]) -> Vec<String> {
    let name = |model: &Model| {
        let id = match change.entity.as_str() {
            "upstreams" => change.id,
            "targets" => model.target(change.id)?.upstream.id,
            _ => return None,
        };
        model.name(("upstreams", id)).map(str::to_owned)
    };
    models.into_iter().filter_map(name).collect()
}
