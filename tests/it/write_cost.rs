//! What a write costs, in allocations. Unlike time, that count does not depend on the machine or its load, and nearly
//! every feature that makes a write slower raises it. A ceiling rises only for a reason that the commit gives.

use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster,
    node::Node,
    wire::{self, Request},
};

const WRITES: u64 = 100;
/// Timers and heartbeats allocate too, and more so in a round that a busy machine makes long. The cheapest round counts.
const ROUNDS: u64 = 3;

/// A path, the body of the write with a number, and the ceilings for the leader and for a follower.
type Kind = (&'static str, fn(u64) -> Value, [u64; 2]);

const KINDS: [Kind; 3] = [
    (
        "/services",
        |n| json!({"name": format!("service-{n}"), "host": "origin.test"}),
        [695, 300],
    ),
    (
        "/services/service-0/routes",
        |n| json!({"name": format!("route-{n}"), "paths": [format!("/path-{n}/")]}),
        [2_680, 355],
    ),
    (
        "/consumers",
        |n| json!({"username": format!("consumer-{n}")}),
        [485, 215],
    ),
];

fn allocations(node: &Node) -> u64 {
    let response = wire::send(node.addresses().status, &Request::get("/metrics")).expect("a response");
    let text = String::from_utf8(response.expecting(200).body).expect("text");
    let count = text.lines().find_map(|line| line.strip_prefix("# allocations "));
    count.expect("a debug build").parse().expect("a number")
}

#[test]
fn a_write_stays_below_its_ceiling_of_allocations() {
    with_cluster(3, |cluster| {
        let mut exceeded = Vec::new();
        for (path, body, ceilings) in KINDS {
            let mut least = [u64::MAX; 2];
            for round in 0..ROUNDS {
                let leader = cluster.leader();
                let nodes = [leader, cluster.others(leader)[0]].map(|n| cluster.node(n));
                let before = nodes.map(allocations);
                for n in round * WRITES..(round + 1) * WRITES {
                    nodes[0].admin().post(path, &body(n)).expecting(201);
                }
                let after = nodes.map(allocations);
                least = [0, 1].map(|at| least[at].min((after[at] - before[at]) / WRITES));
            }
            println!("POST {path}: {least:?} allocations at the leader and at a follower");
            if least[0] > ceilings[0] || least[1] > ceilings[1] {
                exceeded.push(format!("POST {path} takes {least:?}, and may take {ceilings:?}"));
            }
        }
        assert!(exceeded.is_empty(), "{exceeded:#?}");
    });
}
