//! The writes that end a guarded change: either the change is kept, or it is undone atomically at one revision. An undo
//! never reverts what others have written since, and an undo triggered by errors leaves credential revocations in
//! effect. Any node may attempt these writes at any time, and only the first one is applied.

use super::revocations::{RecordId, Revocations};
use crate::{
    context::ApiContext,
    error::ApiError,
    history::{Goal, Rollback, RollbackPlan, RollbackRequest, changed_at, later_writes, named},
};
use std::{collections::HashSet, sync::Arc};
use troop_api_types::guards::GuardState;
use troop_catalog::{Catalog, Conditions};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Op, Outcome, ReadView, Revision, Store, read};
use troop_telemetry::AuditEntry;
use troop_writer::{Author, ChangeError, Growth, Plan, Reads, Writer, guards::StoredGuard, no_change};

/// The author name that the history and the audit log show when troop ends a guard automatically.
pub(super) const ACTOR: &str = "troop";
/// The maximum number of attempts to prepare an undo when concurrent writes change the same entities.
const ATTEMPTS_MAX: u32 = 4;
/// The maximum length of a guard's reason text. The text contains entity names of unlimited length, but must fit into a
/// Raft log entry and a line of the history.
const REASON_MAX_CHARS: usize = 500;

pub(crate) enum Undo {
    /// The change was undone, and the undo was committed at this revision.
    Done(Revision),
    /// The guard had already been ended by another request or node.
    Ended,
    /// The undo must wait, because the later guarded change at this revision wrote the same fields and may still be
    /// undone itself.
    Waits(Revision),
    /// The undo is impossible for the given reason. Nothing was changed.
    Impossible(String),
    /// The role is not allowed to write what the undo would restore. Nothing was changed.
    Forbidden(String),
}

/// Ends a guard without changing any entity. A committed change therefore stays in effect, and an uncommitted rollout
/// is aborted. Returns `None` if the guard had already been ended.
pub(crate) async fn keep(
    api: &ApiContext,
    guard: &StoredGuard,
    (state, reason): (GuardState, &str),
    actor: &str,
) -> Result<Option<Revision>, ApiError> {
    let (pending, ops) = read(&*api.whole_store, |view| guard.end(view, state, one_line(reason)))?;
    write_rows(api, vec![pending], ops, actor).await
}

/// Commits a rollout and returns the revision of the commit, or `None` if the rollout had already been ended. The inner
/// error is the reason why the rollout must be aborted instead.
pub(crate) async fn commit(
    api: &ApiContext,
    guard: &StoredGuard,
    state: GuardState,
    reason: &str,
) -> Result<Result<Option<Revision>, String>, ApiError> {
    let (writer, reason) = (api.writer_for(&guard.row.role), one_line(reason));
    match writer
        .commit_rollout(guard, (state, &reason), api.options.read_timeout)
        .await
    {
        Ok(revision) => Ok(Ok(revision)),
        Err(error) if error.is_temporary() || matches!(error, ChangeError::Storage(_)) => Err(error.into()),
        Err(error) => Ok(Err(format!("it cannot be committed: {error}"))),
    }
}

/// Writes system rows and returns the new revision, or `None` if a precondition in `guards` does not hold.
pub(super) async fn write_rows(
    api: &ApiContext,
    guards: Vec<Guard>,
    ops: Vec<Op>,
    actor: &str,
) -> Result<Option<Revision>, ApiError> {
    let ensures = Vec::new();
    let writing = api.whole_store.write_rows(
        actor,
        Conditions { guards, ensures },
        ops,
        api.options.write_timeout,
    );
    Ok(match writing.await? {
        Outcome::Applied(revision) => Some(revision),
        Outcome::Refused { .. } => None,
    })
}

/// Undoes a guarded change with the permissions of `writer`, and ends its guard. It is safe to call again after an error.
pub(crate) async fn undo(
    api: &ApiContext,
    writer: &Writer,
    guard: &StoredGuard,
    reason: &str,
    actor: &str,
) -> Result<Undo, ApiError> {
    if guard.row.rollout.is_some() {
        let ended = keep(api, guard, (GuardState::Undone, reason), actor).await?;
        return Ok(ended.map_or(Undo::Ended, Undo::Done));
    }
    for attempt in 1..=ATTEMPTS_MAX {
        let current = api.whole_store.linearize(api.options.read_timeout).await;
        current.map_err(no_change)?;
        let (revision, is_harmful) = (guard.revision, guard.row.is_harmful);
        let (plan, kept) = match api
            .read_whole(move |catalog, view| plan(catalog, view, revision, is_harmful))
            .await
        {
            Ok(Ok(plan)) => plan,
            Ok(Err(undo)) => return Ok(undo),
            Err(error) => return obstacle(error).map(Undo::Impossible),
        };
        let since = plan.since;
        let reason = match kept {
            0 => reason.to_owned(),
            1 => format!("{reason}; the revocation of 1 entity stays"),
            _ => format!("{reason}; the revocation, which concerns {kept} entities, stays"),
        };
        let comment = format!("undo revision {revision}: {}", one_line(&reason));
        let empty = writer.plan(Author::new(actor, Some(comment)), since, Reads::Guarded);
        match plan_undo(api, empty, plan, guard, &reason).await {
            Ok(plan) => match Growth::as_rollback(plan.commit()).await {
                Ok(Some(revision)) => return Ok(Undo::Done(revision)),
                Ok(None) => {}
                // The restored configuration would exceed the memory limit, so a retry would fail too.
                Err(ChangeError::Invalid(text)) => return Ok(Undo::Impossible(text)),
                Err(ChangeError::Forbidden(text)) => return Ok(Undo::Forbidden(text)),
                Err(error) => return Err(error.into()),
            },
            Err(ApiError::Change(ChangeError::Forbidden(text))) => {
                let naming = api.read_whole(move |catalog, view| with_names(catalog, view, revision, &text));
                return naming.await.map(Undo::Forbidden);
            }
            Err(error) => {
                let obstacle = obstacle(error)?;
                // The error may have been caused by a concurrent write, so give up only if nothing has changed or no
                // attempts are left.
                if attempt == ATTEMPTS_MAX || api.whole_store.unchanged_since(since)? {
                    return Ok(Undo::Impossible(obstacle));
                }
            }
        }
    }
    Err(ChangeError::Contended {
        attempts: ATTEMPTS_MAX,
    }
    .into())
}

/// Plans the undo of `revision`. Also returns how many entities the undo leaves alone because they revoke access. The
/// inner error says why the undo cannot be made now.
fn plan(
    catalog: &Catalog,
    view: &dyn ReadView,
    revision: Revision,
    keeps_revocations: bool,
) -> Result<Result<(RollbackPlan, usize), Undo>, ApiError> {
    let pending = StoredGuard::pending(view)?.into_iter();
    let pending: HashSet<Revision> = pending.map(|guard| guard.revision).collect();
    if !pending.contains(&revision) {
        return Ok(Err(Undo::Ended));
    }
    // Ignore later changes that were themselves undone, because such a change and its undo cancel out.
    let undone: HashSet<Revision> = StoredGuard::ended(view)?
        .into_iter()
        .filter(|later| later.revision > revision && later.row.state == GuardState::Undone)
        .flat_map(|later| [later.revision, later.modified])
        .collect();
    let kept = match keeps_revocations {
        true => revoked_at(catalog, view, revision)?,
        false => HashSet::new(),
    };
    match later_writes(catalog, view, revision, (&undone, &pending), &kept)?.pop() {
        Some((later, _)) if pending.contains(&later) => Ok(Err(Undo::Waits(later))),
        Some((later, what)) => Ok(Err(Undo::Impossible(format!(
            "{what} was changed again at revision {later}"
        )))),
        None => {
            let kept_count = kept.len();
            let wanted = RollbackRequest {
                goal: Goal::Without(revision),
                entities: Vec::new(),
                kept,
                if_revision: None,
                now_ms: now_ms(),
            };
            let plan = RollbackPlan::new(catalog, view, Arc::new(wanted), None)?;
            Ok(Ok((plan, kept_count)))
        }
    }
}

fn revoked_at(
    catalog: &Catalog,
    view: &dyn ReadView,
    revision: Revision,
) -> Result<HashSet<RecordId>, ApiError> {
    let (history, mut revocations) = (view.history(), Revocations::default());
    for record in changed_at(catalog, view, revision)?.records {
        let versions = [record.before(history)?, record.after(history)?];
        revocations.add(catalog.registry(), record.entity, record.id, &versions);
    }
    Ok(revocations.into_excluded_from_undo())
}

/// Adds the undo and the end of the guard to the plan.
async fn plan_undo(
    api: &ApiContext,
    plan: Plan,
    rollback: RollbackPlan,
    guard: &StoredGuard,
    reason: &str,
) -> Result<Plan, ApiError> {
    let (work, mut plan) = Rollback::new(rollback).add_to(api, plan, None).await?;
    let reason = match work.changed.is_empty() {
        true => format!("{reason}; nothing of the change was left to undo"),
        false => reason.to_owned(),
    };
    read(&*api.whole_store, |view| {
        let (pending, ops) = guard.end(view, GuardState::Undone, one_line(&reason))?;
        plan.require([pending]);
        plan.add(view, ops)
    })?;
    Ok(plan)
}

/// Replaces the entity ids in a permission error with names. The error has only the id of an entity that the role can
/// no longer see, but the role already knows the name that the entity had in the role's own change.
fn with_names(
    catalog: &Catalog,
    view: &dyn ReadView,
    revision: Revision,
    refusal: &str,
) -> Result<String, ApiError> {
    let mut text = refusal.to_owned();
    for word in refusal.split([' ', ':', ',']) {
        if let Some((entity, Ok(id))) = word.split_once('/').map(|(entity, id)| (entity, id.parse())) {
            text = text.replace(word, &named(catalog, view.history(), entity, id, revision)?);
        }
    }
    Ok(text)
}

/// Converts a permanent error into the reason why the undo is impossible. An error that may be temporary is returned as an error.
fn obstacle(error: ApiError) -> Result<String, ApiError> {
    match error {
        ApiError::NotRestored { reason, .. } => Ok(reason),
        ApiError::Compacted { .. } => Ok("the history no longer has the change".to_owned()),
        ApiError::Other { text, .. } => Ok(text),
        ApiError::Change(
            error @ (ChangeError::TooLarge { .. } | ChangeError::Invalid(_) | ChangeError::Conflict(_)),
        ) => Ok(error.to_string()),
        ApiError::Entity(ref entity) if entity.status() < 500 && error.other_plugins().is_none() => {
            Ok(error.to_string())
        }
        error => Err(error),
    }
}

pub(super) fn one_line(text: &str) -> String {
    troop_stdx::escaped(text).chars().take(REASON_MAX_CHARS).collect()
}

/// Writes an audit log line for an automatic confirmation or undo, in the same form as if a client had requested it.
pub(super) fn audit(api: &ApiContext, (guard, action): (u64, &str), revision: Revision) {
    if let Some(log) = &api.options.audit_log {
        let entry = AuditEntry {
            who: Some(ACTOR.to_owned()),
            from: "guard".to_owned(),
            method: "POST".to_owned(),
            path: format!("/troop/guards/{guard}/{action}"),
            status: Some(200),
            revision: Some(revision.get()),
            ..AuditEntry::default()
        };
        log.add(now_ms(), &entry);
    }
}
