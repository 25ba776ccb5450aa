//! The entities that a role sees. [`VisibleView`] hides all others and replaces secrets by asterisks, so a
//! handler shows nothing else, whatever it reads. An entity belongs to its parents: a plugin to its route and
//! service, a credential to its consumer. It is seen if all of them are, and without a parent if it has a tag
//! of the role. A plugin without a parent works for everybody's requests, so limited roles never see one.

use crate::roles::role::{EntityRights, Role};
use futures_util::future::BoxFuture;
use serde_json::Value;
use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_catalog::{Catalog, PLUGIN_CODE, PreparedWrite};
use troop_schema::{Entity, Foreign, OnDelete, Record, Registry};
use troop_store::{
    EventPage, EventsError, History, Key, Op, ReadError, ReadView, Revision, Row, Store, ViewError,
    state::{MemoryState, StateSummary},
};
use uuid::Uuid;

/// Parents of parents: a token belongs to an application, and that to a consumer. More are a circle.
const PARENTS_MAX: u32 = 8;
/// Rows that are read at once to find visible ones.
const ROWS_PER_READ: usize = 256;

const PLUGINS: &str = "plugins";

/// A parent of an entity.
pub(crate) enum Parent {
    Stored(Record),
    /// It is being written, and its own check says that it is visible.
    Visible,
    Missing,
}

impl Parent {
    pub(super) fn record(self) -> Option<Record> {
        match self {
            Parent::Stored(record) => Some(record),
            Parent::Visible | Parent::Missing => None,
        }
    }
}

/// Whether a role includes a record. `parent` finds the record of an entity by its id.
pub(crate) fn includes(
    rights: &EntityRights,
    registry: &Registry,
    entity: &Entity,
    record: &Record,
    parent: &mut dyn FnMut(&Key) -> Result<Parent, ViewError>,
) -> Result<bool, ViewError> {
    includes_below(rights, registry, entity, record, parent, PARENTS_MAX)
}

fn includes_below(
    rights: &EntityRights,
    registry: &Registry,
    entity: &Entity,
    record: &Record,
    parent: &mut dyn FnMut(&Key) -> Result<Parent, ViewError>,
    depth: u32,
) -> Result<bool, ViewError> {
    if rights.all {
        return Ok(true);
    }
    let mut has_parent = false;
    for foreign in entity.foreigns().filter(is_parent) {
        let Some(key) = reference(record, &foreign) else {
            continue;
        };
        has_parent = true;
        let is_visible = match parent(&key)? {
            Parent::Visible => true,
            Parent::Missing => false,
            Parent::Stored(found) => match registry.entity(foreign.reference) {
                Some(entity) if depth > 0 => {
                    includes_below(rights, registry, entity, &found, parent, depth - 1)?
                }
                _ => false,
            },
        };
        if !is_visible {
            return Ok(false);
        }
    }
    Ok(has_parent || (entity.name() != PLUGINS && is_named(rights, entity, record)))
}

/// Whether a reference says what a record belongs to, and not only what it uses, as the client certificate of a
/// service does.
///
/// Kong: a service with routes cannot be deleted, although they belong to it.
pub fn is_parent(foreign: &Foreign) -> bool {
    foreign.on_delete != OnDelete::Restrict || foreign.field == "service"
}

/// The key of the record that a field refers to.
pub(crate) fn reference(record: &Record, foreign: &Foreign) -> Option<Key> {
    let id: Uuid = record.get(foreign.field)?.get("id")?.as_str()?.parse().ok()?;
    Some(Key::record(foreign.reference, id.as_bytes()))
}

fn is_named(rights: &EntityRights, entity: &Entity, record: &Record) -> bool {
    let text = |name: &str| record.get(name).and_then(Value::as_str);
    let is_listed =
        |list: &[String], text: Option<&str>| text.is_some_and(|text| list.iter().any(|name| name == text));
    let tags = record.get("tags").and_then(Value::as_array).into_iter().flatten();
    tags.into_iter().any(|tag| is_listed(&rights.tags, tag.as_str()))
        || (entity.name() == "services"
            && (is_listed(&rights.services, text("name")) || is_listed(&rights.services, text("id"))))
}

/// The record with asterisks for its secrets.
pub fn masked(registry: &Registry, entity: &Entity, record: Record) -> Record {
    let is_unknown_plugin = entity.name() == PLUGINS
        && record
            .get("name")
            .and_then(Value::as_str)
            .is_none_or(|name| registry.plugin(name).is_none());
    let mut record = registry.redacted(entity, record);
    if is_unknown_plugin {
        // Nothing says which of its fields are secrets.
        record.insert("config".to_owned(), Value::Null);
    }
    record
}

/// Masks the record that the response to a write shows. `sent` has the fields of a request that made the whole record;
/// the secrets that were generated for such a request stay readable.
pub fn masked_write(registry: &Registry, prepared: &mut PreparedWrite, sent: Option<&Record>) {
    let written = prepared.ops.iter().find_map(|op| {
        let (Op::Put { key, .. } | Op::Delete { key }) = op else {
            return None;
        };
        let (schema, id) = key.as_record()?;
        registry.entity(schema).filter(|_| id == prepared.id.as_bytes())
    });
    let record = std::mem::take(&mut prepared.record);
    if let Some(entity) = written {
        prepared.record = match sent {
            Some(sent) => registry.redacted_except_generated(entity, record, sent),
            None => masked(registry, entity, record),
        };
    }
}

/// A view with the visible records only. Index and system rows are passed on: they lead to records that are not
/// there.
pub struct VisibleView<'a> {
    view: &'a dyn ReadView,
    registry: &'a Registry,
    rights: &'a EntityRights,
    shows_secrets: bool,
}

impl<'a> VisibleView<'a> {
    /// With secrets, to compare records with new ones.
    pub fn with_secrets(view: &'a dyn ReadView, registry: &'a Registry, rights: &'a EntityRights) -> Self {
        VisibleView {
            view,
            registry,
            rights,
            shows_secrets: true,
        }
    }

    /// As the role reads it.
    pub fn of(view: &'a dyn ReadView, registry: &'a Registry, rights: &'a EntityRights) -> Self {
        VisibleView {
            shows_secrets: rights.secrets,
            ..VisibleView::with_secrets(view, registry, rights)
        }
    }

    fn shown(&self, key: &Key, row: Row) -> Result<Option<Row>, ViewError> {
        let Some((schema, _)) = key.as_record() else {
            return Ok(Some(row));
        };
        if schema == PLUGIN_CODE {
            // Code has no secrets, and tools need it to read the records.
            return Ok(Some(row));
        }
        let record: Option<Record> = serde_json::from_slice(&row.value).ok();
        let (Some(entity), Some(record)) = (self.registry.entity(schema), record) else {
            return Ok(None);
        };
        let mut parent = |key: &Key| stored(self.view, key);
        if !includes(self.rights, self.registry, entity, &record, &mut parent)? {
            return Ok(None);
        }
        if self.shows_secrets {
            return Ok(Some(row));
        }
        let record = Value::Object(masked(self.registry, entity, record));
        Ok(Some(Row {
            value: record.to_string().into(),
            ..row
        }))
    }
}

/// The stored record of a key.
pub(crate) fn stored(view: &dyn ReadView, key: &Key) -> Result<Parent, ViewError> {
    let row = view.get(key)?;
    let record = row.and_then(|row| serde_json::from_slice(&row.value).ok());
    Ok(record.map_or(Parent::Missing, Parent::Stored))
}

impl ReadView for VisibleView<'_> {
    fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        match self.view.get(key)? {
            Some(row) => self.shown(key, row),
            None => Ok(None),
        }
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        // Only records are hidden. Rows of code may have a megabyte each.
        let is_filtered = prefix
            .as_record()
            .is_some_and(|(schema, _)| schema != PLUGIN_CODE);
        let count_min = if is_filtered { ROWS_PER_READ } else { 1 };
        let mut found = Vec::new();
        let mut after = after.cloned();
        while found.len() < limit {
            let count = (limit - found.len()).max(count_min);
            let rows = self.view.scan(prefix, after.as_ref(), count)?;
            let is_end = rows.len() < count;
            after = rows.last().map(|(key, _)| key.clone());
            for (key, row) in rows {
                if let Some(row) = self.shown(&key, row)? {
                    found.push((key, row));
                }
            }
            if is_end {
                break;
            }
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Empty, unless the role sees all records: it has them as they were. Its readers mask secrets.
    fn history(&self) -> History<'_> {
        static EMPTY: LazyLock<MemoryState> = LazyLock::new(MemoryState::default);
        if self.rights.all {
            self.view.history()
        } else {
            History::new(&*EMPTY)
        }
    }
}

/// A store with the visible records only.
pub struct VisibleStore {
    store: Arc<dyn Store>,
    catalog: Arc<Catalog>,
    rights: EntityRights,
}

impl VisibleStore {
    /// The store as a role sees it.
    pub fn of(store: &Arc<dyn Store>, catalog: &Arc<Catalog>, role: &Role) -> Arc<dyn Store> {
        match role.limits() {
            None => Arc::clone(store),
            Some(rights) => Arc::new(VisibleStore {
                store: Arc::clone(store),
                catalog: Arc::clone(catalog),
                rights: rights.clone(),
            }),
        }
    }
}

impl Store for VisibleStore {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.store
            .read_dyn(&mut |view| f(&VisibleView::of(view, self.catalog.registry(), &self.rights)));
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.store.summary()
    }

    fn generation(&self) -> u64 {
        self.store.generation()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.store.applied()
    }

    fn applied_at(&self, revision: Revision) -> Option<Instant> {
        self.store.applied_at(revision)
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.store.linearize(deadline)
    }

    /// Only for readers that may see all entities, and that mask secrets themselves.
    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.store.events(after, limit)
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.store.unchanged_since(revision)
    }
}
