//! Certificates of the nodes are renewed, and their authority is replaced, while the cluster works.

use serde_json::{Value, json};
use std::{fs, time::Duration};
use troop_tests::{
    cluster::{Cluster, token, with_cluster},
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
    node::Node,
    origin::Origin,
    relay,
};

fn identity(node: &Node) -> Value {
    let text = fs::read(node.data_dir().join("identity/node.json")).expect("an identity");
    serde_json::from_slice(&text).expect("it is JSON")
}

fn certificates(node: &Node) -> Value {
    let listed = node.run_command(&["cert", "list", "--output", "json"]);
    listed.expecting(0).json()
}

fn term(node: &Node) -> Value {
    node.admin().status().expect("a status")["term"].clone()
}

/// Writes at every node, and each write must be served by all others.
#[track_caller]
fn check_writes(cluster: &Cluster, round: &str) {
    for n in cluster.numbers() {
        let service = json!({"name": format!("{round}-{n}"), "host": "a.test"});
        let written = cluster.node(n).admin().post("/services?wait=all", &service);
        assert_eq!(written.expecting(201).required_header("X-Troop-Wait"), "complete");
    }
}

/// Runs a step of which a leader must not notice anything. On a busy machine, nodes elect another leader by themselves
/// now and then; then it is run again.
#[track_caller]
fn without_an_election(cluster: &mut Cluster, mut step: impl FnMut(&Cluster, usize, usize)) {
    const ROUNDS_MAX: usize = 5;
    for round in 1..=ROUNDS_MAX {
        let leader = cluster.leader();
        let before = term(cluster.node(leader));
        step(cluster, leader, round);
        if term(cluster.node(leader)) == before {
            return;
        }
    }
    panic!("a leader was elected in each of {ROUNDS_MAX} rounds");
}

fn renew_certificates(cluster: &Cluster, leader: usize, round: usize) {
    let old: Vec<Value> = cluster
        .numbers()
        .iter()
        .map(|n| identity(cluster.node(*n)))
        .collect();
    let one = cluster.others(leader)[0];
    let id = cluster.node(one).id().to_string();
    cluster
        .node(leader)
        .run_command(&["cert", "renew", &id])
        .expecting(0);
    assert_ne!(identity(cluster.node(one))["key"], old[one - 1]["key"]);
    assert_eq!(
        identity(cluster.node(leader))["certificate"],
        old[leader - 1]["certificate"]
    );
    cluster.node(one).run_command(&["cert", "renew"]).expecting(0);
    for n in cluster.numbers() {
        let new = identity(cluster.node(n));
        assert_ne!(new["certificate"], old[n - 1]["certificate"], "node {n}");
        assert_eq!(new["ca"], old[n - 1]["ca"], "node {n}");
    }
    check_writes(cluster, &format!("renewed-{round}"));
}

#[test]
fn certificates_are_renewed_without_an_election() {
    with_cluster(3, |cluster| {
        without_an_election(cluster, renew_certificates);
        let leader = cluster.leader();
        let listed = certificates(cluster.node(leader));
        assert_eq!(listed["nodes"].as_array().map(Vec::len), Some(3), "{listed}");
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id().to_string();
        let first = identity(cluster.node(edge))["certificate"].clone();
        // At a member and at the edge itself.
        for here in [leader, edge] {
            let before = identity(cluster.node(edge))["certificate"].clone();
            cluster
                .node(here)
                .run_when_members_respond(&["cert", "renew", &id])
                .expecting(0);
            assert_ne!(identity(cluster.node(edge))["certificate"], before);
        }
        assert_ne!(identity(cluster.node(edge))["certificate"], first);
        check_writes(cluster, "renewed-edge");
        let unknown = cluster
            .node(leader)
            .run_command(&["cert", "renew", "4711"])
            .expecting(1);
        assert!(unknown.stderr.contains("there is no node 4711"), "{unknown:?}");
    });
}

#[test]
fn a_member_renews_the_certificate_of_an_edge_over_a_slow_connection() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        cluster.node_mut(edge).stop();
        let slow = relay::delayed(cluster.node(edge).addresses().peer).to_string();
        cluster.node_mut(edge).set("advertise", &slow);
        cluster.node_mut(edge).start();
        eventually(DEADLINE, "the edge reports its slow address", || {
            let listed = cluster.node(1).member(id)?;
            if listed["address"] == *slow {
                Ok(())
            } else {
                Err(listed.to_string())
            }
        });
        let before = identity(cluster.node(edge));
        cluster
            .node(1)
            .run_command(&["cert", "renew", &id.to_string()])
            .expecting(0);
        assert_ne!(identity(cluster.node(edge))["certificate"], before["certificate"]);
    });
}

#[test]
fn the_authority_is_replaced_while_all_nodes_serve() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let old = certificates(cluster.node(1))["authority"]["fingerprint"].clone();
        let old_token = token(cluster.node(1), &json!({}));
        let proxies: Vec<_> = cluster
            .numbers()
            .iter()
            .map(|n| cluster.node(*n).addresses().proxy)
            .collect();
        let load = LoadGenerator::start(&proxies, "/echo", Duration::from_millis(20));
        let rotate = [
            "cert",
            "rotate-authority",
            "--timeout",
            "120s",
            "--output",
            "json",
        ];
        let mut replaced = Value::Null;
        without_an_election(cluster, |cluster, _, round| {
            replaced = cluster.node(2).run_command(&rotate).expecting(0).json();
            check_writes(cluster, &format!("replaced-{round}"));
        });
        for (address, stats) in load.finish() {
            assert_eq!(stats.failed, 0, "{address}: {stats:?}");
        }
        assert_ne!(replaced["authority"]["fingerprint"], old);
        let nodes = replaced["nodes"].as_array().expect("a list");
        assert_eq!(nodes.len(), 4, "{replaced}");
        // A busy node may be late to report.
        eventually(DEADLINE, "all nodes report the new authority", || {
            let listed = certificates(cluster.node(2));
            let nodes = listed["nodes"].as_array().expect("a list");
            let is_current = nodes.iter().all(|node| node["current_authority"] == true);
            is_current.then_some(()).ok_or(listed)
        });
        for n in cluster.numbers() {
            eventually(
                DEADLINE,
                &format!("node {n} trusts only the new authority"),
                || {
                    let trusted = identity(cluster.node(n))["ca"].to_string();
                    match trusted.matches("BEGIN CERTIFICATE").count() {
                        1 => Ok(()),
                        count => Err(count),
                    }
                },
            );
        }

        let mut late = Node::new("late", &[]);
        late.set_join(&cluster.node(1).addresses().peer.to_string(), &old_token);
        let refused = late.start_refused();
        assert!(
            refused.stderr.contains("not the one the join token names"),
            "{refused:?}"
        );
        let joined = cluster.join("learner");
        cluster.node_mut(joined).wait_healthy();

        // Their settings still have the tokens with which they joined.
        for n in [2, 3, edge] {
            assert_eq!(cluster.node_mut(n).stop(), Some(0));
            cluster.node_mut(n).start();
            cluster.node_mut(n).wait_healthy();
        }
        check_writes(cluster, "restarted");
    });
}

#[test]
fn a_replacement_waits_for_a_node_that_is_down_and_continues_under_another_leader() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let (down, here) = (cluster.others(leader)[0], cluster.others(leader)[1]);
        let id = cluster.node(down).id();
        cluster.node_mut(down).kill();
        let rotate = ["cert", "rotate-authority", "--timeout", "3s"];
        let late = cluster.node(leader).run_command(&rotate).expecting(7);
        assert!(
            late.stderr
                .contains(&format!("node {id} (node-{down}) does not respond")),
            "{late:?}"
        );
        let again = cluster
            .node(leader)
            .run_command(&["cert", "rotate-authority"])
            .expecting(1);
        assert!(again.stderr.contains("being replaced already"), "{again:?}");
        cluster
            .node(leader)
            .run_when_members_respond(&["node", "transfer-leader"])
            .expecting(0);
        check_writes_at(cluster.node(here));
        cluster.node_mut(down).start();
        cluster.node_mut(down).wait_healthy();
        eventually(DEADLINE, "the authority is replaced", || {
            let listed = certificates(cluster.node(here));
            let nodes = listed["nodes"].as_array().into_iter().flatten();
            let is_current = nodes.into_iter().all(|node| node["current_authority"] == true);
            if listed["replacement"].is_null() && is_current {
                Ok(())
            } else {
                Err(listed)
            }
        });
        check_writes(cluster, "replaced");
    });
}

#[track_caller]
fn check_writes_at(node: &Node) {
    let service = json!({"name": "meanwhile", "host": "a.test"});
    node.admin().post("/services", &service).expecting(201);
}
