//! Evaluates changes that concern single consumers: of their credentials, their groups and their own plugins. The sample records
//! no consumer, so these are compared on the routes on which each consumer was counted.

use crate::{
    comparison::Comparison,
    effect::{Effect, Only, Outcome, Severity, Unchecked, What},
    findings::Findings,
    load::{Load, recent},
    side::Plugins,
    triage::{ConsumerChange, Triage, is_login_with_anonymous, may_read_names},
};
use std::collections::BTreeSet;
use troop_access::{Caller, Callers, passes_checks};
use troop_model::{Model, Plugin, Scope};
use troop_traffic::Caller as Counted;
use uuid::Uuid;

pub(crate) struct Consumers<'a, 'r> {
    pub(crate) comparison: &'a Comparison<'r>,
    pub(crate) triage: &'a Triage,
    /// The consumers before and after the change.
    pub(crate) before: &'a Callers<'a>,
    pub(crate) after: &'a Callers<'a>,
}

impl Consumers<'_, '_> {
    /// Adds the effects on the requests of each concerned consumer. Returns whether the counts show all of those requests.
    pub(crate) fn evaluate(
        &self,
        load: &Load<'_>,
        is_shown: impl Fn(Uuid) -> bool,
        findings: &mut Findings,
    ) -> bool {
        let models = [self.comparison.before.model, self.comparison.after.model];
        let instances = self
            .triage
            .client_plugins
            .iter()
            .flat_map(|id| models.map(|model| model.plugin(*id)))
            .flatten();
        let scopes = Vec::from_iter(instances.map(|plugin| plugin.scope));
        let has_groups = scopes.iter().any(|scope| scope.group.is_some());
        let named = BTreeSet::from_iter(scopes.iter().filter_map(|scope| scope.consumer));
        let routes = BTreeSet::from_iter(load.0.nodes.iter().flat_map(|node| node.routes.keys().copied()));
        let mut is_complete = load.has_all_callers();
        for route in routes
            .into_iter()
            .filter(|id| is_shown(*id) && models.iter().all(|model| model.route(*id).is_some()))
        {
            is_complete &= load
                .of_route(route)
                .all(|row| recent(&row.consumer_undercount) == 0);
            for (caller, requests) in load.requests_by_caller(route) {
                let Counted::Consumer(id) = caller else { continue };
                let is_concerned =
                    has_groups || named.contains(&id) || self.triage.consumers.contains_key(&id);
                let mut outcome = if is_concerned {
                    self.of_requests(route, id)
                } else {
                    Outcome::default()
                };
                if self.may_lose_by_new_login(route, id) {
                    outcome.add(Unchecked::NewLogin);
                }
                if outcome != Outcome::default() {
                    let all = load.responses(route).admitted();
                    findings.add_counted(outcome.sorted(), (route, all), Some(caller), requests);
                }
            }
        }
        is_complete
    }

    /// Returns whether `id` is the anonymous consumer of the route, and fares better there than a consumer with a new credential.
    fn may_lose_by_new_login(&self, route: Uuid, id: Uuid) -> bool {
        let (model, logins) = (self.comparison.after.model, &self.triage.new_logins);
        let Some(anonymous) = logins.first().and_then(|_| self.after.find(&id.to_string())) else {
            return false;
        };
        model.shares(route).iter().any(|share| {
            let plugins = |caller: &Caller| {
                let scope = Scope {
                    consumer: Some(caller.id),
                    ..Scope::of(Some(route), share.service)
                };
                plugins_of(model, scope, caller)
            };
            let old = plugins(&anonymous);
            let falls_back = |entity: &str| {
                let logins = old
                    .values()
                    .filter(|login| is_login_with_anonymous(login, entity));
                logins
                    .filter_map(|login| self.after.find(login.config.get()["anonymous"].as_str()?))
                    .any(|named| named.id == id)
            };
            let owners = logins
                .iter()
                .filter(|(owner, entity)| *owner != id && falls_back(entity));
            owners
                .filter_map(|(owner, _)| self.after.find(&owner.to_string()))
                .any(|owner| {
                    let new = plugins(&owner);
                    let is_worse = |(name, plugin): (&&str, &&Plugin)| {
                        let earlier = old.get(name).copied();
                        earlier.is_none_or(|one| one.id != plugin.id)
                            && !self
                                .comparison
                                .of_plugins()
                                .of_instances(earlier, Some(plugin), &new)
                                .is_harmless()
                    };
                    !passes_checks(model, route, &owner) || new.iter().any(is_worse)
                })
        })
    }

    fn of_requests(&self, route: Uuid, id: Uuid) -> Outcome {
        let (before, after) = (self.comparison.before.model, self.comparison.after.model);
        let Some(old) = self.before.find(&id.to_string()) else {
            return Outcome::default();
        };
        let was_admitted = passes_checks(before, route, &old);
        let Some(new) = self.after.find(&id.to_string()) else {
            return if was_admitted {
                Outcome::of(What::LocksOut)
            } else {
                Outcome::default()
            };
        };
        let (unchanged, mut outcome) = (ConsumerChange::default(), Outcome::default());
        let change = self.triage.consumers.get(&id).unwrap_or(&unchanged);
        for share in after.shares(route) {
            let scope = Scope {
                consumer: Some(id),
                ..Scope::of(Some(route), share.service)
            };
            let (old_plugins, new_plugins) =
                (plugins_of(before, scope, &old), plugins_of(after, scope, &new));
            let comparison = self.comparison.of_plugins();
            let answering = comparison.newly_answering(&old_plugins, &new_plugins);
            if !answering.is_empty() {
                return Outcome {
                    effects: answering
                        .into_iter()
                        .map(|effect| effect.about_route(false))
                        .collect(),
                    checks: Vec::new(),
                };
            }
            // What changes for everybody is found by the replay of the sample.
            let is_own = |name: &&str| {
                [&old_plugins, &new_plugins]
                    .iter()
                    .any(|all| all.get(name).is_some_and(|one| !one.scope.is_for_all()))
            };
            for name in old_plugins
                .keys()
                .chain(new_plugins.keys())
                .copied()
                .filter(is_own)
            {
                let found = comparison.of_instances(
                    old_plugins.get(name).copied(),
                    new_plugins.get(name).copied(),
                    &new_plugins,
                );
                outcome.effects.extend(
                    found
                        .effects
                        .into_iter()
                        .map(|effect| for_any_request(effect.by(name))),
                );
                outcome.checks.extend(found.checks);
                let paths = [&old_plugins, &new_plugins].map(|all| {
                    all.get(name)
                        .map(|one| one.texts(troop_schema::Meaning::Path))
                        .unwrap_or_default()
                });
                outcome
                    .effects
                    .extend((paths[0] != paths[1]).then(|| What::PerhapsOtherPath.into()));
            }
            outcome
                .effects
                .extend(self.of_entities(&new, change, &new_plugins));
        }
        if change.changes_groups && was_admitted && !passes_checks(after, route, &new) {
            outcome.add(What::LocksOut);
        }
        outcome
    }

    /// Returns what the changes of a consumer and of its credentials do on a route with these plugins.
    fn of_entities(&self, consumer: &Caller, change: &ConsumerChange, plugins: &Plugins<'_>) -> Vec<Effect> {
        let reads_names = plugins.values().any(|plugin| may_read_names(plugin));
        let mut effects = Vec::new();
        for entity in &change.edited {
            let login = plugins
                .values()
                .find(|plugin| plugin.descriptor.credentials == Some(entity));
            match login {
                Some(login) if !login.has_anonymous && !consumer.has.contains(entity) => {
                    effects.push(What::LocksOut.into())
                }
                None if entity != "consumers" && !reads_names => {}
                _ => effects.push(Unchecked::OfConsumer(entity.clone()).into()),
            }
        }
        if change.changes_groups {
            effects.push(if reads_names {
                Unchecked::OfConsumer("groups".to_owned()).into()
            } else {
                What::Edited.into()
            });
        }
        effects
    }
}

fn plugins_of<'m>(model: &'m Model, scope: Scope, caller: &Caller) -> Plugins<'m> {
    let groups = Vec::from_iter(caller.groups.values().copied());
    let traffic = scope
        .route
        .and_then(|id| model.route(id))
        .map_or(troop_model::Traffic::Http, |route| route.traffic());
    model.plugins_of(scope, &groups, traffic)
}

/// Turns an effect on the requests with some header into one that any request may have, because the counts record no headers.
pub(crate) fn for_any_request(effect: Effect) -> Effect {
    match (&effect.only, effect.severity()) {
        (Only::All, _) => effect,
        (_, Severity::Harmful) => Effect {
            what: What::PerhapsAnswered,
            only: Only::All,
            ..effect
        },
        _ => effect.only(Only::All),
    }
}
