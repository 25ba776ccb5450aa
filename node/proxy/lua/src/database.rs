//! Database access for scripts. Reads use this node's store and run on threads that may block on the disk. Writes go
//! through the Raft log, like Admin API writes. When a write returns, this node has applied it and has removed the old
//! record from the caches that scripts use.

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

/// The maximum number of concurrent reads. Each read occupies a thread for microseconds, or longer if the disk is slow.
const READERS_MAX: usize = 64;

/// The time limit for one read. A read that takes longer means that the disk hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A function that calls the given reader once, with a view of the store to which a pending change has been applied.
pub type ReadOver = Arc<dyn Fn(&dyn ReadView, &mut dyn FnMut(&dyn ReadView)) + Send + Sync>;

/// A configuration change that is being rolled out and has not been confirmed yet.
#[derive(Clone)]
struct Pending {
    read_over: ReadOver,
    /// The `kong.cache` keys that the change affects. `None` means that it may affect any key.
    cached: Option<Vec<String>>,
}

/// The node's store and schemas, through which scripts read and write entities.
#[derive(Clone)]
pub struct Records {
    /// The replicated store.
    pub store: Arc<ConfigStore>,
    /// The current entity schemas.
    pub catalog: CurrentCatalog,
    /// Whether single entities cannot be written, because the configuration can only be replaced as a whole document.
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
    /// The revision up to which changed records have been removed from the caches that scripts use.
    pub known: watch::Sender<Revision>,
    /// Whether any records are cached, either by a script or by the node on behalf of scripts.
    pub has_caches: AtomicBool,
    pub entities: Entities,
    pending: watch::Sender<Option<Pending>>,
}

/// An error of a database operation, reported with Kong's error codes and messages.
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
            // Code 8 (database error) is left to the last arm, which includes the causes. The Admin API omits those
            // details, but scripts need them for their logs.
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

/// The key by which a script selects a record.
#[derive(Clone, Debug)]
pub(crate) enum RecordKey {
    /// The primary key: a table with the id, or with the fields from which the id is computed.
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
        let wrong = |text: &str| CatalogError::InvalidPrimaryKey(FieldErrors::of("id", text.to_owned()));
        let id = key.get("id").ok_or_else(|| wrong("missing primary key"))?;
        let id = id
            .as_str()
            .filter(|id| id.len() == 36)
            .and_then(|id| id.parse().ok());
        id.map(Selector::Id).ok_or_else(|| wrong("expected a valid UUID"))
    }
}

impl Database {
    /// Creates the database. Its disk reads will run on threads of the Tokio runtime on which this function is called.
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

    /// Runs `find` on this node's current view of the store, including any change that is being rolled out.
    pub async fn read<T: Send + 'static>(
        &self,
        find: impl FnOnce(&Catalog, &dyn ReadView, u64) -> Result<T, CatalogError> + Send + 'static,
    ) -> Result<T, DatabaseError> {
        let read_over = self
            .pending
            .borrow()
            .as_ref()
            .map(|pending| Arc::clone(&pending.read_over));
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
