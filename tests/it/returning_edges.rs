//! Edges that no longer fit their cluster.

use serde_json::json;
use std::fs;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::{Node, copy_directory},
    origin::Origin,
};

#[track_caller]
fn wait_for_reason(node: &Node, text: &str) {
    eventually(DEADLINE, &format!("{} says {text}", node.name()), || {
        let reasons = node.admin().status()?["verdict"]["reasons"].to_string();
        reasons.contains(text).then_some(()).ok_or(reasons)
    });
}

#[test]
fn after_old_disks_are_put_back_an_edge_saves_its_state_and_refuses_a_deleted_key() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        admin.publish("shop", origin.address(), "/shop");
        for (path, body) in [
            ("/plugins", json!({"name": "key-auth"})),
            ("/consumers", json!({"username": "ann"})),
            ("/consumers/ann/key-auth", json!({"key": "k"})),
        ] {
            admin.post(path, &body).expecting(201);
        }
        let copy = cluster.node(1).data_dir().with_file_name("copy");
        cluster.node_mut(1).stop();
        copy_directory(&cluster.node(1).data_dir(), &copy);
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        admin
            .post("/consumers", &json!({"username": "lost"}))
            .expecting(201);
        cluster.wait_same_state();
        cluster.node_mut(edge).stop();
        cluster.node_mut(1).stop();
        cluster.node_mut(1).set_data_dir(&copy);
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        admin.delete("/consumers/ann/key-auth/k").expecting(204);

        // Without a place for its state, it gives up nothing.
        let saved = cluster.node(edge).data_dir().join("diverged");
        fs::write(&saved, "").unwrap();
        cluster.node_mut(edge).start();
        wait_for_reason(cluster.node(edge), "cannot replace its state");
        wait_for_reason(cluster.node(1), "edge_diverged");
        fs::remove_file(&saved).unwrap();

        cluster.wait_same_state();
        cluster.node_mut(edge).wait_healthy();
        cluster.node(edge).fetch("/shop?apikey=k").expecting(401);
        let file = fs::read_dir(&saved).unwrap().next().unwrap().unwrap().file_name();
        for n in [1, edge] {
            wait_for_reason(cluster.node(n), file.to_str().unwrap());
        }
    });
}

#[test]
fn an_edge_that_missed_a_rotation_of_the_ca_and_the_member_both_name_it() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        let id = cluster.node(edge).id();
        cluster.node_mut(edge).kill();
        cluster.exclude(edge);
        cluster.node(1).admin().remove_member(id);
        cluster
            .node(1)
            .run_command(&["cert", "rotate-authority", "--timeout", "120s"])
            .expecting(0);
        cluster.node_mut(edge).start();
        for n in [1, edge] {
            wait_for_reason(cluster.node(n), "rotation of the CA");
        }
        wait_for_reason(cluster.node(edge), "node-1 responds, but");
        cluster.node_mut(edge).kill();
    });
}
