//! What no index of the store tells: how many records each entity has, and which plugin instances have neither a route
//! nor a service. The first request reads all records, and each later one applies the changes since the last one.

use crate::error::ApiError;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::Semaphore;
use troop_catalog::{CatalogError, decode};
use troop_schema::{Record, Registry};
use troop_store::{EventBody, EventsError, Key, Operation, ReadView, Revision, Store, read, scan_all};
use troop_writer::roles::Role;
use uuid::Uuid;

const EVENTS_PER_READ: usize = 1_000;
const ROWS_PER_READ: usize = 256;
/// Roles whose counts are kept until the next change. The others count again.
const ROLES_KEPT: usize = 16;
/// Requests that read all records of an entity at one time. Each takes a core, and the proxy needs the others.
const SCANS_MAX: usize = 2;
const PLUGINS: &str = "plugins";

type Counts = BTreeMap<String, u64>;

pub(crate) struct Inventory {
    whole: Mutex<Option<Whole>>,
    of_roles: Mutex<VecDeque<(Arc<Role>, Revision, Counts)>>,
    pub(crate) scans: Arc<Semaphore>,
}

struct Whole {
    generation: u64,
    revision: Revision,
    counts: Counts,
    global: BTreeSet<Uuid>,
    /// Those that are only limited to a consumer or a group.
    of_clients: BTreeSet<Uuid>,
}

impl Default for Inventory {
    fn default() -> Self {
        Inventory {
            whole: Mutex::default(),
            of_roles: Mutex::default(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }
}

impl Inventory {
    pub(crate) fn counts(&self, whole: &dyn Store, registry: &Registry) -> Result<Counts, ApiError> {
        self.current(whole, registry, |current| {
            let count = |name: &str| current.counts.get(name).copied().unwrap_or_default();
            let counts = counted(registry).map(|name| (name.to_owned(), count(name)));
            counts.collect()
        })
    }

    /// A change of one record can show or hide many others, so these are counted anew after each.
    pub(crate) fn counts_of_role(
        &self,
        role: &Arc<Role>,
        view: &dyn ReadView,
        registry: &Registry,
    ) -> Result<Counts, ApiError> {
        let kept = || self.of_roles.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current =
            |(own, at, _): &&(Arc<Role>, Revision, Counts)| own == role && *at == view.revision();
        if let Some((.., counts)) = kept().iter().find(is_current) {
            return Ok(counts.clone());
        }
        let counts = count(view, registry)?;
        let mut kept = kept();
        kept.retain(|(own, ..)| own.name != role.name);
        kept.truncate(ROLES_KEPT - 1);
        kept.push_front((Arc::clone(role), view.revision(), counts.clone()));
        Ok(counts)
    }

    /// The ids of all global plugin instances, and of at most `max` that are limited to a consumer or a group only.
    pub(crate) fn plugins_of_all_routes(
        &self,
        whole: &dyn Store,
        registry: &Registry,
        max: usize,
    ) -> Result<Vec<Uuid>, ApiError> {
        self.current(whole, registry, |current| {
            let ids = current.global.iter().chain(current.of_clients.iter().take(max));
            ids.copied().collect()
        })
    }

    fn current<R>(
        &self,
        store: &dyn Store,
        registry: &Registry,
        answer: impl FnOnce(&Whole) -> R,
    ) -> Result<R, ApiError> {
        let mut whole = self.whole.lock().unwrap_or_else(PoisonError::into_inner);
        // The entities of a new plugin may have records from the last time that it was installed.
        let knows_all = |old: &Whole| counted(registry).all(|name| old.counts.contains_key(name));
        let current = match whole.take().filter(knows_all) {
            Some(old) => old.updated(store, registry)?,
            None => Whole::read(store, registry)?,
        };
        Ok(answer(whole.insert(current)))
    }
}

impl Whole {
    fn read(store: &dyn Store, registry: &Registry) -> Result<Self, ApiError> {
        let generation = store.generation();
        read(store, |view| {
            let mut whole = Whole {
                generation,
                revision: view.revision(),
                counts: count(view, registry)?,
                global: BTreeSet::new(),
                of_clients: BTreeSet::new(),
            };
            for row in scan_all(view, &Key::record(PLUGINS, &[]), ROWS_PER_READ) {
                let (key, row) = row?;
                let id = key.as_record().map(|(_, id)| id).unwrap_or_default();
                whole.set_plugin(registry, id, Some(&row.value))?;
            }
            Ok(whole)
        })
    }

    fn updated(mut self, store: &dyn Store, registry: &Registry) -> Result<Self, ApiError> {
        loop {
            let page = match store.events(self.revision, EVENTS_PER_READ) {
                _ if store.generation() != self.generation => return Whole::read(store, registry),
                Err(EventsError::Compacted { .. }) => return Whole::read(store, registry),
                page => page?,
            };
            for event in &page.events {
                let EventBody::Crud {
                    schema,
                    operation,
                    id,
                    entity,
                    ..
                } = &event.body
                else {
                    continue;
                };
                match (self.counts.get_mut(schema), operation) {
                    (Some(count), Operation::Create) => *count += 1,
                    (Some(count), Operation::Delete) => *count = count.saturating_sub(1),
                    _ => {}
                }
                if schema == PLUGINS {
                    self.set_plugin(registry, id, entity.as_deref())?;
                }
            }
            if page.upto == self.revision {
                return Ok(self);
            }
            self.revision = page.upto;
        }
    }

    /// `stored` is `None` if it was deleted.
    fn set_plugin(
        &mut self,
        registry: &Registry,
        id: &[u8],
        stored: Option<&[u8]>,
    ) -> Result<(), CatalogError> {
        let Ok(id) = Uuid::from_slice(id) else {
            return Ok(());
        };
        self.global.remove(&id);
        self.of_clients.remove(&id);
        let Some(record) = stored.map(decode).transpose()? else {
            return Ok(());
        };
        let scope = scope_of(registry, &record);
        if scope.is_empty() {
            self.global.insert(id);
        } else if scope.iter().all(|(entity, _)| is_client(entity)) {
            self.of_clients.insert(id);
        }
        Ok(())
    }
}

/// The records that a plugin instance is limited to, each with its entity.
pub(crate) fn scope_of(registry: &Registry, plugin: &Record) -> Vec<(&'static str, Uuid)> {
    let foreigns = registry
        .entity(PLUGINS)
        .into_iter()
        .flat_map(|entity| entity.foreigns());
    let scope = foreigns.filter_map(|foreign| {
        let id = plugin.get(foreign.field)?["id"].as_str()?.parse().ok()?;
        Some((foreign.reference, id))
    });
    scope.collect()
}

/// Whether a part of a scope depends on who sends the request.
pub(crate) fn is_client(entity: &str) -> bool {
    !matches!(entity, "routes" | "services")
}

fn counted(registry: &Registry) -> impl Iterator<Item = &'static str> {
    let entities = registry.entities().filter(|entity| !entity.is_made_at_run_time());
    entities.map(|entity| entity.name())
}

fn count(view: &dyn ReadView, registry: &Registry) -> Result<Counts, ApiError> {
    let mut counts = Counts::new();
    for name in counted(registry) {
        let prefix = Key::record(name, &[]);
        let mut rows = scan_all(view, &prefix, ROWS_PER_READ);
        let count = rows.try_fold(0, |count, row| row.map(|_| count + 1))?;
        counts.insert(name.to_owned(), count);
    }
    Ok(counts)
}
