//! Tests the results of queries as the history ages, and at its memory limit.

use super::*;
use crate::{
    answer::{Answer, report},
    cause::{Cause, ErrorKind},
    question::Question,
    tally::Routing,
};
use troop_api_types::{
    signals::Signal,
    traffic::{TrafficGroup, TrafficQuery, TrafficReport},
};
use troop_stdx::memory::Part;
use uuid::Uuid;

const HISTORY_MAX_BYTES: usize = Part::TrafficHistory.full_bytes();

/// A start time that falls on a full minute.
const START: u64 = 1_800_000_000;

/// Builds a tally with `good` and `failed` responses. Route `n` belongs to service `n / 10 + 1`.
fn tally(route: u128, revision: u64, good: usize, failed: usize) -> Tally {
    let routing = Routing {
        route: Uuid::from_u128(route),
        service: Uuid::from_u128(route / 10 + 1),
        revision,
        rollout: 0,
    };
    let mut tally = Tally::new(routing, Some(([10, 0, 0, 1], 80).into()));
    (0..good).for_each(|_| tally.count_response(40));
    (0..failed).for_each(|_| tally.count_error(50, &ErrorKind::new(503, Cause::UpstreamStatus)));
    tally
}

fn routes(window_s: u64) -> TrafficQuery {
    TrafficQuery {
        group: TrafficGroup::Routes,
        window_s,
        ..TrafficQuery::default()
    }
}

/// Queries the histories, and passes each reply through JSON as the network would.
fn ask(histories: &[&History], query: TrafficQuery, now_s: u64) -> TrafficReport {
    let question = Question::new(query, now_s);
    let answers = histories.iter().map(|history| {
        let sent = serde_json::to_vec(&Answer::of_entities(&question, history)).expect("JSON");
        assert!(sent.len() < 4 << 20, "{}", sent.len());
        serde_json::from_slice(&sent).expect("an answer")
    });
    report(&question, &answers.collect::<Vec<_>>())
}

#[test]
fn every_window_has_exactly_the_requests_of_its_seconds() {
    let mut history = History::new(HISTORY_MAX_BYTES);
    for now in START..START + 2 * WINDOW_MAX_S {
        history.add_tallies(&[tally(1, 1, 2, 1)], now);
        history.age(now);
        if now < START + WINDOW_MAX_S + 60 || now % 37 != 0 {
            continue;
        }
        assert!(history.slices.len() < 150, "{}", history.slices.len());
        for (window, step) in [
            (1, 1),
            (30, 1),
            (31, 10),
            (300, 10),
            (301, 60),
            (3_600, 60),
            (3_600, 600),
        ] {
            let query = TrafficQuery {
                step_s: Some(step),
                ..routes(window)
            };
            let report = ask(&[&history], query, now);
            let seconds = report.until - report.from;
            assert!((window..window + 60).contains(&seconds));
            assert_eq!(
                (report.total.requests, report.total.status_5xx),
                (3 * seconds, seconds)
            );
            for point in &report.series {
                assert_eq!(
                    point.stats.requests,
                    3 * step.min(now - point.at),
                    "{window} {step}"
                );
            }
        }
    }
    history.age(START + 4 * WINDOW_MAX_S);
    assert!(history.is_empty());
}

#[test]
fn requests_are_told_apart_by_the_revision_that_routed_them() {
    let mut history = History::new(HISTORY_MAX_BYTES);
    history.add_tallies(&[tally(1, 7, 10, 0)], START);
    history.add_tallies(&[tally(1, 8, 0, 4), tally(1, 7, 5, 0)], START + 10);
    history.add_tallies(&[tally(1, 9, 0, 2)], START + 20);
    let sides = |history: &History, now_s| {
        [(Some(8), None), (None, Some(8))].map(|(before_revision, since_revision)| {
            let query = TrafficQuery {
                before_revision,
                since_revision,
                ..routes(300)
            };
            let total = ask(&[history], query, now_s).total;
            (total.requests, total.status_5xx)
        })
    };
    assert_eq!(sides(&history, START + 21), [(15, 0), (6, 6)]);
    history.age(START + 100);
    assert_eq!(sides(&history, START + 100), [(15, 0), (6, 6)]);
}

#[test]
fn the_sides_of_a_rollout_stay_apart_beside_the_slices_of_an_older_edge() {
    let mut history = History::new(HISTORY_MAX_BYTES);
    for revision in 1..=40 {
        let mut changed = tally(1, revision, 0, 0);
        changed.routing.rollout = 7;
        changed.signals.count(Signal::Late(0));
        history.add_tallies(&[changed, tally(1, revision, 2, 0)], START);
    }
    let old =
        serde_json::json!({"start": START, "revisions": [1, 1], "rows": [["unrouted", {"requests": 5}]]});
    history.add_slices(&[serde_json::from_value(old).unwrap()], START);
    history.age(START + 100);
    let side = |with_rollout, without_rollout, with_signals| {
        let query = TrafficQuery {
            with_rollout,
            without_rollout,
            with_signals,
            ..routes(300)
        };
        let report = ask(&[&history], query, START + 100);
        let late = report.total.signals.get(Signal::Late(0));
        (
            report.rows.len(),
            report.total.requests + report.unrouted.requests,
            late,
        )
    };
    assert_eq!(side(Some(7), None, true), (1, 0, 40));
    assert_eq!(side(Some(7), None, false), (0, 0, 40));
    assert_eq!(side(None, Some(7), true), (1, 85, 0));
}

#[test]
fn nodes_and_the_slices_of_edges_add_up() {
    let [mut member, mut other, mut edge] = [(); 3].map(|()| History::new(HISTORY_MAX_BYTES));
    member.add_tallies(&[tally(1, 1, 1, 0), tally(20, 1, 100, 0)], START);
    other.add_tallies(&[tally(1, 1, 2, 0)], START);
    edge.add_tallies(&[tally(1, 1, 0, 4)], START);
    let sent = serde_json::to_vec(&edge.take_slices()).unwrap();
    member.add_slices(&serde_json::from_slice::<Vec<Slice>>(&sent).unwrap(), START + 1);
    let rows = |query| -> Vec<_> {
        let rows = ask(&[&member, &other, &edge], query, START + 2).rows.into_iter();
        rows.map(|row| (row.service.unwrap().id.as_u128(), row.stats.requests))
            .collect()
    };
    assert_eq!(rows(routes(10)), [(1, 7), (3, 100)]);
    let of_one = TrafficQuery {
        services: Some(vec![Uuid::from_u128(3)]),
        ..routes(10)
    };
    assert_eq!(rows(of_one), [(3, 100)]);
    let targets = TrafficQuery {
        group: TrafficGroup::Targets,
        ..routes(10)
    };
    assert_eq!(rows(targets), [(3, 107)]);
}

#[test]
fn with_a_hundred_thousand_busy_routes_memory_is_bounded_and_the_failing_one_is_exact() {
    const FAILING: u128 = 77_777;
    let mut history = History::new(HISTORY_MAX_BYTES);
    let all: Vec<_> = (1..=100_000)
        .map(|route| tally(route, 1, 1, usize::from(route == FAILING)))
        .collect();
    for now in (0..4).map(|minute| START + 60 * minute) {
        for batch in all.chunks(1_024) {
            history.add_tallies(batch, now);
            assert!(history.bytes() <= HISTORY_MAX_BYTES);
        }
        history.age(now);
    }
    let rows: usize = history.slices.iter().map(|slice| slice.rows().count()).sum();
    assert!(rows < HISTORY_MAX_BYTES / 200, "{rows}");
    let report = ask(&[&history], routes(3_600), START + 240);
    assert!(report.is_trimmed);
    assert_eq!((report.total.requests, report.total.status_5xx), (400_004, 4));
    let worst = &report.rows[0];
    assert_eq!(
        worst.route.as_ref().map(|route| route.id.as_u128()),
        Some(FAILING)
    );
    assert_eq!((worst.stats.requests, worst.stats.status_5xx), (8, 4));
}
