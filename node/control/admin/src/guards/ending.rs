//! The writes that end a guard: the change stays, or is undone at one revision, whole or not at all. An undo never
//! takes back what others have written since, and one because of errors leaves revocations in effect.
//! Any node may try these at any time; only the first one is applied.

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

/// Who ends guards, in the history and the audit log.
pub(super) const ACTOR: &str = "troop";
/// How often an undo is prepared when others change its records at the same time.
const ATTEMPTS_MAX: u32 = 4;
/// Names of entities have no limit, and the reason must fit into the log entry and into a line of the history.
const REASON_MAX_CHARS: usize = 500;

pub(crate) enum Undo {
    /// At this revision.
    Done(Revision),
    /// Somebody else has ended the guard.
    Ended,
    /// The change of this revision is in the way, and may still be undone itself.
    Waits(Revision),
    /// Nothing was changed, for this reason.
    Impossible(String),
    /// Nothing was changed, because the role could not write the result itself.
    Forbidden(String),
}

/// Ends a guard and changes no record, which aborts a roll-out. `None` if somebody else has ended it.
pub(crate) async fn keep(
    api: &ApiContext,
    guard: &StoredGuard,
    (state, reason): (GuardState, &str),
    actor: &str,
) -> Result<Option<Revision>, ApiError> {
    let (pending, ops) = read(&*api.whole_store, |view| guard.end(view, state, one_line(reason)))?;
    write_rows(api, vec![pending], ops, actor).await
}

/// Commits a roll-out: its revision, `None` if somebody else has ended it, or why it must be aborted.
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

/// Writes system rows. `None` if a condition does not hold.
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

/// Undoes the change with the rights of the writer, and ends its guard. After an error it can be tried again.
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
                // It does not fit into memory, and another attempt would not change that.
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
                // It may come from reading a state that others have changed meanwhile.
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

/// With the number of records that stay because the change revokes.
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
    // A later change and its undo cancel each other.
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
            let wanted = RollbackRequest {
                goal: Goal::Without(revision),
                entities: Vec::new(),
                if_revision: None,
                now_ms: now_ms(),
            };
            let plan = RollbackPlan::new(catalog, view, Arc::new(wanted), None)?;
            Ok(Ok((plan.keeping(&kept), kept.len())))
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
    Ok(revocations.into_kept())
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

/// A refusal has only the id of an entity that the role no longer sees. The role knows the name that the entity had in
/// its own change.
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

/// Why an undo is impossible. An error that may pass stays one.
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

/// The line that the same action would have if a client had asked for it.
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
