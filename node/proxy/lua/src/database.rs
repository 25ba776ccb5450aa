//! The records that scripts read and write. Reads come from the store of this node, on threads that may wait
//! for the disk. Writes go through the log, as those of the Admin API do. When one returns, this node has
//! applied it, and its caches of scripts have forgotten the old record.

pub(crate) mod cache_keys;
pub(crate) mod caches;
mod entities;
mod entities_of_requests;
mod pending;
pub(crate) mod references;
pub(crate) mod write;

use entities::Entities;
use serde_json::{Value, json};
use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use thiserror::Error;
use tokio::{runtime::Handle, sync::watch};
use troop_catalog::{Catalog, CatalogError, CurrentCatalog, Selector};
use troop_runtime::DiskReads;
use troop_schema::FieldErrors;
use troop_stdx::clock::now_ms;
use troop_stdx::with_causes;
use troop_store::{ReadView, Revision, Store, read};
use troop_writer::ConfigStore;

/// Reads at the same time. Each takes a thread for microseconds, or longer if the disk is slow.
const READERS_MAX: usize = 64;

/// A read that takes longer means that the disk hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Calls the reader once, with the view as a pending change would leave it.
pub type ReadOver = Arc<dyn Fn(&dyn ReadView, &mut dyn FnMut(&dyn ReadView)) + Send + Sync>;

/// The change of a roll-out.
#[derive(Clone)]
struct Pending {
    read_over: ReadOver,
    /// The keys of `kong.cache` that it concerns. `None`: any.
    cached: Option<Vec<String>>,
}

/// The store of a node, as scripts use it.
#[derive(Clone)]
pub struct Records {
    /// The replicated store.
    pub store: Arc<ConfigStore>,
    /// The schemas that apply.
    pub catalog: CurrentCatalog,
    /// Whether the configuration is changed by whole documents only.
    pub is_read_only: bool,
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

pub(crate) struct Database {
    pub records: Records,
    reads: DiskReads,
    /// The revision whose changes the caches of scripts know.
    pub known: watch::Sender<Revision>,
    /// Whether a script has a cache of records, or the node has some for scripts.
    pub has_caches: AtomicBool,
    pub entities: Entities,
    pending: watch::Sender<Option<Pending>>,
}

/// Why there is no result, with Kong's numbers and words.
#[derive(Debug, Error)]
pub(crate) enum DatabaseError {
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The store cannot be read or written at this moment.
    #[error("{0}")]
    Unavailable(String),
    #[error("cannot {operation} '{entity}' entities when not using a database")]
    ReadOnly { operation: &'static str, entity: String },
}

impl DatabaseError {
    pub fn to_json(&self) -> Value {
        match self {
            // In responses of the Admin API such errors have no details; scripts log them.
            DatabaseError::Catalog(error) if error.code() != 8 => {
                let mut json = error.to_json();
                json["code"] = error.code().into();
                json["name"] = error.name().into();
                json
            }
            DatabaseError::ReadOnly { .. } => {
                json!({ "code": 12, "name": "operation unsupported", "message": self.to_string() })
            }
            other => json!({ "code": 8, "name": "database error", "message": with_causes(other) }),
        }
    }
}

/// How a script names a record.
#[derive(Clone, Debug)]
pub(crate) enum RecordKey {
    /// A table with the id, or the fields that it is computed from.
    Primary(Value),
    /// The value of a unique field.
    Unique { field: String, value: Value },
}

impl RecordKey {
    pub fn selector(&self, catalog: &Catalog, entity: &str) -> Result<Selector, CatalogError> {
        let key = match self {
            RecordKey::Unique { field, value } => return catalog.unique_selector(entity, field, value),
            RecordKey::Primary(key) => key,
        };
        if let Some(entity) = catalog.registry().entity(entity)
            && let Some(values) = key.as_object()
        {
            let mut names = entity.natural_key().iter();
            if let Some(missing) = names.find(|name| values.get(**name).is_none_or(Value::is_null)) {
                let errors = FieldErrors::of(missing, "missing primary key");
                return Err(CatalogError::InvalidPrimaryKey(errors));
            }
            if let Some(id) = entity.id_of_key(values) {
                return Ok(Selector::Id(id));
            }
        }
        let wrong = |text: &str| CatalogError::InvalidPrimaryKey(FieldErrors::of("id", text));
        let id = key.get("id").ok_or_else(|| wrong("missing primary key"))?;
        let id = id
            .as_str()
            .filter(|id| id.len() == 36)
            .and_then(|id| id.parse().ok());
        id.map(Selector::Id).ok_or_else(|| wrong("expected a valid UUID"))
    }
}

impl Database {
    /// Reads wait on the threads of the runtime on which this is called.
    pub fn new(records: Records) -> Self {
        let applied = *records.store.applied().borrow();
        Database {
            records,
            reads: DiskReads::new(Handle::current(), READERS_MAX, READ_TIMEOUT),
            known: watch::Sender::new(applied),
            has_caches: AtomicBool::new(false),
            entities: Entities::default(),
            pending: watch::Sender::new(None),
        }
    }

    /// Reads the current state of this node.
    pub async fn read<T: Send + 'static>(
        &self,
        find: impl FnOnce(&Catalog, &dyn ReadView, u64) -> Result<T, CatalogError> + Send + 'static,
    ) -> Result<T, DatabaseError> {
        let read_over = self
            .pending
            .borrow()
            .as_ref()
            .map(|own| Arc::clone(&own.read_over));
        self.read_with(move |catalog, view| {
            let Some(read_over) = read_over else {
                return find(catalog, view, now_ms());
            };
            let (mut find, mut found) = (Some(find), None);
            read_over(view, &mut |view: &dyn ReadView| {
                found = find.take().map(|find| find(catalog, view, now_ms()))
            });
            found.expect("invariant: a pending change calls its reader once")
        })
        .await
    }

    async fn read_with<T: Send + 'static>(
        &self,
        find: impl FnOnce(&Catalog, &dyn ReadView) -> Result<T, CatalogError> + Send + 'static,
    ) -> Result<T, DatabaseError> {
        let (store, catalog) = (Arc::clone(&self.records.store), self.records.catalog.load());
        let found = self.reads.run(move || read(&*store, |view| find(&catalog, view)));
        let found = found
            .await
            .map_err(|error| DatabaseError::Unavailable(error.to_string()))?;
        Ok(found?)
    }
}
