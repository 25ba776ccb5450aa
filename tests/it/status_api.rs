//! What monitoring sees of a node: the status API, the cluster status, and the event stream.

use serde_json::{Value, json};
use std::time::{Duration, Instant};
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    wire::{Connection, Request},
};

#[test]
fn the_status_api_reports_and_is_read_only() {
    let node = Node::single(&[]);
    let status = Admin::at(node.addresses().status);
    eventually(DEADLINE, "the node is ready for traffic", || {
        let response = status.get("/status/ready");
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    let document = status.get("/status").expecting(200).json();
    assert_eq!(document["database"], json!({"reachable": true}));
    for counter in ["connections_active", "connections_accepted", "total_requests"] {
        assert!(document["server"][counter].is_u64(), "{counter} in {document}");
    }
    let metrics = status.get("/metrics").expecting(200).text();
    for name in [
        "troop_applied_revision",
        "troop_served_revision",
        "troop_requests_total",
    ] {
        assert!(
            metrics.lines().any(|line| line.starts_with(name)),
            "{name} in {metrics}"
        );
    }
    status
        .post("/services", &json!({"name": "a", "host": "a.test"}))
        .expecting(404);
    status.post("/troop/stop", &json!({})).expecting(404);
    node.admin().get("/services/a").expecting(404);
}

#[test]
fn the_status_api_checks_the_admin_token_of_a_drain_and_audits_it() {
    let node = Node::single(&[("audit_log", "on")]);
    let (admin, status) = (node.admin(), Admin::at(node.addresses().status));
    admin
        .put("/troop/admin-roles/team", &json!({"tags": ["team"]}))
        .expecting(200);
    for (role, expected) in [("team", 403), ("admin", 204)] {
        let created = admin.post("/troop/admin-tokens", &json!({"name": role, "role": role}));
        let created = created.expecting(201).json();
        let drain = Request::new("POST", "/status/ready?status=draining")
            .header("Kong-Admin-Token", created["token"].as_str().expect("a token"));
        status.send(&drain).expecting(expected);
    }
    status.get("/status/ready").expecting(503);
    let audit = admin.get("/troop/audit").text();
    assert!(audit.contains("/status/ready"), "{audit}");
}

#[test]
fn status_reports_silent_members_without_waiting_for_them() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let others = cluster.others(leader);
        let (dead, paused) = (others[0], others[1]);
        let ids = [cluster.node(dead).id(), cluster.node(paused).id()];
        cluster.node_mut(dead).kill();
        cluster.node(paused).pause();
        // A paused process may still answer a request that it had received.
        eventually(DEADLINE, "both members are reported as silent", || {
            let started = Instant::now();
            let status = cluster.node(leader).admin().status()?;
            let took = started.elapsed();
            let members = status["members"].as_array().into_iter().flatten();
            let silent: Vec<&Value> = members
                .filter(|member| member["served_revision"].is_null())
                .collect();
            if took < Duration::from_secs(5)
                && silent.len() == 2
                && silent
                    .iter()
                    .all(|member| ids.contains(&member["id"].as_u64().unwrap_or_default()))
            {
                Ok(())
            } else {
                Err(format!("{status} after {took:?}"))
            }
        });
        cluster.node(paused).resume();
    });
}

#[test]
fn the_root_has_the_fields_that_kong_tools_read() {
    let node = Node::single(&[]);
    let root = node.admin().get("/").expecting(200).json();
    assert_eq!(
        (&root["version"], &root["edition"]),
        (&json!("3.9.1"), &json!("community"))
    );
    assert_eq!(root["configuration"]["database"], "postgres");
    assert_eq!(root["configuration"]["router_flavor"], "traditional_compatible");
    assert!(
        root["node_id"].is_string() && root["hostname"].is_string() && root["pids"]["master"].is_u64(),
        "{root}"
    );
}

#[test]
fn every_node_sends_the_same_events_in_the_same_order() {
    with_cluster(3, |cluster| {
        let mut last = 0;
        for round in 0..12 {
            let admin = cluster.node(round % 3 + 1).admin();
            let name = format!("s{round}");
            admin
                .post("/services", &json!({"name": name, "host": "a.test"}))
                .expecting(201);
            let changed = json!({"port": 81});
            last = admin
                .patch(&format!("/services/{name}?wait=all"), &changed)
                .expecting(200)
                .revision();
        }
        let histories: Vec<Vec<Value>> = (1..=3).map(|n| history(cluster.node(n).admin(), last)).collect();
        assert_eq!(histories[0], histories[1]);
        assert_eq!(histories[0], histories[2]);
        let operations: Vec<&Value> = histories[0].iter().map(|event| &event["operation"]).collect();
        assert_eq!(operations, ["create", "update"].repeat(12));
        let order: Vec<_> = histories[0]
            .iter()
            .map(|event| event["revision"].as_u64())
            .collect();
        assert!(order.is_sorted_by(|before, after| before < after), "{order:?}");
    });
}

/// The events of services up to a revision.
fn history(admin: Admin, last: u64) -> Vec<Value> {
    let mut stream = Connection::open(admin.address()).expect("the Admin API listens");
    stream
        .send(&Request::get("/events?since=0"))
        .expect("the request is sent");
    assert_eq!(stream.receive_head().expect("a response").status, 200);
    let mut text = String::new();
    while !text.contains(&format!("id: {last}\n")) {
        let chunk = stream
            .next_chunk()
            .expect("the stream continues")
            .expect("the stream continues");
        text.push_str(&String::from_utf8_lossy(&chunk));
    }
    let documents = text.lines().filter_map(|line| line.strip_prefix("data: "));
    let events = documents.filter_map(|document| serde_json::from_str::<Value>(document).ok());
    events.filter(|event| event["schema"] == "services").collect()
}
