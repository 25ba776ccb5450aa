//! The parts of a node's memory: their sizes, what they hold, and how they shrink.

use super::{samples, wait_for};
use serde_json::json;
use troop_tests::{node::Node, origin::Origin, wire::Request};

const MIB: f64 = 1_048_576.0;

fn held(part: &str) -> String {
    format!("troop_memory_part_bytes{{part=\"{part}\"}}")
}

fn max(part: &str) -> String {
    format!("troop_memory_part_max_bytes{{part=\"{part}\"}}")
}

/// Starts a node that authenticates and caches, and sends it requests with ever new paths and keys.
fn busy_node(memory_limit: &str, origin: &Origin) -> Node {
    let node = Node::single(&[("memory_limit", memory_limit)]);
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/");
    admin.create("/consumers", &json!({"username": "guest"}));
    let cache = json!({"strategy": "memory", "content_type": ["text/plain", "application/json"]});
    admin.create("/plugins", &json!({"name": "proxy-cache", "config": cache}));
    admin.create(
        "/plugins",
        &json!({"name": "key-auth", "config": {"anonymous": "guest"}}),
    );
    for number in 0..50 {
        node.proxy(&Request::get(&format!("/{number}?apikey={number}")))
            .expecting(200);
    }
    node
}

#[test]
fn parts_take_their_size_from_the_limit_and_add_up_to_the_memory_in_use() {
    let origin = Origin::start("origin");
    let node = busy_node("256m", &origin);
    for part in [
        "configuration",
        "responses",
        "traffic_history",
        "caller_history",
        "request_sample",
        "lookups",
        "state_buffers",
        "raft_log_buffers",
        "recent_changes",
    ] {
        wait_for(&node, &held(part), |bytes| bytes > 0.0);
    }
    let rows = samples(&node);
    assert_eq!(rows["troop_memory_limit_bytes"], 256.0 * MIB);
    for (part, percent) in [
        ("responses", 15.0),
        ("traffic_history", 8.0),
        ("state_buffers", 6.5),
    ] {
        assert_eq!(
            rows[&max(part)],
            (256.0 * MIB * percent / 100.0).floor(),
            "{part}"
        );
    }
    assert_eq!(rows[&max("bodies")], rows["troop_body_memory_max_bytes"]);
    let mut sum = rows["troop_memory_unaccounted_bytes"];
    for (row, bytes) in rows
        .iter()
        .filter(|(row, _)| row.starts_with("troop_memory_part_bytes"))
    {
        assert!(*bytes <= rows[&row.replace("_bytes", "_max_bytes")], "{row}");
        sum += bytes;
    }
    assert_eq!(sum, rows["troop_memory_used_bytes"]);
}

/// No node fits into this limit, so memory is short from the start. The shares are those of 64 MiB.
#[test]
fn a_node_that_is_short_of_memory_shrinks_its_caches_and_serves_on() {
    let origin = Origin::start("origin");
    let node = busy_node("4m", &origin);
    for (part, percent) in [("responses", 15.0), ("traffic_history", 8.0), ("lookups", 5.0)] {
        let eighth = (64.0 * MIB * percent / 100.0 / 8.0).floor();
        wait_for(&node, &max(part), |bytes| bytes == eighth);
    }
    // Each new key leaves an entry in the cache of lookups, which has room for about 400.
    for number in 50..1_000 {
        node.proxy(&Request::get(&format!("/?apikey={number}")))
            .expecting(200);
    }
    let rows = samples(&node);
    assert!((1.0..=rows[&max("lookups")]).contains(&rows[&held("lookups")]));
}
