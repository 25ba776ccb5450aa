//! A load that fits the node gets the same answers with the protections as without them.
//!
//! The seeds of the property are fixed, unless `TROOP_PROPERTY_SEED` names the first one or `TROOP_PROPERTY_SECONDS` asks
//! for as many rounds as fit into that time.

use crate::{
    honest_loads::{Load, PAUSED_READ_TIMEOUT_MS, Scene},
    raw_client::until,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    env,
    time::{Duration, Instant},
};
use troop_gateway::Limits;
use troop_telemetry::incident;

const KINDS: u64 = 9;
/// Each round has three kinds of load in turn and two at random, so any three rounds in a row have every kind.
const ROUNDS: u64 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn every_request_that_succeeds_without_the_protections_succeeds_with_them() {
    let number = |name: &str| Some(env::var(name).ok()?.parse::<u64>().expect(name));
    let first = number("TROOP_PROPERTY_SEED").unwrap_or(1);
    let end = Instant::now() + Duration::from_secs(number("TROOP_PROPERTY_SECONDS").unwrap_or(0));
    for seed in (first..).take_while(|seed| *seed < first + ROUNDS || Instant::now() < end) {
        let (loads, prefix) = (generate(seed), format!("honest-{seed}"));
        let with = Scene::start(&prefix, &loads, Limits::default()).await;
        let without = Scene::start("unprotected", &loads, without_protections()).await;
        let (results, expected) = tokio::join!(with.run(), without.run());
        for ((load, results), expected) in loads.iter().zip(results).zip(expected) {
            let replay = format!("{load:?} among {loads:?}; replay it with TROOP_PROPERTY_SEED={seed}");
            assert_eq!(failures(&expected), 0, "the node does not serve {replay}");
            assert_eq!(failures(&results), 0, "the protections harm {replay}");
        }
        // The incidents of a process are those of all its tests, so only those that name this gateway count.
        let names = [prefix, with.harness.gateway.datagram_addresses()[0].to_string()];
        let is_own = |detail: &str| names.iter().any(|name| detail.contains(name));
        let is_empty = async || !incident::current().iter().any(|found| is_own(&found.detail));
        until("the verdict is empty", is_empty).await;
        tokio::join!(with.harness.close(), without.harness.close());
    }
}

fn without_protections() -> Limits {
    Limits {
        protects_worker_time: false,
        protects_connections: false,
        protects_memory: false,
        has_retry_budget: false,
        http2_resets_per_s_max: None,
        overload_lag: None,
        rate_min_bytes: 0,
        ..Limits::default()
    }
}

/// A kind occurs once in a round, so that the loads together fit the node.
fn generate(seed: u64) -> Vec<Load> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut kinds: Vec<u64> = (0..3).map(|at| seed % ROUNDS * 3 + at).collect();
    kinds.extend([(); 2].map(|()| random.random_range(0..KINDS)));
    kinds.sort_unstable();
    kinds.dedup();
    kinds.into_iter().map(|kind| load_of(kind, &mut random)).collect()
}

/// A pause of the node hides what else happens meanwhile, so it takes its turn with loads that do not depend on time.
fn load_of(kind: u64, random: &mut StdRng) -> Load {
    let requests = random.random_range(10..=40);
    match kind {
        0 => Load::Burst {
            requests,
            plugin_ms: [(); 3].map(|()| [0, 8, 8, 30][random.random_range(0..4)]),
        },
        1 => Load::MissedDeadlines {
            calls: random.random_range(120..250),
            interval_ms: random.random_range(8..15),
        },
        2 => Load::BackendPause {
            requests,
            // The budget acts from the second timeout on.
            pause_ms: random.random_range(3_000..4_000),
        },
        3 => Load::BackendRestart {
            requests,
            restart_ms: random.random_range(500..2_000),
        },
        4 => Load::SlowUploads {
            requests: random.random_range(7..=12),
        },
        5 => Load::SlowDownloads {
            requests: random.random_range(4..=9),
            late_ms: random.random_range(500..2_000),
        },
        6 => Load::LongPolls {
            requests,
            wait_ms: random.random_range(500..3_000),
        },
        7 => Load::Queries {
            queries: random.random_range(200..600),
        },
        _ => Load::NodePause {
            pause_ms: PAUSED_READ_TIMEOUT_MS + random.random_range(100..500),
        },
    }
}

fn failures(results: &[bool]) -> usize {
    results.iter().filter(|has_succeeded| !**has_succeeded).count()
}

/// Every request of the load succeeds with the default settings.
async fn check(name: &str, load: Load) {
    let scene = Scene::start(name, &[load], Limits::default()).await;
    let results = scene.run().await.concat();
    assert_eq!(failures(&results), 0, "of {} requests in {load:?}", results.len());
    scene.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_for_a_slow_plugin_is_served_and_so_is_the_next_request() {
    let (requests, plugin_ms) = (25, [300, 0, 0]);
    check("burst", Load::Burst { requests, plugin_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_requests_are_retried_when_the_only_backend_pauses() {
    let (requests, pause_ms) = (40, 3_500);
    check("pause", Load::BackendPause { requests, pause_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retries_of_a_route_apply_while_its_backend_restarts() {
    let (requests, restart_ms) = (40, 1_500);
    check("restart", Load::BackendRestart { requests, restart_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_uploads_that_a_plugin_reads_are_all_served() {
    check("uploads", Load::SlowUploads { requests: 12 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_responses_that_a_plugin_reads_are_all_served() {
    let (requests, late_ms) = (9, 7_000);
    check("downloads", Load::SlowDownloads { requests, late_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_the_node_fails_no_request_and_ejects_no_target() {
    let pause_ms = PAUSED_READ_TIMEOUT_MS + 200;
    check("stopped", Load::NodePause { pause_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_outlives_calls_that_miss_their_deadline() {
    let (calls, interval_ms) = (200, 10);
    check("watch", Load::MissedDeadlines { calls, interval_ms }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_udp_sessions_make_room_for_new_clients() {
    check("queries", Load::Queries { queries: 600 }).await;
}
