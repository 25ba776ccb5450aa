//! Commands that are given several nodes, or the name of one.

use serde_json::{Value, json};
use troop_tests::{
    cluster::{Cluster, with_cluster},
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
        // It accepts connections, and does not respond.
        cluster.node(1).pause();
        assert_ne!(name(), "node-1");
        cluster.node_mut(1).kill();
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
        let moved = cluster.node(1).run_command(&["node", "transfer-leader", &name]);
        assert_eq!(moved.expecting(0).stdout, format!("node {id} leads\n"));
        let edge = cluster.join("edge");
        let name = format!("node-{edge}");
        cluster
            .node(next)
            .run_command(&["node", "remove", &name])
            .expecting(0);
        cluster.wait_left(edge);
    });
}
