//! Simulates the clients of one target, second by second.

use super::*;
use crate::{cause::ErrorKind, tally::Routing};
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::ops::Range;

const END_S: u64 = 900;

#[derive(Clone, Debug)]
struct Scene {
    clients: u64,
    /// The clients send their first requests within this time, and each further one when the previous one has ended.
    spread_s: u64,
    /// How long the target holds a request while it works. The clients with these numbers use each time in turn.
    holds_s: &'static [u64],
    patience_s: u64,
    timeout_s: u64,
    outages: Vec<Range<u64>>,
}

/// Returns for each second whether the target is named.
fn run(scene: &Scene) -> Vec<bool> {
    let (routing, backend) = (Routing::default(), SocketAddr::from(([10, 0, 0, 7], 80)));
    let mut silences = Silences::default();
    let mut sent_at =
        Vec::from_iter((0..scene.clients).map(|client| client * scene.spread_s / scene.clients));
    let second = |now: u64| {
        let works = !scene.outages.iter().any(|outage| outage.contains(&now));
        let mut tally = Tally::new(routing, Some(backend));
        let mut waiting = WaitingRequests::default();
        for (sent_at, hold_s) in sent_at.iter_mut().zip(scene.holds_s.iter().cycle()) {
            let Some(age_s) = now.checked_sub(*sent_at) else {
                continue;
            };
            let class = latency::class(age_s * 1_000_000);
            if works && age_s >= *hold_s {
                tally.count_response(class);
            } else if age_s >= scene.patience_s {
                tally.count_error(class, &ErrorKind::new(499, Cause::ClientClosed));
                tally.count_late_error(&ErrorKind::new(504, Cause::ClientGaveUp));
            } else {
                // An attempt that times out is retried, and is counted only when its request ends.
                let waited_s = age_s % scene.timeout_s;
                if waited_s > 0 {
                    waiting.add(&WaitingRequest {
                        routing,
                        backend,
                        waited_ms: waited_s * 1_000,
                        timeout_ms: scene.timeout_s * 1_000,
                    });
                }
                continue;
            }
            *sent_at = now + 1;
        }
        silences.add(&[tally]);
        !silences.judge(&waiting).is_empty()
    };
    (0..END_S).map(second).collect()
}

fn patient(clients: u64, holds_s: &'static [u64], outages: &[(u64, u64)]) -> Scene {
    Scene {
        clients,
        spread_s: 0,
        holds_s,
        patience_s: END_S,
        timeout_s: 60,
        outages: outages.iter().map(|(start, end)| *start..*end).collect(),
    }
}

/// Returns the seconds at which the target begins and ceases to be named.
fn turns(scene: &Scene) -> Vec<usize> {
    let named = run(scene);
    (1..named.len())
        .filter(|at| named[*at] != named[at - 1])
        .collect()
}

#[test]
fn a_hang_is_named_within_30_seconds_and_for_as_long_as_it_lasts_and_a_long_poll_never() {
    let random = &mut StdRng::seed_from_u64(1);
    let (mut hangs, mut long_polls) = (0, 0);
    for _ in 0..200 {
        let holds: [&[u64]; 7] = [&[0], &[0], &[0, 2], &[20], &[25], &[55], &[0, 45]];
        let outages: [&[(u64, u64)]; 3] = [&[], &[(100, 400)], &[(100, 150), (200, 500)]];
        let holds_s = *holds.choose(random).unwrap();
        let clients = *[1, 2, 10, 300].choose(random).unwrap();
        let scene = Scene {
            spread_s: *[0, 10].choose(random).unwrap(),
            patience_s: *[3, 25, END_S]
                .choose(random)
                .filter(|_| holds_s == [0])
                .unwrap_or(&END_S),
            ..patient(clients, holds_s, outages.choose(random).unwrap())
        };
        let has_long_polls = holds_s.iter().any(|hold_s| *hold_s >= 20);
        // Only a timeout tells a hang from a long poll, and seconds without a waiting request do not count.
        let within_s = match (has_long_polls, scene.patience_s) {
            (true, _) => 65,
            (false, 3) => 55,
            (false, _) => 30,
        };
        for (now, is_named) in (0..).zip(run(&scene)) {
            match scene.outages.iter().find(|outage| outage.contains(&now)) {
                Some(outage) => assert!(is_named || now < outage.start + within_s, "at {now}: {scene:?}"),
                None => {
                    let has_just_ended = scene.outages.iter().any(|outage| outage.end == now);
                    assert!(!is_named || has_just_ended, "at {now}: {scene:?}");
                }
            }
        }
        hangs += usize::from(!has_long_polls && !scene.outages.is_empty());
        long_polls += usize::from(has_long_polls);
    }
    assert!(hangs > 30 && long_polls > 60, "{hangs} {long_polls}");
}

#[test]
fn a_target_that_has_never_responded_is_named_once_requests_pile_up_or_time_out() {
    let at_once = patient(100, &[0], &[(0, 300)]);
    assert_eq!(turns(&at_once), [61, 300]);
    let piling_up = Scene {
        spread_s: 100,
        ..at_once
    };
    assert_eq!(turns(&piling_up), [26, 300]);
}

#[test]
fn a_longer_timeout_allows_longer_waits() {
    let scene = Scene {
        timeout_s: 600,
        ..patient(2, &[0], &[(100, 500)])
    };
    assert_eq!(turns(&scene), [360, 500]);
}

#[test]
fn a_crowd_whose_clients_give_up_needs_only_a_few_seconds() {
    let scene = Scene {
        patience_s: 3,
        spread_s: 4,
        ..patient(300, &[0], &[(0, 100)])
    };
    assert_eq!(turns(&scene), [5, 100]);
}
