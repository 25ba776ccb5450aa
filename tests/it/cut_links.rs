//! Some nodes cannot reach a member, and others can.

use serde_json::json;
use std::time::Instant;
use troop_tests::{
    cluster::{Cluster, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    link::Link,
    origin::Origin,
};

/// The number of the member that an edge has begun to follow last.
fn source_of(cluster: &Cluster, edge: usize) -> usize {
    let id: u64 = eventually(DEADLINE, "the edge follows a member", || {
        let log = cluster.node(edge).log();
        let line = log.lines().rfind(|line| line.contains("following the cluster"));
        let id = line.and_then(|line| line.split_once("source=")?.1.split(' ').next()?.parse().ok());
        id.ok_or(log)
    });
    let source = (1..=3).find(|n| cluster.node(*n).id() == id);
    source.expect("one of the members")
}

fn links(cluster: &mut Cluster) -> [Link; 3] {
    [1, 2, 3].map(|n| cluster.put_behind_link(n))
}

#[test]
fn an_edge_leaves_a_member_that_is_cut_off_and_the_wait_for_all_nodes_includes_it() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let links = links(cluster);
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("old", origin.address(), "/old");
        let source = source_of(cluster, edge);
        let others: Vec<usize> = (1..=3).filter(|n| *n != source).collect();
        let pids: Vec<u32> = others.iter().map(|n| cluster.node(*n).pid()).collect();
        // A leader opens its connections itself, so it would not notice the cut.
        cluster.make_leader(others[0]);
        links[source - 1].cut_from(&pids);
        let cut_at = Instant::now();
        let deleted = cluster.node(others[0]).admin().delete("/routes/old?wait=all");
        println!("the wait ended {:?} after the cut", cut_at.elapsed());
        let deleted = deleted.expecting(204);
        assert_eq!(deleted.required_header("X-Troop-Wait"), "complete");
        cluster.node(edge).fetch("/old").expecting(404);
        cluster.node(source).fetch("/old").expecting(200);
        links[source - 1].cut_from(&[]);
    });
}

#[test]
fn a_member_that_only_the_leader_cannot_reach_is_not_removed_as_dead() {
    with_cluster_and(3, &[("dead_node_timeout", "10s")], |cluster| {
        let links = links(cluster);
        let [cut, dead] = ["learner"; 2].map(|role| cluster.join(role));
        let link = cluster.put_behind_link(cut);
        let [cut_id, dead_id] = [cut, dead].map(|n| cluster.node(n).id());
        let leader = cluster.leader();
        link.cut_from(&[cluster.node(leader).pid()]);
        links[leader - 1].cut_from(&[cluster.node(cut).pid()]);
        // It is silent for less time, so the other one could have been removed before.
        eventually(DEADLINE, "the member has lost the leader", || {
            let status = cluster.node(cut).admin().status()?;
            status["leader"].is_null().then_some(()).ok_or(status.to_string())
        });
        cluster.exclude(dead);
        cluster.node_mut(dead).kill();
        cluster.wait_removed(leader, dead_id);
        cluster.node(leader).member(cut_id).expect("it is still a member");
        link.cut_from(&[]);
        links[leader - 1].cut_from(&[]);
    });
}

#[test]
fn the_wait_for_all_nodes_is_not_complete_while_an_edge_may_be_changing_its_source() {
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let (id, source) = (cluster.node(edge).id(), source_of(cluster, edge));
        let here = if source == 1 { 2 } else { 1 };
        let admin = cluster.node(here).admin();
        cluster.make_leader(here);
        let wait = |name: &str| {
            let written = admin.post("/consumers?wait=all", &json!({ "username": name }));
            written.expecting(201).required_header("X-Troop-Wait") == "complete"
        };
        let mut names = (0..).map(|n| format!("user-{n}"));
        let mut wait_complete = || {
            let complete = wait(&names.next().expect("a name"));
            complete.then_some(()).ok_or("it is not")
        };
        eventually(DEADLINE, "the edge is waited for", &mut wait_complete);
        let lost_at = Instant::now();
        // It is as slow to find another source as if the next one that it tries were out of reach.
        cluster.node(edge).pause();
        cluster.node_mut(source).kill();
        eventually(DEADLINE, "the edge is given up", &mut wait_complete);
        assert!(lost_at.elapsed().as_secs() >= 9, "after {:?}", lost_at.elapsed());
        let listed = cluster.node(here).member(id).expect("it is listed");
        assert_eq!(listed["connected"], false);
        cluster.node(edge).resume();
    });
}
