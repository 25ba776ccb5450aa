//! Filters the store by role. [`VisibleView`] hides entities outside the role and masks secrets, so a handler cannot
//! leak them whatever it reads. An entity belongs to its parents: a plugin to its route and service, a credential to
//! its consumer, and a split route to the services of its backends. It is visible if all its parents are visible, or,
//! without a parent, if it has one of the role's tags. Restricted roles never see global plugins, which affect every team.

use crate::roles::role::{EntityRights, Role};
use futures_util::future::BoxFuture;
use serde_json::Value;
use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_catalog::{Catalog, PLUGIN_CODE, PreparedWrite, UniqueKey};
use troop_schema::{Entity, Foreign, Record, Registry, ownership};
use troop_store::{
    EventPage, EventsError, History, Key, LargeCommit, Op, ReadError, ReadView, Revision, Row, Store,
    ViewError,
    state::{MemoryState, StateSummary},
};
use uuid::Uuid;

/// The maximum depth of a chain of parents, such as token, application, consumer. A longer chain is treated as a cycle.
const PARENTS_MAX: u32 = 8;
/// The minimum number of rows fetched per read while scanning for visible rows.
const ROWS_PER_READ: usize = 256;

const PLUGINS: &str = "plugins";

/// The result of looking up an entity's parent.
pub(crate) enum Parent {
    Stored(Record),
    /// The parent is being written in the same change, and its own authorization check establishes that it is visible.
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

/// Returns whether a role with these `rights` covers `record`. The `parent` callback looks up a parent entity by its
/// key.
pub(crate) fn includes(
    rights: &EntityRights,
    (registry, view): (&Registry, &dyn ReadView),
    entity: &Entity,
    record: &Record,
    parent: &mut dyn FnMut(&Key) -> Result<Parent, ViewError>,
) -> Result<bool, ViewError> {
    for rights in rights.each() {
        if includes_below(rights, (registry, view), entity, record, parent, PARENTS_MAX)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn includes_below(
    rights: &EntityRights,
    (registry, view): (&Registry, &dyn ReadView),
    entity: &Entity,
    record: &Record,
    parent: &mut dyn FnMut(&Key) -> Result<Parent, ViewError>,
    depth: u32,
) -> Result<bool, ViewError> {
    if rights.all {
        return Ok(true);
    }
    let parents = ownership::parents(entity, record);
    // A split route can also belong to a role by its own tags, because its backends may be the services of several roles.
    let has_own_owner = !matches!(parents.first(), Some(ownership::Parent::Foreign(..)));
    if has_own_owner && entity.name() != PLUGINS && is_named(rights, entity, record) {
        return Ok(true);
    }
    for one in &parents {
        let (schema, id) = match *one {
            ownership::Parent::Foreign(schema, id) => (schema, id),
            ownership::Parent::Backend(name) => match stored_service(view, name)? {
                Some(id) => ("services", id),
                None => return Ok(false),
            },
        };
        let is_visible = match parent(&Key::record(schema, id.as_bytes()))? {
            Parent::Visible => true,
            Parent::Missing => false,
            Parent::Stored(found) => match registry.entity(schema) {
                Some(entity) if depth > 0 => {
                    includes_below(rights, (registry, view), entity, &found, parent, depth - 1)?
                }
                _ => false,
            },
        };
        if !is_visible {
            return Ok(false);
        }
    }
    Ok(!parents.is_empty())
}

/// Returns the id of the stored service with this name or id.
fn stored_service(view: &dyn ReadView, name: &str) -> Result<Option<Uuid>, ViewError> {
    if let Some(id) = name.parse::<Uuid>().ok().filter(|_| name.len() == 36) {
        return Ok(view.get(&Key::record("services", id.as_bytes()))?.map(|_| id));
    }
    let unique = UniqueKey::of_field("services", "name", name);
    Ok(view
        .get(&unique.key)?
        .and_then(|row| Uuid::from_slice(&row.value).ok()))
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

/// Returns the record with its secrets replaced by asterisks.
pub fn masked(registry: &Registry, entity: &Entity, record: Record) -> Record {
    let is_unknown_plugin = entity.name() == PLUGINS
        && record
            .get("name")
            .and_then(Value::as_str)
            .is_none_or(|name| registry.plugin(name).is_none());
    let mut record = registry.redacted(entity, record);
    if is_unknown_plugin {
        // Hide the whole configuration, because without the plugin's schema it is unknown which fields are secret.
        record.insert("config".to_owned(), Value::Null);
    }
    record
}

/// Masks the secrets in the entity that a write's response returns. `sent` holds the request's fields if the request
/// supplied the whole entity. In that case, secrets that were generated for this request stay readable.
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

/// A view of the store that contains only the entities that a role can see. Index rows and system rows are not
/// filtered, so an index row may point to an entity that appears not to exist.
pub struct VisibleView<'a> {
    view: &'a dyn ReadView,
    registry: &'a Registry,
    rights: &'a EntityRights,
    shows_secrets: bool,
}

impl<'a> VisibleView<'a> {
    /// Creates a filtered view that does not mask secrets, for comparing stored entities with new versions.
    pub fn with_secrets(view: &'a dyn ReadView, registry: &'a Registry, rights: &'a EntityRights) -> Self {
        VisibleView {
            view,
            registry,
            rights,
            shows_secrets: true,
        }
    }

    /// Creates the view that a role with these `rights` reads. Secrets are masked unless the role may see them.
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
            // Plugin code is visible to every role, because it has no secrets and tools need it to interpret the
            // entities.
            return Ok(Some(row));
        }
        let record: Option<Record> = serde_json::from_slice(&row.value).ok();
        let (Some(entity), Some(record)) = (self.registry.entity(schema), record) else {
            return Ok(None);
        };
        let mut parent = |key: &Key| stored(self.view, key);
        let (mut is_visible, mut shows_secrets) = (false, self.shows_secrets);
        for rights in self.rights.each() {
            if includes(rights, (self.registry, self.view), entity, &record, &mut parent)? {
                is_visible = true;
                shows_secrets |= rights.secrets;
            }
        }
        if !is_visible {
            return Ok(None);
        }
        if shows_secrets {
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
        // Read ahead only for entity scans, where rows may be filtered out. A row of plugin code can be as large as a
        // megabyte.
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

    /// Returns the history only to a role that sees all entities, because the history contains old versions of every
    /// entity. Other roles get an empty history. The caller must mask secrets.
    fn history(&self) -> History<'_> {
        static EMPTY: LazyLock<MemoryState> = LazyLock::new(MemoryState::default);
        if self.rights.all {
            self.view.history()
        } else {
            History::new(&*EMPTY)
        }
    }
}

/// A store that exposes only the entities that a role can see.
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

    fn large_commits(&self) -> watch::Receiver<LargeCommit> {
        self.store.large_commits()
    }

    fn applied_at(&self, revision: Revision) -> Option<Instant> {
        self.store.applied_at(revision)
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.store.linearize(deadline)
    }

    /// Returns unfiltered events. Callers must check that the role sees all entities, and must mask secrets themselves.
    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.store.events(after, limit)
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.store.unchanged_since(revision)
    }
}
