//! Sorts the changed entities by the evidence that they need. A change needs none if every changed field declares that it
//! affects no request, or that it refuses nobody in this direction.

use crate::{comparison::Comparison, effect::What, fields::tree, proposed::ProposedChange, side::Plugins};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_access::Change;
use troop_model::{ENTITIES, Model, Plugin};
use troop_schema::{
    Admission, Bounds, CALLER_BLOCKS, Category, Effect as PluginKind, Entity, FieldDifference, MEMBERSHIPS,
    Meaning, Property, Record, TrafficEffect, TrafficRule, differences,
};
use uuid::Uuid;

/// The changes that need evidence.
#[derive(Default)]
pub(crate) struct Triage {
    /// The indexes of the changed routes, services, upstreams, targets and plugins for which the sample is replayed.
    pub(crate) replayed: Vec<usize>,
    /// The changed plugin instances of single consumers and groups.
    pub(crate) client_plugins: Vec<Uuid>,
    /// The existing consumers that change, or whose credentials or groups do.
    pub(crate) consumers: BTreeMap<Uuid, ConsumerChange>,
    /// The consumers that get a credential of a type whose login admits anonymous requests, each with that type.
    pub(crate) new_logins: BTreeSet<(Uuid, String)>,
    pub(crate) new_server_names: Vec<String>,
    /// Plural descriptions of the kinds of entity that change in a way which cannot be evaluated.
    pub(crate) unevaluated: BTreeSet<String>,
    /// Whether a consumer is renamed, so that services get its new name in a header.
    pub(crate) renames_consumer: bool,
    /// For each type of credential that was looked up, whether one of its logins admits anonymous requests.
    admits_anonymous: BTreeMap<String, bool>,
}

#[derive(Default)]
pub(crate) struct ConsumerChange {
    pub(crate) changes_groups: bool,
    /// The types of the entities that are changed or deleted, such as `keyauth_credentials`.
    pub(crate) edited: BTreeSet<String>,
}

impl Triage {
    pub(crate) fn of(proposed: &ProposedChange<'_>, comparison: &Comparison<'_>) -> Triage {
        let mut triage = Triage::default();
        let mut rules = BTreeMap::new();
        for (at, change) in proposed.changes.iter().enumerate() {
            if change.is_evaluated() {
                triage.add_modelled(at, change, comparison);
            } else if let Some(entity) = proposed.registry.entity(&change.entity) {
                let rules = rules
                    .entry(entity.name())
                    .or_insert_with(|| entity.traffic_rules());
                triage.add_other(change, (entity, rules), proposed, comparison.after.model);
            }
        }
        triage
    }

    fn add_modelled(&mut self, at: usize, change: &Change, comparison: &Comparison<'_>) {
        let sides = [&comparison.before, &comparison.after];
        let Some(entity) = ENTITIES.into_iter().find(|name| *name == change.entity) else {
            return;
        };
        let is_used = |model: &Model| {
            let affected = model.affected_by([(entity, change.id)]);
            let has_routes = |service: &Uuid| model.routes_of(*service).next().is_some();
            affected.is_all || !affected.routes.is_empty() || affected.services.iter().any(has_routes)
        };
        if !sides.iter().any(|side| is_used(side.model))
            || is_harmless_by_itself(entity, change.id, comparison)
        {
            return;
        }
        let plugins = sides.map(|side| side.model.plugin(change.id).filter(|_| entity == "plugins"));
        if plugins.iter().flatten().any(|plugin| !plugin.scope.is_for_all()) {
            self.client_plugins.push(change.id);
        }
        if entity != "plugins" || plugins.iter().flatten().any(|plugin| plugin.scope.is_for_all()) {
            self.replayed.push(at);
        }
        let unsampled = sides
            .iter()
            .filter_map(|side| side.unsampled_traffic_kind(entity, change.id));
        self.unevaluated.extend(unsampled.map(str::to_owned));
    }

    fn add_other(
        &mut self,
        change: &Change,
        (entity, rules): (&Entity, &[TrafficRule]),
        proposed: &ProposedChange<'_>,
        after: &Model,
    ) {
        let name = entity.name();
        let (old, new) = (proposed.entities.get(name, change.id), change.record());
        let is_membership = matches!(name, "acls" | MEMBERSHIPS);
        let owners = [&old, &new]
            .into_iter()
            .flatten()
            .filter_map(|record| match name {
                "consumers" => Some(change.id),
                _ => record.get("consumer")?["id"].as_str()?.parse().ok(),
            });
        let owners = Vec::from_iter(owners.filter(|_| entity.admission().is_some() && name != CALLER_BLOCKS));
        match (old, new) {
            (None, None) => return,
            (_, None) if name == CALLER_BLOCKS => return,
            (None, Some(new)) if !is_membership => {
                self.add_login(name, &owners, after);
                return self.add_created(entity, &new, proposed);
            }
            (Some(old), Some(new)) => {
                let (old, new) = (Value::Object(old), Value::Object(new));
                let found = differences(rules, &old, &new, !proposed.reader.sees_secrets);
                let is_idle = |one: &FieldDifference<'_>| match one.effect {
                    Some(TrafficEffect::Name) => !is_name_used(change, one, [proposed.model, after]),
                    effect => effect == Some(TrafficEffect::None),
                };
                if found.iter().all(is_idle) {
                    self.renames_consumer |= name == "consumers"
                        && found.iter().any(|one| one.effect == Some(TrafficEffect::Name));
                    return;
                }
                self.add_login(name, &owners, after);
            }
            _ => {}
        }
        if owners.is_empty() {
            self.unevaluated.insert(plural(name));
        }
        // A consumer that the same change creates has sent no request.
        for owner in owners
            .into_iter()
            .filter(|id| proposed.entities.get("consumers", *id).is_some())
        {
            let consumer = self.consumers.entry(owner).or_default();
            consumer.changes_groups |= is_membership;
            consumer.edited.extend((!is_membership).then(|| name.to_owned()));
        }
    }

    /// Notes a new or changed credential, if requests that carry it may so far have been served as anonymous ones.
    fn add_login(&mut self, entity: &str, owners: &[Uuid], after: &Model) {
        let has_anonymous = *self.admits_anonymous.entry(entity.to_owned()).or_insert_with(|| {
            after
                .plugins()
                .any(|(_, login)| is_login_with_anonymous(login, entity))
        });
        let logins = owners.iter().map(|owner| (*owner, entity.to_owned()));
        self.new_logins.extend(logins.filter(|_| has_anonymous));
    }

    /// Sorts a new entity. Most can affect a request only through another entity that refers to them.
    fn add_created(&mut self, entity: &Entity, record: &Record, proposed: &ProposedChange<'_>) {
        let has_port = |id: Uuid| {
            proposed
                .entities
                .get("listeners", id)
                .is_none_or(|other| other.get("port") == record.get("port"))
        };
        let name = record.get("name").and_then(Value::as_str).unwrap_or_default();
        let is_idle = match entity.name() {
            "snis" => return self.new_server_names.push(name.to_ascii_lowercase()),
            "listeners" => !proposed.model.ids("listeners").any(has_port),
            CALLER_BLOCKS => false,
            "certificates" | "ca_certificates" | "vaults" | "key_sets" => true,
            _ => matches!(entity.admission(), Some(Admission::Caller | Admission::Grant)),
        };
        self.unevaluated.extend((!is_idle).then(|| plural(entity.name())));
    }
}

pub(crate) fn is_login_with_anonymous(plugin: &Plugin, credentials: &str) -> bool {
    plugin.enabled && plugin.has_anonymous && plugin.descriptor.credentials == Some(credentials)
}

/// Returns the name of an entity type as words.
fn plural(entity: &str) -> String {
    entity.replace('_', " ")
}

/// Returns whether the change of a route, service, upstream, target or plugin can make no request fare worse.
fn is_harmless_by_itself(entity: &'static str, id: Uuid, comparison: &Comparison<'_>) -> bool {
    let (models, rules) = (
        [comparison.before.model, comparison.after.model],
        comparison.rules,
    );
    // A large file creates or deletes thousands of entities, whose trees would be built in vain.
    if entity != "plugins" && models.iter().any(|model| model.modified((entity, id)).is_none()) {
        return false;
    }
    let (rules, [old, new]) = match entity {
        "routes" => (
            &rules.routes,
            models.map(|model| model.route(id).map(|route| tree(&*route.record))),
        ),
        "services" => (&rules.services, models.map(|model| model.service(id).map(tree))),
        "upstreams" => (&rules.upstreams, models.map(|model| model.upstream(id).map(tree))),
        "targets" => (&rules.targets, models.map(|model| model.target(id).map(tree))),
        _ => {
            return is_harmless_instance(
                models.map(|model| model.plugin(id).filter(|one| one.enabled)),
                comparison,
            );
        }
    };
    let Some((old, new)) = old.zip(new) else {
        return false;
    };
    let (before, after) = (Bounds::of(rules, &old), Bounds::of(rules, &new));
    // Without its own bound, a route has that of its service, which may be lower.
    let is_raised = after.admit_all_of(&before)
        && before.times_ms.len() == after.times_ms.len()
        && before.retries.is_some() == after.retries.is_some();
    let is_referred_to = |name: &Value| {
        name.as_str().is_some_and(|name| {
            models
                .iter()
                .any(|model| !model.referrers(entity, name).is_empty())
        })
    };
    differences(rules, &old, &new, !comparison.compares_secrets)
        .iter()
        .all(|one| match one.effect {
            Some(TrafficEffect::None) => true,
            Some(TrafficEffect::Name) => !is_referred_to(one.old) && !is_referred_to(one.new),
            Some(TrafficEffect::Bounds(_)) => is_raised,
            _ => false,
        })
}

fn is_harmless_instance([old, new]: [Option<&Plugin>; 2], comparison: &Comparison<'_>) -> bool {
    let is_idle = |old: Option<&Plugin>, new: Option<&Plugin>| {
        let outcome = comparison.of_plugins().of_instances(old, new, &Plugins::new());
        outcome.is_harmless()
            && outcome
                .effects
                .iter()
                .all(|effect| matches!(effect.what, What::Passes { .. }))
    };
    let trees = old
        .zip(new)
        .map(|(old, new)| [old, new].map(|plugin| without_config(tree(&*plugin.record))));
    // Where a plugin sends requests is compared only when they are replayed.
    let reroutes = old.zip(new).is_some_and(|(old, new)| {
        let rules = comparison.after.model.descriptors().traffic_rules(&new.name);
        let (old, new) = (old.config.get(), new.config.get());
        let found = differences(rules, &old, &new, !comparison.compares_secrets);
        let steers = [
            TrafficEffect::Routes,
            TrafficEffect::Balances,
            TrafficEffect::ChecksHealth,
        ];
        found
            .iter()
            .any(|one| one.effect.is_some_and(|effect| steers.contains(&effect)))
    });
    let stays = trees.is_some_and(|[old, new]| {
        let found = differences(&comparison.rules.plugins, &old, &new, false);
        found.iter().all(|one| one.effect == Some(TrafficEffect::None))
    });
    // Wherever an instance only observes, it does not matter whose place it takes.
    let observes = |plugin: &Plugin| {
        plugin.effect == PluginKind::Observes && is_idle(None, Some(plugin)) && is_idle(Some(plugin), None)
    };
    if stays {
        !reroutes && is_idle(old, new)
    } else {
        [old, new].into_iter().flatten().all(observes)
    }
}

fn without_config(mut instance: Value) -> Value {
    instance["config"] = Value::Null;
    instance
}

/// Returns whether a plugin may depend on the old or the new name of a consumer or a group.
fn is_name_used(change: &Change, difference: &FieldDifference<'_>, models: [&Model; 2]) -> bool {
    let names = [difference.old, difference.new].map(Value::as_str);
    let is_referred_to = |name: &&str| {
        models
            .iter()
            .any(|model| !model.referrers("consumers", name).is_empty())
    };
    let lists_name = |plugin: &Plugin| {
        let config = plugin.config.get().to_string();
        names
            .iter()
            .flatten()
            .any(|name| config.contains(&Value::from(*name).to_string()))
    };
    // The name of a group also decides which instance runs for a member of several groups.
    let depends = |plugin: &Plugin| match lists_consumer_groups(plugin) {
        _ if plugin.scope.group == Some(change.id) => true,
        true => change.entity != "consumers" && lists_name(plugin),
        false => may_read_names(plugin),
    };
    names.iter().flatten().any(is_referred_to)
        || models[1]
            .plugins()
            .any(|(_, plugin)| plugin.enabled && depends(plugin))
}

fn lists_consumer_groups(plugin: &Plugin) -> bool {
    plugin
        .values(Meaning::ConsumerGroups)
        .contains(&Value::Bool(true))
}

/// Returns whether an instance may act on the names of consumers or on their groups, other than by the lists of an ACL.
pub(crate) fn may_read_names(plugin: &Plugin) -> bool {
    let descriptor = *plugin.descriptor;
    match plugin.effect {
        PluginKind::Authenticates => {
            descriptor.credentials.is_none() || descriptor.paths(Meaning::Authority).next().is_some()
        }
        PluginKind::Authorizes => descriptor.has(Property::NamesCaller) || lists_consumer_groups(plugin),
        PluginKind::Limits | PluginKind::Forwards => descriptor.category == Category::Models,
        PluginKind::Terminates | PluginKind::Transforms | PluginKind::Observes => false,
        _ => true,
    }
}
