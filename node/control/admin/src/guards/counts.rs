//! Queries all nodes for the traffic with and without a guarded change. Nodes label each request count with the
//! revision and the rollout that routed the request, which shows whether it ran with the change. Traffic is split by
//! time instead in two cases: for a change to consumers, which produces no new routing revision, and for per-consumer
//! and per-client counts, which have no revision label.

use super::watched_change::WatchedChange;
use crate::context::ApiContext;
use futures_util::future::{join, join_all};
use std::{collections::BTreeSet, sync::Arc};
use troop_api_types::{
    guards::GuardState,
    traffic::{TrafficGroup, TrafficQuery, TrafficReport, WINDOW_MAX_S, baseline_id_of},
};
use troop_judge::{Counts, LATEST_S, PAST_S, Phase, Report, Sides, routes_needing_callers};
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, read};
use troop_writer::guards::{RolloutRow, StoredGuard};
use uuid::Uuid;

/// Extra seconds added to the query window for traffic after the change. The revision filter keeps earlier requests out
/// of the wider window.
const SLACK_S: u64 = 60;
/// The maximum number of ids in the filter of a traffic query. With more ids, the query asks for all traffic instead,
/// so that the query stays small.
const LISTED_MAX: usize = 1_000;
/// The delay, in seconds, with which request counts from edge nodes arrive. A rollout stage ignores its most recent
/// seconds, so that an unrelated incident shows up in the control group first.
const LAG_S: u64 = 2;
/// The maximum number of other changes whose requests are excluded from a comparison. Older changes are unlikely to
/// fall within any query window.
const FOREIGN_MAX: usize = 32;
/// The maximum number of rejected consumers whose names are looked up in each round. A guard's reason text names only
/// one consumer.
const NAMED_MAX: usize = 32;

/// Other changes whose requests must be excluded when a guarded change is evaluated. These changes were undone or may
/// still be aborted, and their errors must not be blamed on the change being evaluated.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherChanges {
    rollouts: Vec<u64>,
    /// One item per harmful change that was undone: the revision range from the change to its undo, and the routes that
    /// it affected.
    revisions: Vec<((u64, u64), Vec<Uuid>)>,
}

impl OtherChanges {
    /// Collects the other changes from `guards`, which must list the pending guards and then the ended guards, newest first.
    pub(super) fn of<'g>(guards: impl Iterator<Item = &'g StoredGuard>) -> Self {
        let mut foreign = OtherChanges::default();
        for guard in guards {
            let (row, range) = (&guard.row, (guard.revision.get(), guard.modified.get()));
            match (row.state, &row.harmed_routes) {
                (GuardState::Pending | GuardState::Undone, _) if row.rollout.is_some() => {
                    foreign.rollouts.push(range.0)
                }
                (GuardState::Undone, Some(routes)) => foreign.revisions.push((range, routes.clone())),
                _ => {}
            }
        }
        foreign.rollouts.truncate(FOREIGN_MAX);
        foreign.revisions.truncate(FOREIGN_MAX);
        foreign
    }
}

/// The context shared by all traffic queries about one guarded change.
#[derive(Clone, Copy)]
pub(super) struct Counter<'a> {
    pub(super) api: &'a ApiContext,
    pub(super) guard: &'a StoredGuard,
    pub(super) watched: &'a WatchedChange,
    pub(super) foreign: &'a OtherChanges,
}

impl Counter<'_> {
    /// Counts the traffic before and after a change that all nodes serve. If `last_s` is set, only the most recent
    /// `last_s` seconds of traffic with the change are counted.
    pub(super) async fn of_guard(&self, last_s: Option<u64>) -> Counts {
        let (row, committed) = (&self.guard.row, self.guard.row.committed.as_ref());
        // After a restart, the guard's timer underestimates the elapsed time. The wall clock corrects it, by at most `SLACK_S`.
        let by_timer = (row.elapsed_ms / 1_000).max(1);
        let by_clock = now_ms().saturating_sub(row.at_ms).div_ceil(1_000);
        let (since_s, age_s) = (
            by_clock.clamp(by_timer + 1, by_timer + SLACK_S),
            last_s.unwrap_or(by_timer),
        );
        let revision = self.watched.is_compiled.then_some(self.guard.revision.get());
        let before = |past_s, revision: Option<u64>| TrafficQuery {
            before_revision: revision,
            without_rollout: committed.map(|rollout| rollout.revision),
            ..window(since_s + past_s, revision.map_or(since_s, |_| 0))
        };
        let mut changed = window(last_s.or(revision.map(|_| since_s + SLACK_S)).unwrap_or(age_s), 0);
        changed.since_revision = revision;
        let phase = match committed {
            Some(committed_rollout)
                if committed_rollout.confirmation.is_some()
                    && committed_rollout.progress.objection.is_some() =>
            {
                Phase::Accepted
            }
            Some(committed_rollout) if committed_rollout.confirmation.is_some() => Phase::Confirmed,
            Some(committed_rollout) if !committed_rollout.is_untested => Phase::Committed,
            _ => Phase::Guard,
        };
        let sides = [changed, before(PAST_S, revision), before(LATEST_S, revision)];
        self.count((phase, age_s), &sides, [before(PAST_S, None), window(age_s, 0)])
            .await
    }

    /// Counts the traffic with and without the change during the current stage of a rollout.
    pub(super) async fn of_stage(&self, rollout: &RolloutRow, percent: u8) -> Counts {
        let (id, elapsed_s) = (self.guard.revision.get(), self.guard.row.elapsed_ms / 1_000);
        let stage_s = elapsed_s.saturating_sub(rollout.stage_began_ms / 1_000).max(1);
        let with = |rollout, window_s, lag_s| TrafficQuery {
            with_rollout: Some(rollout),
            ..window(window_s, lag_s)
        };
        let without = |window_s, lag_s| TrafficQuery {
            without_rollout: Some(id),
            ..window(window_s, lag_s)
        };
        let (changed, past) = (with(id, stage_s, LAG_S), without(elapsed_s + PAST_S, elapsed_s));
        let sides = [
            changed,
            past,
            without(stage_s, 0),
            with(baseline_id_of(id), elapsed_s + SLACK_S, 0),
        ];
        let callers = [without(elapsed_s + PAST_S, 0), with(id, stage_s, 0)];
        let age_s = stage_s.saturating_sub(LAG_S).max(1);
        self.count((Phase::Stage(percent), age_s), &sides, callers).await
    }

    /// Runs the traffic queries for one comparison. `sides` holds the queries in the order of [`Sides::all`]. `callers`
    /// holds the per-caller queries for the traffic without the change and with it, in that order.
    async fn count(
        &self,
        (phase, age_s): (Phase, u64),
        sides: &[TrafficQuery],
        callers: [TrafficQuery; 2],
    ) -> Counts {
        let (row, change) = (&self.guard.row, &self.watched.change);
        let (routes, targets) = join(
            self.ask(TrafficGroup::Routes, change.counted_routes(), sides),
            self.ask(TrafficGroup::Targets, Some(change.counted_backends()), sides),
        )
        .await;
        let all_routes = match listed(change.counted_routes()) {
            Some(_) if change.affects_requests() => self.ask(TrafficGroup::Routes, None, sides).await,
            _ => routes.clone(),
        };
        let progress = row.rollout.as_ref().map(|rollout| &rollout.progress);
        let progress = progress.or(row.committed.as_ref().map(|rollout| &rollout.progress));
        let mut counts = Counts {
            phase,
            period_s: progress.map_or(row.watch_ms.unwrap_or(0) / 1_000, |rollout| rollout.stage_seconds),
            age_s,
            moved_requests: progress.and_then(|rollout| rollout.moved_requests),
            routes: Sides::new(routes),
            all_routes: Sides::new(all_routes),
            targets: Sides::new(targets),
            callers: None,
        };
        let routes = routes_needing_callers(change, &counts);
        if routes.as_ref().is_none_or(|routes| !routes.is_empty()) {
            let clients = self.ask(TrafficGroup::Clients, routes.clone(), &callers);
            let (clients, mut consumers) =
                join(clients, self.ask(TrafficGroup::Consumers, routes, &callers)).await;
            self.name_refused(Arc::make_mut(&mut consumers[1]));
            counts.callers = Some([clients, consumers]);
        }
        counts
    }

    /// Runs `queries` on all nodes and returns one report per query, padded with empty reports up to `N`. `ids` filters
    /// by route, or by service if `group` is `Targets`.
    async fn ask<const N: usize>(
        &self,
        group: TrafficGroup,
        ids: Option<BTreeSet<Uuid>>,
        queries: &[TrafficQuery],
    ) -> [Report; N] {
        let (own_revision, routes) = (self.guard.revision.get(), self.watched.change.routes());
        let is_at_risk =
            |id: &Uuid| ids.is_none() || routes.as_ref().is_none_or(|routes| routes.contains(id));
        let OtherChanges {
            mut rollouts,
            mut revisions,
        } = self.foreign.clone();
        rollouts.retain(|other| *other != own_revision);
        revisions.retain(|(_, routes)| routes.is_empty() || routes.iter().any(is_at_risk));
        let (ids, is_of_targets) = (listed(ids), group == TrafficGroup::Targets);
        let is_needed = !is_of_targets || ids.as_ref().is_none_or(|ids| !ids.is_empty());
        let asking = queries.iter().filter(|_| is_needed).map(|query| {
            self.api.cluster.count_traffic(TrafficQuery {
                group,
                routes: ids.clone().filter(|_| !is_of_targets),
                services: ids.clone().filter(|_| is_of_targets),
                except_rollouts: rollouts.clone(),
                except_revisions: revisions.iter().map(|(range, _)| *range).collect(),
                ..query.clone()
            })
        });
        let mut reports = join_all(asking).await.into_iter();
        std::array::from_fn(|_| Arc::new(reports.next().unwrap_or_default()))
    }

    /// Adds usernames to the report rows of consumers that had requests rejected. A consumer stays unnamed if the
    /// change's author may not see it or if it cannot be read.
    fn name_refused(&self, consumers: &mut TrafficReport) {
        let author = self.api.of_role(&self.watched.role);
        let refused = consumers
            .rows
            .iter_mut()
            .filter(|row| row.stats.refused > Some(0));
        for consumer in refused.filter_map(|row| row.consumer.as_mut()).take(NAMED_MAX) {
            let find = |view: &dyn ReadView| author.catalog.stored(view, "consumers", consumer.id, now_ms());
            let record = read(&*author.store, find).ok().flatten();
            consumer.name = record.and_then(|record| Some(record.get("username")?.as_str()?.to_owned()));
        }
    }
}

/// Converts `ids` into the id filter of a traffic query. Returns `None`, which selects everything, if there are too many ids.
pub(super) fn listed(ids: Option<BTreeSet<Uuid>>) -> Option<Vec<Uuid>> {
    ids.filter(|ids| ids.len() <= LISTED_MAX).map(Vec::from_iter)
}

fn window(seconds: u64, lag_s: u64) -> TrafficQuery {
    TrafficQuery {
        window_s: seconds.min(WINDOW_MAX_S),
        lag_s,
        with_signals: true,
        ..TrafficQuery::default()
    }
}
