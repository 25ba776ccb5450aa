//! Configurations that do not fit into `memory_limit`.

use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    response::Response,
};

/// Changes may fill 51 MiB of it, and a node loads 102 MiB.
const LIMIT: &str = "128m";

/// It compiles to about this many MiB.
fn route(name: &str, mib: usize) -> Value {
    let paths: Vec<_> = (0..mib)
        .map(|n| format!("~/{name}/{n}/[^/]{{1,1750}}$"))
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
