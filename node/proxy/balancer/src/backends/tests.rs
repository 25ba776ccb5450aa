//! Tests which backend each algorithm picks.

use super::*;
use crate::{
    health::{Limits, Report},
    target::Target,
};

fn weighted(weights: &[u32]) -> Vec<Backend> {
    let backend = |(at, weight): (usize, &u32)| {
        let text = format!("10.0.0.{}:80", at + 1);
        Backend {
            target: Arc::new(Target::parse(&text).unwrap()),
            address: text.parse().unwrap(),
            weight: *weight,
            alias: None,
            is_failover: false,
            is_local: false,
        }
    };
    weights.iter().enumerate().map(backend).collect()
}

fn policy(algorithm: Algorithm) -> BalancingPolicy {
    BalancingPolicy {
        algorithm,
        threshold: 0.0,
        checks: true,
        active_checks: false,
        targets: 3,
        ejection_ms: 1_000,
        may_eject_all: false,
        slow_start_ms: 0,
    }
}

const ALL: [Algorithm; 4] = [
    Algorithm::RoundRobin,
    Algorithm::ConsistentHashing { slots: 1000 },
    Algorithm::LeastConnections,
    Algorithm::Latency,
];

fn input(tried: &[BackendId]) -> PickInput<'_> {
    PickInput {
        hash: hash_key(b"a"),
        tried,
        now: MonotonicTime::default(),
    }
}

fn down(backends: &Backends, at: usize) -> Backends {
    backends.entries()[at].stats.health.set(false);
    backends.refreshed()
}

#[test]
fn a_backend_that_is_down_is_never_picked() {
    for algorithm in ALL {
        let backends = Backends::new(weighted(&[100, 100, 100]), policy(algorithm), None);
        let backends = down(&down(&backends, 0), 2);
        let cursor = Cursor::default();
        for _ in 0..10 {
            assert_eq!(
                backends.pick(&cursor, input(&[])),
                Some(BackendId(1)),
                "{algorithm:?}"
            );
        }
        backends.entries()[1].stats.health.set(false);
        assert_eq!(
            backends.refreshed().pick(&cursor, input(&[])),
            None,
            "{algorithm:?}"
        );
    }
}

#[test]
fn retries_reach_every_backend_once_with_every_algorithm() {
    for algorithm in ALL {
        let backends = Backends::new(weighted(&[100, 0, 100, 10]), policy(algorithm), None);
        let cursor = Cursor::default();
        let mut tried = Vec::new();
        for _ in 0..3 {
            tried.push(backends.pick(&cursor, input(&tried)).unwrap());
        }
        assert!(backends.pick(&cursor, input(&tried)).is_some(), "{algorithm:?}");
        tried.sort();
        assert_eq!(tried, [BackendId(0), BackendId(2), BackendId(3)], "{algorithm:?}");
    }
}

#[test]
fn an_upstream_below_the_threshold_serves_no_requests() {
    for algorithm in ALL {
        let policy = BalancingPolicy {
            threshold: 50.0,
            ..policy(algorithm)
        };
        let backends = Backends::new(weighted(&[100, 100, 100]), policy, None);
        let backends = down(&backends, 0);
        assert!(backends.has_capacity() && backends.pick(&Cursor::default(), input(&[])).is_some());
        let backends = down(&backends, 1);
        assert!(!backends.has_capacity() && backends.pick(&Cursor::default(), input(&[])).is_none());
        assert_eq!(
            (backends.capacity().total(), backends.capacity().available()),
            (300, 100)
        );
    }
}

#[test]
fn stats_are_kept_and_new_backends_start_healthy() {
    let backends = Backends::new(weighted(&[1, 1]), policy(Algorithm::RoundRobin), None);
    let limits = Limits {
        tcp_failures: 1,
        ..Limits::default()
    };
    backends.entries()[1]
        .stats
        .health
        .report(Report::TcpFailure, &limits);
    assert!(backends.is_up(1), "an existing version does not change");
    let next = Backends::new(
        weighted(&[5, 5, 5]),
        policy(Algorithm::RoundRobin),
        Some(&backends),
    );
    assert_eq!([next.is_up(0), next.is_up(1), next.is_up(2)], [true, false, true]);
}

fn checked(algorithm: Algorithm) -> BalancingPolicy {
    BalancingPolicy {
        active_checks: true,
        ..policy(algorithm)
    }
}

fn after_check(backends: &Backends, at: usize, has_passed: bool) -> Backends {
    backends.entries()[at].stats.health.note_check(has_passed);
    backends.refreshed()
}

/// Returns the backends that a request reaches with all its retries.
fn reached(backends: &Backends) -> Vec<usize> {
    let (cursor, mut tried) = (Cursor::default(), Vec::new());
    while let Some(id) = backends
        .pick(&cursor, input(&tried))
        .filter(|id| !tried.contains(id))
    {
        tried.push(id);
    }
    tried.sort();
    tried.into_iter().map(|id| id.0).collect()
}

#[test]
fn a_backend_that_has_passed_no_check_serves_only_while_no_other_is_up() {
    for algorithm in ALL {
        let backends = Backends::new(weighted(&[1, 1, 1]), checked(algorithm), None);
        assert_eq!(reached(&backends), [0, 1, 2], "{algorithm:?}");
        let backends = after_check(&after_check(&backends, 0, true), 1, false);
        assert_eq!(reached(&backends), [0], "{algorithm:?}");
        assert!(backends.needs(&backends.entries()[0].stats));
        let backends = down(&backends, 0);
        assert_eq!(reached(&backends), [1, 2], "{algorithm:?}");
        assert_eq!(reached(&after_check(&backends, 1, true)), [1], "{algorithm:?}");
    }
}

#[test]
fn new_backends_do_not_push_an_upstream_below_its_threshold() {
    let policy = BalancingPolicy {
        threshold: 50.0,
        ..checked(Algorithm::RoundRobin)
    };
    let first = after_check(&Backends::new(weighted(&[1]), policy, None), 0, true);
    assert_eq!(
        reached(&Backends::new(weighted(&[1, 1, 1]), policy, Some(&first))),
        [0]
    );
}

#[test]
fn a_drained_backend_is_checked_again_and_keeps_its_sticky_clients_unless_it_fails() {
    let policy = checked(Algorithm::RoundRobin);
    let drained = Backends::new(weighted(&[1, 0]), policy, None);
    let drained = after_check(&after_check(&drained, 0, true), 1, true);
    let backends = Backends::new(weighted(&[1, 1]), policy, Some(&drained));
    assert_eq!(reached(&backends), [0]);
    let address = backends.entries()[1].backend.address;
    let sticky = |backends: &Backends| backends.find(&[], |backend| backend.address == address);
    assert_eq!(sticky(&backends), Some(BackendId(1)));
    assert_eq!(sticky(&after_check(&backends, 1, false)), None);
}

#[test]
fn without_health_checks_all_backends_are_up() {
    let backends = Backends::new(weighted(&[1, 1]), policy(Algorithm::RoundRobin), None);
    let backends = down(&backends, 0);
    let unwatched = BalancingPolicy {
        checks: false,
        ..policy(Algorithm::RoundRobin)
    };
    let backends = Backends::new(weighted(&[1, 1]), unwatched, Some(&backends));
    assert!(backends.is_up(0));
    let again = Backends::new(weighted(&[1, 1]), policy(Algorithm::RoundRobin), Some(&backends));
    assert!(again.is_up(0), "old health is not restored");
}

#[test]
fn least_connections_follow_the_weights() {
    let backends = Backends::new(weighted(&[100, 200]), policy(Algorithm::LeastConnections), None);
    let cursor = Cursor::default();
    let mut held = Vec::new();
    let mut counts = [0, 0];
    for _ in 0..30 {
        let id = backends.pick(&cursor, input(&[])).unwrap();
        counts[id.0] += 1;
        held.push(backends.entry(id).unwrap().stats.begin_request());
    }
    assert_eq!(counts, [10, 20]);
}

#[test]
fn idle_backends_are_used_in_turn_and_by_their_weights() {
    for (algorithm, weights) in [
        (Algorithm::LeastConnections, [1, 1, 1, 1, 1]),
        (Algorithm::LeastConnections, [1, 0, 1, 1, 0]),
        (Algorithm::LeastConnections, [1, 3, 0, 2, 1]),
        (Algorithm::Latency, [1, 1, 1, 1, 1]),
    ] {
        let backends = Backends::new(weighted(&weights), policy(algorithm), None);
        let cursor = Cursor::default();
        let mut counts = [0; 5];
        for _ in 0..10 * weights.iter().sum::<u32>() {
            counts[backends.pick(&cursor, input(&[])).unwrap().0] += 1;
        }
        assert_eq!(counts, weights.map(|weight| 10 * weight), "{algorithm:?}");
    }
}

#[test]
fn the_fastest_backend_wins_until_older_latencies_decay() {
    let backends = Backends::new(weighted(&[100, 100]), policy(Algorithm::Latency), None);
    backends.entries()[0]
        .stats
        .record_latency(MonotonicTime::from_ms(1), 300);
    backends.entries()[1]
        .stats
        .record_latency(MonotonicTime::from_ms(1), 20);
    let cursor = Cursor::default();
    let at = |now_ms| {
        let input = PickInput {
            now: MonotonicTime::from_ms(now_ms),
            ..input(&[])
        };
        backends.pick(&cursor, input).unwrap()
    };
    assert_eq!([at(1), at(2), at(3)], [BackendId(1); 3]);
    // The slow backend is used again when its average has decayed below the other's.
    backends.entries()[1]
        .stats
        .record_latency(MonotonicTime::from_ms(60_000), 20);
    assert_eq!(at(60_000), BackendId(0));
}

#[test]
fn a_new_backend_starts_with_the_average_latency() {
    let backends = Backends::new(weighted(&[100, 100]), policy(Algorithm::Latency), None);
    backends.entries()[0]
        .stats
        .record_latency(MonotonicTime::from_ms(1), 300);
    backends.entries()[1]
        .stats
        .record_latency(MonotonicTime::from_ms(1), 100);
    let next = Backends::new(
        weighted(&[100, 100, 100]),
        policy(Algorithm::Latency),
        Some(&backends),
    );
    let latency = next.entries()[2].stats.latency_now(MonotonicTime::from_ms(1));
    assert!((199.0..201.0).contains(&latency), "{latency}");
}

#[test]
fn a_backend_that_never_responds_does_not_count_as_the_fastest() {
    let backends = Backends::new(weighted(&[1, 1, 1]), policy(Algorithm::Latency), None);
    let (cursor, mut open) = (Cursor::default(), Vec::new());
    for _ in 0..600 {
        match backends.pick(&cursor, input(&[])).unwrap().0 {
            0 => open.push(backends.entries()[0].stats.begin_request()),
            at => backends.entries()[at]
                .stats
                .record_latency(MonotonicTime::from_ms(0), 50),
        }
    }
    assert_eq!(open.len(), 2);
    drop(open);
    backends.entries()[0]
        .stats
        .raise_latency(MonotonicTime::from_ms(0), 500.0);
    assert_ne!(backends.pick(&cursor, input(&[])), Some(BackendId(0)));
}

#[test]
fn the_fastest_backend_gets_a_burst_until_it_is_overdue() {
    let backends = Backends::new(weighted(&[1, 1]), policy(Algorithm::Latency), None);
    backends.entries()[0]
        .stats
        .record_latency(MonotonicTime::from_ms(0), 100);
    backends.entries()[1]
        .stats
        .record_latency(MonotonicTime::from_ms(0), 1_000);
    let (cursor, mut open) = (Cursor::default(), Vec::new());
    let mut open_after = |now_ms, count: u32| {
        for _ in 0..count {
            let id = backends
                .pick(
                    &cursor,
                    PickInput {
                        now: MonotonicTime::from_ms(now_ms),
                        ..input(&[])
                    },
                )
                .unwrap();
            open.push(backends.entries()[id.0].stats.begin_request());
        }
        [0, 1].map(|at: usize| backends.entries()[at].stats.open())
    };
    assert_eq!(open_after(2_000, 100), [99, 1]);
    assert_eq!(open_after(2_300, 40), [99, 41]);
}

#[test]
fn an_ejected_backend_gets_one_trial_in_each_interval() {
    for algorithm in ALL {
        let backends = down(&Backends::new(weighted(&[1, 1, 1]), policy(algorithm), None), 0);
        assert_eq!(picks_of_first(&backends, 5_000), 0, "set by hand");
        backends.entries()[0]
            .stats
            .set_ejected(Some(MonotonicTime::from_ms(5_000)));
        let trials = [5_999, 6_000, 6_999, 7_000].map(|now_ms| picks_of_first(&backends, now_ms));
        assert_eq!(trials, [0, 1, 0, 1], "{algorithm:?}");
    }
}

#[test]
fn a_new_backend_rises_to_its_share() {
    for algorithm in ALL {
        let policy = BalancingPolicy {
            slow_start_ms: 1_000,
            ..policy(algorithm)
        };
        let before = Backends::new(weighted(&[0, 100, 100]), policy, None);
        let backends = Backends::new(weighted(&[100, 100, 100]), policy, Some(&before));
        let full = picks_of_first(&backends, 1);
        backends.start_slowly(&before, MonotonicTime::from_ms(1));
        let [first, half, last] = [1, 501, 1_001].map(|now_ms| picks_of_first(&backends, now_ms));
        let rises = 0 < first && first < full / 4 && first < half && half < last && last == full;
        assert!(rises, "{algorithm:?}: {first}, {half}, {last} of {full}");
    }
}

/// Returns how many of 1,000 requests go to the first backend if none of them completes.
fn picks_of_first(backends: &Backends, now_ms: u64) -> usize {
    let (cursor, mut open) = (Cursor::default(), Vec::new());
    for key in 0..1_000 {
        let hash = hash_key(format!("user-{key}").as_bytes());
        let id = backends
            .pick(
                &cursor,
                PickInput {
                    hash,
                    now: MonotonicTime::from_ms(now_ms),
                    tried: &[],
                },
            )
            .unwrap();
        open.push((id, backends.entries()[id.0].stats.begin_request()));
    }
    open.iter().filter(|(id, _)| id.0 == 0).count()
}

/// Generates upstreams with three zones and some backends down, and compares the picks with the documented rule.
#[test]
fn requests_leave_a_zone_in_proportion_to_its_weight_that_is_down() {
    const PICKS: u32 = 2_000;
    let mut spills = 0;
    for (seed, algorithm) in (0..120_u32).zip(ALL.into_iter().cycle()) {
        let draw = |what: u32, range: u32| hash_key(&(seed * 1_000 + what).to_le_bytes()) % range;
        let weights: Vec<u32> = (0..4 + draw(0, 6))
            .map(|at| [0, 50, 100, 100][draw(10 + at, 4) as usize])
            .collect();
        let mut all = weighted(&weights);
        for (at, backend) in (0..).zip(&mut all) {
            backend.is_local = draw(30 + at, 5) < 2;
        }
        let is_up = |at: usize| draw(50 + at as u32, 3) > 0;
        let weight = |is_meant: &dyn Fn(usize) -> bool| -> u32 {
            (0..all.len())
                .filter(|at| is_meant(*at))
                .map(|at| weights[at])
                .sum()
        };
        let (local, local_up) = (
            weight(&|at| all[at].is_local),
            weight(&|at| all[at].is_local && is_up(at)),
        );
        let remote_up = weight(&|at| !all[at].is_local && is_up(at));
        let expected = match (local_up, remote_up) {
            (0, 0) => continue,
            (0, _) => 0.0,
            (_, 0) => 1.0,
            _ => f64::from(local_up) / f64::from(local),
        };
        let mut backends = Backends::new(all.clone(), policy(algorithm), None);
        for at in (0..all.len()).filter(|at| !is_up(*at)) {
            backends = down(&backends, at);
        }
        let cursor = Cursor::default();
        let stays = |key: &u32| {
            let input = PickInput {
                hash: hash_key(&key.to_le_bytes()),
                ..input(&[])
            };
            let id = backends.pick(&cursor, input).expect("a backend");
            assert!(is_up(id.0) && weights[id.0] > 0, "seed {seed}");
            all[id.0].is_local
        };
        let share = (0..PICKS).filter(stays).count() as f64 / f64::from(PICKS);
        let is_partial = expected > 0.0 && expected < 1.0;
        let tolerance = if is_partial { 0.04 } else { 0.0 };
        assert!(
            (share - expected).abs() <= tolerance,
            "seed {seed}: {share} instead of {expected}"
        );
        spills += u32::from(is_partial);
    }
    assert!(spills >= 15, "{spills}");
}

#[test]
fn a_retry_leaves_the_zone_and_returns_when_the_others_were_tried() {
    for algorithm in ALL {
        let mut all = weighted(&[100; 9]);
        all[1..].iter_mut().for_each(|backend| backend.is_local = true);
        let (backends, cursor) = (Backends::new(all, policy(algorithm), None), Cursor::default());
        let mut tried = Vec::new();
        for _ in 0..9 {
            let id = backends.pick(&cursor, input(&tried)).expect("a backend");
            assert!(!tried.contains(&id), "{algorithm:?}");
            tried.push(id);
        }
        assert_eq!(tried[1], BackendId(0), "{algorithm:?}");
    }
}
