//! What happens to other changes while a large file is committed.

use crate::blocks::{BEHIND_A_PROXY, from, publish_with_keys, run};
use serde_json::json;
use std::{thread, time::Duration};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::Request,
};

/// Each tag is a row of an index, so these services take much longer to apply than to check.
const SERVICES: usize = 3_000;
const TAGS: usize = 100;

/// Uploads a change set, and returns its path.
fn upload(node: &Node) -> String {
    let admin = node.admin();
    let mut service = admin.get("/services/shop").json();
    service["tags"] = (0..TAGS).map(|n| format!("t{n}")).collect();
    let since = json!({"revision": admin.status().expect("a response")["served_revision"], "selection": {"keep_others": true}});
    let opened = admin.post("/troop/changes", &since).expecting(201).json();
    let path = format!("/troop/changes/{}", opened["id"].as_str().expect("an id"));
    for first in (0..SERVICES).step_by(100) {
        let changes = (first..first + 100).map(|n| {
            service["id"] = json!(format!("00000000-0000-4000-8000-{n:012}"));
            service["name"] = json!(format!("s{n}"));
            json!({"entity": "services", "id": service["id"], "after": service})
        });
        admin
            .post(&path, &json!({"changes": Vec::from_iter(changes)}))
            .expecting(200);
    }
    path
}

#[test]
fn revocations_and_blocks_overtake_a_large_commit_and_other_writes_wait() {
    let origin = Origin::start("origin");
    with_cluster_and(1, &BEHIND_A_PROXY, |cluster| {
        let edge = cluster.join("edge");
        let nodes @ [member, _] = [cluster.node(1), cluster.node(edge)];
        publish_with_keys(member, &origin, &["ann", "bob", "cem", "dan"]);
        let statuses = |node: &Node| {
            let callers = [("ann", 1), ("bob", 1), ("cem", 1), ("dan", 1), ("dan", 2)];
            callers.map(|(key, n)| {
                node.proxy(&from(&format!("192.0.2.{n}"), "/shop").header("apikey", key))
                    .status
            })
        };
        let wait_for = |expected: [u16; 5]| {
            eventually(DEADLINE, "both nodes answer as expected", || {
                let now = nodes.map(statuses);
                if now == [expected; 2] {
                    Ok(())
                } else {
                    Err(format!("{now:?}"))
                }
            });
        };
        wait_for([200; 5]);
        let (admin, commit) = (member.admin(), upload(member) + "/commit");
        let has_file = |node: &Node| node.admin().get("/services/s0?consistency=local").status == 200;
        let status_of = |request: Request| admin.try_send(&request).unwrap().status;
        // The CLI gets its response only after the large commit, which can take longer than its default timeout.
        let run_patiently = |line: &str| run(member, &format!("{line} --timeout {}s", DEADLINE.as_secs()));
        thread::scope(|scope| {
            scope.spawn(|| admin.post(&commit, &json!({})).expecting(200));
            // A read that does not return shows that the node has begun to apply the change set.
            eventually(DEADLINE, "the commit begins", || {
                let read = scope.spawn(|| assert_eq!(status_of(Request::get("/services/shop")), 200));
                thread::sleep(Duration::from_millis(500));
                if read.is_finished() {
                    Err("reads are answered")
                } else {
                    Ok(())
                }
            });
            scope.spawn(|| {
                assert_eq!(
                    status_of(Request::new("DELETE", "/consumers/ann/key-auth/ann")),
                    204
                )
            });
            scope.spawn(|| run_patiently("key remove bob bob"));
            scope.spawn(|| run_patiently("block add 192.0.2.2"));
            scope.spawn(|| {
                admin
                    .patch("/consumers/cem/key-auth/cem", &json!({"key": "new"}))
                    .expecting(200)
            });
            scope.spawn(|| {
                admin
                    .patch("/consumers/dan/key-auth/dan", &json!({"tags": ["a"]}))
                    .expecting(200)
            });
            wait_for([401, 401, 401, 200, 403]);
            assert_eq!(
                nodes.map(has_file),
                [false; 2],
                "the revocations have waited for the file"
            );
        });
        assert!(has_file(member));
        assert_eq!(nodes.map(statuses), [[401, 401, 401, 200, 403]; 2]);
        run(member, "block lift 192.0.2.2");
        admin
            .patch("/consumers/cem/key-auth/new", &json!({"key": "cem"}))
            .expecting(200);
        wait_for([401, 401, 200, 200, 200]);
    });
}
