//! The removal of nodes that do not respond for `dead_node_timeout`.

use crate::{
    edges::wait_listed,
    verdict::{probe, wait_named},
};
use serde_json::json;
use troop_tests::{
    cluster::{Cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    origin::Origin,
};

/// A voter that does not lead.
fn follower(cluster: &mut Cluster) -> usize {
    let leader = cluster.leader();
    let id = |n: usize| cluster.node(n).id();
    let voters = cluster.others(leader).into_iter().filter(|n| {
        let member = cluster.node(leader).member(id(*n));
        member.is_ok_and(|member| member["role"] == "voter")
    });
    voters.into_iter().next().expect("a voter follows")
}

#[test]
fn a_dead_voter_is_replaced_by_a_waiting_learner_and_the_last_three_voters_stay() {
    with_cluster_and(3, &[("dead_node_timeout", "10s")], |cluster| {
        let waiting = cluster.join("voter");
        let waiting_id = cluster.node(waiting).id();
        let dead = follower(cluster);
        let dead_id = cluster.node(dead).id();
        cluster.node_mut(dead).kill();
        let here = cluster.leader();
        cluster.wait_removed(here, dead_id);
        cluster.wait_voters(here, 3);
        eventually(DEADLINE, "the learner votes", || {
            let member = cluster.node(here).member(waiting_id)?;
            if member["role"] == "voter" {
                Ok(())
            } else {
                Err(member.to_string())
            }
        });
        cluster.node_mut(dead).start();
        cluster.wait_left(dead);

        let learner = cluster.join("learner");
        let learner_id = cluster.node(learner).id();
        let away = follower(cluster);
        let away_id = cluster.node(away).id();
        cluster.node_mut(away).kill();
        // It is dead later than the voter, so the voter could have been removed before.
        cluster.exclude(learner);
        cluster.node_mut(learner).kill();
        let here = cluster.leader();
        cluster.wait_removed(here, learner_id);
        let member = cluster.node(here).member(away_id).expect("it is still a member");
        assert_eq!(member["role"], "voter");
        cluster.node_mut(away).start();
        cluster.node_mut(away).wait_healthy();
    });
}

#[test]
fn an_edge_that_was_cut_off_for_too_long_serves_and_is_listed_again() {
    let origin = Origin::start("origin");
    with_cluster_and(1, &[("dead_node_timeout", "10s")], |cluster| {
        let [edge, unwanted] = ["edge"; 2].map(|role| cluster.join(role));
        let ids = [edge, unwanted].map(|n| cluster.node(n).id());
        // Twice: the record of an edge that has returned is another one.
        for (name, away) in [("first", vec![edge]), ("second", vec![edge, unwanted])] {
            away.iter().for_each(|n| cluster.node(*n).pause());
            for id in &ids[..away.len()] {
                cluster.wait_removed(1, *id);
            }
            cluster.node(edge).resume();
            eventually(DEADLINE, "the edge is listed again", || {
                assert!(cluster.node_mut(edge).is_running(), "the edge has ended");
                cluster.node(1).member(ids[0])
            });
            // A write waits only for edges that follow a member.
            wait_listed(cluster.node(1), ids[0]);
            let path = format!("/{name}");
            cluster.node(1).admin().publish(name, origin.address(), &path);
            cluster.node(edge).fetch(&path).expecting(200);
        }
        // An operator can still keep one out.
        let path = format!("/troop/nodes/{}", ids[1]);
        cluster.node(1).admin().delete(&path).expecting(204);
        cluster.node(unwanted).resume();
        cluster.wait_left(unwanted);
    });
}

#[test]
fn the_status_names_a_dead_voter_and_what_the_cluster_still_tolerates() {
    with_cluster_and(3, &[], |cluster| {
        cluster.node_mut(3).kill();
        let said = cluster.node(1).run_command(&["status"]).expecting(0).stdout;
        assert!(said.contains("warning: node-3 does not respond. "), "{said}");
        let alone = cluster.node(1).run_command(&["status", "--local"]).expecting(0);
        assert!(!alone.stdout.contains("not respond"), "{alone:?}");
    });
}

#[test]
fn an_edge_without_any_member_says_how_to_save_the_configuration() {
    with_cluster_and(1, &[], |cluster| {
        let edge = cluster.join("edge");
        cluster.node_mut(1).kill();
        let said = eventually(DEADLINE, "the edge tells of the outage", || {
            let log = cluster.node(edge).log();
            let line = log.lines().find(|line| line.contains("no leader with a quorum"));
            line.map(str::to_owned).ok_or(log)
        });
        assert!(said.contains("troop snapshot salvage"), "{said}");
    });
}

#[test]
fn a_member_that_was_cut_off_for_too_long_goes_on_serving_and_says_what_to_do() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &[("dead_node_timeout", "10s")], |cluster| {
        let voter = follower(cluster);
        // It takes the vote.
        cluster.join("voter");
        let away = [voter, cluster.join("learner")];
        let here = cluster.leader();
        cluster.node(here).admin().publish("a", origin.address(), "/a");
        let ids = away.map(|n| cluster.node(n).id());
        for n in away {
            cluster.node(n).pause();
            cluster.exclude(n);
        }
        ids.iter().for_each(|id| cluster.wait_removed(here, *id));
        for (n, id) in away.into_iter().zip(ids) {
            cluster.node(n).resume();
            eventually(DEADLINE, "it learns of its removal", || {
                assert!(cluster.node_mut(n).is_running(), "the node has ended");
                let log = cluster.node(n).log();
                let knows = log.contains("did not respond for dead_node_timeout; the proxy serves");
                knows.then_some(()).ok_or(log)
            });
            let node = cluster.node(n);
            wait_named(node, "removed", Some(id));
            assert_eq!(
                ["live", "ready", "writable"].map(|check| probe(node, check)),
                [200, 200, 503]
            );
            node.fetch("/a").expecting(200);
            node.admin()
                .post("/consumers", &json!({"username": "ann"}))
                .expecting(503);
        }
    });
}
