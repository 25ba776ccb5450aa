//! A permanently lost majority: reading without a quorum, and `troop recover`.

use serde_json::json;
use std::fs;
use troop_tests::{cluster::with_cluster, node::Node, origin::Origin};

/// Exit code of a node that was removed from its cluster.
const REMOVED: i32 = 4;

#[test]
fn recover_makes_a_survivor_a_single_node_cluster() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let refused = cluster.node(1).recover().expecting(1);
        assert!(refused.stderr.contains("in use"), "{refused:?}");
        for n in [2, 3] {
            cluster.node_mut(n).kill();
        }
        let survivor = cluster.node_mut(1);
        survivor.kill();
        let recovered = survivor.recover().expecting(0);
        assert!(
            recovered.stdout.contains("2 other members were removed"),
            "{recovered:?}"
        );
        survivor.start();
        survivor.wait_healthy();
        survivor.fetch("/echo").expecting(200);
        survivor.admin().publish("more", origin.address(), "/more");
        cluster.wait_voters(1, 1);

        // A former member learns that it was removed, and exits.
        cluster.exclude(3);
        cluster.node_mut(2).start();
        cluster.wait_left(2);
        for _ in 0..2 {
            let refused = cluster.node_mut(2).start_refused();
            assert_eq!(refused.code, Some(REMOVED), "{refused:?}");
        }

        cluster.join("voter");
        let third = cluster.join("voter");
        cluster.wait_voters(third, 3);
        cluster.node(third).fetch("/more").expecting(200);
    });
}

#[test]
fn recover_is_refused_while_the_cluster_has_a_quorum() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let stopped = cluster.others(leader)[0];
        cluster.node_mut(stopped).stop();
        let refused = cluster.node(stopped).recover().expecting(1);
        assert!(refused.stderr.contains("the cluster is alive"), "{refused:?}");
        cluster.node_mut(stopped).start();
        cluster.node_mut(stopped).wait_healthy();
    });
}

/// It would be a second cluster beside the one that works.
#[test]
fn recover_is_refused_on_a_node_that_was_removed_while_it_was_down() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let removed = cluster.others(leader)[0];
        let id = cluster.node(removed).id();
        cluster.node_mut(removed).kill();
        cluster.node(leader).admin().remove_member(id);
        cluster.exclude(removed);
        for n in cluster.numbers() {
            cluster.wait_voters(n, 2);
        }
        let refused = cluster.node(removed).recover().expecting(1);
        assert!(
            refused.stderr.contains("this node was removed from the cluster"),
            "{refused:?}"
        );
    });
}

#[test]
fn recover_refuses_an_edge_and_names_the_way_to_a_new_cluster() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("edge.snapshot");
    let file = file.to_str().expect("a plain path");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        // The node that acknowledges a change has it.
        let service = json!({"name": "kept", "host": "a.test"});
        let written = cluster.node(edge).admin().post("/services", &service);
        written.expecting(201);
        cluster.node_mut(1).kill();
        cluster.node_mut(edge).kill();
        let refused = cluster.node(edge).recover().expecting(1);
        for words in ["belongs to an edge", "snapshot salvage", "snapshot restore"] {
            assert!(refused.stderr.contains(words), "no {words:?} in {refused:?}");
        }
        let salvaged = cluster.node(edge).run_with_settings("snapshot salvage", &[file]);
        salvaged.expecting(0);
        let mut new = Node::new("new", &[]);
        new.run_with_settings("snapshot restore", &[file]).expecting(0);
        new.start();
        new.wait_healthy();
        new.admin().get("/services/kept").expecting(200);
    });
}

#[test]
fn status_and_export_work_without_a_quorum() {
    with_cluster(3, |cluster| {
        let service = json!({"name": "kept", "host": "a.test"});
        cluster
            .node(1)
            .admin()
            .post("/services?wait=all", &service)
            .expecting(201);
        for n in [2, 3] {
            cluster.node_mut(n).kill();
        }
        let node = cluster.node(1);
        troop_tests::deadline::eventually(
            troop_tests::deadline::DEADLINE,
            "the loss of the quorum is noticed",
            || {
                let status = node.admin().status()?;
                if status["quorum"] == false {
                    Ok(())
                } else {
                    Err(status.to_string())
                }
            },
        );
        let status = node.run_command(&["status"]).expecting(0);
        assert!(status.stdout.contains("without a quorum"), "{status:?}");
        let metrics = node.admin().get("/metrics").text();
        assert!(metrics.contains("\nkong_datastore_reachable 0\n"), "{metrics}");
        troop_tests::deadline::eventually(
            troop_tests::deadline::DEADLINE,
            "the log tells of the outage",
            || {
                let log = node.log();
                if log.contains("no leader with a quorum") {
                    Ok(())
                } else {
                    Err(log)
                }
            },
        );
        let export = node.run_command(&["config", "export"]).expecting(0);
        assert!(export.stdout.contains("name: kept"), "{export:?}");
        assert!(export.stderr.contains("no quorum"), "{export:?}");
        let export = node.run_command(&["config", "export", "--local"]).expecting(0);
        assert!(
            export.stdout.contains("name: kept") && export.stderr.is_empty(),
            "{export:?}"
        );
        let list = node.run_command(&["node", "list", "--local"]).expecting(0);
        assert!(list.stdout.contains("node-3"), "{list:?}");
    });
}

#[test]
fn a_second_node_does_not_vote_until_there_is_a_third() {
    with_cluster(2, |cluster| {
        cluster.wait_voters(1, 1);
        cluster.node_mut(2).kill();
        // With two voters this would stop the cluster.
        let service = json!({"name": "a", "host": "a.test"});
        cluster.node(1).admin().post("/services", &service).expecting(201);
        cluster.node_mut(2).start();
        cluster.join("voter");
        cluster.wait_voters(1, 3);
        let gone = cluster.node(2).id();
        cluster.node(1).admin().remove_member(gone);
        cluster.exclude(2);
        cluster.wait_voters(1, 2);
        let status = cluster.node(1).run_command(&["status"]).expecting(0);
        assert!(status.stdout.contains("there are two voters"), "{status:?}");
    });
}

#[test]
fn recover_refuses_a_directory_without_a_node() {
    let node = Node::new("empty", &[]);
    let refused = node.recover().expecting(1);
    assert!(refused.stderr.contains("holds no node"), "{refused:?}");
    let left = fs::read_dir(node.data_dir()).map_or(0, |entries| entries.flatten().count());
    assert!(left <= 1, "more than a lock file was left");
}
