//! `troop tail` on a member and an edge.

use serde_json::{Value, json};
use std::{collections::BTreeSet, thread};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    ports,
    wire::Request,
};

#[test]
fn requests_of_members_and_edges_are_shown_with_their_cause_within_the_role() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let (member, edge) = (cluster.node(1), cluster.node(edge));
        let admin = member.admin();
        admin.publish("ours", ports::free(), "/ours");
        admin.publish("theirs", ports::free(), "/theirs");
        admin
            .patch("/services/ours", &json!({"tags": ["team"]}))
            .expecting(200);
        let send = || {
            for path in ["/none", "/theirs", "/ours?apikey=s3cret"] {
                member.fetch(path);
                edge.fetch(path);
            }
        };

        let printed = thread::scope(|scope| {
            let arguments = [
                "tail",
                "--route=ours",
                "--status=5xx",
                "--count=1",
                "--output=json",
            ];
            let command = scope.spawn(move || edge.run_command(&arguments).expecting(0).stdout);
            eventually(DEADLINE, "a line", || {
                send();
                command.is_finished().then_some(()).ok_or("none")
            });
            command.join().unwrap()
        });
        let line: Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(line["route"]["name"], "ours");
        assert_eq!(line["cause"], "connection_refused");
        assert!(!printed.contains("s3cret"), "{printed}");

        member
            .run_command(&["admin-role", "set", "team", "--tag", "team"])
            .expecting(0);
        let created = member.run_command(&["admin-token", "create", "team", "--role", "team"]);
        let token = created.expecting(0).stdout;
        let ask =
            |path: &str| admin.send(&Request::new("GET", path).header("Kong-Admin-Token", token.trim()));
        ask("/troop/tail?route=theirs").expecting(404);
        let mut seen = BTreeSet::new();
        eventually(DEADLINE, "lines of both nodes", || {
            send();
            let report = ask("/troop/tail").expecting(200).json();
            for node in report["nodes"].as_array().unwrap() {
                for line in node["requests"].as_array().unwrap() {
                    assert_eq!(line["path"], "/ours");
                    seen.insert(node["id"].to_string());
                }
            }
            if seen.len() == 2 { Ok(()) } else { Err(report) }
        });
    });
}
