//! Prepares a rollback: finds the entities that differ from their earlier state, and builds the writes that restore
//! them. An entity that was written after the request arrived, or after the revision that the client reviewed, causes a
//! conflict instead of being rolled back. The writes are built in steps of limited size, so that large entities are
//! never all in memory at once.

use super::{
    change_list::ChangeList,
    changed_records::{ChangedRecord, ChangedRecords, RecordFilter},
    document::RecordVersions,
    moment::Moment,
    undo::{UndoConflict, undone},
};
use crate::history_events::each_event;
use crate::{context::ApiContext, error::ApiError};
use http::StatusCode;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};
use troop_api_types::history::{Counts, RollbackHead, RolledBack};
use troop_catalog::{BulkWrite, Catalog, CatalogError, Conditions};
use troop_impact::Change;
use troop_schema::Record;
use troop_store::{EventBody, History, Op, ReadView, Revision};
use troop_writer::Plan;
use uuid::Uuid;

/// The number of bytes of operations prepared in one step. They are written out before the next step is read.
const STEP_BYTES: usize = 1 << 20;
/// The label under which a rollback's report lists entities that it cannot restore because their changes are no longer
/// in the history. The number of these entities is unknown.
const OMITTED: &str = "records whose changes by plugins or expiry have left the history";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    StateOf(Moment),
    Without(Revision),
}

/// The parameters of a rollback request.
#[derive(Debug)]
pub(crate) struct RollbackRequest {
    pub(crate) goal: Goal,
    /// The entities to roll back, as selectors such as `routes/orders`. An empty list means all entities.
    pub(crate) entities: Vec<String>,
    /// The entities that stay as they are, each with its type.
    pub(crate) kept: HashSet<(&'static str, Uuid)>,
    /// The last revision that the client has reviewed. Changes after this revision are never undone.
    pub(crate) if_revision: Option<Revision>,
    pub(crate) now_ms: u64,
}

/// The entities that a rollback must restore, determined from one consistent view of the store.
pub(crate) struct RollbackPlan {
    wanted: Arc<RollbackRequest>,
    /// The last revision whose changes may be undone.
    pub(crate) upto: Revision,
    /// The store revision at which this plan was computed.
    pub(crate) since: Revision,
    /// The revision whose state is restored, or the one that is undone.
    point: Revision,
    records: Vec<ChangedRecord>,
    left_out: BTreeMap<String, u64>,
}

impl RollbackPlan {
    pub(crate) fn new(
        catalog: &Catalog,
        view: &dyn ReadView,
        wanted: Arc<RollbackRequest>,
        upto: Option<Revision>,
    ) -> Result<Self, ApiError> {
        catalog.check_code(view)?;
        let (history, since) = (view.history(), view.revision());
        let upto = Moment::Revision(upto.unwrap_or(since)).revision(history, since)?;
        let (point, range) = match wanted.goal {
            Goal::StateOf(to) => {
                let to = to.revision(history, since)?;
                (to, (to, upto.max(to)))
            }
            Goal::Without(only) => {
                let only = Moment::Revision(only).revision(history, since)?;
                (only, (Revision::new(only.get().saturating_sub(1)), only))
            }
        };
        let filter = RecordFilter::of(catalog, view, &wanted.entities, wanted.now_ms)?;
        let mut changed = ChangedRecords::between(history, catalog.registry(), range, &filter)?;
        if troop_writer::managed::has_controller(view)? {
            changed.leave_out_managed(history)?;
        }
        if matches!(wanted.goal, Goal::StateOf(_)) && history.omits_changes_after(point)? {
            changed.left_out.insert(OMITTED.to_owned(), 1);
        }
        if let (Goal::Without(only), true) = (wanted.goal, changed.records.is_empty()) {
            let text = format!("revision {only} changed no records that can be rolled back");
            return Err(ApiError::other(StatusCode::NOT_FOUND, text));
        }
        changed
            .records
            .retain(|record| !wanted.kept.contains(&(record.entity, record.id)));
        changed.add_blocks_of_returning_consumers(catalog, view, wanted.now_ms)?;
        let plan = RollbackPlan {
            wanted,
            upto,
            since,
            point,
            records: changed.records,
            left_out: changed.left_out,
        };
        plan.check_later_changes(catalog, view)?;
        Ok(plan)
    }

    /// Refuses to undo what was written after [`RollbackPlan::upto`].
    fn check_later_changes(&self, catalog: &Catalog, view: &dyn ReadView) -> Result<(), ApiError> {
        let (history, now) = (view.history(), view.revision());
        if now <= self.upto {
            return Ok(());
        }
        if history.omits_changes_after(self.upto)? {
            return Err(ApiError::Compacted {
                after: self.upto,
                floor: history.complete_floor()?,
            });
        }
        let planned: HashSet<_> = self
            .records
            .iter()
            .map(|record| (record.entity, record.id))
            .collect();
        let mut later = None;
        each_event(history, (self.upto, now), &mut |event| {
            let EventBody::Crud { schema, id, .. } = &event.body else {
                return;
            };
            let id = Uuid::from_slice(id).unwrap_or_default();
            if later.is_none() && planned.contains(&(schema.as_str(), id)) {
                later = Some((schema.clone(), id, event.revision));
            }
        })?;
        let Some((entity, id, revision)) = later else {
            return Ok(());
        };
        let record = named(catalog, history, &entity, id, revision)?;
        let author = author_of(history, revision)?;
        Err(ApiError::NotRestored {
            reason: format!("{record} was changed after revision {}, at {author}", self.upto),
            hint: Some("look at what would be undone and repeat the rollback"),
        })
    }

    /// Returns the default history comment for the rollback, which is used if the client gives none.
    pub(crate) fn comment(&self) -> String {
        match self.wanted.goal {
            Goal::StateOf(_) => format!("roll back to revision {}", self.point),
            Goal::Without(_) => format!("undo revision {}", self.point),
        }
    }
}

/// Turns a `RollbackPlan` into store operations in several steps, each of which reads from a fresh view.
pub(crate) struct Rollback {
    plan: RollbackPlan,
    next: usize,
    bulk_write: Option<BulkWrite>,
    /// The indexes, in the plan's `records`, of the entities that the rollback actually changes.
    pub(crate) changed: Vec<usize>,
    counts: Counts,
}

impl Rollback {
    pub(crate) fn new(plan: RollbackPlan) -> Self {
        Rollback {
            bulk_write: Some(
                BulkWrite::new(plan.wanted.now_ms)
                    .deleting_run_time_children()
                    .keeping_listed()
                    .guarded(),
            ),
            plan,
            next: 0,
            changed: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Adds all operations of the rollback to the write plan `plan`, which is discarded on failure. If `changes` is
    /// given, the written entities are appended to it.
    pub(crate) async fn add_to(
        mut self,
        api: &ApiContext,
        mut plan: Plan,
        mut changes: Option<&mut Vec<Change>>,
    ) -> Result<(Self, Plan), ApiError> {
        while self.bulk_write.is_some() {
            let is_listed = changes.is_some();
            let stepping = api.read_whole(move |catalog, view| {
                let added = self.step(catalog, view).and_then(|(ops, conditions)| {
                    let written = Vec::from_iter(Change::of_ops(&ops).take_while(|_| is_listed));
                    plan.rely_on(conditions);
                    plan.add(view, ops)?;
                    Ok(written)
                });
                (self, plan, added)
            });
            let added;
            (self, plan, added) = stepping.await;
            let flushed = match added {
                Ok(written) => {
                    if let Some(changes) = &mut changes {
                        changes.extend(written);
                    }
                    plan.flush().await.map_err(ApiError::from)
                }
                Err(error) => Err(error),
            };
            if let Err(error) = flushed {
                plan.discard().await;
                return Err(error);
            }
        }
        Ok((self, plan))
    }

    /// Returns the operations that restore the next batch of entities, and the preconditions of those operations.
    fn step(&mut self, catalog: &Catalog, view: &dyn ReadView) -> Result<(Vec<Op>, Conditions), ApiError> {
        let mut bulk_write = self
            .bulk_write
            .take()
            .expect("invariant: a failed step is the last one");
        // Check for conflicts again, because an entity may have been written since the previous step.
        self.plan.check_later_changes(catalog, view)?;
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while self.next < self.plan.records.len() && bytes < STEP_BYTES {
            let at = self.next;
            self.next += 1;
            let Some(versions) = self.plan.versions(catalog, view, at)? else {
                continue;
            };
            self.changed.push(at);
            self.counts.add(versions.operation());
            let added = bulk_write.add(catalog, view, versions.entity, versions.id, versions.after);
            added.map_err(|error| refused(&error, None))?;
            let new_ops = bulk_write.take_ops();
            bytes += new_ops.iter().map(troop_store::codec::packed_len).sum::<usize>();
            ops.extend(new_ops);
        }
        let is_last = self.next == self.plan.records.len();
        if is_last {
            let checked = bulk_write.check(catalog, view);
            checked.map_err(|error| refused(&error, bulk_write.refused()))?;
            ops.extend(bulk_write.take_ops());
        }
        let conditions = bulk_write.take_conditions();
        self.bulk_write = (!is_last).then_some(bulk_write);
        Ok((ops, conditions))
    }

    pub(crate) fn report(&self, revision: Revision) -> Value {
        json!(RolledBack {
            head: self.plan.head(revision, false),
            counts: self.counts,
        })
    }

    /// Returns the list of changes that the rollback would make, as the response to a dry run.
    pub(crate) fn preview(self, with_secrets: bool) -> ChangeList {
        let Rollback { plan, changed, .. } = self;
        let head = json!(plan.head(plan.since, true));
        ChangeList {
            head,
            count: changed.len(),
            with_secrets,
            change_at: Box::new(move |catalog, view, at| plan.versions(catalog, view, changed[at])),
        }
    }
}

impl RollbackPlan {
    fn head(&self, revision: Revision, dry_run: bool) -> RollbackHead {
        RollbackHead {
            revision: revision.get(),
            point: self.point.get(),
            dry_run,
            left_alone: self.left_out.clone(),
        }
    }

    /// Returns the current version of the entity at index `at` and the version to restore, or `None` if the entity
    /// needs no change.
    fn versions(
        &self,
        catalog: &Catalog,
        view: &dyn ReadView,
        at: usize,
    ) -> Result<Option<RecordVersions<'static>>, ApiError> {
        let (record, history, now_ms) = (self.records[at], view.history(), self.wanted.now_ms);
        let now = catalog.stored(view, record.entity, record.id, now_ms)?;
        // Fill in defaults before comparing, so that a field which was added to the schema later does not count as a
        // difference.
        let plain = |version: Option<Record>| {
            let complete = version.map(|version| catalog.completed(record.entity, &version, now_ms));
            let plain = complete.map(|complete| catalog.without_clocks(record.entity, complete?));
            plain.transpose()
        };
        let (before, current) = (plain(record.before(history)?)?, plain(now.clone())?);
        let target = match self.wanted.goal {
            Goal::StateOf(_) => before,
            Goal::Without(only) => {
                let after = plain(record.after(history)?)?;
                undone(before, after, current.clone()).map_err(|conflict| {
                    undo_conflict_error(catalog, view, record, only, &conflict).unwrap_or_else(|error| error)
                })?
            }
        };
        if target == current {
            return Ok(None);
        }
        let is_deleted = target.is_none();
        let restored = target.map(|target| catalog.restored(record.entity, &target, now_ms));
        let after = restored.transpose().map_err(|error| {
            match named(catalog, history, record.entity, record.id, record.last.revision) {
                Ok(name) => ApiError::NotRestored {
                    reason: format!(
                        "{name} cannot be restored: it does not fit the schema of today: {error}"
                    ),
                    hint: None,
                },
                Err(error) => error,
            }
        })?;
        let after = after.flatten();
        // An entity whose restored version would already have expired is not restored.
        Ok((is_deleted || after.is_some()).then_some(RecordVersions {
            entity: record.entity,
            id: record.id,
            before: now,
            after,
        }))
    }
}

/// Builds the error for a revision that cannot be undone on its own. The message names the conflicting later change and
/// its author.
fn undo_conflict_error(
    catalog: &Catalog,
    view: &dyn ReadView,
    record: ChangedRecord,
    only: Revision,
    conflict: &UndoConflict,
) -> Result<ApiError, ApiError> {
    let history = view.history();
    let mut later = None;
    each_event(history, (only, view.revision()), &mut |event| {
        if matches!(&event.body, EventBody::Crud { schema, id, .. } if schema == record.entity && id[..] == record.id.as_bytes()[..])
        {
            later = Some(event.revision);
        }
    })?;
    let author = match later {
        Some(later) => author_of(history, later)?,
        None => "a revision that the history does not have".to_owned(),
    };
    let what = match conflict {
        UndoConflict::Fields(fields) => format!("has changed again ({})", fields.join(", ")),
        UndoConflict::Deleted => "was deleted".to_owned(),
        UndoConflict::Created => "was created again".to_owned(),
    };
    Ok(ApiError::NotRestored {
        reason: format!(
            "revision {only} cannot be undone alone: {} {what} since, at {author}",
            named(catalog, history, record.entity, record.id, only)?,
        ),
        hint: Some("undo that first, or restore the state before with \"to\""),
    })
}

/// Converts a validation error of the restored state into an API error. For a uniqueness conflict, only the field names
/// are shown, because the values may be secrets that the client does not know.
fn refused(error: &CatalogError, record: Option<&str>) -> ApiError {
    if let CatalogError::OtherPlugins(revision) = error {
        return CatalogError::OtherPlugins(*revision).into();
    }
    let text = match error {
        CatalogError::Unique(values) => {
            let fields: Vec<_> = values.keys().map(String::as_str).collect();
            format!("another record has the same {} now", fields.join(" and "))
        }
        other => other.to_string(),
    };
    let record = record.map(|label| format!("{label}: ")).unwrap_or_default();
    ApiError::NotRestored {
        reason: format!(
            "the result would not be valid: {record}{}",
            text.trim_end_matches('.')
        ),
        hint: Some("include the records that it concerns"),
    }
}

/// Describes a revision and its author, for example `revision 12 by admin@10.0.0.7`.
fn author_of(history: History<'_>, revision: Revision) -> Result<String, ApiError> {
    Ok(match history.note(revision)? {
        Some(note) => format!("revision {revision} by {}", note.actor),
        None => format!("revision {revision}"),
    })
}

/// Returns a label such as `routes/orders`, using the name that the entity had at `revision`.
pub(crate) fn named(
    catalog: &Catalog,
    history: History<'_>,
    entity: &str,
    id: Uuid,
    revision: Revision,
) -> Result<String, ApiError> {
    let mut name = None;
    let before = Revision::new(revision.get().saturating_sub(1));
    each_event(history, (before, revision), &mut |event| {
        let EventBody::Crud {
            schema,
            id: event_id,
            entity: new,
            old_entity: old,
            ..
        } = &event.body
        else {
            return;
        };
        if schema == entity && event_id[..] == id.as_bytes()[..] {
            let record = new
                .as_ref()
                .or(old.as_ref())
                .and_then(|bytes| troop_catalog::decode(entity, bytes).ok());
            let table = catalog.registry().entity(entity).zip(record);
            name = table.and_then(|(table, record)| {
                troop_declarative::record_name(catalog.registry(), table, &record)
            });
        }
    })?;
    Ok(format!("{entity}/{}", name.unwrap_or_else(|| id.to_string())))
}
