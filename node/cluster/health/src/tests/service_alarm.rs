//! Tests that the alarm for a failing service is raised while clients get errors, lasts as long as the errors do, and
//! reports their duration.

use super::{cluster, report};
use crate::verdict;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::ops::Range;
use troop_api_types::cluster::ReasonCode;
use troop_traffic::{Cause, ErrorKind, Failures, Routing, ServiceFacts, Tally};
use uuid::Uuid;

/// The seconds during which the service fails. It works before and after them.
const HARM: Range<u64> = 100..820;
/// How long the alarm may lag behind the start and the end of the failure.
const LAG_MAX_S: u64 = 120;

#[test]
fn the_alarm_is_steady_for_any_load_on_any_number_of_nodes() {
    let first = std::env::var("TROOP_PROPERTY_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in first..first + 30 {
        let random = &mut StdRng::seed_from_u64(seed);
        let loads = [(1.3, 0.3), (0.5, 1.0), (5.0, 0.1), (20.0, 0.04), (20.0, 0.9)];
        let (per_s, share) = *loads.choose(random).unwrap();
        let kinds = [
            (502, Cause::ConnectionClosed),
            (503, Cause::UpstreamStatus),
            (504, Cause::ResponseTimeout),
        ];
        let (kinds, nodes) = (&kinds[..random.random_range(1..=3)], random.random_range(1..=3));
        let mut seen = cluster(nodes);
        let mut all: Vec<_> = (1..=nodes).map(|id| (id, Failures::default())).collect();
        for now_s in 0..HARM.end + 2 * LAG_MAX_S {
            for (id, failures) in &mut all {
                let routing = Routing {
                    service: Uuid::max(),
                    ..Routing::default()
                };
                let mut tally = Tally::new(routing, None);
                // Requests arrive at random, in steps of 20 ms.
                for _ in 0..50 {
                    if !random.random_bool(per_s / 50.0 / nodes as f64) {
                        continue;
                    }
                    let (status, cause) = *kinds.choose(random).unwrap();
                    match HARM.contains(&now_s) && random.random_bool(share) {
                        true => tally.count_error(1, &ErrorKind::new(status, cause)),
                        false => tally.count_response(1),
                    }
                }
                failures.add(&[tally], now_s);
                report(&mut seen, *id).self_report.failing_services =
                    failures.judge(now_s, 9, |_| ServiceFacts::default());
            }
            let mut reasons = verdict(&seen).reasons.into_iter();
            let alarm = reasons.find(|reason| reason.code == ReasonCode::ServiceFailing);
            let message = alarm.map(|reason| reason.message);
            let case = format!("TROOP_PROPERTY_SEED={seed}, second {now_s}: {message:?}");
            if !(HARM.start..HARM.end + LAG_MAX_S).contains(&now_s) {
                assert!(message.is_none(), "{case}");
            } else if (HARM.start + LAG_MAX_S..HARM.end).contains(&now_s) {
                assert!(message.is_some(), "{case}");
            }
            if now_s == HARM.end - 1 {
                assert!(
                    case.contains("for the last 11 min") || case.contains("for the last 10 min"),
                    "{case}"
                );
            }
        }
    }
}
