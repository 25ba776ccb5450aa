//! The change sets that are open on this node. A change set collects entity changes over several requests and commits
//! them atomically. Its entities must be complete, because they are validated without adding defaults. Abandoned change
//! sets are removed when a new change set is opened.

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
use troop_store::{Op, ReadView, Revision, read};
use uuid::Uuid;

/// The maximum number of open change sets per node, each of which may hold the keys of several hundred thousand
/// entities. Dry runs have a separate quota of the same size, so that they cannot block a real change.
const OPEN_MAX: usize = 4;
/// A change set that receives no requests for this long is considered abandoned.
const IDLE_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub struct ChangeSets {
    open: Mutex<HashMap<String, Arc<OpenChangeSet>>>,
    committing: Mutex<HashSet<String>>,
}

/// How long a change set keeps its writes of entities in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptWrites {
    Never,
    UntilPreview,
    /// The commit checks their effect on access.
    UntilCommit,
}

/// An RAII guard that marks a change set as being committed.
pub struct Committing<'a> {
    sets: &'a ChangeSets,
    /// The id of the change set, or `None` if another request is already committing it and therefore owns the mark.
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
    /// The name of the role that opened the change set. No other role may use it.
    role: String,
    pub is_dry_run: bool,
    pub kept_writes: KeptWrites,
    touched: Mutex<Instant>,
    /// The changes collected so far, or `None` once the change set has been committed or discarded.
    work: tokio::sync::Mutex<Option<CollectedChanges>>,
}

struct CollectedChanges {
    bulk_write: BulkWrite,
    plan: Plan,
    count: usize,
    /// The writes of entities so far, if the change set keeps them.
    kept: Option<Vec<Op>>,
}

/// A change set that has been closed and validated, and is ready to be committed.
pub struct CompleteChangeSet<'a> {
    pub plan: Plan,
    /// The number of changes in the change set.
    pub count: usize,
    /// The writes of entities, if the change set was opened to keep them.
    pub kept: Option<Vec<Op>>,
    /// The error to return if the commit fails because of a concurrent write.
    pub conflict: ChangeError,
    pub committing: Committing<'a>,
}

/// One entity change from a client's request, after parsing and validation.
struct RecordChange<'a> {
    sent: &'a Value,
    entity: &'static str,
    id: Uuid,
    after: Option<Record>,
}

impl ChangeSets {
    /// Opens a change set based on the state at revision `since`, and returns its id. Abandoned change sets are removed
    /// first. Fails if too many are still open.
    pub fn open(
        &self,
        writer: &Writer,
        author: Author,
        since: Revision,
        selection: Selection,
        kept_writes: KeptWrites,
    ) -> Result<String, ChangeError> {
        let open = OpenChangeSet::new(
            writer,
            author,
            since,
            Reads::of_file(&writer.role, selection),
            kept_writes,
        );
        let mut all = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        // A change set that a request still holds is not abandoned, however long that request takes.
        all.retain(|_, open| open.idle() < IDLE_MAX || Arc::strong_count(open) > 1);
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

    /// Adds changes of the form `{"entity", "id", "after"}`, where `after` is the whole entity or null to delete it.
    /// Returns the total number of changes in the set. If a change fails validation, the set stays unchanged. Any other
    /// error closes the set.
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
        // If the changes fail validation, nothing was added, and the client can continue to use the change set.
        let added = open.check_unchanged(&work.plan, added)?;
        // Count the changes before flushing, because they stay in the set even if the client disconnects while a chunk
        // is being written.
        work.count += changes.len();
        let staged = match open.check_unchanged(&work.plan, added) {
            Ok(()) => work.plan.flush().await,
            Err(refused) => Err(refused),
        };
        if let Err(error) = staged {
            // Close the set, because its other changes may be inconsistent without the failed ones. This also frees its
            // slot.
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
            // Move the preconditions into the plan even if the check failed. They show whether a concurrent write
            // caused the error.
            work.move_into_plan(view).and(checked)?;
            work.plan.add(view, applied_rows(&open.id, now_ms()))
        });
        if let Err(error) = open.check_unchanged(&work.plan, checked) {
            work.plan.discard().await;
            return Err(error);
        }
        Ok(CompleteChangeSet {
            plan: work.plan,
            count: work.count,
            kept: work.kept,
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

    /// Looks up an open change set by id. Fails unless it was opened by the role of `writer`.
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
        open.touch();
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

    /// Returns the state of a change set on this node. Whether the change set was applied must be looked up in the
    /// store instead ([`applied_at`](crate::applied_at)).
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
    fn new(writer: &Writer, author: Author, since: Revision, reads: Reads, kept_writes: KeptWrites) -> Self {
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
            kept_writes,
            touched: Mutex::new(Instant::now()),
            work: tokio::sync::Mutex::new(Some(CollectedChanges {
                bulk_write,
                plan,
                count: 0,
                kept: (kept_writes != KeptWrites::Never).then(Vec::new),
            })),
        }
    }

    /// Replaces an error with a conflict error if concurrent writes have changed data that the change set depends on.
    /// The original error may only be the result of reading newer state than the change set was built for.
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

    /// Returns the writes of entities that the change set has kept so far, for a preview.
    pub async fn take_kept(&self) -> Result<Option<Vec<Op>>, ChangeError> {
        let mut work = self.work.lock().await;
        let kept = &mut work.as_mut().ok_or(ChangeError::NotOpen)?.kept;
        Ok(match self.kept_writes {
            KeptWrites::Never | KeptWrites::UntilPreview => kept.take(),
            KeptWrites::UntilCommit => kept.clone(),
        })
    }

    /// Notes that a client still uses the change set.
    pub fn touch(&self) {
        *self.touched.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn idle(&self) -> Duration {
        self.touched
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .elapsed()
    }
}

impl CollectedChanges {
    /// Parses and validates changes without adding them to the set, so that a rejected request adds nothing.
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

    /// Adds validated changes to the set. After an error, only some of them have been added, and the set must be
    /// discarded.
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
        self.move_into_plan(view)
    }

    /// Moves the operations and preconditions collected so far into the plan.
    fn move_into_plan(&mut self, view: &dyn ReadView) -> Result<(), ChangeError> {
        self.plan.rely_on(self.bulk_write.take_conditions());
        let ops = self.bulk_write.take_ops();
        if let Some(kept) = &mut self.kept {
            let is_of_entity = |op: &&Op| matches!(op, Op::Put { key, .. } | Op::Delete { key } if key.as_record().is_some());
            kept.extend(ops.iter().filter(is_of_entity).cloned());
        }
        self.plan.add_valid(view, ops)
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
        // Only an explicit null deletes the entity. A missing `after` is an error.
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

/// Returns the label that identifies a changed entity in error messages.
fn name_of(change: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let named = change["after"].as_object().and_then(troop_catalog::name_of);
    let entity = text(&change["entity"]);
    match named {
        Some(name) => format!("'{name}' of {entity}"),
        None => format!("{} of {entity}", text(&change["id"])),
    }
}

/// Validates an entity of a change set. The entity must be complete, because no defaults are added.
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
