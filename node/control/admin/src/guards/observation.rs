//! Asks all nodes for the traffic without and with a change, and has it compared. Nodes count each request with the
//! revision and the roll-out that routed it, which say on which side it is. A guarded change of consumers makes no such
//! revision, so there the time decides.

use super::{
    comparison::{Evidence, Finding, REQUESTS_MIN, RouteCounts, compare, sum},
    measures::Side,
    touched_routes::TouchedRoutes,
    ways::Ways,
    wording::Wording,
};
use crate::context::ApiContext;
use std::{collections::BTreeMap, time::Duration};
use troop_api_types::{
    guards::GuardTraffic,
    signals::NAME_GROUPS,
    traffic::{TrafficGroup, TrafficQuery, TrafficReport, TrafficStats, WINDOW_MAX_S},
};
use troop_stdx::clock::now_ms;
use troop_writer::guards::StoredGuard;
use uuid::Uuid;

/// The time before a change with which it is compared.
const BASELINE_S: u64 = 300;
/// Added to the window after the change. The revision keeps earlier requests out of it.
const SLACK_S: u64 = 60;
/// With more routes than this, a query asks for all, so that it stays small.
const LISTED_ROUTES_MAX: usize = 1_000;
/// The counts of edges come so much later. Before that, an incident would show on one side of a roll-out only.
const LAG_S: u64 = 2;
/// Fewer requests of a route may be strays, for which a roll-out would wait in vain.
const USED_MIN: u64 = 4;

pub(super) struct Observation {
    pub(super) finding: Finding,
    pub(super) traffic: GuardTraffic,
    pub(super) text: String,
    /// Names a changed route that clients use, but only without the change.
    pub(super) untried: Option<String>,
}

/// Before the change against after it. Also returns the report of the time after it.
pub(super) async fn observe(
    api: &ApiContext,
    guard: &StoredGuard,
    touched: &TouchedRoutes,
    elapsed: Duration,
) -> (Observation, TrafficReport) {
    // After a restart the timer is behind. Within limits, the wall clock may tell by how much.
    let by_clock = now_ms().saturating_sub(guard.row.at_ms).div_ceil(1_000);
    let age_s = by_clock.clamp(elapsed.as_secs() + 1, elapsed.as_secs() + SLACK_S);
    let revision = touched.is_compiled.then_some(guard.revision.get());
    let after_s = if touched.is_compiled {
        age_s + SLACK_S
    } else {
        elapsed.as_secs().max(1)
    };
    let before = TrafficQuery {
        before_revision: revision,
        ..query(touched, age_s + BASELINE_S)
    };
    let after = TrafficQuery {
        since_revision: revision,
        ..query(touched, after_s)
    };
    let (before, after) = tokio::join!(
        api.cluster.count_traffic(before),
        api.cluster.count_traffic(after)
    );
    let counted_since = before
        .nodes
        .iter()
        .map(|node| node.since)
        .min()
        .unwrap_or_default();
    let before_s = before.until.saturating_sub(counted_since).saturating_sub(age_s);
    let reports = [before, after, TrafficReport::default()];
    let seen = judge(api, touched, &reports, Some(before_s.min(BASELINE_S)), age_s);
    let [_, after, _] = reports;
    (seen, after)
}

/// What was served without the pending change against what was served with it, in the last `window`.
pub(super) async fn observe_rollout(
    api: &ApiContext,
    guard: &StoredGuard,
    touched: &TouchedRoutes,
    window: Duration,
) -> Observation {
    let (rollout, age_s) = (Some(guard.revision.get()), window.as_secs());
    let count = |with_rollout, without_rollout, window_s, lag_s| {
        api.cluster.count_traffic(TrafficQuery {
            with_rollout,
            without_rollout,
            lag_s,
            ..query(touched, window_s)
        })
    };
    let (unchanged, changed, recent) = tokio::join!(
        count(None, rollout, age_s, LAG_S),
        count(rollout, None, age_s, LAG_S),
        count(None, rollout, LAG_S + 1, 0)
    );
    judge(api, touched, &[unchanged, changed, recent], None, age_s)
}

fn query(touched: &TouchedRoutes, window_s: u64) -> TrafficQuery {
    let is_listed = !touched.is_all && !touched.moves_requests() && touched.routes.len() <= LISTED_ROUTES_MAX;
    TrafficQuery {
        group: TrafficGroup::Routes,
        routes: is_listed.then(|| touched.routes.iter().copied().collect()),
        window_s: window_s.min(WINDOW_MAX_S),
        with_signals: true,
        ..TrafficQuery::default()
    }
}

/// The reports are for `before`, `after` and `recent` of [`RouteCounts`].
fn judge(
    api: &ApiContext,
    touched: &TouchedRoutes,
    reports: &[TrafficReport; 3],
    before_s: Option<u64>,
    age_s: u64,
) -> Observation {
    let evidence = evidence(touched, reports, before_s, age_s);
    let (mut finding, doubt) = compare(&evidence);
    let all = sum(evidence.routes.iter().filter(|route| route.is_touched));
    let traffic = GuardTraffic {
        before: all.before.responses(),
        after: all.after.responses(),
    };
    let wording = Wording {
        api,
        touched,
        evidence: &evidence,
        reports,
        traffic,
    };
    let mut text = wording.result(finding, doubt);
    if let Some(routes) = touched.with_code.as_ref().filter(|_| finding == Finding::Steady) {
        let tried = sum(evidence.routes.iter().filter(|route| routes.contains(&route.id)));
        let requests = tried.after.requests;
        if requests < REQUESTS_MIN {
            finding = Finding::TooLittleTraffic;
            text =
                format!("too little traffic: {requests} requests ran the new code, and {REQUESTS_MIN} must");
        }
    }
    if touched.revokes && !matches!(finding, Finding::Steady | Finding::TooLittleTraffic) {
        text += if touched.goes_beyond_callers && before_s.is_none() {
            "; the credentials that it was to revoke are still valid"
        } else if before_s.is_none() {
            "; errors never bring a revoked credential back, but without a commit it stays valid"
        } else {
            ", but errors never bring a revoked credential back"
        };
        // To refuse requests is all that such a change is for.
        if !touched.goes_beyond_callers {
            finding = Finding::TooLittleTraffic;
        }
    }
    let untried = evidence.routes.iter().find(|route| {
        route.before.requests >= USED_MIN
            && route.after.requests == 0
            && !route.is_narrowed
            && touched.is_aimed_at(route.id)
    });
    Observation {
        untried: untried.map(|route| wording.route(route.id)),
        finding,
        traffic,
        text,
    }
}

fn evidence(
    touched: &TouchedRoutes,
    reports: &[TrafficReport; 3],
    before_s: Option<u64>,
    age_s: u64,
) -> Evidence {
    // Where the time decides, the first report has both sides.
    let overlaps = before_s.is_some() && !touched.is_compiled;
    let apart = |[before, after, _]: [Side; 3]| [if overlaps { before.minus(after) } else { before }, after];
    let counts = |all: [Side; 3], caused: [Side; 3]| {
        let [before, after] = apart(all);
        RouteCounts {
            before,
            after,
            caused: apart(caused),
            recent: all[2],
            ..RouteCounts::default()
        }
    };
    let none = TrafficStats::default();
    let mut rows: BTreeMap<Uuid, [&TrafficStats; 3]> = BTreeMap::new();
    for (side, report) in reports.iter().enumerate() {
        for row in &report.rows {
            if let Some(route) = &row.route {
                rows.entry(route.id).or_insert([&none; 3])[side] = &row.stats;
            }
        }
    }
    let route = |(id, stats): (Uuid, [&TrafficStats; 3])| {
        let sides = |ways| stats.map(|stats| Side::of(stats, ways));
        RouteCounts {
            id,
            is_touched: touched.contains(id),
            is_new: touched.created.contains(&id),
            is_narrowed: touched.narrows_all || touched.narrowed.contains(&id),
            is_widened: touched.widened.contains(&id),
            ..counts(sides(Ways::ALL), sides(touched.ways_to(id)))
        }
    };
    let routes: Vec<RouteCounts> = rows.into_iter().map(route).collect();
    let rest = reports.each_ref().map(|report| &report.unrouted);
    let alike = |sides: [Side; 3]| counts(sides, sides);
    let all = sum(routes.iter());
    let routed = [all.before, all.after, all.recent].map(|side| Side::with(side.requests, &[]));
    let early: [Side; 3] = std::array::from_fn(|at| {
        Side::before_routing(rest[at], touched.changes_global_plugins).plus(routed[at])
    });
    let groups = 0..if touched.affects_handshakes {
        NAME_GROUPS
    } else {
        0
    };
    let handshakes = groups.map(|group| alike(rest.map(|stats| Side::of_handshakes(stats, group))));
    Evidence {
        routes,
        unrouted: alike(rest.map(Side::without_route)),
        before_routing: (touched.changes_global_plugins || touched.moves_requests()).then(|| alike(early)),
        handshakes: handshakes.filter(|group| group.after.requests > 0).collect(),
        needs_handshakes: touched.changes_certificates,
        before_s,
        age_s,
    }
}
