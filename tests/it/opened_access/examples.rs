//! Changes that open access, or that only seem to, by each way of making a change.

use super::saved;
use serde_json::{Value, json};
use troop_tests::{node::Node, program::Finished, tls_files::TlsFiles};

pub const STRICT: &str = "--dry-run --fail-on-impact --allow-unknown-impact";

pub fn run(node: &Node, line: &str) -> Finished {
    node.run_command(&Vec::from_iter(line.split(' ')))
}

pub fn node_with(lines: &[&str]) -> Node {
    let node = Node::single(&[]);
    lines.iter().for_each(|line| drop(run(&node, line).expecting(0)));
    node
}

#[track_caller]
pub fn check(node: &Node, line: &str, code: i32, expected: &str) {
    let finished = run(node, line).expecting(code);
    assert!(
        finished.stdout.contains(expected) || finished.stderr.contains(expected),
        "{finished:?}"
    );
}

#[test]
fn the_last_entry_of_a_list_opens_it_and_one_more_entry_is_harmless() {
    let node = node_with(&[
        "route add r --path /a",
        "route set r hosts=a.test methods=GET",
        "plugin enable cors --route r origins=https://a.test",
        "plugin enable ip-restriction --route r allow=10.0.0.1 deny=10.0.0.2",
        "consumer add ann",
    ]);
    for (line, expected) in [
        (
            "route set r hosts-=a.test",
            "route r would no longer be restricted by hosts",
        ),
        ("route set r methods-=GET", "restricted by methods"),
        (
            "plugin set cors --route r origins-=https://a.test",
            "cors's config.origins would be empty",
        ),
        (
            "plugin set cors --route r origins+=https?://.*",
            "would accept everybody",
        ),
        (
            "plugin set ip-restriction --route r allow-=10.0.0.1",
            "open to everybody",
        ),
        (
            "plugin set ip-restriction --route r allow+=0.0.0.0/1",
            "would accept everybody",
        ),
        (
            "route add other --path /b --service r",
            "would reach service r without ip-restriction",
        ),
    ] {
        check(&node, &format!("{line} {STRICT}"), 8, expected);
    }
    // These need no recent requests to be harmless.
    for (line, expected) in [
        (
            "plugin set cors --route r origins+=https://b.test",
            "would also accept https://b.test",
        ),
        (
            "plugin set ip-restriction --route r allow+=10.0.0.3",
            "would also accept 10.0.0.3",
        ),
        ("consumer add bob", "consumer bob would be new"),
        (
            "key create ann",
            "consumer ann would get a new key-auth credential",
        ),
    ] {
        check(&node, &format!("{line} --dry-run --fail-on-impact"), 0, expected);
    }
}

#[test]
fn an_old_file_does_not_bring_back_a_changed_password_unnoticed() {
    let node = Node::single(&[]);
    let file = |password: &str| {
        let consumer =
            json!({"username": "ann", "basicauth_credentials": [{"username": "ann", "password": password}]});
        saved(
            &node,
            "kong.json",
            &json!({"_format_version": "3.0", "consumers": [consumer]}).to_string(),
        )
    };
    for password in ["leaked", "second"] {
        run(&node, &format!("config apply {}", file(password))).expecting(0);
    }
    let revived = "consumer ann would get back a revoked basic-auth credential";
    check(
        &node,
        &format!("config apply {} {STRICT}", file("leaked")),
        8,
        revived,
    );
    check(
        &node,
        &format!("config apply {} {STRICT}", file("third")),
        0,
        "would get a changed basic-auth credential",
    );
}

#[test]
fn a_rollback_does_not_end_the_expiry_of_a_rotated_key_unnoticed() {
    let node = node_with(&["consumer add ann", "key create ann"]);
    let revision = super::revision(&node);
    run(&node, "key rotate ann --overlap 1h").expecting(0);
    check(
        &node,
        &format!("config rollback --to {revision} {STRICT}"),
        8,
        "consumer ann would get back a revoked key-auth credential",
    );
}

#[test]
fn letting_a_replaced_key_rotate_again_is_harmful() {
    let node = node_with(&["consumer add ann"]);
    node.admin()
        .post("/consumers/ann/key-auth", &json!({"key": "old"}))
        .expecting(201);
    run(&node, "key rotate ann --overlap 1h").expecting(0);
    let mut file: Value = node.admin().get("/consumers/ann/key-auth/old").json();
    file["is_replaced"] = json!(false);
    file["consumer"] = json!("ann");
    let file =
        json!({"_format_version": "3.0", "consumers": [{"username": "ann"}], "keyauth_credentials": [file]});
    let line = format!(
        "config apply {} {STRICT}",
        saved(&node, "rotates", &file.to_string())
    );
    check(
        &node,
        &line,
        8,
        "consumer ann would get back a revoked key-auth credential",
    );
}

#[test]
fn a_cache_opens_no_access() {
    let node = node_with(&["route add r --path /a"]);
    let enable = "plugin enable proxy-cache --route r strategy=memory";
    check(&node, &format!("{enable} {STRICT}"), 0, "");
}

#[test]
fn an_apply_that_no_request_can_hold_is_previewed() {
    let node = Node::single(&[("admin_client_max_body_size", "1m")]);
    run(&node, "route add live --path /live").expecting(0);
    node.fetch("/live").expecting(200);
    let consumers = Vec::from_iter((0..10_001).map(|at| json!({"username": format!("consumer-{at}")})));
    let file = saved(
        &node,
        "kong.json",
        &json!({"_format_version": "3.0", "consumers": consumers}).to_string(),
    );
    check(
        &node,
        &format!("config apply {file} --yes"),
        0,
        "would get 404 (now route live)",
    );
}

#[test]
fn a_dry_run_warns_of_a_missing_secret() {
    let node = node_with(&["route add r --path /a"]);
    let missing = "the environment variable FORGOTTEN is not set";
    check(
        &node,
        "plugin enable session --route r secret={vault://env/forgotten} --dry-run",
        0,
        missing,
    );
    let file = saved(
        &node,
        "kong.yaml",
        "_format_version: '3.0'\nplugins: [{name: session, config: {secret: '{vault://env/forgotten}'}}]",
    );
    check(&node, &format!("config apply {file} --dry-run"), 0, missing);
    check(&node, &format!("config diff {file}"), 2, missing);
}

#[test]
fn a_block_of_nearly_everybody_asks_first() {
    let node = Node::single(&[]);
    let refused = node.run_in_terminal("block add 127.0.0.66/2", "n").expecting(1);
    assert!(refused.stdout.contains("[y/N]"), "{refused:?}");
    node.run_in_terminal("block add 203.0.113.0/24", "n").expecting(0);
    assert_eq!(
        node.admin().get("/caller-blocks").json()["data"]
            .as_array()
            .map(Vec::len),
        Some(1)
    );
}

#[test]
fn a_block_needs_no_database_and_outlives_a_new_configuration() {
    let node = Node::single(&[("database", "off")]);
    let load = |path: &str| {
        let service = json!({"url": "http://echo.troop.internal", "routes": [{"paths": [path]}]});
        node.admin()
            .post(
                "/config",
                &json!({"_format_version": "3.0", "services": [service]}),
            )
            .expecting(201)
    };
    load("/a");
    run(&node, "block add 127.0.0.1").expecting(0);
    load("/b");
    node.fetch("/b").expecting(403);
    run(&node, "block lift 127.0.0.1").expecting(0);
    node.fetch("/b").expecting(200);
    node.admin()
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(405);
}

#[test]
fn a_certificate_that_does_not_cover_its_server_name_is_harmful() {
    let (node, files) = (Node::single(&[]), TlsFiles::make());
    let pair = |name: &str| {
        files.add("server", name);
        json!({"cert": files.read("server.pem"), "key": files.read("server.key")})
    };
    let mut first = pair("shop.a.test");
    first["snis"] = json!(["shop.a.test"]);
    node.admin().post("/certificates", &first).expecting(201);
    let harm = |name: &str| -> Value {
        let preview = node
            .admin()
            .patch("/certificates/shop.a.test?dry_run=1&impact=1", &pair(name));
        preview.expecting(200).json()["impact"]["findings"][0]["kind"].clone()
    };
    assert_eq!(
        [harm("b.test"), harm("*.a.test"), harm("shop.a.test")],
        [json!("loses_certificate"), Value::Null, Value::Null]
    );
}
