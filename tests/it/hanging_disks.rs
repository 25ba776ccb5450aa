//! A node whose syncs or writes do not return.

use serde_json::json;
use std::thread;
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    hanging_disk::HangingDisk,
    node::Node,
    origin::Origin,
    wire::{self, Request},
};

/// More than a node has threads for its Admin API.
const WRITERS: usize = 8;

fn put_service(name: &str) -> Request {
    Request::new("PUT", &format!("/services/{name}")).json(&json!({"host": "a.test"}))
}

fn status_port(node: &Node, path: &str) -> u16 {
    let response = wire::send(node.addresses().status, &Request::get(path));
    response.expect("the status port answers").status
}

/// Waits until the node says that its disk hangs, and checks that its ports answer.
fn check_knows_and_answers(node: &Node) {
    eventually(DEADLINE, "the node notices its disk", || {
        let log = node.log();
        log.contains("the disk hangs: a write or sync")
            .then_some(())
            .ok_or(log)
    });
    assert_eq!(status_port(node, "/status/writable"), 503);
    node.admin().status().expect("the Admin API answers");
    node.admin()
        .get("/services/echo?consistency=local")
        .expecting(200);
    node.fetch("/echo").expecting(200);
}

/// Runs a test with a cluster whose first node leads and has the disk. Afterwards the disk works, and the node must
/// catch up without a restart.
fn with_disk(size: usize, test: impl FnOnce(&Cluster, HangingDisk)) {
    let origin = Origin::start("origin");
    with_cluster(size, |cluster| {
        let disk = HangingDisk::under(cluster.node_mut(1));
        cluster.make_leader(1);
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        test(cluster, disk);
        cluster.wait_writable(1, "afterwards");
    });
}

#[test]
fn leadership_leaves_an_idle_node_whose_syncs_hang() {
    with_disk(3, |cluster, disk| {
        let id = cluster.node(1).id();
        disk.hang_syncs();
        cluster.wait_other_leader(2, id);
        cluster.wait_writable(2, "meanwhile");
        check_knows_and_answers(cluster.node(1));
        let back = json!({ "id": id });
        eventually(DEADLINE, "the node is refused as the leader", || {
            let response = cluster.node(2).admin().post("/troop/leader", &back);
            response
                .text()
                .contains("leadership was not transferred")
                .then_some(())
                .ok_or(response.text())
        });
    });
}

#[test]
fn the_ports_of_a_leader_whose_writes_hang_answer_and_another_node_leads() {
    with_disk(3, |cluster, disk| {
        let (id, admin) = (cluster.node(1).id(), cluster.node(1).admin());
        disk.hang_syncs();
        disk.hang_writes();
        thread::scope(|scope| {
            // Also if an assertion fails, the writers must get their responses.
            let _disk = disk;
            for writer in 0..WRITERS {
                // Half of them end at once, and wait for the audit log instead of the store.
                let request = match writer % 2 {
                    0 => put_service(&format!("hanging-{writer}")),
                    _ => Request::new("DELETE", "/nowhere"),
                };
                let admin = &admin;
                scope.spawn(move || admin.try_send(&request));
            }
            cluster.wait_other_leader(2, id);
            cluster.wait_writable(2, "meanwhile");
            check_knows_and_answers(cluster.node(1));
            let refused = admin.send(&put_service("refused")).expecting(503);
            assert!(refused.text().contains("the disk hangs"), "{}", refused.text());
        });
    });
}

#[test]
fn a_single_node_whose_syncs_hang_is_not_writable_until_they_return() {
    with_disk(1, |cluster, disk| {
        disk.hang_syncs();
        check_knows_and_answers(cluster.node(1));
        let refused = cluster
            .node(1)
            .admin()
            .send(&put_service("refused"))
            .expecting(503);
        assert!(refused.text().contains("disk hangs"), "{}", refused.text());
    });
}
