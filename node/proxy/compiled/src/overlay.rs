//! The committed configuration with the pending change of a roll-out applied on top, either completely or not at all.
//!
//! The two configurations share everything that the change does not touch. The committed one is left unchanged, so an
//! abort needs no compilation. After any other configuration change, the overlay is compiled again.

use crate::{
    builder::ConfigBuilder,
    config::CompiledConfig,
    lookup::{ConsumerLookup, pending::PendingRecords},
    plugin_registry::PluginRegistry,
    plugin_set::PluginSet,
    records::{CONFIG_ENTITIES, CompileError},
};
use bytes::Bytes;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};
use troop_backends::{Resolver, Upstream};
use troop_catalog::PLUGIN_CODE;
use troop_stdx::clock::MonotonicTime;
use troop_store::{Event, EventBody, EventPage, Operation, Revision};
use uuid::Uuid;

pub(crate) struct Overlay {
    pub change: Arc<dyn PendingRecords>,
    /// The pending change as events, whose revision is the id of the roll-out.
    pub page: EventPage,
    pub lookup: ConsumerLookup,
    /// The plugin set with the change applied, or `None` if the change includes no plugin code.
    pub plugins: Option<Arc<PluginSet>>,
    /// The configuration that [`Overlay::compile`] last built.
    pub config: Arc<CompiledConfig>,
    /// The upstreams in `config` that are not shared with the committed configuration.
    pub upstreams: Vec<Arc<Upstream>>,
    written: HashSet<(String, Bytes)>,
}

impl Overlay {
    pub fn new(change: Arc<dyn PendingRecords>, revision: Revision, lookup: &ConsumerLookup) -> Self {
        let mut records = change.records();
        // Deletions come first, because they free names. The other records follow in the same order as in a full load.
        records.sort_by_key(|(entity, _, json)| {
            (
                json.is_some(),
                CONFIG_ENTITIES.iter().position(|known| known == entity),
            )
        });
        let (mut events, mut written) = (Vec::new(), HashSet::new());
        for (ordinal, (entity, id, json)) in (0..).zip(records) {
            let id = Bytes::copy_from_slice(id.as_bytes());
            written.insert((entity.to_owned(), id.clone()));
            let body = EventBody::Crud {
                schema: entity.to_owned(),
                operation: json.map_or(Operation::Delete, |_| Operation::Create),
                id,
                entity: json.map(Bytes::copy_from_slice),
                // No old record is given, because the record that this replaces stays in memory in the committed
                // configuration.
                old_entity: None,
            };
            events.push(Event {
                revision,
                ordinal,
                body,
            });
        }
        Overlay {
            lookup: lookup.over(&change),
            change,
            page: EventPage {
                events,
                upto: revision,
            },
            plugins: None,
            config: Arc::default(),
            upstreams: Vec::new(),
            written,
        }
    }

    pub fn entities(&self) -> impl Iterator<Item = &str> {
        self.written.iter().map(|(entity, _)| entity.as_str())
    }

    /// Returns whether an event writes a record that the pending change also writes. Such an event is either the commit
    /// of the change or a conflict.
    pub fn is_overwritten_by(&self, event: &Event) -> bool {
        let EventBody::Crud { schema, id, .. } = &event.body else {
            return false;
        };
        (self.plugins.is_some() && schema == PLUGIN_CODE)
            || self.written.contains(&(schema.clone(), id.clone()))
    }

    /// Compiles the pending change on top of `committed`. The error says which part of the change cannot be served.
    pub fn compile(
        &mut self,
        committed: &CompiledConfig,
        mut registry: Arc<PluginRegistry>,
        resolver: &Resolver,
    ) -> Result<(), String> {
        if let Some(plugins) = &self.plugins {
            registry = Arc::new(registry.with_changed(plugins.running()));
        }
        let named = |upstream: &Arc<Upstream>| (Arc::clone(&upstream.name), Arc::clone(upstream));
        let mut start = committed.clone();
        // The builder modifies the backends of existing upstreams in place, so it must not see the committed ones.
        start.upstreams = self.upstreams.iter().map(named).collect();
        let mut builder = ConfigBuilder::new(start, registry);
        for name in self.plugins.iter().flat_map(|plugins| plugins.changed()) {
            builder.replace_plugin(name);
        }
        for event in &self.page.events {
            apply(&mut builder, &event.body)?;
        }
        let (mut config, rebuilt) = builder.finish(committed.revision, resolver);
        if let Some(problem) = config.unusable.first_not_in(&committed.unusable) {
            return Err(problem.to_owned());
        }
        let mut upstreams = committed.upstreams.clone();
        for (name, upstream) in &committed.upstreams {
            if config
                .upstream_records
                .get(&upstream.id)
                .is_none_or(|record| record.name != *name)
            {
                upstreams.remove(name);
            }
        }
        for upstream in &rebuilt {
            if self.config.rollout.is_none()
                && let Some(before) = committed.upstream(upstream.id)
            {
                copy_health(before, upstream);
            }
            upstreams.insert(Arc::clone(&upstream.name), Arc::clone(upstream));
        }
        config.upstreams = upstreams.clone();
        let has_upstream = Arc::new(move |name: &str| upstreams.contains_key(name));
        config.lookup = Some(self.lookup.clone().with_upstreams(has_upstream));
        config.rollout = Some(self.page.upto.get());
        config.instances.is_pending = true;
        config.streams.instances.is_pending = true;
        (self.config, self.upstreams) = (Arc::new(config), rebuilt);
        Ok(())
    }
}

fn apply(builder: &mut ConfigBuilder, event: &EventBody) -> Result<(), String> {
    let EventBody::Crud {
        schema, id, entity, ..
    } = event
    else {
        return Ok(());
    };
    let id = Uuid::from_slice(id).unwrap_or_default();
    match builder.apply(schema, id, entity.as_deref()) {
        // For `Unusable`, the reason is stored in the configuration, which `compile` checks afterwards.
        Ok(()) | Err(CompileError::Unusable) => Ok(()),
        Err(error) => Err(format!("{schema}/{id} cannot be compiled: {error}")),
    }
}

/// Copies backend health between upstreams, so that each backend has the health that it would have after the commit.
fn copy_health(from: &Upstream, to: &Upstream) {
    let (before, now) = (from.backends(), to.backends());
    let known: HashMap<_, _> = before
        .entries()
        .iter()
        .map(|entry| ((entry.backend.address, &entry.backend.target), entry))
        .collect();
    for entry in now.entries() {
        // A drained backend has not been checked lately.
        if let Some(known) = known.get(&(entry.backend.address, &entry.backend.target))
            && (known.backend.weight > 0 || !known.stats.health.load().is_up())
        {
            entry.stats.health.copy_from(&known.stats.health);
            entry
                .stats
                .set_ejected(known.stats.is_ejected().then(MonotonicTime::now));
        }
    }
    to.shared_backends.refresh();
}
