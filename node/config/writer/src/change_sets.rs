//! Change sets that are open at this node, and what was added to them. Records in them are complete: they are
//! validated without adding defaults. Abandoned change sets are removed when a new one is opened.

use crate::{
    author::Author,
    error::{ChangeError, check_whole},
    idempotency::applied_rows,
    plan::Plan,
    reads::Reads,
    writer::Writer,
};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use troop_api_types::changes::{ChangeSetState, Selection};
use troop_catalog::{BulkWrite, Catalog, CatalogError};
use troop_schema::{
    Entity, Record,
    ttl::{EXPIRES_AT, TTL},
};
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, Revision, read};
use uuid::Uuid;

/// Change sets open at one node: each may hold the keys of some hundred thousand records. Dry runs have as many places
/// of their own, so that they do not keep a real change from being made.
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
    id: String,
    since: Revision,
    /// The role that has opened it. No other may use it.
    role: String,
    pub is_dry_run: bool,
    touched: Mutex<Instant>,
    /// `None` once it was committed or deleted.
    work: tokio::sync::Mutex<Option<Work>>,
}

struct Work {
    bulk_write: BulkWrite,
    plan: Plan,
    count: usize,
}

/// A change set to which nothing more is added.
pub struct CompleteChangeSet<'a> {
    pub plan: Plan,
    /// The number of its changes.
    pub count: usize,
    /// The error for a commit that others have overtaken.
    pub conflict: ChangeError,
    pub committing: Committing<'a>,
}

/// A change that was read and validated.
struct RecordChange<'a> {
    sent: &'a Value,
    entity: &'static str,
    id: Uuid,
    after: Option<Record>,
}

impl ChangeSets {
    /// Opens a change set for the state of `since`, and returns its id. Fails if too many are open. Abandoned ones are
    /// removed first.
    pub fn open(
        &self,
        writer: &Writer,
        author: Author,
        since: Revision,
        selection: Selection,
    ) -> Result<String, ChangeError> {
        let open = OpenChangeSet::new(writer, author, since, Reads::of_file(&writer.role, selection));
        let mut all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, open| open.idle() < IDLE_MAX);
        if all
            .values()
            .filter(|other| other.is_dry_run == open.is_dry_run)
            .count()
            >= OPEN_MAX
        {
            return Err(ChangeError::TooManyChangeSets { limit: OPEN_MAX });
        }
        let id = open.id.clone();
        all.insert(id.clone(), Arc::new(open));
        Ok(id)
    }

    /// Adds changes of the form `{"entity", "id", "after"}`. `after` is the whole record, or null to delete it. Returns
    /// how many the set has now. Invalid changes leave it as it was; after other errors it is closed.
    pub async fn add(
        &self,
        writer: &Writer,
        open: &OpenChangeSet,
        changes: &[Value],
    ) -> Result<usize, ChangeError> {
        let Writer { store, catalog, .. } = writer;
        let mut unfinished = open.work.lock().await;
        let work = unfinished.as_mut().ok_or(ChangeError::NotOpen)?;
        let added = read(&**store, |view| {
            catalog.check_code(view)?;
            let changes = work.read(catalog, changes)?;
            Ok(work.add(catalog, view, changes))
        });
        // If they cannot be read, nothing was added, and the client may go on without them.
        let added = open.check_unchanged(&work.plan, added)?;
        // They stay in the set if the client leaves while a chunk is written.
        work.count += changes.len();
        let staged = match open.check_unchanged(&work.plan, added) {
            Ok(()) => work.plan.flush().await,
            Err(refused) => Err(refused),
        };
        if let Err(error) = staged {
            // Without these changes, the others may not fit together. Closing the set makes room for another one.
            drop(self.close(&open.id));
            if let Some(work) = unfinished.take() {
                work.plan.discard().await;
            }
            return Err(error);
        }
        Ok(work.count)
    }

    /// Closes a change set, and checks it as a whole. The caller commits its plan.
    pub async fn complete(
        &self,
        writer: &Writer,
        open: &OpenChangeSet,
    ) -> Result<CompleteChangeSet<'_>, ChangeError> {
        let committing = self.committing(&open.id);
        self.close(&open.id)?;
        let mut work = open.work.lock().await.take().ok_or(ChangeError::NotOpen)?;
        let checked = read(&*writer.store, |view| {
            let checked = check_whole(&mut work.bulk_write, &writer.catalog, view);
            // The conditions tell whether an error is due to a write of others.
            work.hand_over(view).and(checked)?;
            work.plan.add(view, applied_rows(&open.id, now_ms()))
        });
        if let Err(error) = open.check_unchanged(&work.plan, checked) {
            work.plan.discard().await;
            return Err(error);
        }
        Ok(CompleteChangeSet {
            plan: work.plan,
            count: work.count,
            conflict: open.changed_meanwhile(),
            committing,
        })
    }

    pub async fn discard(&self, open: &OpenChangeSet) -> Result<(), ChangeError> {
        self.close(&open.id)?;
        if let Some(work) = open.work.lock().await.take() {
            work.plan.discard().await;
        }
        Ok(())
    }

    /// A change set that the role of the writer has opened.
    pub fn find(&self, writer: &Writer, id: &str) -> Result<Arc<OpenChangeSet>, ChangeError> {
        let all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let open = all.get(id).cloned().ok_or(ChangeError::NotOpen)?;
        if open.role != writer.role.name {
            let text = format!(
                "only the role '{}', which has opened this change set, may use it",
                open.role
            );
            return Err(ChangeError::Forbidden(text));
        }
        *open.touched.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        Ok(open)
    }

    fn close(&self, id: &str) -> Result<Arc<OpenChangeSet>, ChangeError> {
        let mut all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        all.remove(id).ok_or(ChangeError::NotOpen)
    }

    fn committing(&self, id: &str) -> Committing<'_> {
        let mut ids = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = ids.insert(id.to_owned());
        Committing {
            sets: self,
            id: is_first.then(|| id.to_owned()),
        }
    }

    /// Only the store knows whether one was applied ([`applied_at`](crate::applied_at)).
    pub fn state(&self, id: &str) -> ChangeSetState {
        let committing = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        if committing.contains(id) {
            return ChangeSetState::Committing;
        }
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.contains_key(id) {
            ChangeSetState::Open
        } else {
            ChangeSetState::Unknown
        }
    }
}

impl OpenChangeSet {
    fn new(writer: &Writer, author: Author, since: Revision, reads: Reads) -> Self {
        let bulk_write = match reads.has_guards() {
            true => BulkWrite::new(now_ms()).guarded(),
            false => BulkWrite::new(now_ms()),
        };
        let is_dry_run = author.is_dry_run;
        let plan = writer.plan(author, since, reads);
        OpenChangeSet {
            id: plan.id(),
            since,
            role: writer.role.name.clone(),
            is_dry_run,
            touched: Mutex::new(Instant::now()),
            work: tokio::sync::Mutex::new(Some(Work {
                bulk_write,
                plan,
                count: 0,
            })),
        }
    }

    /// An error may result from reading a state that is newer than the one the change set was made for. If others have
    /// changed what it depends on, that is reported instead.
    fn check_unchanged<T>(&self, plan: &Plan, result: Result<T, ChangeError>) -> Result<T, ChangeError> {
        match result {
            Err(_) if plan.is_outdated()? => Err(self.changed_meanwhile()),
            result => result,
        }
    }

    fn changed_meanwhile(&self) -> ChangeError {
        ChangeError::Conflict(format!(
            "others changed the configuration after revision {}; the change set was not applied",
            self.since
        ))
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
    fn read<'a>(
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
    fn add(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        changes: Vec<RecordChange<'_>>,
    ) -> Result<(), ChangeError> {
        for (at, change) in (self.count..).zip(changes) {
            let added = self
                .bulk_write
                .add(catalog, view, change.entity, change.id, change.after);
            added.map_err(|error| {
                self.plan.rely_on(self.bulk_write.take_conditions());
                refused(at, change.sent, error.into())
            })?;
        }
        self.hand_over(view)
    }

    /// Moves the ops and the conditions so far into the plan.
    fn hand_over(&mut self, view: &dyn ReadView) -> Result<(), ChangeError> {
        self.plan.rely_on(self.bulk_write.take_conditions());
        self.plan.add(view, self.bulk_write.take_ops())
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
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let named = change["after"].as_object().and_then(troop_catalog::name_of);
    let entity = text(&change["entity"]);
    match named {
        Some(name) => format!("'{name}' of {entity}"),
        None => format!("{} of {entity}", text(&change["id"])),
    }
}

/// Records must be complete: they are validated without adding defaults.
fn validated(catalog: &Catalog, entity: &Entity, mut record: Record) -> Result<Record, ChangeError> {
    let members = [TTL, EXPIRES_AT].into_iter().filter(|_| entity.has_ttl());
    let expiry: Record = members.filter_map(|name| record.remove_entry(name)).collect();
    if expiry.get(EXPIRES_AT).is_some_and(|at_ms| !at_ms.is_u64()) {
        return Err(ChangeError::Invalid(format!(
            "{EXPIRES_AT}: expected milliseconds since 1970"
        )));
    }
    let validated = catalog.registry().validated(entity, record, false);
    let mut record = validated.map_err(CatalogError::from)?;
    record.extend(expiry);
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
        assert_eq!(sets.state("a"), ChangeSetState::Committing);
        drop(first);
        assert_eq!(sets.state("a"), ChangeSetState::Unknown);
    }
}
