//! The leader's periodic check of a rollout that is not committed yet. Each round aborts the rollout, lets it continue,
//! starts its next stage, or commits it. The stage and its timing are stored, so a new leader can take over. A stage
//! ends only when all its nodes report that they serve the change and the traffic shows no harm.

use super::{
    counts::{Counter, OtherChanges, listed},
    ending::{ACTOR, audit, commit, keep, one_line, write_rows},
    preview::preview,
    stages::{Coverage, WHOLE_NODE, coverage, next_stage},
    watched_change::WatchedChange,
};
use crate::{context::ApiContext, error::ApiError};
use futures_util::future::join;
use std::{collections::HashMap, sync::Arc, time::Duration};
use troop_api_types::{
    cluster::{ClusterStatus, NodeId},
    guards::{Advice, GuardState, RolloutNodeState, RolloutReport, RolloutStage},
    traffic::{TrafficGroup, TrafficQuery},
};
use troop_judge::{Judgement, Verdict, judge};
use troop_runtime::blocking;
use troop_store::{ProposeError, Revision, ViewError};
use troop_writer::{
    Growth,
    guards::{GuardRow, PendingChange, RolloutRow, StoredGuard},
    joined,
};

/// How long a node in a stage may fail to report before the rollout is aborted. This is longer than an edge node needs to switch
/// to another source node. Including the age of the last report, a harmful change is withdrawn within 15 seconds.
const SILENCE_MAX_MS: u64 = 6_000;
/// How long a node may take to load the change before the rollout is aborted. Even the largest configurations compile faster.
const LOADING_MAX_MS: u64 = 120_000;
/// How long a rollout stage, or the monitoring after a commit, may run past its planned duration while waiting for
/// traffic or a confirmation.
pub(super) const OVERTIME_MAX_MS: u64 = 600_000;
/// How often the leader stores a rollout's progress. These writes also show the nodes in the stage that an abort would
/// still reach them.
const STORED_EVERY_MS: u64 = 2_000;
/// After this long without a progress write from the leader, the nodes in the stage have stopped serving the change.
const UNDECIDED_MAX_MS: u64 = 30_000;
/// The window of recent traffic, in seconds, that is used to choose the nodes of a stage.
const RECENT_S: u64 = 60;

const NO_SPARE_NODE: &str = "no node can try the change, because the quorum needs every voter that responds";
const ONE_PROCESS: &str = "no other node can take this traffic, so the stages are shares of the requests of one: \
    this cannot contain a change that crashes it or keeps its workers busy";
const PAUSED_FOR_NEWER_ROLLOUT: &str = "no node serves it while a newer roll-out is in its stages";
const NOT_COVERED: &str =
    "it revokes credentials, and too many nodes have traffic to try that on all of them";

/// The in-memory state that the leader keeps for one rollout between rounds.
pub(super) struct RolloutWatch {
    pub(super) revision: Revision,
    change: Arc<PendingChange>,
    watched: WatchedChange,
    /// For each node that has stopped reporting, the rollout's elapsed time when its report was first missing.
    silent_since_ms: HashMap<NodeId, u64>,
}

/// The context of one checking round, including what each guard needs to know about the other guards.
#[derive(Clone, Copy)]
pub(super) struct Round<'a> {
    pub(super) api: &'a ApiContext,
    pub(super) foreign: &'a OtherChanges,
    /// The one rollout that nodes may currently serve in stages.
    pub(super) staged: Option<Revision>,
}

enum Step {
    GoOn(String),
    Commit(String),
    Abort(String),
}

/// Returns the elapsed time at which the current stage ends, or at which the wait for a confirmation expires.
pub(super) fn stage_deadline_ms(row: &GuardRow, rollout: &RolloutRow) -> u64 {
    let whole_stage = row.elapsed_ms + rollout.progress.stage_seconds * 1_000;
    let ends_ms = rollout.stage_ends_ms.unwrap_or(whole_stage);
    match rollout.progress.needs_confirmation {
        true => row.confirm_ms.unwrap_or(ends_ms + OVERTIME_MAX_MS),
        false => ends_ms,
    }
}

/// Runs one checking round for an uncommitted rollout. If the leader cannot evaluate the rollout, it aborts it, because
/// a stuck rollout blocks all other rollouts.
pub(super) async fn check_rollout(
    round: Round<'_>,
    watch: &mut Option<RolloutWatch>,
    guard: StoredGuard,
    elapsed: Duration,
) -> Result<(), ApiError> {
    let api = round.api;
    let watch = match watch.take() {
        Some(known) => watch.insert(known),
        None => match RolloutWatch::new(api, guard.clone()).await {
            Ok(new) => watch.insert(new),
            Err(error) => {
                return abort(
                    api,
                    &guard,
                    &format!("the leader cannot read the change: {error}"),
                )
                .await;
            }
        },
    };
    match take_step(round, watch, guard.clone(), elapsed).await {
        Err(error) if elapsed >= Duration::from_millis(guard.row.elapsed_ms + UNDECIDED_MAX_MS) => {
            abort(api, &guard, &format!("the leader cannot decide on it: {error}")).await
        }
        result => result,
    }
}

async fn take_step(
    round: Round<'_>,
    watch: &mut RolloutWatch,
    mut guard: StoredGuard,
    elapsed: Duration,
) -> Result<(), ApiError> {
    let Some(mut rollout) = guard.row.rollout.clone() else {
        return Ok(());
    };
    let api = round.api;
    let stored_ms = std::mem::replace(&mut guard.row.elapsed_ms, elapsed.as_millis() as u64);
    let step = watch.decide(round, &mut guard, &mut rollout).await?;
    let (Step::GoOn(text) | Step::Commit(text) | Step::Abort(text)) = &step;
    let reason = one_line(&in_stage(&rollout.progress.stages, text));
    let is_due =
        guard.row.rollout.as_ref() != Some(&rollout) || guard.row.elapsed_ms >= stored_ms + STORED_EVERY_MS;
    guard.row.rollout = Some(rollout);
    let name = guard.revision.get();
    let reason = match step {
        Step::GoOn(_) => {
            if is_due {
                guard.row.reason = reason;
                let (unchanged, op) = guard.update();
                write_rows(api, vec![unchanged], vec![op], ACTOR).await?;
            }
            return Ok(());
        }
        Step::Commit(_) => match commit(api, &guard, GuardState::Passed, &reason).await? {
            Ok(None) => return Ok(()),
            Ok(Some(revision)) => {
                tracing::info!(
                    revision = revision.get(),
                    rollout = name,
                    reason,
                    "a roll-out was committed"
                );
                audit(api, (name, "confirm"), revision);
                return Ok(());
            }
            Err(obstacle) => obstacle,
        },
        Step::Abort(_) => reason,
    };
    abort(api, &guard, &reason).await
}

async fn abort(api: &ApiContext, guard: &StoredGuard, reason: &str) -> Result<(), ApiError> {
    let name = guard.revision.get();
    if let Some(revision) = keep(api, guard, (GuardState::Undone, reason), ACTOR).await? {
        tracing::warn!(rollout = name, reason, "a roll-out was aborted");
        audit(api, (name, "undo"), revision);
    }
    Ok(())
}

impl RolloutWatch {
    async fn new(api: &ApiContext, guard: StoredGuard) -> Result<Self, ApiError> {
        let context = api.clone();
        let reading = api.read_whole(move |_, view| {
            let change = PendingChange::read(view, &guard)?;
            Ok::<_, ApiError>(RolloutWatch {
                revision: guard.revision,
                watched: WatchedChange::of_rollout(&context, view, &guard, &change)?,
                change: Arc::new(change),
                silent_since_ms: HashMap::new(),
            })
        });
        reading.await
    }

    /// Decides the next step of the rollout, and updates the progress recorded in `guard` and `rollout`.
    async fn decide(
        &mut self,
        round: Round<'_>,
        guard: &mut StoredGuard,
        rollout: &mut RolloutRow,
    ) -> Result<Step, ApiError> {
        let api = round.api;
        let (change, guard_copy, now_ms) = (Arc::clone(&self.change), guard.clone(), guard.row.elapsed_ms);
        let checking = api.read_whole(move |_, view| {
            Ok::<_, ViewError>(guard_copy.void_reason(view)?.or(change.conflict(view)?))
        });
        if let Some(reason) = checking.await? {
            return Ok(Step::Abort(reason));
        }
        if let Some(time) = guard.row.confirm_ms.filter(|time| now_ms >= *time) {
            return Ok(Step::Abort(format!(
                "not confirmed within {} s",
                time.div_ceil(1_000)
            )));
        }
        if round.staged != Some(guard.revision) {
            self.silent_since_ms.clear();
            let objection = rollout
                .progress
                .objection
                .clone()
                .filter(|_| rollout.progress.stages.is_empty());
            // A rollout that was paused by release 0.3.0 has no stored advice.
            let advice = rollout.progress.advice.unwrap_or(Advice::Undo);
            return Ok(ask(
                &guard.row,
                rollout,
                objection.as_deref().unwrap_or(PAUSED_FOR_NEWER_ROLLOUT),
                advice,
            ));
        }
        let Some(stage) = rollout.progress.stages.last().cloned() else {
            return self.start(api, guard, rollout).await;
        };
        let counter = Counter {
            api,
            guard,
            watched: &self.watched,
            foreign: round.foreign,
        };
        let (reports, counts) = join(
            api.cluster.rollout_reports(),
            counter.of_stage(rollout, stage.percent),
        )
        .await;
        let mut judgement = judge(&self.watched.change, &counts);
        guard.row.traffic = Some(judgement.traffic);
        guard.row.measures = std::mem::take(&mut judgement.measures);
        if judgement.verdict >= Verdict::Refusing && self.watched.revokes() {
            judgement.text += "; the credentials that it was to revoke are still valid";
        }
        match judgement.verdict {
            Verdict::Harmful => return Ok(Step::Abort(judgement.text)),
            Verdict::Refusing => return Ok(withdraw(&guard.row, rollout, &judgement.text)),
            _ => {}
        }
        // A node also reloads its configuration after unrelated writes, so it gets the same loading time again after
        // the end of the stage.
        let is_late = now_ms
            >= rollout
                .stage_ends_ms
                .map_or(rollout.stage_began_ms, |_| stage_deadline_ms(&guard.row, rollout))
                + LOADING_MAX_MS;
        if let Some(step) = self.check_nodes(&stage, &reports, now_ms, is_late) {
            return Ok(step);
        }
        let whole_stage = now_ms + rollout.progress.stage_seconds * 1_000;
        if now_ms < *rollout.stage_ends_ms.get_or_insert(whole_stage) {
            return Ok(Step::GoOn(judgement.text));
        }
        self.end_stage(api, &guard.row, rollout, judgement).await
    }

    /// Decides what happens when a stage's time is up and no harm has been proven.
    async fn end_stage(
        &self,
        api: &ApiContext,
        row: &GuardRow,
        rollout: &mut RolloutRow,
        judgement: Judgement,
    ) -> Result<Step, ApiError> {
        let progress = &rollout.progress;
        // Raising the traffic percentage on the same node puts no other node at risk, so it needs no proof that the
        // change is harmless.
        let is_share = progress.stages.iter().all(|stage| stage.percent < WHOLE_NODE);
        let has_passed = judgement.verdict == Verdict::Passed;
        if has_passed || judgement.verdict == Verdict::Untested {
            let (cluster, requests) = self.nodes(api, rollout).await?;
            let requests = |id: NodeId| requests.get(&id).copied().unwrap_or(0);
            let may_grow = is_share || (has_passed && progress.objection.is_none());
            // A revoked credential cannot be restored after the commit, so a change that revokes must be tested on all
            // clients in a stage.
            let last = progress.stages.last().filter(|_| self.watched.revokes());
            match (
                next_stage(&cluster, requests, &progress.stages).filter(|_| may_grow),
                last.map(|last| coverage(&cluster, requests, last)),
            ) {
                (Some(stage), _) | (None, Some(Coverage::Stage(stage))) => {
                    return Ok(begin_stage(rollout, stage, row.elapsed_ms));
                }
                (None, Some(Coverage::TooManyNodes)) => {
                    return Ok(ask_or_withdraw(row, rollout, NOT_COVERED, judgement.advice));
                }
                (None, Some(Coverage::Complete) | None) => {}
            }
        }
        // Keep the extension short for a change that needs a confirmation anyway, so that it is not served for long.
        let extension_s = progress.objection.as_ref().map_or(judgement.extension_s, |_| {
            judgement.extension_s.min(progress.stage_seconds)
        });
        let is_extended = row.elapsed_ms < rollout.stage_ends_ms.unwrap_or(0) + 1_000 * extension_s;
        if is_extended && (has_passed || !progress.needs_confirmation) {
            rollout.progress.stop_asking();
            return Ok(Step::GoOn(judgement.text));
        }
        Ok(
            match progress
                .objection
                .as_ref()
                .map(|objection| format!("{objection}; {}", judgement.text))
            {
                Some(text) => withdraw(row, rollout, &text),
                None if judgement.verdict > Verdict::Passed || row.confirm_ms.is_some() => {
                    ask_or_withdraw(row, rollout, &judgement.text, judgement.advice)
                }
                None => Step::Commit(judgement.text),
            },
        )
    }

    async fn start(
        &self,
        api: &ApiContext,
        guard: &StoredGuard,
        rollout: &mut RolloutRow,
    ) -> Result<Step, ApiError> {
        let (store, change) = (Arc::clone(&api.whole_store), Arc::clone(&self.change));
        let checking = blocking::spawn(move || Growth::of(&*store, change.ops())?.check(&*store));
        match joined(checking.await) {
            Err(ProposeError::OverBudget(text)) => return Ok(Step::Abort(text)),
            checked => checked?,
        }
        let now_ms = guard.row.elapsed_ms;
        let is_held = preview(api, (&self.change, &self.watched), &mut rollout.progress).await?;
        if let Some(objection) = rollout.progress.objection.clone().filter(|_| is_held) {
            return Ok(withdraw(&guard.row, rollout, &objection));
        }
        let (cluster, requests) = self.nodes(api, rollout).await?;
        Ok(
            match next_stage(&cluster, |id| requests.get(&id).copied().unwrap_or(0), &[]) {
                Some(stage) => begin_stage(rollout, stage, now_ms),
                None if now_ms < SILENCE_MAX_MS => Step::GoOn(NO_SPARE_NODE.to_owned()),
                None => Step::Abort(NO_SPARE_NODE.to_owned()),
            },
        )
    }

    /// Returns the cluster status, and each node's number of recent requests on the routes that the change affects.
    async fn nodes(
        &self,
        api: &ApiContext,
        rollout: &RolloutRow,
    ) -> Result<(ClusterStatus, HashMap<NodeId, u64>), ApiError> {
        let change = &self.watched.change;
        let direct = Some(change.direct_routes()).filter(|routes| !routes.is_empty());
        let related = direct.as_ref().map(|routes| change.with_siblings(routes));
        let is_unchanged = |id: NodeId| {
            let mut staged = rollout.progress.stages.iter().flat_map(|stage| &stage.nodes);
            staged.all(|node| node.id != id)
        };
        // A new route has no traffic on nodes that do not serve it yet. In that case use the traffic of its service, or
        // else of all routes.
        let mut counted = Vec::new();
        for routes in [direct, related, None].map(listed) {
            let query = TrafficQuery {
                group: TrafficGroup::Routes,
                routes: routes.clone(),
                window_s: RECENT_S,
                ..TrafficQuery::default()
            };
            counted = api.cluster.count_traffic(query).await.nodes;
            if routes.is_none()
                || counted
                    .iter()
                    .any(|node| node.requests > 0 && is_unchanged(node.id))
            {
                break;
            }
        }
        let requests = counted.iter().map(|node| (node.id, node.requests)).collect();
        Ok((api.cluster.status(false).await?, requests))
    }

    /// Checks the reports of the stage's nodes. Returns `None` if all of them serve the change, and otherwise whether
    /// to wait or to abort.
    fn check_nodes(
        &mut self,
        stage: &RolloutStage,
        reports: &[RolloutReport],
        now_ms: u64,
        is_late: bool,
    ) -> Option<Step> {
        let (revision, mut waiting) = (self.revision.get(), None);
        for node in &stage.nodes {
            let report = reports
                .iter()
                .find(|report| (report.node, report.revision) == (node.id, revision));
            let silent_since_ms = self.silent_since_ms.remove(&node.id).unwrap_or(now_ms);
            let (text, has_failed) = match report.map(|report| &report.state) {
                Some(RolloutNodeState::Serving) => continue,
                Some(RolloutNodeState::Failed(reason)) => (reason.as_str(), true),
                Some(RolloutNodeState::Loading) => ("has not loaded the change", is_late),
                None => {
                    self.silent_since_ms.insert(node.id, silent_since_ms);
                    ("does not respond", now_ms >= silent_since_ms + SILENCE_MAX_MS)
                }
            };
            let text = format!("node {}: {text}", node.name);
            if has_failed {
                return Some(Step::Abort(text));
            }
            waiting = Some(Step::GoOn(text));
        }
        waiting
    }
}

fn begin_stage(rollout: &mut RolloutRow, stage: RolloutStage, now_ms: u64) -> Step {
    rollout.progress.warning = (stage.percent < WHOLE_NODE).then(|| ONE_PROCESS.to_owned());
    rollout.progress.stop_asking();
    rollout.progress.stages.push(stage);
    (rollout.stage_began_ms, rollout.stage_ends_ms) = (now_ms, None);
    Step::GoOn("the change is being loaded".to_owned())
}

/// Asks for a decision at the end of a stage. The stage's nodes go on serving the change only if the advice is to confirm it.
fn ask_or_withdraw(row: &GuardRow, rollout: &mut RolloutRow, why: &str, advice: Advice) -> Step {
    match advice {
        Advice::Confirm => ask(row, rollout, why, advice),
        _ => withdraw(row, rollout, why),
    }
}

/// Stops serving the change on all nodes while it waits for a confirmation, so that it cannot harm clients in the meantime.
fn withdraw(row: &GuardRow, rollout: &mut RolloutRow, why: &str) -> Step {
    let stages = std::mem::take(&mut rollout.progress.stages);
    let objection = one_line(&in_stage(&stages, why));
    (rollout.progress.objection, rollout.progress.warning) = (Some(objection.clone()), None);
    rollout.stage_ends_ms = Some(row.elapsed_ms);
    ask(row, rollout, &objection, Advice::Undo)
}

fn in_stage(stages: &[RolloutStage], text: &str) -> String {
    match stages.last() {
        Some(stage) => format!("stage {} on {}: {text}", stages.len(), stage.scope()),
        None => text.to_owned(),
    }
}

fn ask(row: &GuardRow, rollout: &mut RolloutRow, why: &str, advice: Advice) -> Step {
    rollout.progress.ask(advice);
    match row.elapsed_ms < stage_deadline_ms(row, rollout) {
        true => Step::GoOn(format!("waits for a confirmation; {why}")),
        false => Step::Abort(format!("not confirmed; {why}")),
    }
}
