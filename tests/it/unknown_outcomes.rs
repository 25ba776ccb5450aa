//! Writes whose outcome is unknown to the client.

use serde_json::json;
use troop_tests::{cluster::with_cluster, node::Node};

/// Exit code of a command whose change may have been made.
const UNKNOWN: i32 = 7;

#[test]
fn a_write_that_times_out_has_its_own_exit_code() {
    let node = Node::single(&[]);
    node.pause();
    let lost = node
        .run_command(&["token", "create", "--timeout", "3s"])
        .expecting(UNKNOWN);
    assert!(lost.stderr.contains("may have been made"), "{lost:?}");
    node.run_command(&["token", "list", "--timeout", "500ms"])
        .expecting(3);
    node.resume();
}

#[test]
fn any_node_reports_the_result_of_a_change_set() {
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        let revision = admin.get("/troop/records").text();
        let head: serde_json::Value =
            serde_json::from_str(revision.lines().next().expect("a first line")).expect("JSON");
        let opened = admin.post("/troop/changes", &json!({"revision": head["revision"]}));
        let id = opened.expecting(201).json()["id"]
            .as_str()
            .expect("an id")
            .to_owned();
        cluster
            .node(1)
            .run_command(&["config", "result", &id])
            .expecting(UNKNOWN);
        let wrong = json!({"changes": [{"entity": "services", "id": "00000001-1111-4111-8111-111111111111",
            "after": {"id": "00000001-1111-4111-8111-111111111111", "name": "odd", "host": 5}}]});
        let refused = admin.post(&format!("/troop/changes/{id}"), &wrong).expecting(400);
        assert!(refused.text().contains("'odd' of services"), "{}", refused.text());
        admin
            .post(&format!("/troop/changes/{id}/commit"), &json!({}))
            .expecting(200);
        for n in cluster.numbers() {
            let result = cluster
                .node(n)
                .run_command(&["config", "result", &id])
                .expecting(0);
            assert!(result.stdout.starts_with("made at revision "), "{result:?}");
        }
        cluster
            .node(2)
            .run_command(&["config", "result", "0000"])
            .expecting(1);
    });
}
