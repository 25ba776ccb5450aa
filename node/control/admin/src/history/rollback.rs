//! A rollback, prepared: which records differ from what they were, and the writes that restore them. Nothing is
//! undone that was written after the request, or after the revision that the client has looked at: such
//! records are a conflict. Ops are made in steps of limited size, so that large records are not all in memory.

use super::{
    change_list::ChangeList,
    changed_records::{ChangedRecord, ChangedRecords, RecordFilter, each_event},
    document::RecordVersions,
    moment::Moment,
    undo::{Contradiction, undone},
};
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

/// Bytes of ops prepared at a time; they are written before the next ones are read.
const STEP_BYTES: usize = 1 << 20;
/// Named among what is left alone. Their number is not known.
const OMITTED: &str = "records whose changes by plugins or expiry have left the history";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    StateOf(Moment),
    Without(Revision),
}

/// What the request asks for.
#[derive(Debug)]
pub(crate) struct RollbackRequest {
    pub(crate) goal: Goal,
    /// Records as people name them; empty for everything.
    pub(crate) entities: Vec<String>,
    /// Changes after this revision are kept.
    pub(crate) if_revision: Option<Revision>,
    pub(crate) now_ms: u64,
}

/// What is to be restored, found on one view.
pub(crate) struct RollbackPlan {
    wanted: Arc<RollbackRequest>,
    /// The last revision whose changes may be undone.
    pub(crate) upto: Revision,
    /// The revision of the view.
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
        let ChangedRecords { records, left_out } = changed;
        if let (Goal::Without(only), true) = (wanted.goal, records.is_empty()) {
            let text = format!("revision {only} changed no records that can be rolled back");
            return Err(ApiError::other(StatusCode::NOT_FOUND, text));
        }
        let plan = RollbackPlan {
            wanted,
            upto,
            since,
            point,
            records,
            left_out,
        };
        plan.check_later_changes(catalog, view)?;
        Ok(plan)
    }

    /// Leaves these records as they are.
    pub(crate) fn keeping(mut self, kept: &HashSet<(&'static str, Uuid)>) -> Self {
        self.records
            .retain(|record| !kept.contains(&(record.entity, record.id)));
        self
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
            way_out: Some("look at what would be undone and repeat the rollback"),
        })
    }

    /// For the history, if the client gives no comment.
    pub(crate) fn comment(&self) -> String {
        match self.wanted.goal {
            Goal::StateOf(_) => format!("roll back to revision {}", self.point),
            Goal::Without(_) => format!("undo revision {}", self.point),
        }
    }
}

/// The preparation of a plan in steps, each on a view of its own.
pub(crate) struct Rollback {
    plan: RollbackPlan,
    next: usize,
    bulk_write: Option<BulkWrite>,
    /// Indexes of the records that differ from what they were.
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

    /// Adds the whole rollback to a plan. If that fails, the plan is discarded. `changes` gets the written records.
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

    /// The ops of the next records, and what they rely on.
    fn step(&mut self, catalog: &Catalog, view: &dyn ReadView) -> Result<(Vec<Op>, Conditions), ApiError> {
        let mut bulk_write = self
            .bulk_write
            .take()
            .expect("invariant: a failed step is the last one");
        // A record that was written since the last step must not be read as if it were the old one.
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

    /// What would change, as the response to a dry run.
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

    /// A record as it is and as it is to be; `None` if there is nothing to do.
    fn versions(
        &self,
        catalog: &Catalog,
        view: &dyn ReadView,
        at: usize,
    ) -> Result<Option<RecordVersions<'static>>, ApiError> {
        let (record, history, now_ms) = (self.records[at], view.history(), self.wanted.now_ms);
        let now = catalog.stored(view, record.entity, record.id, now_ms)?;
        // A field that the schema has got since is no difference.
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
                undone(before, after, current.clone()).map_err(|contradiction| {
                    contradicted(catalog, view, record, only, &contradiction).unwrap_or_else(|error| error)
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
                    way_out: None,
                },
                Err(error) => error,
            }
        })?;
        let after = after.flatten();
        // What would have expired by now is left alone.
        Ok((is_deleted || after.is_some()).then_some(RecordVersions {
            entity: record.entity,
            id: record.id,
            before: now,
            after,
        }))
    }
}

/// Why a single revision cannot be undone, with who is in the way.
fn contradicted(
    catalog: &Catalog,
    view: &dyn ReadView,
    record: ChangedRecord,
    only: Revision,
    contradiction: &Contradiction,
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
    let what = match contradiction {
        Contradiction::Fields(fields) => format!("has changed again ({})", fields.join(", ")),
        Contradiction::Deleted => "was deleted".to_owned(),
        Contradiction::Created => "was created again".to_owned(),
    };
    Ok(ApiError::NotRestored {
        reason: format!(
            "revision {only} cannot be undone alone: {} {what} since, at {author}",
            named(catalog, history, record.entity, record.id, only)?,
        ),
        way_out: Some("undo that first, or restore the state before with \"to\""),
    })
}

/// The values of a unique key may be secrets that the client does not know.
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
        way_out: Some("include the records that it concerns"),
    }
}

/// `revision 12 by admin@10.0.0.7`
fn author_of(history: History<'_>, revision: Revision) -> Result<String, ApiError> {
    Ok(match history.note(revision)? {
        Some(note) => format!("revision {revision} by {}", note.actor),
        None => format!("revision {revision}"),
    })
}

/// `routes/orders`, as the record was called at a revision.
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
            id: own,
            entity: new,
            old_entity: old,
            ..
        } = &event.body
        else {
            return;
        };
        if schema == entity && own[..] == id.as_bytes()[..] {
            let record = new
                .as_ref()
                .or(old.as_ref())
                .and_then(|bytes| troop_catalog::decode(bytes).ok());
            let table = catalog.registry().entity(entity).zip(record);
            name = table.and_then(|(table, record)| {
                troop_declarative::record_name(catalog.registry(), table, &record)
            });
        }
    })?;
    Ok(format!("{entity}/{}", name.unwrap_or_else(|| id.to_string())))
}
