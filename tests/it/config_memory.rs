//! Configurations that do not fit into `memory_limit`.

use serde_json::{Value, json};
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    response::Response,
};

/// Changes may fill 51 MiB of it, and a node loads 102 MiB.
const LIMIT: &str = "128m";

/// It compiles to about this many MiB.
fn route(name: &str, mib: usize) -> Value {
    let paths: Vec<_> = (0..mib)
        .map(|n| format!("~/{name}/{n}/[^/]{{1,1750}}x$"))
        .collect();
    json!({"name": name, "paths": paths})
}

#[track_caller]
fn check_refused(response: Response) {
    let text = response.expecting(400).text();
    for part in [
        "may take 51.2 MiB",
        "memory_limit (128.0 MiB)",
        "change: routes/second (",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_change_that_does_not_fit_is_refused_on_every_way_in() {
    let node = Node::single(&[("memory_limit", LIMIT)]);
    let (admin, first, second) = (node.admin(), route("first", 48), route("second", 6));
    admin.post("/routes", &first).expecting(201);
    let batch = json!({"operations": [{"method": "POST", "path": "/routes", "body": second}]});
    for query in ["", "?dry_run=1", "?dry_run=1&impact=1"] {
        check_refused(admin.post(&format!("/routes{query}"), &second));
        check_refused(admin.post(&format!("/troop/batch{query}"), &batch));
    }
    // With these consumers it is written in chunks.
    let consumers: Vec<_> = (0..1_000)
        .map(|n| json!({"username": format!("{n:x>900}")}))
        .collect();
    let document = json!({"_format_version": "3.0", "routes": [route("second", 54)], "consumers": consumers});
    check_refused(admin.post("/config?dry_run=1", &document));
    check_refused(admin.post("/config", &document));
    admin.get("/routes/second").expecting(404);

    admin.delete("/routes/first").expecting(204);
    admin.post("/routes", &second).expecting(201);
}

#[test]
fn the_smallest_node_decides_what_fits() {
    with_cluster(3, |cluster| {
        let small = cluster.node_mut(3);
        small.stop();
        small.set("memory_limit", LIMIT);
        small.start();
        small.wait_healthy();
        check_refused(eventually(DEADLINE, "the limit of node 3 is known", || {
            let response = cluster
                .node(1)
                .admin()
                .post("/routes?dry_run=1", &route("second", 54));
            match response.status {
                400 => Ok(response),
                status => Err(status),
            }
        }));
    });
}

#[track_caller]
fn check_not_loaded(node: &Node, why: &str) {
    let status = node.admin().get("/troop/status").expecting(200).text();
    assert!(
        status.contains("config_not_loaded") && status.contains(why),
        "{status}"
    );
    Admin::at(node.addresses().status)
        .get("/status/ready")
        .expecting(503);
    node.fetch("/shop").expecting(503);
}

#[track_caller]
fn wait_serving(node: &mut Node) {
    node.wait_healthy();
    node.fetch("/shop").expecting(200);
}

#[test]
fn a_node_that_is_too_small_for_its_configuration_serves_after_a_rollback() {
    let (mut node, origin) = (Node::single(&[]), Origin::start("origin"));
    let before = node
        .admin()
        .publish("shop", origin.address(), "/shop")
        .to_string();
    for route in [route("large", 106), route("small", 1)] {
        node.admin().post("/routes", &route).expecting(201);
    }
    node.stop();
    node.set("memory_limit", LIMIT);
    node.start();
    node.wait_answering();
    check_not_loaded(&node, "memory_limit (128 MiB)");

    node.admin().delete("/routes/small").expecting(204);
    node.admin()
        .patch("/routes/shop", &json!({"strip_path": false}))
        .expecting(200);
    check_not_loaded(&node, "memory_limit (128 MiB)");
    node.run_command(&["config", "rollback", "--to", &before, "--yes"])
        .expecting(0);
    wait_serving(&mut node);
}

#[test]
fn a_rollback_may_fill_as_much_as_a_node_loads() {
    let mut node = Node::single(&[]);
    for route in [route("first", 54), route("second", 6)] {
        node.admin().post("/routes", &route).expecting(201);
    }
    node.stop();
    node.set("memory_limit", LIMIT);
    node.start();
    node.wait_healthy();
    let admin = node.admin();
    let delete = |path: &str| -> u64 {
        let deleted = admin.delete(path).expecting(204);
        let revision = deleted.required_header("X-Troop-Revision");
        revision.parse().expect("a revision")
    };
    let undo = json!({"only": delete("/routes/second?wait=all")});
    check_refused(admin.post("/routes", &route("second", 6)));
    for query in ["?dry_run=1&impact=1", ""] {
        let path = format!("/troop/history/rollback{query}");
        admin.post(&path, &undo).expecting(200);
    }
    let path = format!(
        "/troop/guards/{}/undo",
        delete("/routes/second?guard=10m&wait=all")
    );
    admin.post(&path, &json!({})).expecting(200);
    admin.get("/routes/second").expecting(200);
}

#[test]
fn a_node_that_keeps_dying_while_it_compiles_serves_after_a_delete() {
    let (mut node, origin) = (Node::single(&[]), Origin::start("origin"));
    node.admin().publish("shop", origin.address(), "/shop");
    node.admin().post("/routes", &route("fatal", 1)).expecting(201);
    let note = node.data_dir().join("unfinished-loads");
    let start_after = |node: &mut Node, deaths: &str| {
        node.stop();
        std::fs::write(&note, deaths).expect("a file can be written");
        node.start();
        node.wait_answering();
    };
    start_after(&mut node, "1");
    node.fetch("/shop").expecting(200);

    start_after(&mut node, "4");
    check_not_loaded(&node, "died 4 times");
    node.admin().delete("/routes/fatal").expecting(204);
    wait_serving(&mut node);
    assert!(!note.exists());
}
