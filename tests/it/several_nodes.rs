//! Commands that are given several nodes, or the name of one.

use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    program,
};

fn all_addresses(cluster: &Cluster) -> String {
    let numbers = cluster.numbers().into_iter();
    let addresses: Vec<String> = numbers
        .map(|n| cluster.node(n).addresses().admin.to_string())
        .collect();
    addresses.join(",")
}

#[test]
fn a_command_uses_the_first_address_at_which_a_node_works() {
    with_cluster(3, |cluster| {
        let all = all_addresses(cluster);
        let run = |arguments: &[&str]| program::run(&[arguments, &["--admin", &all]].concat());
        let name = || -> Value { run(&["status", "--output", "json"]).expecting(0).json()["name"].clone() };
        assert_eq!(name(), "node-1");
        let first = cluster.node(1).id();
        // It accepts connections, and does not respond.
        cluster.node(1).pause();
        assert_ne!(name(), "node-1");
        cluster.node_mut(1).kill();
        // A write that is forwarded to the dead leader may have an unknown outcome.
        cluster.wait_other_leader(2, first);
        let service = json!({"name": "a", "host": "a.test"});
        cluster.node(2).admin().post("/services", &service).expecting(201);
        run(&["token", "create"]).expecting(0);
        // These are about each node, not about the cluster.
        run(&["health"]).expecting(3);
        let stop = run(&["stop"]).expecting(2);
        assert!(stop.stderr.contains("one address"), "{stop:?}");
    });
}

#[test]
fn health_can_wait_until_all_nodes_have_started() {
    with_cluster(3, |cluster| {
        let all = all_addresses(cluster);
        let wait = |timeout| program::run(&["health", "--wait", "--timeout", timeout, "--admin", &all]);
        cluster.kill_all();
        wait("300ms").expecting(3);
        for n in cluster.numbers() {
            cluster.node_mut(n).start();
        }
        assert_eq!(wait("120s").expecting(0).stdout, "healthy\n");
    });
}

#[test]
fn nodes_can_be_named_by_name() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let next = cluster.others(leader)[0];
        let (name, id) = (format!("node-{next}"), cluster.node(next).id());
        let moved = cluster
            .node(1)
            .run_when_members_respond(&["node", "transfer-leader", &name]);
        assert_eq!(moved.expecting(0).stdout, format!("node {id} leads\n"));
        let edge = cluster.join("edge");
        let edge_id = cluster.node(edge).id();
        eventually(DEADLINE, "the edge is listed", || {
            cluster.node(next).member(edge_id)
        });
        let name = format!("node-{edge}");
        cluster
            .node(next)
            .run_command(&["node", "remove", &name])
            .expecting(0);
        cluster.wait_left(edge);
    });
}

#[test]
fn the_audit_logs_of_all_nodes_are_collected_and_a_missing_one_is_named() {
    let dir = TempDir::new().expect("a temporary directory");
    let directory = dir.path().to_str().expect("a plain path");
    with_cluster(2, |cluster| {
        for n in [1, 2] {
            let service = json!({"host": "a.test"});
            cluster
                .node(n)
                .admin()
                .put(&format!("/services/at-{n}"), &service)
                .expecting(200);
        }
        let export =
            |admin: &str| program::run(&["audit", "export", "--directory", directory, "--admin", admin]);
        let partly = export(&cluster.node(1).addresses().admin.to_string()).expecting(1);
        assert!(partly.stderr.contains("the log of node-2"), "{partly:?}");
        export(&all_addresses(cluster)).expecting(0);
        for n in [1, 2] {
            let file = format!("{directory}/node-{}.jsonl", cluster.node(n).id());
            let lines = fs::read_to_string(&file).expect("a file for each node");
            assert!(lines.contains(&format!("/services/at-{n}")), "{lines}");
            program::run(&["audit", "verify", &file]).expecting(0);
        }
    });
}
