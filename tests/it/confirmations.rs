//! Commands that destroy much ask first in a terminal.

use serde_json::json;
use std::fs;
use tempfile::TempDir;
use troop_tests::{cluster::with_cluster, node::Node};

#[test]
fn a_node_is_removed_in_a_terminal_only_after_a_yes() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        let remove = format!("node remove {id}");
        let refused = cluster.node(1).run_in_terminal(&remove, "n").expecting(1);
        assert!(refused.stdout.contains("[y/N]"), "{refused:?}");
        cluster.node(1).member(id).expect("it is still there");
        cluster.node(1).run_in_terminal(&remove, "y").expecting(0);
        cluster.wait_left(edge);
    });
}

#[test]
fn an_apply_in_a_terminal_asks_if_it_deletes_most_of_the_configuration() {
    let (node, dir) = (Node::single(&[]), TempDir::new().expect("a temporary directory"));
    let apply = |services: usize, flags: &str| {
        let services: Vec<_> = (0..services)
            .map(|n| json!({"name": format!("s{n}"), "host": "a.test"}))
            .collect();
        let file = dir.path().join("kong.json");
        let document = json!({"_format_version": "3.0", "services": services});
        fs::write(&file, document.to_string()).expect("a file");
        node.run_in_terminal(&format!("config apply {} {flags}", file.display()), "n")
    };
    apply(6, "").expecting(0);
    apply(3, "").expecting(0);
    let refused = apply(1, "").expecting(1);
    assert!(
        refused.stdout.contains("deletes 2 of the 3 entities"),
        "{refused:?}"
    );
    node.admin().get("/services/s2").expecting(200);
    apply(1, "--yes").expecting(0);
    node.admin().get("/services/s2").expecting(404);
}
