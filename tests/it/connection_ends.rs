//! No response is lost at the end of a connection. The clients, the origin and the slow line are those of
//! `tests/clients/lines`, which is written in Go and shares no code with troop.

mod cases;
mod examples;
pub mod parts;
mod restarts;

use cases::{Case, Ending};
use parts::{Part, Site};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::json;
use std::{sync::Mutex, thread};
use troop_tests::{node::Node, permits::ProcessPermits, ports, seeds::seeds};

/// A case mostly waits for its line, so several run at once.
const CASES_AT_ONCE: usize = 4;

/// Runs a case, and returns the exchanges that failed. A second node takes the connections that the first one refuses, so
/// a request that may be retried succeeds too.
fn failures_of(case: &Case, site: &Site, spare: &Node) -> String {
    let mut settings = vec![("drain_timeout", if case.is_endless() { "1s" } else { "2m" })];
    let limit = case.requests_max.to_string();
    match case.ending {
        Ending::Requests => settings.push(("client_keepalive_requests", &limit)),
        Ending::Idle => settings.push(("client_keepalive_timeout", "1s")),
        Ending::Stop | Ending::Listener => {}
    }
    let (mut node, port) = (site.node(&settings), ports::free());
    let mut address = node.addresses().proxy;
    if case.ending == Ending::Listener {
        site.move_to_listener(&node, port.port());
        address = port;
    }
    let targets = json!([{"proxy": address}, {"proxy": spare.addresses().proxy}]);
    let (_line, address) = Part::line(&targets, case.rate, case.delay_ms);
    let client = Part::client(address, case.version, case.window, &json!(case.exchanges));
    thread::sleep(case.ends_after);
    match case.ending {
        Ending::Stop => node.terminate(),
        Ending::Listener => {
            _ = node
                .admin()
                .patch("/listeners/public", &json!({"port": ports::free().port()}))
                .expecting(200)
        }
        Ending::Requests | Ending::Idle => {}
    }
    let failures = client.finish();
    if case.ending == Ending::Stop {
        assert_eq!(node.wait_exit(), Some(0));
    }
    failures
}

#[test]
#[ignore = "needs the clients in Go"]
fn a_request_gets_its_whole_response_or_may_be_retried_however_its_connection_ends() {
    let (_permits, site) = (ProcessPermits::take(CASES_AT_ONCE + 1), Site::start());
    let (spare, seeds, failed) = (
        site.node(&[]),
        Mutex::new(seeds(cases::KINDS)),
        Mutex::new(Vec::new()),
    );
    let next_seed = || seeds.lock().expect("a lock").next();
    thread::scope(|scope| {
        for _ in 0..CASES_AT_ONCE {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let case = Case::generate(seed, &mut StdRng::seed_from_u64(seed));
                    let failures = failures_of(&case, &site, &spare);
                    println!("TROOP_PROPERTY_SEED={seed}: {case}\n{failures}");
                    failed
                        .lock()
                        .expect("a lock")
                        .extend((!failures.is_empty()).then_some(seed));
                }
            });
        }
    });
    assert_eq!(failed.into_inner().expect("a lock"), [0; 0], "these seeds failed");
}
