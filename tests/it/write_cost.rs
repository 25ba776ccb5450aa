//! What a write costs, in allocations. Unlike time, that count does not depend on the machine or its load, and nearly
//! every feature that makes a write slower raises it. A ceiling rises only for a reason that the commit gives.

use serde_json::{Value, json};
use troop_tests::{
    allocations::{Allocations, per_operation},
    cluster::with_cluster,
};

const WRITES: u64 = 100;
/// The number of the first write in each round. All numbers have the same length, so that no path begins with another.
/// The lint compares a new route with each route whose path is a prefix of its own, and that allocates.
const ROUNDS: [u64; 4] = [1_000, 1_100, 1_200, 1_300];

/// A path, the body of the write with a number, and the ceilings for the leader and for a follower.
type Kind = (&'static str, fn(u64) -> Value, [u64; 2]);

const KINDS: [Kind; 3] = [
    (
        "/services",
        |n| json!({"name": format!("service-{n}"), "host": "origin.test"}),
        [540, 245],
    ),
    (
        "/routes",
        |n| json!({"service": {"name": format!("service-{n}")}, "paths": [format!("/path-{n}/")]}),
        [780, 280],
    ),
    (
        "/consumers",
        |n| json!({"username": format!("consumer-{n}")}),
        [470, 205],
    ),
];

#[test]
fn a_write_stays_below_its_ceiling_of_allocations() {
    with_cluster(3, |cluster| {
        cluster.kill_all();
        let counters = Vec::from_iter(cluster.numbers().into_iter().map(|n| {
            let counter = Allocations::open();
            let (name, path) = counter.variable();
            cluster.node_mut(n).start_with_env(&[(name, &path)]);
            counter
        }));
        cluster.start_stopped();
        let mut exceeded = Vec::new();
        for first in ROUNDS {
            for (path, body, ceilings) in KINDS {
                let leader = cluster.leader();
                let nodes = [leader, cluster.others(leader)[0]].map(|n| &counters[n - 1]);
                let admin = cluster.node(leader).admin();
                let counts = per_operation(nodes, WRITES, |n| {
                    _ = admin.post(path, &body(first + n)).expecting(201)
                });
                println!("POST {path}: {counts:?} allocations at the leader and at a follower");
                assert!(counts[1] >= 50, "the follower's count has missed the writes");
                if counts[0] > ceilings[0] || counts[1] > ceilings[1] {
                    exceeded.push(format!("POST {path} takes {counts:?}, and may take {ceilings:?}"));
                }
            }
        }
        assert!(exceeded.is_empty(), "{exceeded:#?}");
    });
}
