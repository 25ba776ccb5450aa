//! When a node tells load balancers that it is ready.

use serde_json::json;
use std::time::{Duration, Instant};
use troop_tests::{
    admin::Admin,
    background::while_repeating,
    cluster::{with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    response::Response,
};

/// Longer than a node looks for a leader after its start.
const WATCHED: Duration = Duration::from_secs(7);

fn readiness(node: &Node) -> Response {
    Admin::at(node.addresses().status).get("/status/ready")
}

#[track_caller]
fn wait_readiness(node: &Node, wanted: u16) -> String {
    eventually(DEADLINE, &format!("readiness is {wanted}"), || {
        let response = readiness(node);
        if response.status == wanted {
            Ok(response.text())
        } else {
            Err(response.text())
        }
    })
}

/// Checks something again and again for [`WATCHED`].
fn watch(mut check: impl FnMut()) {
    let begun = Instant::now();
    eventually(DEADLINE, "the time is over", || {
        check();
        (begun.elapsed() > WATCHED).then_some(()).ok_or("not yet")
    });
}

/// Two megabytes of changes, and then the route `/old` is deleted.
fn write_much(admin: Admin) {
    for n in 0..20 {
        let config = json!({"body": "x".repeat(100_000)});
        let plugin = json!({"name": "request-termination", "enabled": false, "config": config});
        admin
            .post("/consumers", &json!({"username": format!("c{n}")}))
            .expecting(201);
        admin
            .post(&format!("/consumers/c{n}/plugins"), &plugin)
            .expecting(201);
    }
    admin.delete("/routes/old").expecting(204);
}

/// The node gets too little in the time that it is watched.
fn check_not_ready_while_behind(node: &mut Node, end_limit: impl FnOnce()) {
    node.start();
    node.wait_answering();
    watch(|| {
        let said = readiness(node).expecting(503).text();
        assert!(said.contains("catching up"), "{said}");
        node.fetch("/old").expecting(200);
    });
    end_limit();
    wait_readiness(node, 200);
    node.fetch("/old").expecting(404);
}

#[test]
fn a_restarted_member_is_not_ready_before_it_serves_what_the_cluster_had() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let link = cluster.put_behind_link(3);
        cluster.node(1).admin().publish("old", origin.address(), "/old");
        cluster.node_mut(3).stop();
        write_much(cluster.node(1).admin());
        link.limit(50_000);
        check_not_ready_while_behind(cluster.node_mut(3), || link.limit(0));
    });
}

#[test]
fn a_restarted_member_is_not_ready_before_the_leader_reaches_it() {
    with_cluster(1, |cluster| {
        let learner = cluster.join("learner");
        let link = cluster.put_behind_link(learner);
        cluster.node_mut(learner).stop();
        link.cut_from(&[cluster.node(1).pid()]);
        let node = cluster.node_mut(learner);
        eventually(DEADLINE, "it finds that it is not reached", || {
            // A leader that stalls is taken for absent.
            if node.is_running() && node.log().contains("no leader was found") {
                node.kill();
            }
            if !node.is_running() {
                node.start();
                node.wait_answering();
            }
            let log = node.log();
            let waits = log.contains("the leader does not reach it") && readiness(node).status == 503;
            waits.then_some(()).ok_or(log)
        });
        link.cut_from(&[]);
        wait_readiness(node, 200);
    });
}

#[test]
fn a_restarted_edge_is_not_ready_while_it_gets_a_snapshot() {
    let origin = Origin::start("origin");
    let settings = [("raft_snapshot_every", "10"), ("raft_log_keep", "1")];
    with_cluster_and(1, &settings, |cluster| {
        let link = cluster.put_behind_link(1);
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("old", origin.address(), "/old");
        cluster.node_mut(edge).stop();
        write_much(cluster.node(1).admin());
        link.limit(100_000);
        cluster
            .node_mut(edge)
            .set_join_addresses(&link.address().to_string());
        check_not_ready_while_behind(cluster.node_mut(edge), || link.limit(0));
    });
}

#[test]
fn a_node_that_reaches_nobody_is_ready_unless_that_exceeds_its_staleness_limit() {
    with_cluster(1, |cluster| {
        let [member, edge, unlimited] = ["learner", "edge", "learner"].map(|role| cluster.join(role));
        for n in [member, edge] {
            let node = cluster.node_mut(n);
            node.stop();
            node.set("ready_max_staleness", "5s");
            node.start();
            node.wait_healthy();
        }
        let admin = cluster.node(1).admin();
        let write = || drop(admin.post("/services", &json!({"host": "a.test"})).expecting(201));
        while_repeating([write], || {
            watch(|| {
                for n in [member, edge, unlimited] {
                    readiness(cluster.node(n)).expecting(200);
                }
            });
        });

        cluster.node_mut(1).kill();
        for n in [member, edge] {
            let said = wait_readiness(cluster.node(n), 503);
            assert!(said.contains("ready_max_staleness is 5 s"), "{said}");
        }
        readiness(cluster.node(unlimited)).expecting(200);
        for n in [member, unlimited] {
            let node = cluster.node_mut(n);
            node.kill();
            node.start();
            node.wait_answering();
        }
        wait_readiness(cluster.node(unlimited), 200);
        // It cannot know for how long it was down.
        readiness(cluster.node(member)).expecting(503);
    });
}

#[test]
fn an_edge_behind_a_slow_link_is_not_ready_beyond_its_staleness_limit() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let link = cluster.put_behind_link(1);
        let edge = cluster.join("edge");
        let node = cluster.node_mut(edge);
        node.stop();
        node.set("ready_max_staleness", "5s");
        node.set_join_addresses(&link.address().to_string());
        node.start();
        node.wait_healthy();
        let admin = cluster.node(1).admin();
        admin.publish("old", origin.address(), "/old");

        link.limit(30_000);
        // Each wait times out, so that statuses of the source are between the changes, and arrive as late.
        for n in 0..12 {
            let config = json!({"body": format!("{n}{}", "x".repeat(50_000))});
            let plugin = json!({"name": "request-termination", "enabled": false, "config": config});
            admin
                .post("/consumers", &json!({"username": format!("c{n}")}))
                .expecting(201);
            admin
                .post(
                    &format!("/consumers/c{n}/plugins?wait=all&timeout=400ms"),
                    &plugin,
                )
                .expecting(201);
        }
        admin.delete("/routes/old").expecting(204);
        let deleted = Instant::now();
        watch(|| {
            let age = deleted.elapsed();
            if readiness(cluster.node(edge)).status == 200 && age > Duration::from_secs(5) {
                cluster.node(edge).fetch("/old").expecting(404);
            }
        });
        link.limit(0);
        wait_readiness(cluster.node(edge), 200);
    });
}

#[test]
fn of_three_nodes_with_the_same_restored_snapshot_one_is_ready_and_the_others_say_what_to_do() {
    const SNAPSHOT: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../node/cluster/backup/golden/format-1.snapshot"
    );
    let _permits = ProcessPermits::take(3);
    let settings = [("cluster_secret", "0123456789abcdef0123456789abcdef")];
    let mut nodes = ["a", "b", "c"].map(|name| Node::new(name, &settings));
    // By another name than they advertise, so that each has to recognize itself.
    let join = nodes
        .each_ref()
        .map(|node| format!("localhost:{}", node.addresses().peer.port()));
    for node in &mut nodes {
        node.set_join_addresses(&join.join(","));
        node.run_with_settings("snapshot restore", &[SNAPSHOT])
            .expecting(0);
        node.start();
        node.wait_answering();
    }
    for node in &nodes[1..] {
        let said = wait_readiness(node, 503);
        assert!(said.contains("Restore on one node only"), "{said}");
    }
    readiness(&nodes[0]).expecting(200);

    for node in &mut nodes[1..] {
        node.kill();
        std::fs::remove_dir_all(node.data_dir()).expect("its data directory");
    }
    nodes[1..].iter_mut().for_each(Node::start);
    nodes.iter_mut().for_each(Node::wait_healthy);
    eventually(DEADLINE, "one cluster without a warning", || {
        let status = nodes[0].admin().status()?;
        let is_one = status["members"][2].is_object() && !status["warnings"].to_string().contains("restored");
        is_one.then_some(()).ok_or(status.to_string())
    });
}
