//! The periodic check of pending guarded changes. In each round, the leader compares their traffic, ends the guards
//! whose outcome is decided, and stores the progress of the rest. A new leader needs none of the in-memory state, and
//! it is safe if two nodes both believe that they are the leader. Anything that fails is retried in the next round.

use super::{
    counts::{Counter, OtherChanges},
    ending::{ACTOR, Undo, audit, keep, one_line, undo, write_rows},
    refused_undos::RefusedUndos,
    rollout::{OVERTIME_MAX_MS, RolloutWatch, Round, check_rollout},
    silence::UnresponsiveNodes,
    watch::{Decision, STORED_EVERY_COMPARING_MS, conclude, observe},
    watched_change::WatchedChange,
};
use crate::{context::ApiContext, error::ApiError, history_events::each_event};
use futures_util::future::{join, join_all};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;
use troop_api_types::guards::GuardState;
use troop_stdx::clock::now_ms;
use troop_store::{EventBody, ReadView, Revision, read, state_machine::RESTORED_CHANNEL};
use troop_telemetry::background;
use troop_writer::guards::StoredGuard;

/// How often a guard's progress is stored while it is not comparing error rates. If all nodes restart, the guard's
/// timer loses up to this much elapsed time.
const STORED_EVERY_MS: u64 = 10_000;
/// The maximum number of guard rows updated in one Raft log entry. A row takes up to a few kilobytes, and an entry is
/// limited to a megabyte.
const UPDATES_PER_ENTRY: usize = 128;

const RESTORED: &str =
    "the cluster was restored from an earlier state, and what became of this guard is unknown";

#[derive(Default)]
pub(crate) struct GuardChecker {
    /// The analysis of each guarded change, keyed by revision. It is cached because computing it may read all routes.
    watched: Mutex<HashMap<Revision, Arc<WatchedChange>>>,
    rollouts: Mutex<Vec<RolloutWatch>>,
    /// The cached `OtherChanges`, together with the revisions of the pending guards that it was computed for. It is
    /// recomputed only when the set of pending guards changes.
    foreign: Mutex<(Vec<Revision>, Arc<OtherChanges>)>,
    silences: Mutex<UnresponsiveNodes>,
    refused_undos: Mutex<RefusedUndos>,
}

impl GuardChecker {
    pub(crate) async fn check(&self, api: &ApiContext, is_leader: bool) {
        let running = api.cluster.running_nodes().map(BTreeSet::from_iter);
        let pending = match read(&*api.whole_store, StoredGuard::pending) {
            Ok(pending) => pending,
            Err(error) => {
                background::retrying("guarded changes cannot be read", &error);
                return tracing::warn!(%error, "cannot read guarded changes");
            }
        };
        if let Err(error) = locked(&self.refused_undos).report(api, &pending, is_leader) {
            background::retrying("guarded changes cannot be read", &error);
        }
        api.guard_timers.retain(&pending);
        self.silences().begin_round(&pending, running);
        let is_pending = |revision: &Revision| pending.iter().any(|guard| guard.revision == *revision);
        self.watched().retain(|revision, _| is_pending(revision));
        let now = Instant::now().into_std();
        let times: Vec<Duration> = pending
            .iter()
            .map(|guard| api.guard_timers.elapsed(guard, now))
            .collect();
        let mut watches = std::mem::take(&mut *locked(&self.rollouts));
        if !is_leader || pending.is_empty() {
            return;
        }
        let foreign = self.foreign_changes(api, &pending);
        let round = Round {
            api,
            foreign: &foreign,
            staged: pending
                .iter()
                .find(|guard| guard.may_be_staged())
                .map(|guard| guard.revision),
        };
        let timed = pending.into_iter().zip(times);
        let (rollouts, applied): (Vec<_>, Vec<_>) = timed.partition(|(guard, _)| guard.row.rollout.is_some());
        let rolling = async {
            for (guard, elapsed) in rollouts {
                let revision = guard.revision;
                let known = watches.iter().position(|watch| watch.revision == revision);
                let mut watch = known.map(|at| watches.swap_remove(at));
                if let Err(error) = check_rollout(round, &mut watch, guard, elapsed).await {
                    report(revision, &error);
                }
                locked(&self.rollouts).extend(watch);
            }
        };
        join(rolling, self.check_applied(round, applied)).await;
    }

    fn foreign_changes(&self, api: &ApiContext, pending: &[StoredGuard]) -> Arc<OtherChanges> {
        let revisions: Vec<Revision> = pending.iter().map(|guard| guard.revision).collect();
        let mut known = locked(&self.foreign);
        // If the read fails, the cached value is used for one more round.
        if known.0 != revisions
            && let Ok(ended) = read(&*api.whole_store, StoredGuard::ended)
        {
            *known = (
                revisions,
                Arc::new(OtherChanges::of(pending.iter().chain(&ended))),
            );
        }
        Arc::clone(&known.1)
    }

    /// Checks the guards of changes that are already committed, as opposed to rollouts. Each guard comes with its elapsed time.
    async fn check_applied(&self, round: Round<'_>, mut pending: Vec<(StoredGuard, Duration)>) {
        let api = round.api;
        let deciding = pending.iter_mut();
        let decisions = join_all(deciding.map(|(guard, elapsed)| self.decide(round, guard, *elapsed))).await;
        let (mut updates, mut endings) = (Vec::new(), Vec::new());
        let harmful_change = |guard: &StoredGuard| {
            let watched = self.watched().get(&guard.revision).cloned();
            watched.filter(|_| guard.row.is_harmful && guard.row.undo_reason.is_none())
        };
        let direct_causes: Vec<Arc<WatchedChange>> = (pending.iter().zip(&decisions))
            .filter(|(_, decision)| matches!(decision, Ok(Decision::Undo(_))))
            .filter_map(|((guard, _), _)| harmful_change(guard))
            .collect();
        let mut blamed: Vec<Arc<WatchedChange>> = Vec::new();
        // Handle the guards one at a time, newest first, so that changes which build on each other are undone in reverse order.
        for ((mut guard, _), decision) in pending.into_iter().zip(decisions) {
            let harmed = harmful_change(&guard);
            let is_explained_by = |others: &[Arc<WatchedChange>]| {
                let this_change = harmed.as_ref();
                this_change.is_some_and(|this_change| {
                    others
                        .iter()
                        .any(|other| this_change.change.overlaps(&other.change))
                })
            };
            let decision = match decision {
                // An overlapping change may explain the harm. The next round compares this change again, without the
                // requests that the other change affected.
                Ok(Decision::UndoForSideEffect(_)) if is_explained_by(&direct_causes) => continue,
                Ok(Decision::Undo(_) | Decision::UndoForSideEffect(_)) if is_explained_by(&blamed) => {
                    continue;
                }
                Ok(Decision::Undo(reason) | Decision::UndoForSideEffect(reason)) => {
                    blamed.extend(harmed);
                    try_undo(api, &mut guard, reason).await
                }
                other => other,
            };
            match decision {
                Ok(Decision::GoOn(true)) => updates.push(guard.update()),
                Ok(Decision::Keep(state, reason)) => endings.push(end(api, guard, state, reason)),
                Ok(_) => {}
                Err(error) => report(guard.revision, &error),
            }
        }
        join_all(endings).await;
        for chunk in updates.chunks(UPDATES_PER_ENTRY) {
            let (unchanged, ops) = chunk.iter().cloned().unzip();
            if let Err(error) = write_rows(api, unchanged, ops, ACTOR).await {
                tracing::debug!(%error, "progress of guarded changes not stored; will retry");
            }
        }
    }

    /// Decides whether to keep, undo or continue to monitor a guarded change. Also updates the progress recorded in `guard`.
    async fn decide(
        &self,
        Round { api, foreign, .. }: Round<'_>,
        guard: &mut StoredGuard,
        elapsed: Duration,
    ) -> Result<Decision, ApiError> {
        let watched = match self.change_of(api, guard).await? {
            Ok(watched) => watched,
            Err(reason) => {
                let state = guard
                    .row
                    .confirmation()
                    .map_or(GuardState::Inconclusive, |_| GuardState::Confirmed);
                return Ok(Decision::Keep(state, reason.to_owned()));
            }
        };
        if let Some(reason) = &guard.row.undo_reason {
            return Ok(Decision::Undo(reason.clone()));
        }
        let elapsed_ms = elapsed.as_millis() as u64;
        let unstored_ms = elapsed_ms.saturating_sub(std::mem::replace(&mut guard.row.elapsed_ms, elapsed_ms));
        let mut is_stored = unstored_ms >= STORED_EVERY_MS;
        if guard.row.is_comparing {
            let counter = Counter {
                api,
                guard,
                watched: &watched,
                foreign,
            };
            let seen = observe(counter).await;
            let presence = self.silences().presence(guard, &seen.report);
            if let Some(decision) = conclude(&mut guard.row, &watched, seen, presence) {
                return Ok(decision);
            }
            is_stored = unstored_ms >= STORED_EVERY_COMPARING_MS || !guard.row.is_comparing;
        }
        Ok(match guard.row.confirm_ms {
            Some(time) if elapsed_ms >= time => {
                Decision::Undo(format!("not confirmed within {} s", time.div_ceil(1_000)))
            }
            _ => Decision::GoOn(is_stored),
        })
    }

    async fn change_of(
        &self,
        api: &ApiContext,
        guard: &StoredGuard,
    ) -> Result<Result<Arc<WatchedChange>, &'static str>, ApiError> {
        let known = self.watched().get(&guard.revision).cloned();
        if let Some(watched) = known {
            return Ok(Ok(watched));
        }
        let (guard_copy, context) = (guard.clone(), api.clone());
        let found = api
            .read_whole(move |_, view| analyze_change(&context, view, &guard_copy))
            .await?;
        let found = found.map(Arc::new);
        if let Ok(watched) = &found {
            self.watched().insert(guard.revision, Arc::clone(watched));
        }
        Ok(found)
    }

    fn silences(&self) -> MutexGuard<'_, UnresponsiveNodes> {
        locked(&self.silences)
    }

    fn watched(&self) -> MutexGuard<'_, HashMap<Revision, Arc<WatchedChange>>> {
        locked(&self.watched)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Analyzes a guarded change when this leader first sees it. Returns the change to monitor, or the reason why
/// monitoring cannot continue. A guard restored from a backup never undoes its change, because the change may have been
/// confirmed in the original cluster.
fn analyze_change(
    api: &ApiContext,
    view: &dyn ReadView,
    guard: &StoredGuard,
) -> Result<Result<WatchedChange, &'static str>, ApiError> {
    let mut is_restored = false;
    each_event(view.history(), (guard.modified, view.revision()), &mut |event| {
        is_restored |=
            matches!(&event.body, EventBody::Broadcast { channel, .. } if channel == RESTORED_CHANNEL);
    })?;
    if is_restored {
        return Ok(Err(RESTORED));
    }
    // The cluster may have been stopped for days, and today's traffic says nothing about that change.
    let latest_end_ms = guard.row.at_ms + guard.row.watch_ms.unwrap_or(0) + OVERTIME_MAX_MS;
    if guard.row.confirmation().is_some() && now_ms() > latest_end_ms {
        return Ok(Err("it was confirmed, and no leader watched it in time"));
    }
    if !guard.row.is_comparing {
        return WatchedChange::of(api, view, guard, &[]).map(Ok);
    }
    match WatchedChange::of_revision(api, view, guard) {
        Err(ApiError::Compacted { .. }) => Ok(Err("the history no longer has the change")),
        watched => watched.map(Ok),
    }
}

/// Tries to undo a guarded change, and returns what remains to be done with its guard.
async fn try_undo(api: &ApiContext, guard: &mut StoredGuard, reason: String) -> Result<Decision, ApiError> {
    // The change's author requested this automatic undo, so the undo runs with the current permissions of the author's role.
    let writer = api.writer_for(&guard.row.role);
    Ok(match undo(api, &writer, guard, &reason, ACTOR).await? {
        Undo::Done(revision) => {
            let undone = guard.revision.get();
            tracing::warn!(
                revision = revision.get(),
                undone,
                reason,
                "a guarded change was undone"
            );
            audit(api, (undone, "undo"), revision);
            Decision::GoOn(false)
        }
        Undo::Ended => Decision::GoOn(false),
        Undo::Waits(later) => {
            let reason = one_line(&reason);
            let text =
                format!("{reason}; the undo waits for the guard of revision {later}, which changed the same");
            let is_new = guard.row.reason != text;
            (guard.row.reason, guard.row.undo_reason) = (text, Some(reason));
            guard.row.is_comparing = false;
            Decision::GoOn(is_new)
        }
        Undo::Forbidden(refusal) => {
            guard.row.undo_refused_at_ms = Some(now_ms());
            Decision::Keep(
                GuardState::UndoFailed,
                format!("{reason}, but the undo is refused: {refusal}"),
            )
        }
        Undo::Impossible(obstacle) => {
            Decision::Keep(GuardState::UndoFailed, format!("{reason}, but {obstacle}"))
        }
    })
}

async fn end(api: &ApiContext, guard: StoredGuard, state: GuardState, reason: String) {
    let revision = guard.revision.get();
    match keep(api, &guard, (state, &reason), ACTOR).await {
        Ok(Some(_)) if state == GuardState::UndoFailed => {
            tracing::error!(
                revision,
                reason,
                "a guarded change cannot be undone and stays in effect"
            );
        }
        Ok(Some(_)) => tracing::info!(revision, reason, "a guarded change stays"),
        Ok(None) => {}
        Err(error) => report(guard.revision, &error),
    }
}

fn report(revision: Revision, error: &ApiError) {
    background::retrying(
        &format!("the guard of revision {revision} cannot be decided"),
        error,
    );
    tracing::warn!(revision = revision.get(), %error, "cannot decide on a guarded change; will retry");
}
