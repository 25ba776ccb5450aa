//! Change sets that are open at this node, and what was added to them. Records in them are complete: they are
//! validated without adding defaults. Abandoned change sets are removed when a new one is opened.

use crate::{error::ChangeError, request_ids::now_ms, roles::Approval, staging::Staging};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use troop_catalog::{BulkWrite, Catalog, CatalogError};
use troop_schema::{Entity, Record};
use troop_store::{ReadView, Revision};
use uuid::Uuid;

/// Change sets open at one node: each may hold the keys of some hundred thousand records.
const OPEN_MAX: usize = 4;
/// A change set without additions for this long is abandoned.
const IDLE_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub struct ChangeSets {
    open: Mutex<HashMap<String, Arc<OpenChangeSet>>>,
    committing: Mutex<HashSet<String>>,
}

/// Marks a change set as being committed until it is dropped.
pub struct Committing<'a> {
    sets: &'a ChangeSets,
    /// `None` if another request is committing it: that one's mark stays.
    id: Option<String>,
}

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        let Some(id) = &self.id else { return };
        let mut ids = self
            .sets
            .committing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        ids.remove(id);
    }
}

pub struct OpenChangeSet {
    pub since: Revision,
    touched: Mutex<Instant>,
    /// `None` once it was committed or deleted.
    pub work: tokio::sync::Mutex<Option<Work>>,
}

pub struct Work {
    pub bulk_write: BulkWrite,
    pub staging: Staging,
    pub approval: Approval,
    pub count: usize,
}

/// A change that was read and validated.
pub struct RecordChange<'a> {
    sent: &'a Value,
    entity: &'static str,
    id: Uuid,
    after: Option<Record>,
}

impl ChangeSets {
    /// Fails if too many are open. Abandoned ones are removed first.
    pub fn open(&self, id: &str, open: OpenChangeSet) -> Result<(), ChangeError> {
        let mut all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, open| open.idle() < IDLE_MAX);
        if all.len() >= OPEN_MAX {
            return Err(ChangeError::TooManyChangeSets { limit: OPEN_MAX });
        }
        all.insert(id.to_owned(), Arc::new(open));
        Ok(())
    }

    pub fn find(&self, id: &str) -> Result<Arc<OpenChangeSet>, ChangeError> {
        let all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let open = all.get(id).cloned().ok_or(ChangeError::NotOpen)?;
        *open.touched.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        Ok(open)
    }

    pub fn close(&self, id: &str) -> Result<Arc<OpenChangeSet>, ChangeError> {
        let mut all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        all.remove(id).ok_or(ChangeError::NotOpen)
    }

    pub fn committing(&self, id: &str) -> Committing<'_> {
        let mut ids = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = ids.insert(id.to_owned());
        Committing {
            sets: self,
            id: is_first.then(|| id.to_owned()),
        }
    }

    pub fn state(&self, id: &str) -> Option<&'static str> {
        let committing = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        if committing.contains(id) {
            return Some("committing");
        }
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.contains_key(id).then_some("open")
    }
}

impl OpenChangeSet {
    pub fn new(since: Revision, staging: Staging) -> Self {
        OpenChangeSet {
            since,
            touched: Mutex::new(Instant::now()),
            work: tokio::sync::Mutex::new(Some(Work {
                bulk_write: BulkWrite::new(now_ms()),
                staging,
                approval: Approval::default(),
                count: 0,
            })),
        }
    }

    fn idle(&self) -> Duration {
        self.touched
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .elapsed()
    }
}

impl Work {
    /// Reads and validates changes without adding them, so that a refused request adds nothing.
    pub fn read<'a>(
        &self,
        catalog: &Catalog,
        changes: &'a [Value],
    ) -> Result<Vec<RecordChange<'a>>, ChangeError> {
        let numbered = (self.count..).zip(changes);
        let read = numbered
            .map(|(at, sent)| RecordChange::read(catalog, sent).map_err(|error| refused(at, sent, error)));
        read.collect()
    }

    /// After an error, a part of the changes is in the set, which is then of no use.
    pub fn add(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        changes: Vec<RecordChange<'_>>,
    ) -> Result<(), ChangeError> {
        for (at, change) in (self.count..).zip(changes) {
            let added = self
                .bulk_write
                .add(catalog, view, change.entity, change.id, change.after);
            added.map_err(|error| refused(at, change.sent, error.into()))?;
        }
        Ok(())
    }
}

fn refused(at: usize, sent: &Value, error: ChangeError) -> ChangeError {
    ChangeError::Record {
        at,
        record: name_of(sent),
        error: Box::new(error),
    }
}

impl<'a> RecordChange<'a> {
    fn read(catalog: &Catalog, sent: &'a Value) -> Result<Self, ChangeError> {
        let name = sent["entity"].as_str().unwrap_or_default();
        let entity = catalog.registry().entity(name);
        let entity = entity.ok_or_else(|| ChangeError::Invalid(format!("entity: there is no '{name}'")))?;
        let id = sent["id"].as_str().and_then(|id| Uuid::try_parse(id).ok());
        let id = id.ok_or_else(|| ChangeError::Invalid("id: expected a UUID".to_owned()))?;
        // Only a null that was sent deletes the record.
        let after = match sent.get("after") {
            Some(Value::Null) => None,
            Some(Value::Object(record)) => Some(validated(catalog, entity, record.clone())?),
            _ => {
                return Err(ChangeError::Invalid(
                    "after: expected an object or null".to_owned(),
                ));
            }
        };
        Ok(RecordChange {
            sent,
            entity: entity.name(),
            id,
            after,
        })
    }
}

/// The name of a record in error messages.
fn name_of(change: &Value) -> String {
    const NAMES: [&str; 4] = ["name", "username", "custom_id", "target"];
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let named = NAMES.iter().find_map(|field| change["after"][field].as_str());
    let entity = text(&change["entity"]);
    match named {
        Some(name) => format!("'{name}' of {entity}"),
        None => format!("{} of {entity}", text(&change["id"])),
    }
}

/// Records must be complete: they are validated without adding defaults.
fn validated(catalog: &Catalog, entity: &Entity, mut record: Record) -> Result<Record, ChangeError> {
    const TTL: &str = "ttl";
    let ttl = if entity.has_ttl() {
        record.remove(TTL)
    } else {
        None
    };
    let validated = catalog.registry().validated(entity, record, false);
    let mut record = validated.map_err(CatalogError::from)?;
    record.extend(ttl.map(|ttl| (TTL.to_owned(), ttl)));
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_commit_does_not_end_the_mark_of_the_first() {
        let sets = ChangeSets::default();
        let first = sets.committing("a");
        drop(sets.committing("a"));
        assert_eq!(sets.state("a"), Some("committing"));
        drop(first);
        assert_eq!(sets.state("a"), None);
    }
}
