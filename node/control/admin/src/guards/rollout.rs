//! One round of the leader over the pending roll-out: it is aborted, goes on, gets its next stage, or is committed.
//! The stage and its times are stored, so the next leader needs nothing from this one. A stage ends only while each of
//! its nodes says that it serves the change, and the traffic shows that it does no harm.

use super::{
    comparison::Finding,
    ending::{ACTOR, audit, commit, keep, one_line, write_rows},
    observation::observe_rollout,
    stages::{WHOLE_NODE, describe, next_stage},
    touched_routes::TouchedRoutes,
};
use crate::{context::ApiContext, error::ApiError};
use futures_util::future::join;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use troop_api_types::{
    cluster::NodeId,
    guards::{GuardState, RolloutNodeState, RolloutReport, RolloutStage},
    traffic::{TrafficGroup, TrafficQuery},
};
use troop_store::{ProposeError, Revision, ViewError};
use troop_writer::{
    Growth,
    guards::{GuardRow, PendingChange, RolloutRow, StoredGuard},
    joined,
};

/// Longer than an edge needs to find another source. With the age of the last report, harm ends within 15 seconds.
const SILENCE_MAX_MS: u64 = 6_000;
/// The largest configurations are compiled in less.
const LOADING_MAX_MS: u64 = 120_000;
/// How long a stage waits for traffic or a confirmation after its time. It keeps other roll-outs from starting.
const OVERTIME_MAX_MS: u64 = 600_000;
/// The nodes of the stage tell by these writes that an abort would reach them.
const STORED_EVERY_MS: u64 = 2_000;
/// After so long without such a write, the nodes of the stage have dropped the change.
const UNDECIDED_MAX_MS: u64 = 30_000;
/// The traffic by which nodes are chosen.
const RECENT_S: u64 = 60;
/// With more routes than this, the query asks for all, so that it stays small.
const LISTED_ROUTES_MAX: usize = 1_000;

const NO_SPARE_NODE: &str = "no node can try the change, because the quorum needs every voter that responds";
const ONE_PROCESS: &str = "no other node can take this traffic, so the stages are shares of the connections of one: \
    this cannot contain a change that crashes it or keeps its workers busy";

/// What a leader keeps between its rounds.
pub(super) struct RolloutWatch {
    revision: Revision,
    change: Arc<PendingChange>,
    touched: TouchedRoutes,
    /// When it first missed the report of a node.
    silent_since_ms: HashMap<NodeId, u64>,
}

enum Step {
    GoOn(String),
    Commit(String),
    Abort(String),
}

/// When the stage is over, or the wait for a confirmation.
pub(crate) fn deadline_ms(row: &GuardRow, rollout: &RolloutRow) -> u64 {
    let whole_stage = row.elapsed_ms + rollout.progress.stage_seconds * 1_000;
    let ends_ms = rollout.stage_ends_ms.unwrap_or(whole_stage);
    match rollout.progress.needs_confirmation {
        true => row.confirm_ms.unwrap_or(ends_ms + OVERTIME_MAX_MS),
        false => ends_ms,
    }
}

/// A roll-out that the leader cannot decide on is aborted, because it keeps all others from starting.
pub(super) async fn check_rollout(
    api: &ApiContext,
    watch: &mut Option<RolloutWatch>,
    guard: StoredGuard,
    elapsed: Duration,
) -> Result<(), ApiError> {
    let watch = match watch.take().filter(|known| known.revision == guard.revision) {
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
    match take_step(api, watch, guard.clone(), elapsed).await {
        Err(error) if elapsed >= Duration::from_millis(guard.row.elapsed_ms + UNDECIDED_MAX_MS) => {
            abort(api, &guard, &format!("the leader cannot decide on it: {error}")).await
        }
        result => result,
    }
}

async fn take_step(
    api: &ApiContext,
    watch: &mut RolloutWatch,
    mut guard: StoredGuard,
    elapsed: Duration,
) -> Result<(), ApiError> {
    let Some(mut rollout) = guard.row.rollout.clone() else {
        return Ok(());
    };
    let stored_ms = std::mem::replace(&mut guard.row.elapsed_ms, elapsed.as_millis() as u64);
    let step = watch.decide(api, &mut guard, &mut rollout).await?;
    let stages = &rollout.progress.stages;
    let stage = stages.last().map(|stage| describe(stages.len(), stage));
    let (Step::GoOn(text) | Step::Commit(text) | Step::Abort(text)) = &step;
    let reason = one_line(&stage.map_or_else(|| text.clone(), |stage| format!("{stage}: {text}")));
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
        let reading = api.read_whole(move |catalog, view| {
            let change = PendingChange::read(view, &guard)?;
            Ok::<_, ApiError>(RolloutWatch {
                revision: guard.revision,
                touched: TouchedRoutes::of_rollout(
                    catalog,
                    &context.model(view.revision())?,
                    view,
                    &guard,
                    &change,
                )?,
                change: Arc::new(change),
                silent_since_ms: HashMap::new(),
            })
        });
        reading.await
    }

    /// Also notes the progress in the rows.
    async fn decide(
        &mut self,
        api: &ApiContext,
        guard: &mut StoredGuard,
        rollout: &mut RolloutRow,
    ) -> Result<Step, ApiError> {
        let (change, own, now_ms) = (Arc::clone(&self.change), guard.clone(), guard.row.elapsed_ms);
        let checking = api
            .read_whole(move |_, view| Ok::<_, ViewError>(own.void_reason(view)?.or(change.conflict(view)?)));
        if let Some(reason) = checking.await? {
            return Ok(Step::Abort(reason));
        }
        if let Some(time) = guard.row.confirm_ms.filter(|time| now_ms >= *time) {
            return Ok(Step::Abort(format!(
                "not confirmed within {} s",
                time.div_ceil(1_000)
            )));
        }
        let Some(stage) = rollout.progress.stages.last().cloned() else {
            return self.start(api, rollout, now_ms).await;
        };
        let age_ms = now_ms.saturating_sub(rollout.stage_began_ms);
        let window = Duration::from_millis(age_ms.max(1_000));
        let observing = observe_rollout(api, guard, &self.touched, window);
        let (reports, mut seen) = join(api.cluster.rollout_reports(), observing).await;
        guard.row.traffic = Some(seen.traffic);
        let is_steady = matches!(seen.finding, Finding::Steady);
        if !is_steady && !matches!(seen.finding, Finding::TooLittleTraffic) {
            return Ok(Step::Abort(seen.text));
        }
        // A node also loads again after other writes, and has as long for that after the end of the stage.
        let is_late = now_ms
            >= rollout
                .stage_ends_ms
                .map_or(rollout.stage_began_ms, |_| deadline_ms(&guard.row, rollout))
                + LOADING_MAX_MS;
        if let Some(step) = self.check_nodes(&stage, &reports, now_ms, is_late) {
            return Ok(step);
        }
        let whole_stage = now_ms + rollout.progress.stage_seconds * 1_000;
        if now_ms < *rollout.stage_ends_ms.get_or_insert(whole_stage) {
            return Ok(Step::GoOn(seen.text));
        }
        if is_steady {
            if let Some(step) = self.advance(api, rollout, now_ms).await? {
                return Ok(step);
            }
            if let Some(route) = &seen.untried {
                seen.text = format!("too little traffic: {route} had requests, but none with the change");
            } else if guard.row.confirm_ms.is_none() {
                return Ok(Step::Commit(seen.text));
            }
        }
        rollout.progress.needs_confirmation = true;
        Ok(match now_ms < deadline_ms(&guard.row, rollout) {
            true => Step::GoOn(format!("waits for a confirmation; {}", seen.text)),
            false => Step::Abort(format!("not confirmed; {}", seen.text)),
        })
    }

    async fn start(&self, api: &ApiContext, rollout: &mut RolloutRow, now_ms: u64) -> Result<Step, ApiError> {
        let (store, change) = (Arc::clone(&api.whole_store), Arc::clone(&self.change));
        let checking = spawn_blocking(move || Growth::of(&*store, change.ops())?.check(&*store));
        match joined(checking.await) {
            Err(ProposeError::OverBudget(text)) => return Ok(Step::Abort(text)),
            checked => checked?,
        }
        let step = self.advance(api, rollout, now_ms).await?;
        Ok(step.unwrap_or_else(|| match now_ms < SILENCE_MAX_MS {
            true => Step::GoOn(NO_SPARE_NODE.to_owned()),
            false => Step::Abort(NO_SPARE_NODE.to_owned()),
        }))
    }

    /// Begins the next stage, if there is one.
    async fn advance(
        &self,
        api: &ApiContext,
        rollout: &mut RolloutRow,
        now_ms: u64,
    ) -> Result<Option<Step>, ApiError> {
        let with_code = self.touched.with_code.as_ref();
        let routes = with_code.unwrap_or(&self.touched.routes);
        let is_listed = (with_code.is_some() || !self.touched.is_all) && routes.len() <= LISTED_ROUTES_MAX;
        let query = |is_listed: bool| TrafficQuery {
            group: TrafficGroup::Routes,
            routes: is_listed.then(|| routes.iter().copied().collect()),
            window_s: RECENT_S,
            ..TrafficQuery::default()
        };
        let mut counted = api.cluster.count_traffic(query(is_listed)).await.nodes;
        // A new route has no traffic where it is not served, so the traffic of all routes stands for it.
        let is_unchanged = |id: NodeId| {
            let mut staged = rollout.progress.stages.iter().flat_map(|stage| &stage.nodes);
            staged.all(|node| node.id != id)
        };
        if is_listed
            && !counted
                .iter()
                .any(|node| node.requests > 0 && is_unchanged(node.id))
        {
            counted = api.cluster.count_traffic(query(false)).await.nodes;
        }
        let counted: HashMap<NodeId, u64> = counted.iter().map(|node| (node.id, node.requests)).collect();
        let cluster = api.cluster.status(false).await?;
        let requests = |id: NodeId| counted.get(&id).copied().unwrap_or(0);
        let Some(stage) = next_stage(&cluster, requests, &rollout.progress.stages) else {
            return Ok(None);
        };
        rollout.progress.warning = (stage.percent < WHOLE_NODE).then(|| ONE_PROCESS.to_owned());
        rollout.progress.needs_confirmation = false;
        rollout.progress.stages.push(stage);
        (rollout.stage_began_ms, rollout.stage_ends_ms) = (now_ms, None);
        Ok(Some(Step::GoOn("the change is being loaded".to_owned())))
    }

    /// `None` if every node of the stage serves the change.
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
