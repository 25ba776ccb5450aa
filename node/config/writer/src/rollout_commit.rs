//! Commits the pending change of a rollout as one ordinary revision by its author. The same log entry ends the
//! rollout's guard and starts a new guard that monitors the change. The change is planned again, so all checks run
//! against the current state. Any node may attempt the commit at any time, and only the first write that ends the
//! rollout is applied.

use crate::{
    author::Author,
    document::joined,
    error::{ChangeError, no_change},
    guards::{PendingChange, StoredGuard},
    plan::Plan,
    reads::Reads,
    writer::Writer,
};
use std::time::Duration;
use troop_api_types::guards::GuardState;
use troop_runtime::blocking;
use troop_store::{Op, ReadView, Revision, Store, read};

/// The maximum number of attempts to commit a rollout when concurrent writes conflict with it.
const ATTEMPTS_MAX: u32 = 4;

impl Writer {
    /// Commits a rollout, and returns the revision of the commit, or `None` if the rollout has already ended. This
    /// writer must have the role of the rollout's author.
    ///
    /// # Errors
    /// [`ChangeError::Conflict`], [`ChangeError::Forbidden`] and [`ChangeError::Invalid`] mean that the rollout can
    /// never be committed.
    pub async fn commit_rollout(
        &self,
        guard: &StoredGuard,
        (state, reason): (GuardState, &str),
        read_timeout: Duration,
    ) -> Result<Option<Revision>, ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            self.store.linearize(read_timeout).await.map_err(no_change)?;
            let (writer, guard, reason) = (self.clone(), guard.clone(), reason.to_owned());
            let planning = blocking::spawn(move || {
                // A write that lands between this read and the view below is still detected, because the plan is based
                // on this earlier revision.
                let since = read(&*writer.store, |view| view.revision());
                let unchanged_until = writer.store.unchanged_since(guard.revision)?.then_some(since);
                read(&*writer.store, |view| {
                    plan(&writer, view, &guard, (state, reason), unchanged_until)
                })
            });
            let Some(plan) = joined(planning.await)? else {
                return Ok(None);
            };
            if let Some(revision) = plan.commit().await? {
                return Ok(Some(revision));
            }
        }
        Err(ChangeError::Contended {
            attempts: ATTEMPTS_MAX,
        })
    }
}

/// Plans the commit of a rollout, or returns `None` if the rollout has ended. `unchanged_until` is the latest revision
/// if no entity has changed since the rollout began, and `None` otherwise.
fn plan(
    writer: &Writer,
    view: &dyn ReadView,
    guard: &StoredGuard,
    (state, reason): (GuardState, String),
    unchanged_until: Option<Revision>,
) -> Result<Option<Plan>, ChangeError> {
    let Some(stored) = StoredGuard::find(view, guard.revision)?.filter(StoredGuard::is_pending) else {
        return Ok(None);
    };
    let change = PendingChange::read(view, &stored)?;
    if let Some(reason) = stored.void_reason(view)?.or(change.conflict(view)?) {
        return Err(ChangeError::Conflict(reason));
    }
    let (conditions, reads) = change.conditions();
    let mut ops = change.ops().to_vec();
    // The only system row that a change can contain is a document's fingerprint. It describes the whole configuration,
    // so it is valid only if nothing else has changed.
    let is_fingerprint = |op: &Op| matches!(op, Op::Put { key, .. } if key.is_system());
    let (since, reads) = match unchanged_until {
        Some(since) if ops.iter().any(is_fingerprint) => (since, Reads::Everything),
        _ => {
            ops.retain(|op| !is_fingerprint(op));
            (view.revision(), reads)
        }
    };
    let confirmation = (state == GuardState::Confirmed).then(|| reason.clone());
    let (pending, end) = guard.end(view, state, reason)?;
    ops.extend(end);
    ops.extend(guard.begin_watch(confirmation));
    let author = Author::new(&guard.row.actor, guard.row.comment.clone());
    let mut plan = writer.plan(author, since, reads);
    plan.rely_on(conditions);
    plan.require([pending]);
    // The plan that stored the rollout has validated its entities.
    plan.add_valid(view, ops)?;
    Ok(Some(plan))
}
