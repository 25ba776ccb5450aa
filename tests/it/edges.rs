//! Edges: nodes that follow the cluster without being members.

use serde_json::{Value, json};
use std::{
    fs,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, token, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    ports,
    wire::Request,
};

/// Waits until a node lists `id` as an edge that serves what the others serve.
#[track_caller]
pub fn wait_listed(here: &Node, id: u64) -> Value {
    eventually(DEADLINE, &format!("edge {id} is listed and up to date"), || {
        let edge = here.member(id)?;
        if edge["role"] == "edge" && edge["lag"] == 0 && edge["served_revision"].is_u64() {
            Ok(edge)
        } else {
            Err(edge.to_string())
        }
    })
}

#[track_caller]
fn wait_for_status(node: &Node, path: &str, wanted: u16) {
    eventually(DEADLINE, &format!("{path} gives {wanted}"), || {
        match node.fetch(path).status {
            found if found == wanted => Ok(()),
            found => Err(found),
        }
    });
}

#[test]
fn an_edge_serves_a_change_when_the_wait_for_all_nodes_is_over() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster
            .node(1)
            .admin()
            .publish("early", origin.address(), "/early");
        let n = cluster.join("edge");
        cluster.node(n).fetch("/early").expecting(200);
        let id = cluster.node(n).id();
        for here in cluster.numbers() {
            let edge = wait_listed(cluster.node(here), id);
            assert_eq!(edge["name"], format!("node-{n}"));
            assert_eq!(edge["address"], cluster.node(n).addresses().peer.to_string());
        }
        assert_eq!(
            cluster.node(n).admin().status().expect("a status")["role"],
            "edge"
        );
        for round in 0..10 {
            let path = format!("/r{round}");
            let writer = cluster.node(round % 4 + 1).admin();
            writer.publish(&format!("r{round}"), origin.address(), &path);
            cluster.node(n).fetch(&path).expecting(200);
        }
        let deleted = cluster
            .node(2)
            .admin()
            .delete("/routes/r0?wait=all")
            .expecting(204);
        assert_eq!(deleted.required_header("X-Troop-Wait"), "complete");
        let by = deleted.required_header("X-Troop-Served-By");
        assert!(by.split(", ").any(|node| node == id.to_string()), "{by}");
        assert_eq!(by.split(", ").count(), 4);
        cluster.node(n).fetch("/r0").expecting(404);
        // It is no member: the voters are the same, and a quorum does not wait for it.
        cluster.wait_voters(1, 3);
        cluster.node(n).pause();
        let service = json!({"name": "quorum", "host": "a.test"});
        let quorum = cluster.node(1).admin().post("/services?wait=quorum", &service);
        assert_eq!(quorum.expecting(201).required_header("X-Troop-Wait"), "complete");
        cluster.node(n).resume();
    });
}

#[test]
fn an_edge_serves_without_any_member_also_after_its_restart() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        cluster.node(edge).admin().publish("a", origin.address(), "/a");
        cluster.node_mut(1).kill();
        for _ in 0..2 {
            cluster.node(edge).fetch("/a").expecting(200);
            let admin = cluster.node(edge).admin();
            admin.get("/services/a?consistency=local").expecting(200);
            let service = json!({"name": "b", "host": "b.test"});
            let write = Request::new("POST", "/services").json(&service);
            // An edge that has not noticed the loss yet may send the change, and does not know what became of it.
            eventually(DEADLINE, "changes are refused", || {
                match admin.send(&write).status {
                    503 => Ok(()),
                    504 => Err("the outcome is unknown"),
                    other => panic!("status {other}"),
                }
            });
            cluster.node_mut(edge).kill();
            cluster.node_mut(edge).start();
            cluster.node_mut(edge).wait_answering();
        }
        // The only member comes back at another address, which the edge learns from `join`.
        let address = ports::free().to_string();
        cluster.node_mut(1).set("peer_listen", &address);
        cluster.node_mut(1).start();
        cluster.node_mut(edge).kill();
        cluster.node_mut(edge).set_join_addresses(&address);
        cluster.node_mut(edge).start();
        cluster.node_mut(edge).wait_healthy();
        cluster.node(1).admin().publish("c", origin.address(), "/c");
        cluster.node(edge).fetch("/c").expecting(200);
    });
}

/// More than a member admits at a time.
#[test]
fn edges_that_start_at_once_join_with_one_token() {
    const COUNT: usize = 12;
    let _permits = ProcessPermits::take(COUNT);
    let host = Node::single(&[]);
    let token = token(&host, &json!({"role": "edge", "uses": COUNT}));
    let mut edges: Vec<Node> = (0..COUNT).map(|n| Node::new(&format!("edge-{n}"), &[])).collect();
    for edge in &mut edges {
        edge.set_join(&host.addresses().peer.to_string(), &token);
        edge.start();
    }
    for edge in &mut edges {
        edge.wait_healthy();
        wait_listed(&host, edge.id());
    }
}

#[test]
fn an_edge_behind_the_purged_log_gets_a_snapshot() {
    let origin = Origin::start("origin");
    let settings = [("raft_snapshot_every", "50"), ("raft_log_keep", "10")];
    with_cluster_and(1, &settings, |cluster| {
        let edge = cluster.join("edge");
        cluster
            .node(1)
            .admin()
            .publish("first", origin.address(), "/first");
        cluster.node_mut(edge).kill();
        let state = |cluster: &Cluster| {
            fs::read_to_string(cluster.node(edge).data_dir().join("STATE")).expect("the state pointer")
        };
        let before = state(cluster);
        let admin = cluster.node(1).admin();
        for i in 0..150 {
            let service = json!({"name": format!("s{i}"), "host": "s.test"});
            admin.post("/services", &service).expecting(201);
        }
        admin.delete("/services/s0").expecting(204);
        admin.publish("last", origin.address(), "/last");
        cluster.node_mut(edge).start();
        cluster.node_mut(edge).wait_healthy();
        let admin = cluster.node(edge).admin();
        admin.get("/services/s1").expecting(200);
        admin.get("/services/s0").expecting(404);
        assert_ne!(
            state(cluster),
            before,
            "it caught up from the log, not by snapshot"
        );
        wait_for_status(cluster.node(edge), "/last", 200);
        cluster.node(edge).fetch("/first").expecting(200);
        // A new edge needs a snapshot too, and the log goes on after it.
        let new = cluster.join("edge");
        cluster.node(new).fetch("/last").expecting(200);
        cluster.node(1).admin().publish("more", origin.address(), "/more");
        cluster.node(new).fetch("/more").expecting(200);
    });
}

#[test]
fn changes_and_reads_at_an_edge_are_those_of_a_member() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        for round in 0..15 {
            let (name, path) = (format!("s{round}"), format!("/s{round}"));
            let admin = cluster.node(edge).admin();
            let service = json!({"name": name, "url": format!("http://{}", origin.address())});
            admin.post("/services", &service).expecting(201);
            let route = json!({"name": name, "paths": [path]});
            admin
                .post(&format!("/services/{name}/routes"), &route)
                .expecting(201);
            // The node that acknowledges a change serves it.
            cluster.node(edge).fetch(&path).expecting(200);
            // A plain read sees what was acknowledged elsewhere.
            let member = cluster.node(round % 3 + 1).admin();
            member.delete(&format!("/routes/{name}")).expecting(204);
            admin.get(&format!("/routes/{name}")).expecting(404);
            let taken = admin.post("/services", &service).expecting(409);
            assert!(taken.text().contains("UNIQUE"), "{}", taken.text());
        }
        // A new leader changes nothing for the edge.
        let leader = cluster.leader();
        cluster.node_mut(leader).kill();
        let service = json!({"name": "after", "host": "a.test"});
        let written = cluster.node(edge).admin().post("/services", &service);
        written.expecting(201);
    });
}

#[test]
fn a_removed_edge_exits_and_does_not_start_again() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        wait_listed(cluster.node(1), id);
        let removed = cluster.node(1).run_command(&["node", "remove", &id.to_string()]);
        removed.expecting(0);
        cluster.wait_left(edge);
        cluster.wait_removed(1, id);
        let refused = cluster.node_mut(edge).start_refused();
        assert!(
            refused.stderr.contains("was removed from its cluster"),
            "{refused:?}"
        );
    });
}

#[test]
fn an_edge_follows_another_edge_and_a_member_when_that_one_is_lost() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let relay = cluster.join("edge");
        let relay_id = cluster.node(relay).id();
        let token = troop_tests::cluster::token(cluster.node(1), &json!({"role": "edge"}));
        let mut below = Node::new("below", &[]);
        below.set_join(&cluster.node(relay).addresses().peer.to_string(), &token);
        below.start();
        below.wait_healthy();
        let followed = format!("source={relay_id}");
        eventually(DEADLINE, "it follows the edge", || {
            let log = below.log();
            if log.contains(&followed) { Ok(()) } else { Err(log) }
        });
        wait_listed(cluster.node(1), below.id());
        for round in 0..5 {
            let path = format!("/r{round}");
            cluster
                .node(1)
                .admin()
                .publish(&format!("r{round}"), origin.address(), &path);
            below.fetch(&path).expecting(200);
        }
        cluster.node_mut(relay).kill();
        eventually(DEADLINE, "it follows the member", || {
            let log = below.log();
            if log.contains("source=1 ") {
                Ok(())
            } else {
                Err(log)
            }
        });
        cluster.node(1).admin().publish("late", origin.address(), "/late");
        wait_for_status(&below, "/late", 200);
    });
}

/// As behind a load balancer or address translation.
#[test]
fn an_edge_follows_a_member_that_it_reaches_only_at_the_address_in_join() {
    let origin = Origin::start("origin");
    let nowhere = ports::free().to_string();
    let host = Node::single(&[("advertise", &nowhere)]);
    let token = token(&host, &json!({"role": "edge"}));
    let mut edge = Node::new("edge", &[]);
    edge.set_join(&host.addresses().peer.to_string(), &token);
    edge.start();
    edge.wait_answering();
    wait_listed(&host, edge.id());
    host.admin().publish("a", origin.address(), "/a");
    edge.fetch("/a").expecting(200);
    edge.run_command(&["health", "ready", "--wait"]).expecting(0);
    // It sends changes to the address that the leader advertises.
    let refused = edge.run_command(&["health", "writable"]).expecting(1);
    assert!(
        refused.stderr.contains("cannot send changes to the leader"),
        "{refused:?}"
    );
}

#[test]
fn the_revision_that_an_edge_serves_never_goes_back() {
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(edge).admin();
        let (mut last, seen) = (0, AtomicU64::new(0));
        let watch = || {
            let Ok(response) = admin.try_send(&Request::get("/troop/status?consistency=local")) else {
                // It is down.
                thread::sleep(Duration::from_millis(20));
                return;
            };
            let served = response.json()["served_revision"].as_u64().expect("a revision");
            assert!(served >= last, "it served {last}, and now {served}");
            seen.fetch_add(u64::from(served > last), Ordering::Relaxed);
            last = served;
        };
        while_repeating([watch], || {
            let mut written = 0;
            for round in 0..4 {
                let stopped = match round {
                    // The edge itself, and members, one of which it follows.
                    0 | 2 => edge,
                    _ => round,
                };
                let before = seen.load(Ordering::Relaxed);
                eventually(DEADLINE, "the edge serves more revisions", || {
                    let service = json!({"name": format!("s{written}"), "host": "s.test"});
                    cluster.node(2).admin().post("/services", &service).expecting(201);
                    written += 1;
                    match seen.load(Ordering::Relaxed) - before {
                        more if more > 10 => Ok(()),
                        more => Err(format!("{more} of {written}")),
                    }
                });
                cluster.node_mut(stopped).kill();
                cluster.node_mut(stopped).start();
                cluster.node_mut(stopped).wait_healthy();
            }
        });
    });
}

#[test]
fn an_edge_and_the_members_share_rate_limits() {
    const LIMIT: usize = 40;
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        let config = json!({"year": LIMIT, "limit_by": "service", "policy": "cluster"});
        for name in ["member-first", "edge-first"] {
            admin.publish(name, origin.address(), &format!("/{name}"));
            let plugin = json!({"name": "rate-limiting", "config": config});
            let path = format!("/services/{name}/plugins?wait=all");
            admin.post(&path, &plugin).expecting(201);
        }
        for (first, then, path) in [(1, edge, "/member-first"), (edge, 1, "/edge-first")] {
            let admitted = (0..LIMIT + 5).filter(|_| cluster.node(first).fetch(path).status == 200);
            assert_eq!(admitted.count(), LIMIT, "{path}");
            // A few requests can pass before the counts have arrived.
            wait_for_status(cluster.node(then), path, 429);
        }
    });
}

#[test]
fn an_edge_reports_the_health_of_targets_and_applies_broadcasts() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        let checks = json!({"passive": {"unhealthy": {"http_failures": 5}}});
        let upstream = json!({"name": "u", "healthchecks": checks});
        admin.post("/upstreams", &upstream).expecting(201);
        let target = json!({"target": origin.address().to_string()});
        admin
            .post("/upstreams/u/targets?wait=all", &target)
            .expecting(201);
        let health = |cluster: &Cluster| {
            let health = cluster
                .node(edge)
                .admin()
                .get("/upstreams/u/health")
                .expecting(200);
            health.json()["data"][0]["health"].clone()
        };
        eventually(DEADLINE, "the target is healthy", || match health(cluster) {
            found if found == "HEALTHY" => Ok(()),
            found => Err(found),
        });
        let target = format!("/upstreams/u/targets/{}/unhealthy", origin.address());
        admin.put(&target, &json!({})).expecting(204);
        eventually(DEADLINE, "the edge has the override", || match health(cluster) {
            found if found == "UNHEALTHY" => Ok(()),
            found => Err(found),
        });
    });
}

#[test]
fn a_role_that_the_data_directory_does_not_have_is_refused_with_advice() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        for (n, role) in [(1, "edge"), (edge, "voter")] {
            let node = cluster.node_mut(n);
            node.kill();
            node.set("role", role);
            if n == 1 {
                node.set("join", "127.0.0.1:1");
            }
            let refused = node.start_refused();
            assert!(refused.stderr.contains("troop node remove"), "{refused:?}");
            node.set("role", "");
            node.set("join", "");
        }
    });
}
