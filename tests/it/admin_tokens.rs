//! Admin tokens and the audit log on real nodes.

use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt as _};
use troop_tests::{
    cluster::with_cluster,
    node::Node,
    permits::ProcessPermits,
    wire::{Connection, Request},
};

fn with_token(method: &str, path: &str, token: &str) -> Request {
    Request::new(method, path).header("Authorization", &format!("Bearer {token}"))
}

#[test]
fn a_token_works_at_every_node_until_it_is_revoked() {
    with_cluster(3, |cluster| {
        let body = json!({ "name": "ci", "role": "read-only" });
        let created = cluster
            .node(1)
            .admin()
            .post("/troop/admin-tokens?wait=all", &body);
        let created = created.expecting(201).json();
        let (id, token) = (
            created["id"].as_str().unwrap(),
            created["token"].as_str().unwrap(),
        );
        let status = |n: usize, method: &str| {
            let request =
                with_token(method, "/services", token).json(&json!({ "name": "a", "host": "a.test" }));
            cluster.node(n).admin().send(&request).status
        };
        for n in 1..=3 {
            assert_eq!((status(n, "GET"), status(n, "POST")), (200, 403), "node {n}");
        }
        // Tools that were set up for Kong go on working on loopback.
        let foreign = Request::get("/services").header("Kong-Admin-Token", "of-kong");
        assert_eq!(cluster.node(1).admin().send(&foreign).status, 200);
        let path = format!("/troop/admin-tokens/{id}?wait=all");
        cluster.node(2).admin().delete(&path).expecting(204);
        for n in 1..=3 {
            assert_eq!(status(n, "GET"), 401, "node {n}");
        }
    });
}

#[test]
fn a_request_whose_body_arrives_after_the_revocation_of_its_token_is_refused() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let created = admin.post("/troop/admin-tokens", &json!({"name": "leaver", "role": "admin"}));
    let created = created.expecting(201).json();
    let body = json!({"name": "heir", "role": "admin"}).to_string();
    let head = format!(
        "POST /troop/admin-tokens HTTP/1.1\r\nHost: localhost\r\nKong-Admin-Token: {}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\nExpect: 100-continue\r\n\r\n",
        created["token"].as_str().unwrap(),
        body.len()
    );
    let mut connection = Connection::open(admin.address()).unwrap();
    connection.write(head.as_bytes()).unwrap();
    // The node asks for the body once it has accepted the token.
    let go_on = b"HTTP/1.1 100 Continue\r\n\r\n";
    assert_eq!(connection.read(go_on.len()).unwrap(), go_on);
    let path = format!("/troop/admin-tokens/{}", created["id"].as_str().unwrap());
    admin.delete(&path).expecting(204);
    connection.write(body.as_bytes()).unwrap();
    connection.receive("POST").unwrap().expecting(401);
    assert!(!admin.get("/troop/admin-tokens").text().contains("heir"));
}

#[test]
fn where_tokens_are_needed_the_data_directory_has_one() {
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("alone", &[("admin_auth", "on")]);
    node.start();
    node.wait_healthy();
    let refused = node.run_command(&["status"]).expecting(1);
    assert!(refused.stderr.contains("needs an Admin token"), "{refused:?}");
    assert!(refused.stderr.contains("--token-file"), "{refused:?}");

    let file = node.data_dir().join("admin-token");
    let mode = fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let local = file.display().to_string();
    node.run_command(&["status", "--token-file", &local]).expecting(0);
    let admin = node.addresses().admin.to_string();
    for (more, code) in [(&[][..], 0), (&["--admin-token", "wrong"], 1)] {
        let mut command = troop_tests::program::command();
        command
            .args(["status", "--admin", &admin])
            .args(more)
            .env("TROOP_ADMIN_TOKEN_FILE", &file);
        troop_tests::program::finish(command).expecting(code);
    }
    let create = [
        "admin-token",
        "create",
        "ops",
        "--role",
        "admin",
        "--token-file",
        &local,
    ];
    let token = node.run_command(&create).expecting(0).stdout;
    let own = node.data_dir().join("../ops-token");
    fs::write(&own, &token).unwrap();
    let own = own.display().to_string();
    let old = fs::read_to_string(&file).unwrap();

    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    let listed = node
        .run_command(&["admin-token", "list", "--token-file", &own])
        .expecting(0);
    assert!(listed.stdout.contains("ops"), "{listed:?}");
    let after_restart = node.admin().send(&with_token("GET", "/", old.trim()));
    assert_eq!(after_restart.status, 401, "the local token is new at each start");
    node.run_command(&["stop", "--token-file", &own]).expecting(0);
}

#[test]
fn the_audit_log_survives_a_crash_and_shows_a_changed_line() {
    let mut node = Node::single(&[]);
    let add = |node: &Node, name: &str| {
        let created = node.admin().post("/consumers", &json!({ "username": name }));
        created.expecting(201);
    };
    add(&node, "ann");
    add(&node, "bob");
    node.kill();
    node.start();
    node.wait_healthy();
    add(&node, "eve");
    let verified = node.run_command(&["audit", "verify"]).expecting(0);
    assert!(
        verified.stdout.contains("lines 1 to 3 are complete"),
        "{verified:?}"
    );
    let exported = node
        .run_command(&["audit", "export", "--after", "1"])
        .expecting(0)
        .stdout;
    assert_eq!(exported.lines().count(), 2);
    assert!(
        exported.contains("\"revision\":") && exported.contains("127.0.0.1"),
        "{exported}"
    );

    let files: Vec<_> = fs::read_dir(node.data_dir().join("audit"))
        .unwrap()
        .flatten()
        .collect();
    assert_eq!(files.len(), 1);
    let path = files[0].path();
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replacen("\"status\":201", "\"status\":403", 1)).unwrap();
    let changed = node.run_command(&["audit", "verify"]).expecting(1);
    assert!(changed.stderr.contains("line 1 was changed"), "{changed:?}");
}
