//! Nodes whose data directory was lost or copied.

use serde_json::json;
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::{Node, copy_directory},
    wire::Request,
};

#[test]
fn the_first_node_without_its_directory_creates_a_new_cluster_and_is_not_ready() {
    with_cluster(3, |cluster| {
        let old = cluster.node(1).id();
        let lost = cluster.node_mut(1);
        lost.kill();
        fs::remove_dir_all(lost.data_dir()).expect("the data directory");
        lost.start();
        lost.wait_answering();
        assert!(lost.log().contains("A NEW CLUSTER WAS CREATED"), "{}", lost.log());
        let status = Admin::at(lost.addresses().status);
        let reason = eventually(DEADLINE, "it is not ready", || {
            let response = status
                .try_send(&Request::get("/status/ready"))
                .map_err(|error| error.to_string())?;
            if response.status == 503 {
                Ok(response.text())
            } else {
                Err(response.text())
            }
        });
        assert!(reason.contains("--join"), "{reason}");
        lost.run_command(&["health", "ready"]).expecting(5);
        lost.kill();
        fs::remove_dir_all(lost.data_dir()).expect("the data directory");
        // The solution that the message suggests.
        let here = cluster.others(1)[0];
        cluster.rejoin(1);
        cluster.wait_removed(here, old);
        cluster.wait_voters(here, 3);
    });
}

#[test]
fn an_empty_directory_with_join_set_creates_no_cluster() {
    let mut node = Node::new("lost", &[]);
    node.set_join_addresses("127.0.0.1:1");
    let refused = node.start_refused();
    assert_eq!(refused.code, Some(2), "{refused:?}");
    for words in [
        "is empty and join is set",
        "troop token create",
        "leave out --join",
    ] {
        assert!(
            refused.stderr.contains(words),
            "no {words:?} in {}",
            refused.stderr
        );
    }
}

#[test]
fn a_member_that_lost_its_directory_replaces_its_old_membership() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let lost = cluster.others(leader)[0];
        let old = cluster.node(lost).id();
        cluster.node_mut(lost).kill();
        fs::remove_dir_all(cluster.node(lost).data_dir()).expect("the data directory");
        cluster.rejoin(lost);
        cluster.wait_removed(leader, old);
        for n in cluster.numbers() {
            cluster.wait_voters(n, 3);
        }
        assert_ne!(cluster.node(lost).id(), old);
    });
}

#[test]
fn a_node_with_a_copied_directory_stops_and_names_both_addresses() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let copied = cluster.others(leader)[0];
        cluster.node_mut(copied).stop();
        let directory = TempDir::with_prefix("troop-copy-").expect("a temporary directory");
        copy_directory(&cluster.node(copied).data_dir(), &directory.path().join("data"));
        cluster.node_mut(copied).start();
        cluster.node_mut(copied).wait_healthy();

        let mut copy = Node::new("copy", &[]);
        copy.set_data_dir(&directory.path().join("data"));
        copy.start();
        assert_eq!(copy.wait_exit(), Some(1), "{}", copy.log());
        let (original, address) = (cluster.node(copied).addresses().peer, copy.addresses().peer);
        for words in [
            "copy of its data directory",
            &original.to_string(),
            &address.to_string(),
        ] {
            assert!(copy.log().contains(words), "no {words} in {}", copy.log());
        }
        // The warning is that of the original, which may be late to report.
        eventually(DEADLINE, "the status names the copy", || {
            let status = cluster.node(leader).admin().status()?;
            if status["warnings"].to_string().contains(&address.to_string()) {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
        for n in cluster.numbers() {
            let service = json!({"name": format!("after-{n}"), "host": "a.test"});
            cluster.node(n).admin().post("/services", &service).expecting(201);
        }
    });
}

#[test]
fn a_node_takes_its_address_back_from_a_copy_that_could_not_reach_it() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let copied = cluster.others(leader)[0];
        cluster.node_mut(copied).stop();
        let directory = TempDir::with_prefix("troop-copy-").expect("a temporary directory");
        copy_directory(&cluster.node(copied).data_dir(), &directory.path().join("data"));
        cluster.node_mut(copied).start();
        cluster.node_mut(copied).wait_healthy();

        let id = cluster.node(copied).id();
        cluster.node(copied).pause();
        let mut copy = Node::new("copy", &[]);
        copy.set_data_dir(&directory.path().join("data"));
        copy.start();
        copy.wait_healthy();
        wait_listed_at(cluster.node(leader), id, &copy);
        copy.kill();
        cluster.node(copied).resume();
        wait_listed_at(cluster.node(leader), id, cluster.node(copied));
        // Running members learn an address from its node directly, but a new member reads it from the Raft membership.
        let new = cluster.join("learner");
        wait_listed_at(cluster.node(new), id, cluster.node(copied));
    });
}

#[track_caller]
fn wait_listed_at(viewer: &Node, id: u64, process: &Node) {
    let address = process.addresses().peer.to_string();
    eventually(DEADLINE, "the member has the address of the process", || {
        let member = viewer.member(id)?;
        (member["address"] == address)
            .then_some(())
            .ok_or(member.to_string())
    });
}
