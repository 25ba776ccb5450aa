//! Tells the verdict about changes that stay in effect because their automatic undo was refused. Their authors expect
//! the undo, and only an administrator can make it. The warning ends once somebody has written an entity of the change.

use crate::{context::ApiContext, error::ApiError, history::changed_at};
use troop_stdx::clock::now_ms;
use troop_store::{Key, ReadView, Revision, ViewError, read};
use troop_telemetry::incident::{self, IncidentKind::UndoFailed};
use troop_writer::guards::StoredGuard;

/// A change that nobody has touched for a day is taken as accepted.
const REPORTED_FOR_MS: u64 = 24 * 60 * 60 * 1_000;
/// Each of these rows is read once a second.
const WATCHED_ROWS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct RefusedUndos {
    /// The guards that were pending when the ended ones were read. `None` while this node does not lead.
    read_for: Option<Vec<Revision>>,
    changes: Vec<StayingChange>,
}

struct StayingChange {
    guard: StoredGuard,
    /// Its entities, each with whether the change has left it in existence.
    rows: Vec<(Key, bool)>,
}

impl RefusedUndos {
    pub(super) fn report(
        &mut self,
        api: &ApiContext,
        pending: &[StoredGuard],
        is_leader: bool,
    ) -> Result<(), ApiError> {
        let read_for = is_leader.then(|| pending.iter().map(|guard| guard.revision).collect());
        read(&*api.whole_store, |view| {
            if is_leader && read_for != self.read_for {
                self.changes = staying_changes(api, view)?;
            }
            self.read_for = read_for;
            for change in std::mem::take(&mut self.changes) {
                let (revision, row) = (change.guard.revision.get(), &change.guard.row);
                if is_leader && is_recent(&change.guard) && change.is_untouched(view)? {
                    incident::report(UndoFailed, revision, || {
                        format!("revision {revision} by {}: {}", row.actor, row.reason)
                    });
                    self.changes.push(change);
                } else {
                    incident::resolve(UndoFailed, revision);
                }
            }
            Ok(())
        })
    }
}

impl StayingChange {
    fn is_untouched(&self, view: &dyn ReadView) -> Result<bool, ViewError> {
        for (key, exists) in &self.rows {
            let row = view.get(key)?;
            if row.is_some() != *exists || row.is_some_and(|row| row.modified > self.guard.modified) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn staying_changes(api: &ApiContext, view: &dyn ReadView) -> Result<Vec<StayingChange>, ApiError> {
    let mut changes = Vec::new();
    for guard in StoredGuard::ended(view)?.into_iter().filter(is_recent) {
        let records = match changed_at(&api.catalog, view, guard.revision) {
            // Nobody can undo it any more.
            Err(ApiError::Compacted { .. }) => continue,
            changed => changed?.records,
        };
        let mut rows = Vec::new();
        for record in records.into_iter().take(WATCHED_ROWS_MAX) {
            let exists = record.after(view.history())?.is_some();
            rows.push((Key::record(record.entity, record.id.as_bytes()), exists));
        }
        changes.push(StayingChange { guard, rows });
    }
    Ok(changes)
}

fn is_recent(guard: &StoredGuard) -> bool {
    let refused_at_ms = guard.row.undo_refused_at_ms;
    refused_at_ms.is_some_and(|at_ms| now_ms().saturating_sub(at_ms) < REPORTED_FOR_MS)
}
