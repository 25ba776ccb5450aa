//! A node whose disk is nearly full gives up leadership and reports a warning. Without another node, records can only
//! be deleted and clients blocked. That also works when the disk is completely full.

use crate::{
    blocks::{publish_with_keys, run},
    one_route::wait_logged,
};
use serde_json::json;
use std::fs;
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    small_disk::SmallDisk,
    wire::Request,
};

#[test]
fn a_leader_with_a_nearly_full_disk_transfers_leadership() {
    with_cluster(3, |cluster| {
        let full = {
            let leader = cluster.leader();
            cluster.others(leader)[0]
        };
        cluster.node_mut(full).stop();
        // The reserve is larger than any disk, so the node considers its disk full.
        cluster.node_mut(full).set("disk_reserve", "1000000g");
        cluster.node_mut(full).start();
        cluster.node_mut(full).wait_healthy();
        let id = cluster.node(full).id();
        let admin = cluster.node(full).admin();
        // The node may reply late, or pass leadership on before the request has seen that it leads.
        let moved = eventually(DEADLINE, "the node takes over", || {
            let moved = admin.post("/troop/leader", &json!({"id": id}));
            match moved.status {
                200 => Ok(moved),
                _ => Err(moved.text()),
            }
        });
        assert_eq!(moved.json()["leader"], id);
        eventually(DEADLINE, "another node leads", || {
            let status = admin.status()?;
            if status["leader"].is_u64() && status["leader"] != id {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
        for _ in 0..2 {
            let moved = cluster
                .node(full)
                .run_when_members_respond(&["node", "transfer-leader"]);
            let to_full = format!("node {id} leads\n");
            assert_ne!(moved.expecting(0).stdout, to_full, "its disk is full");
        }
        for n in cluster.numbers() {
            let service = json!({"name": format!("at-{n}"), "host": "a.test"});
            cluster.node(n).admin().post("/services", &service).expecting(201);
        }
        let other = cluster.others(full)[0];
        let warning = format!("{}: the disk is nearly full", cluster.node(full).name());
        eventually(DEADLINE, "the status shows the warning", || {
            let status = cluster.node(other).run_command(&["status"]).expecting(0);
            if status.stdout.contains(&warning) {
                Ok(())
            } else {
                Err(status.stdout)
            }
        });
        let health = cluster.node(full).run_command(&["health"]).expecting(0);
        assert!(health.stdout.contains("the disk is nearly full"), "{health:?}");
        let metrics = admin.get("/metrics").text();
        assert!(metrics.contains("troop_disk_short 1"), "{metrics}");
        wait_logged(cluster.node(full), "the disk is nearly full: free some space");
        cluster.node_mut(full).set("disk_reserve", "1m");
    });
}

#[test]
fn records_can_be_deleted_while_the_disk_is_nearly_full() {
    let mut node = Node::single(&[]);
    let service = |name: &str| json!({"name": name, "host": "a.test"});
    node.admin().post("/services", &service("old")).expecting(201);
    node.stop();
    node.set("disk_reserve", "1000000g");
    node.start();
    node.wait_answering();
    let refused = node.admin().post("/services", &service("new")).expecting(503);
    let message = refused.text();
    assert!(
        message.contains("the change was not made: the leader's disk is nearly full"),
        "{message}"
    );
    node.admin().delete("/services/old").expecting(204);
    node.admin().get("/services/old").expecting(404);
}

#[test]
fn clients_can_be_shut_out_while_the_disk_is_nearly_full() {
    let origin = Origin::start("origin");
    let mut node = Node::single(&[]);
    publish_with_keys(&node, &origin, &["ann", "bob", "eve"]);
    node.stop();
    node.set("disk_reserve", "1000000g");
    node.start();
    node.wait_answering();
    wait_for_status(&node, "ann", 200);
    for path in ["/consumers/ann", "/consumers/ann", "/consumers/nobody"] {
        let deletion = Request::new("DELETE", path).header("Idempotency-Key", path);
        node.admin().send(&deletion).expecting(204);
    }
    wait_for_status(&node, "ann", 401);
    run(&node, "block add --consumer bob");
    wait_for_status(&node, "bob", 403);
    wait_for_status(&node, "eve", 200);
    let consumer = json!({"username": "new"});
    node.admin().post("/consumers", &consumer).expecting(503);
}

/// The disk is filled again before each step, as by a program that keeps writing.
#[test]
#[ignore = "needs user namespaces"]
fn a_node_with_a_completely_full_disk_revokes_starts_and_proxies() {
    let (origin, disk) = (Origin::start("origin"), SmallDisk::new(160));
    let _permit = ProcessPermits::take(1);
    let mut node = Node::new("alone", &[("disk_reserve", "8m")]);
    node.set_data_dir(&disk.path("data"));
    node.start();
    node.wait_healthy();
    publish_with_keys(&node, &origin, &["ann", "bob", "cem", "dan", "eve"]);
    wait_for_reserve(&node);
    let revoke = |node: &Node, name: &str| {
        wait_for_status(node, name, 200);
        disk.fill();
        let path = format!("/consumers/{name}/key-auth/{name}");
        node.admin().delete(&path).expecting(204);
        wait_for_status(node, name, 401);
    };
    revoke(&node, "ann");
    node.kill();
    disk.fill();
    node.start();
    node.wait_answering();
    revoke(&node, "bob");
    node.stop();
    disk.fill();
    node.start();
    node.wait_answering();
    revoke(&node, "cem");
    disk.fill();
    run(&node, "block add --consumer dan");
    wait_for_status(&node, "eve", 200);
    let rotation = ["key", "rotate", "eve", "--overlap", "0"];
    let new_key = node.run_command(&rotation).expecting(0).stdout;
    for (key, status) in [
        ("ann", 401),
        ("bob", 401),
        ("dan", 403),
        ("eve", 401),
        (new_key.trim(), 200),
    ] {
        wait_for_status(&node, key, status);
    }
    disk.empty();
    let consumer = json!({"username": "new"});
    node.admin().post("/consumers", &consumer).expecting(201);
    wait_for_reserve(&node);
}

/// On a tmpfs, the whole reserve has 16 files.
#[track_caller]
fn wait_for_reserve(node: &Node) {
    eventually(DEADLINE, "the node holds its reserve", || {
        let found = fs::read_dir(node.data_dir().join("reserve")).map_or(0, Iterator::count);
        if found == 16 { Ok(()) } else { Err(found) }
    });
}

#[track_caller]
fn wait_for_status(node: &Node, key: &str, expected: u16) {
    eventually(DEADLINE, &format!("{key} gets {expected}"), || {
        let status = node.proxy(&Request::get("/shop").header("apikey", key)).status;
        if status == expected { Ok(()) } else { Err(status) }
    });
}

#[test]
fn an_edge_is_not_writable_while_the_leader_is_full() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        for (reserve, status, text) in [("1000000g", 503, "nearly full"), ("1m", 200, "writable")] {
            let leader = cluster.node_mut(1);
            leader.stop();
            leader.set("disk_reserve", reserve);
            leader.start();
            eventually(DEADLINE, "the edge knows of the leader's disk", || {
                let response = Admin::at(cluster.node(edge).addresses().status).get("/status/writable");
                let is_right = response.status == status && response.text().contains(text);
                is_right.then_some(()).ok_or_else(|| response.text())
            });
        }
    });
}
