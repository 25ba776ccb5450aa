//! Edges that no longer fit their cluster.

use serde_json::json;
use std::{fs, time::Duration};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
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

#[track_caller]
pub fn wait_for_status(node: &Node, path: &str, expected: u16) {
    eventually(DEADLINE, &format!("{path} responds with {expected}"), || {
        let status = node.fetch(path).status;
        (status == expected).then_some(()).ok_or(status)
    });
}

#[test]
fn after_old_disks_are_put_back_an_edge_refuses_a_deleted_key_and_fails_no_request() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        admin.publish("shop", origin.address(), "/shop");
        for (path, body) in [
            ("/plugins", json!({"name": "key-auth"})),
            ("/consumers", json!({"username": "ann"})),
            ("/consumers/ann/key-auth", json!({"key": "k"})),
            ("/consumers/ann/key-auth", json!({"key": "kept"})),
        ] {
            admin.post(path, &body).expecting(201);
        }
        let copy = cluster.node(1).data_dir().with_file_name("copy");
        cluster.node_mut(1).stop();
        copy_directory(&cluster.node(1).data_dir(), &copy);
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        // More changes than follow, so that the revision of the edge goes back.
        for name in ["a", "b", "c", "lost"] {
            admin.publish(name, origin.address(), &format!("/{name}"));
        }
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
        cluster.node(edge).fetch("/lost?apikey=k").expecting(200);
        let proxy = cluster.node(edge).addresses().proxy;
        let load = LoadGenerator::start(&[proxy], "/shop?apikey=kept", Duration::from_millis(10));
        fs::remove_file(&saved).unwrap();

        wait_for_status(cluster.node(edge), "/shop?apikey=k", 401);
        wait_for_status(cluster.node(edge), "/lost?apikey=kept", 404);
        admin.publish("later", origin.address(), "/later");
        wait_for_status(cluster.node(edge), "/later?apikey=kept", 200);
        cluster.node_mut(edge).wait_healthy();
        eventually(DEADLINE, "the edge reports the revision that it serves", || {
            let served = cluster.node(edge).admin().status()?["served_revision"].clone();
            (served == admin.digest()?["revision"])
                .then_some(())
                .ok_or(served.to_string())
        });
        let (_, stats) = load.finish().remove(0);
        assert_eq!(stats.failed, 0, "{stats:?}");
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
