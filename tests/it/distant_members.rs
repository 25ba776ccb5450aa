//! Members that are far apart, and learners that are too far away for a vote.

use serde_json::json;
use troop_tests::{
    cluster::{Cluster, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
};

fn wait_logged(node: &Node, words: &str) {
    eventually(DEADLINE, &format!("{} logs {words:?}", node.name()), || {
        let log = node.log();
        log.contains(words).then_some(()).ok_or(log)
    });
}

/// The write and a linearizable read of it at every node.
fn check_writes_and_reads(cluster: &Cluster, nodes: &[usize], name: &str) {
    for n in nodes {
        cluster.wait_writable(*n, &format!("{name}-{n}"));
    }
    for n in nodes {
        let path = format!("/services/{name}-{}", nodes[nodes.len() - 1]);
        cluster.node(*n).admin().get(&path).expecting(200);
    }
}

#[test]
fn two_nodes_that_join_from_160_ms_away_become_voters_and_writes_work() {
    with_cluster(1, |cluster| {
        cluster.put_behind_link(1).delay(160);
        let _links = [(); 2].map(|()| cluster.join_behind_link("voter", 160));
        cluster.wait_voters(1, 3);
        cluster.stay_idle();
        check_writes_and_reads(cluster, &[1, 2, 3], "far");
    });
}

#[test]
fn five_members_that_are_300_ms_apart_work_and_replace_a_leader_that_hangs() {
    with_cluster(1, |cluster| {
        let first = cluster.put_behind_link(1);
        first.delay(300);
        let _links = [(); 4].map(|()| cluster.join_behind_link("voter", 300));
        cluster.wait_voters(1, 5);
        cluster.stay_idle();
        check_writes_and_reads(cluster, &[1, 2, 3, 4, 5], "before");
        let leader = cluster.leader();
        let others = cluster.others(leader);
        cluster.node(leader).pause();
        check_writes_and_reads(cluster, &others, "after");
        cluster.node(leader).resume();
        cluster.make_leader(leader);
    });
}

#[test]
fn a_node_that_cannot_answer_in_time_is_not_promoted_and_is_told_why() {
    // A quarter of the timeout is the limit.
    with_cluster_and(1, &[("raft_election_timeout", "1s")], |cluster| {
        let near = cluster.join("voter");
        let (far, link) = cluster.join_behind_link("voter", 400);
        let reason = "a voter must answer within 250 ms";
        wait_logged(cluster.node(far), reason);
        wait_logged(cluster.node(1), reason);
        eventually(DEADLINE, "the status has the reason", || {
            let status = cluster.node(1).admin().status()?.to_string();
            status.contains(reason).then_some(()).ok_or(status)
        });
        let ids = [near, far].map(|n| cluster.node(n).id().to_string());
        let refused = cluster
            .node(1)
            .run_when_members_respond(&["node", "promote", &ids[0], &ids[1]]);
        assert!(
            refused.code != Some(0) && refused.stderr.contains(reason),
            "{refused:?}"
        );
        cluster.wait_voters(1, 1);
        let service = json!({"host": "a.test"});
        cluster
            .node(1)
            .admin()
            .put("/services/alone", &service)
            .expecting(200);

        link.delay(0);
        cluster.wait_voters(1, 3);
    });
}

#[test]
fn a_node_that_cannot_call_a_voter_is_not_promoted() {
    with_cluster(3, |cluster| {
        let link = cluster.put_behind_link(2);
        cluster.make_leader(1);
        let cut = cluster.join("voter");
        link.cut_from(&[cluster.node(cut).pid()]);
        let [cut_id, voter_id] = [cut, 2].map(|n| cluster.node(n).id());
        wait_logged(
            cluster.node(cut),
            &format!("node {cut_id} cannot call node {voter_id}"),
        );
        let other = cluster.join("voter");
        cluster.node_mut(other).wait_healthy();
        let ids = [cut, other].map(|n| cluster.node(n).id().to_string());
        let refused = cluster
            .node(1)
            .run_when_members_respond(&["node", "promote", &ids[0], &ids[1]]);
        assert!(refused.stderr.contains("cannot call node"), "{refused:?}");
        cluster.wait_voters(1, 3);

        link.cut_from(&[]);
        cluster.wait_voters(1, 5);
    });
}
