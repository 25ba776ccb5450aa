//! What a write costs, in allocations. Unlike time, that count does not depend on the machine or its load, and nearly
//! every feature that makes a write slower raises it. A ceiling rises only for a reason that the commit gives.

use serde_json::{Value, json};
use std::{thread, time::Instant};
use troop_tests::{
    cluster::with_cluster,
    node::Node,
    wire::{self, Request},
};

const WRITES: u64 = 100;
/// The median of the rounds counts, so that one with an election or a compaction does not.
const ROUNDS: u64 = 3;
/// How often all writes are measured before the test fails. On a busy machine the writes take longer, so more allocations
/// of a node's background tasks are counted with them.
const ATTEMPTS: u64 = 3;

/// A path, the body of the write with a number, and the ceilings for the leader and for a follower.
type Kind = (&'static str, fn(u64) -> Value, [u64; 2]);

const KINDS: [Kind; 3] = [
    (
        "/services",
        |n| json!({"name": format!("service-{n}"), "host": "origin.test"}),
        [650, 280],
    ),
    (
        "/routes",
        |n| json!({"service": {"name": format!("service-{n}")}, "paths": [format!("/path-{n}/")]}),
        [1_050, 320],
    ),
    (
        "/consumers",
        |n| json!({"username": format!("consumer-{n}")}),
        [475, 210],
    ),
];

pub fn allocations(node: &Node) -> u64 {
    let response = wire::send(node.addresses().status, &Request::get("/metrics")).expect("a response");
    let text = String::from_utf8(response.expecting(200).body).expect("text");
    let count = text.lines().find_map(|line| line.strip_prefix("# allocations "));
    count.expect("a debug build").parse().expect("a number")
}

/// Timers and heartbeats allocate too, and more so in a round that a busy machine makes long. So the allocations of an
/// equally long time without writes are subtracted.
fn per_write(nodes: [&Node; 2], write: impl Fn(u64)) -> [u64; 2] {
    let (before, started) = (nodes.map(allocations), Instant::now());
    (0..WRITES).for_each(write);
    let (took, after) = (started.elapsed(), nodes.map(allocations));
    thread::sleep(took);
    let later = nodes.map(allocations);
    [0, 1].map(|at| (after[at] - before[at]).saturating_sub(later[at] - after[at]) / WRITES)
}

#[test]
fn a_write_stays_below_its_ceiling_of_allocations() {
    with_cluster(3, |cluster| {
        let mut exceeded = Vec::new();
        for attempt in 0..ATTEMPTS {
            exceeded.clear();
            for (path, body, ceilings) in KINDS {
                let mut rounds = Vec::from_iter((attempt * ROUNDS..(attempt + 1) * ROUNDS).map(|round| {
                    let leader = cluster.leader();
                    let nodes = [leader, cluster.others(leader)[0]].map(|n| cluster.node(n));
                    per_write(nodes, |n| {
                        nodes[0]
                            .admin()
                            .post(path, &body(round * WRITES + n))
                            .expecting(201);
                    })
                }));
                let counts = [0, 1].map(|at| {
                    rounds.sort_unstable_by_key(|round| round[at]);
                    rounds[rounds.len() / 2][at]
                });
                println!("POST {path}: {counts:?} allocations at the leader and at a follower");
                if counts[0] > ceilings[0] || counts[1] > ceilings[1] {
                    exceeded.push(format!("POST {path} takes {counts:?}, and may take {ceilings:?}"));
                }
            }
            if exceeded.is_empty() {
                break;
            }
        }
        assert!(exceeded.is_empty(), "{exceeded:#?}");
    });
}
