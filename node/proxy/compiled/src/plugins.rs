//! Plugin instances by plugin and scope, and the plugin chain of a request.
//!
//! The chain has the most specific instance of each plugin, sorted by priority. It depends only on the route, service,
//! consumer and consumer groups, so workers cache it until the instances change.

use crate::{
    by_scope::{ByScope, Scoped},
    ordering::{self, Step},
    recorder::Recorder,
    retired::Retired,
    unusable::UnusableInstance,
};
use imbl::{HashMap, HashSet, OrdMap};
use std::{
    cmp::Ordering,
    ops::Deref,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use troop_entities::{OrderingRecord, PluginRecord};
use troop_model::{Model, Protocols, Scope as InstanceScope, Traffic};
use troop_plugin_api::{Handler, Phases, Scope, gateway::Offer, runs_before};
use troop_schema::PluginSchema;
use uuid::Uuid;

/// The position of a plugin in the execution order. It depends only on the plugin's priority and name, so other plugins
/// can be added or removed without affecting it. Only an `ordering` moves a plugin ahead of another plugin's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    priority: i32,
    name: &'static str,
    /// How many places an `ordering` has moved this plugin ahead of the plugin with `priority` and `name`.
    ahead: u16,
    plugin: &'static str,
}

impl Position {
    pub fn new(priority: i32, name: &'static str) -> Self {
        Position {
            priority,
            name,
            ahead: 0,
            plugin: name,
        }
    }

    pub fn plugin(self) -> &'static str {
        self.plugin
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        runs_before((self.priority, self.name), (other.priority, other.name))
            .then(other.ahead.cmp(&self.ahead))
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A configured plugin with its scope, ready to run.
#[derive(Clone)]
pub struct PluginInstance {
    pub id: Uuid,
    pub scope: Scope,
    pub group: Option<Uuid>,
    pub protocols: Protocols,
    pub configured: Arc<ConfiguredPlugin>,
}

/// What an instance does, whatever its scope is. Equal instances share it if their plugin
/// [allows that](troop_plugin_api::Plugin::shares_handlers).
pub struct ConfiguredPlugin {
    pub position: Position,
    pub ordering: Option<Arc<OrderingRecord>>,
    pub handler: Arc<dyn Handler>,
    /// Set if the instance could not be configured. It holds the reason, and normally also serves as `handler`.
    pub unusable: Option<Arc<UnusableInstance>>,
    /// The tags of the instance, by which other plugins find its `Offer`. The list is empty if the handler offers
    /// nothing.
    pub tags: Box<[String]>,
    pub skips_envelopes: bool,
    /// The plugin's schema, or `None` if this node does not have the plugin.
    pub schema: Option<Arc<PluginSchema>>,
    /// The values that the vault references had when the handler was configured. Traces mask them.
    pub vault_values: Box<[String]>,
    /// The secret values of the configuration that log records must not show, if there are any.
    pub log_secrets: Option<Arc<Vec<String>>>,
    /// The first of the equal instances that share this value, or `None` if it is not shared.
    pub(crate) shared_by: Option<Box<PluginRecord>>,
    pub(crate) retired: Weak<Retired>,
}

#[derive(Clone, Default)]
pub struct PluginInstances {
    /// A number that changes whenever the instances change. Chains cached under another epoch are invalid.
    pub epoch: u64,
    /// Whether these instances include the pending change of a roll-out. They may be served alongside the committed
    /// instances.
    pub is_pending: bool,
    by_id: OrdMap<Uuid, Arc<PluginInstance>>,
    by_position: OrdMap<Position, ByScope<PluginInstance>>,
    /// The number of instances scoped to each consumer. Consumers without any have no entry.
    by_consumer: HashMap<Uuid, usize>,
    /// The number of instances scoped to each consumer group.
    by_group: HashMap<Uuid, usize>,
    /// The number of instances scoped to any consumer group, for each combination of route and service.
    with_group: HashMap<Scope, usize>,
    /// The ids of the routes whose protocols include `ws` or `wss`.
    websocket_routes: HashSet<Uuid>,
    /// The names of the plugins from which a route is exempt. Routes without an exemption have no entry.
    exemptions: HashMap<Uuid, Arc<[String]>>,
    /// Set if this is a copy of the instances for one traced request, whose steps it records.
    pub recorder: Option<Recorder>,
}

#[derive(Clone)]
pub struct PluginEntry {
    /// The id of the plugin instance. An instance whose `access` was moved by an `ordering` has two entries in the
    /// chain.
    pub id: Uuid,
    pub position: Position,
    pub phases: Phases,
    pub handler: Arc<dyn Handler>,
    /// See [`ConfiguredPlugin::log_secrets`].
    pub log_secrets: Option<Arc<Vec<String>>>,
}

/// Returns an epoch that is unique within the process, so that a rebuilt configuration is not mistaken for an older
/// one.
fn next_epoch() -> u64 {
    static EPOCH: AtomicU64 = AtomicU64::new(1);
    EPOCH.fetch_add(1, Relaxed)
}

fn with_group(scope: Scope, group: Option<Uuid>) -> InstanceScope {
    InstanceScope {
        route: scope.route,
        service: scope.service,
        consumer: scope.consumer,
        group,
    }
}

impl ConfiguredPlugin {
    /// Wraps a handler that has no schema, no secrets and no ordering.
    pub(crate) fn plain(position: Position, handler: Arc<dyn Handler>) -> Self {
        ConfiguredPlugin {
            position,
            ordering: None,
            handler,
            unusable: None,
            tags: Box::default(),
            skips_envelopes: false,
            schema: None,
            vault_values: Box::default(),
            log_secrets: None,
            shared_by: None,
            retired: Weak::new(),
        }
    }
}

/// The chains that workers have cached may outlive a configuration, and would then hold the last reference to its handlers.
impl Drop for ConfiguredPlugin {
    fn drop(&mut self) {
        if Arc::strong_count(&self.handler) > 1
            && let Some(retired) = self.retired.upgrade()
        {
            retired.keep(Arc::clone(&self.handler));
        }
    }
}

impl Deref for PluginInstance {
    type Target = ConfiguredPlugin;

    fn deref(&self) -> &ConfiguredPlugin {
        &self.configured
    }
}

impl Scoped for PluginInstance {
    fn whole_scope(&self) -> InstanceScope {
        with_group(self.scope, self.group)
    }
}

impl PluginInstance {
    /// Returns whether the instance is scoped to a consumer or a consumer group.
    fn is_consumer_scoped(&self) -> bool {
        self.scope.consumer.is_some() || self.group.is_some()
    }

    fn fails_requests(&self) -> bool {
        self.unusable
            .as_ref()
            .is_some_and(|unusable| unusable.fails_requests)
    }
}

/// Returns whether a working instance of the same plugin may be selected instead, once the consumer is known.
fn may_be_replaced(scopes: &ByScope<PluginInstance>) -> bool {
    let mut instances = scopes.values();
    instances.any(|instance| instance.is_consumer_scoped() && !instance.fails_requests())
}

impl PluginInstances {
    pub fn put(&mut self, instance: PluginInstance) {
        self.remove(instance.id);
        let instance = Arc::new(instance);
        let scopes = self.by_position.entry(instance.position).or_default();
        scopes.insert(Arc::clone(&instance));
        if let Some(consumer) = instance.scope.consumer {
            *self.by_consumer.entry(consumer).or_default() += 1;
        }
        if let Some(group) = instance.group {
            *self.by_group.entry(group).or_default() += 1;
            *self.with_group.entry(instance.scope).or_default() += 1;
        }
        self.by_id.insert(instance.id, instance);
        self.epoch = next_epoch();
    }

    pub fn remove(&mut self, id: Uuid) {
        let Some(instance) = self.by_id.remove(&id) else {
            return;
        };
        self.epoch = next_epoch();
        let one_less = |count: Option<usize>| count?.checked_sub(1).filter(|left| *left > 0);
        if let Some(consumer) = instance.scope.consumer {
            self.by_consumer = self.by_consumer.alter(one_less, consumer);
        }
        if let Some(group) = instance.group {
            self.by_group = self.by_group.alter(one_less, group);
            self.with_group = self.with_group.alter(one_less, instance.scope);
        }
        let Some(scopes) = self.by_position.get_mut(&instance.position) else {
            return;
        };
        // Within one batch of changes, another instance may already have taken over this scope.
        if scopes
            .get(instance.whole_scope())
            .is_some_and(|held| held.id == id)
        {
            scopes.remove(instance.whole_scope());
        }
        if scopes.is_empty() {
            self.by_position.remove(&instance.position);
        }
    }

    pub fn set_websocket_route(&mut self, route: Uuid, is_for_websockets: bool) {
        if self.websocket_routes.contains(&route) == is_for_websockets {
            return;
        }
        if is_for_websockets {
            self.websocket_routes.insert(route);
        } else {
            self.websocket_routes.remove(&route);
        }
        self.epoch = next_epoch();
    }

    pub fn set_exemptions(&mut self, route: Uuid, plugins: Option<&Arc<[String]>>) {
        if self.exemptions.get(&route) == plugins {
            return;
        }
        match plugins {
            Some(plugins) => self.exemptions.insert(route, Arc::clone(plugins)),
            None => self.exemptions.remove(&route),
        };
        self.epoch = next_epoch();
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn has_usable(&self, plugin: Position) -> bool {
        let scopes = self.by_position.get(&plugin);
        scopes.is_some_and(|scopes| scopes.values().any(|instance| instance.unusable.is_none()))
    }

    /// Returns whether this chain entry is skipped for an envelope, which is a request that only wraps an API call. An
    /// instance that an `ordering` has moved is not skipped, because it may protect authentication, which envelopes
    /// also go through.
    pub fn skips_envelopes(&self, entry: &PluginEntry) -> bool {
        let instance = self.by_id.get(&entry.id);
        instance.is_some_and(|found| {
            let is_in_place = found.position == entry.position && found.handler.phases() == entry.phases;
            // A global instance applies to every request that the gateway serves, including envelopes.
            found.skips_envelopes && is_in_place && found.scope != Scope::GLOBAL
        })
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<PluginInstance>> {
        self.by_id.values()
    }

    /// Returns a copy of the instances for one request, which records each plugin's steps in `recorder`.
    pub fn recorded(&self, recorder: Recorder) -> Self {
        let mut recorded = self.clone();
        recorded.put(PluginInstance {
            id: Uuid::nil(),
            scope: Scope::GLOBAL,
            group: None,
            protocols: Protocols::of(None),
            configured: Arc::new(ConfiguredPlugin::plain(
                Position::new(i32::MIN, ""),
                recorder.last_handler(),
            )),
        });
        recorded.recorder = Some(recorder);
        recorded
    }

    /// Returns the values of an instance's vault references and secret fields.
    pub fn secrets_of(&self, id: Uuid, model: &Model) -> Vec<String> {
        let Some(instance) = self.by_id.get(&id) else {
            return Vec::new();
        };
        let mut secrets = instance.vault_values.to_vec();
        if let (Some(schema), Some(plugin)) = (&instance.schema, model.plugin(id)) {
            secrets.extend(schema.traced_secrets(plugin.config.to_record()));
        }
        secrets
    }

    /// Returns the `Offer` of each instance of `plugin` that has the given tag.
    pub fn offers(&self, plugin: &str, tag: &str) -> Vec<Offer> {
        let plugins = self.by_position.iter();
        let matching = plugins.filter(|(position, _)| position.plugin == plugin);
        let instances = matching.flat_map(|(_, scopes)| scopes.values());
        let mut tagged =
            Vec::from_iter(instances.filter(|instance| instance.tags.iter().any(|own| own == tag)));
        tagged.sort_by_key(|instance| instance.whole_scope());
        tagged
            .into_iter()
            .filter_map(|instance| instance.handler.offer())
            .collect()
    }

    /// Returns whether any instance is scoped to this consumer.
    pub fn has_for_consumer(&self, consumer: &Uuid) -> bool {
        self.by_consumer.contains_key(consumer)
    }

    /// Returns whether any instance is scoped to this consumer group.
    pub fn has_for_group(&self, group: &Uuid) -> bool {
        self.by_group.contains_key(group)
    }

    /// Returns whether any instance that is scoped to a consumer group applies to this route and service.
    pub fn depend_on_groups(&self, scope: Scope) -> bool {
        scope
            .preferred()
            .any(|scope| self.with_group.contains_key(&scope))
    }

    /// Returns the plugin chain for a route, service and consumer. `groups` are the consumer's groups, sorted by name.
    pub fn chain(&self, scope: Scope, groups: &[Uuid]) -> Vec<PluginEntry> {
        let preferred = with_group(scope, None).preferred(groups);
        let mut entries = Vec::new();
        for scopes in self.by_position.values() {
            let Some(instance) = self.choose(scopes, &preferred, scope) else {
                continue;
            };
            let entry = PluginEntry {
                id: instance.id,
                position: instance.position,
                phases: instance.handler.phases(),
                handler: self.handler_of(instance),
                log_secrets: instance.log_secrets.clone(),
            };
            if instance.fails_requests() && !may_be_replaced(scopes) {
                // Also put the failing instance first in the chain. Otherwise an earlier plugin could send a response
                // that this one was meant to filter.
                let position = Position::new(i32::MAX, instance.position.name);
                entries.insert(
                    0,
                    PluginEntry {
                        position,
                        ..entry.clone()
                    },
                );
            }
            entries.push(entry);
        }
        self.apply_orderings(scope, &mut entries);
        // This is cheap, because the entries are nearly always sorted already.
        entries.sort_by_key(|entry| entry.position);
        entries
    }

    /// Reorders the `access` phase according to the instances' `ordering`. Other phases keep their order. The order is
    /// the same for all consumers of a route, so that a request can switch from the route's chain to its consumer's
    /// chain at any position.
    fn apply_orderings(&self, scope: Scope, entries: &mut Vec<PluginEntry>) {
        let for_all = InstanceScope::of(scope.route, scope.service).preferred(&[]);
        let chosen = || {
            let plugins = self.by_position.iter();
            plugins.map(|(position, scopes)| (*position, scopes, self.choose(scopes, &for_all, scope)))
        };
        // Without a route, the `access` phase does not run.
        if scope.route.is_none()
            || !chosen().any(|(.., selected)| selected.is_some_and(|selected| selected.ordering.is_some()))
        {
            return;
        }
        let may_run = chosen().filter(|(_, scopes, selected)| {
            selected.is_some() || scopes.values().any(|one| one.is_consumer_scoped())
        });
        let (positions, steps): (Vec<Position>, Vec<Step<'_>>) = may_run
            .map(|(position, _, selected)| {
                (
                    position,
                    (
                        position.plugin,
                        selected.and_then(|selected| selected.ordering.as_deref()),
                    ),
                )
            })
            .unzip();
        let moves = ordering::moves(&steps).unwrap_or_else(|plugin| {
            let problem =
                format!("the `ordering` of the plugins of this route makes {plugin} run before itself");
            entries.push(PluginEntry {
                id: Uuid::nil(),
                position: Position::new(i32::MAX, plugin),
                phases: Phases::ACCESS,
                handler: Arc::new(UnusableInstance {
                    problem,
                    fails_requests: true,
                }),
                log_secrets: None,
            });
            Vec::new()
        });
        for moved in moves {
            let selected = positions[moved.step];
            let is_meant =
                |entry: &&mut PluginEntry| entry.position == selected && entry.phases.has(Phases::ACCESS);
            let Some(entry) = entries.iter_mut().find(is_meant) else {
                continue;
            };
            entry.phases = entry.phases.without(Phases::ACCESS);
            let position = Position {
                ahead: u16::try_from(moved.distance).unwrap_or(u16::MAX),
                plugin: selected.plugin,
                ..positions[moved.before]
            };
            let access = PluginEntry {
                position,
                phases: Phases::ACCESS,
                ..entry.clone()
            };
            entries.push(access);
        }
    }

    /// Returns the first instance, in the order of the `preferred` scopes, that applies to the protocol of the
    /// request's route, and from which the route is not exempt.
    fn choose<'i>(
        &self,
        scopes: &'i ByScope<PluginInstance>,
        preferred: &[InstanceScope],
        request: Scope,
    ) -> Option<&'i Arc<PluginInstance>> {
        let is_websocket = || {
            request
                .route
                .is_some_and(|route| self.websocket_routes.contains(&route))
        };
        let exemptions = request.route.and_then(|route| self.exemptions.get(&route));
        let is_waived = |instance: &PluginInstance| {
            exemptions.is_some_and(|names| instance.whole_scope().is_waived(instance.position.plugin, names))
        };
        let found = preferred.iter().filter_map(|scope| scopes.get(*scope));
        let mut found = found.filter(|instance| !is_waived(instance));
        found.find(|instance| instance.protocols.cover(Traffic::Http) || is_websocket())
    }

    fn handler_of(&self, instance: &PluginInstance) -> Arc<dyn Handler> {
        match &self.recorder {
            Some(recorder) if !instance.id.is_nil() => {
                recorder.wrap(instance.position.name, instance.id, &instance.handler)
            }
            _ => Arc::clone(&instance.handler),
        }
    }
}

#[cfg(test)]
mod tests;
