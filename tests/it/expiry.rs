//! What has expired stays so when an earlier export is applied.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
};

/// `troop config` with a file of this text. Returns the output.
#[track_caller]
fn with_file(node: &Node, verb: &str, text: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("export.yaml");
    fs::write(&path, text).expect("a file");
    let finished = node.run_command(&["config", verb, path.to_str().expect("UTF-8")]);
    finished.expecting(0).stdout
}

fn stored(node: &Node, collection: &str) -> Value {
    node.admin().get(collection).expecting(200).json()["data"].take()
}

#[test]
fn a_key_that_was_exported_during_its_overlap_stays_expired() {
    let node = Node::single(&[]);
    let run = |line: &str| {
        let finished = node.run_command(&line.split(' ').collect::<Vec<_>>());
        finished.expecting(0).stdout
    };
    run("consumer add anna");
    let old = format!("/key-auths/{}", run("key create anna").trim());
    run("key rotate anna --overlap 4s --ttl 1h");
    let export = run("config export");
    let directory = tempfile::tempdir().expect("a directory");
    let snapshot = directory.path().join("snapshot").display().to_string();
    run(&format!("snapshot save {snapshot}"));
    // Only after a document does `GET /config` answer.
    let document = json!({ "config": export });
    node.admin().post("/config", &document).expecting(201);
    let shown = node.admin().get("/config").expecting(200).json();
    eventually(DEADLINE, "the end of the overlap", || {
        match node.admin().get(&old).status {
            404 => Ok(()),
            status => Err(status),
        }
    });

    for text in [&export, shown["config"].as_str().expect("a text")] {
        with_file(&node, "diff", text);
        assert_eq!(with_file(&node, "apply", text), "nothing to change\n");
        let document = json!({ "config": text });
        node.admin().post("/config", &document).expecting(201);
        node.admin().get(&old).expecting(404);
    }
    assert_eq!(run(&format!("snapshot apply {snapshot}")), "nothing to change\n");

    // In another cluster, the key that is left ends at the same time.
    let other = Node::single(&[]);
    with_file(&other, "apply", &export);
    assert_eq!(stored(&other, "/key-auths").as_array().map(Vec::len), Some(1));
    let again = other.run_command(&["config", "export"]).expecting(0).stdout;
    assert_eq!(again, run("config export"));
}

#[test]
fn an_exported_access_token_keeps_the_time_from_which_it_is_valid() {
    let (node, other) = (Node::single(&[]), Node::single(&[]));
    let admin = node.admin();
    admin
        .post("/consumers", &json!({"username": "anna"}))
        .expecting(201);
    let application = admin.post("/consumers/anna/oauth2", &json!({"name": "app"}));
    let id = application.expecting(201).json()["id"].take();
    let token = json!({"credential": {"id": id}, "expires_in": 60, "created_at": 1_000});
    admin.post("/oauth2_tokens", &token).expecting(201);
    let export = node.run_command(&["config", "export", "--run-time"]);
    with_file(&other, "apply", &export.expecting(0).stdout);
    assert_eq!(stored(&other, "/oauth2_tokens")[0]["created_at"], 1_000);
}
