//! Consumer groups in files, exports, imports and the history.

use super::{Gateway, instance};
use serde_json::json;
use std::fs;
use troop_tests::{node::Node, origin::Origin, program::Finished};

/// decK's form. `ann` is listed from both ends; `cat` is declared by her group.
const DECK: &str = r#"
_format_version: "3.0"
_info: {select_tags: [shop]}
services:
- {name: r, url: "http://ORIGIN", routes: [{name: r, paths: [/r], plugins: [{name: key-auth}]}]}
consumer_groups:
- name: gold
  consumers: [{username: ann}, {username: cat}]
  plugins: [{name: request-transformer, config: {add: {headers: ["x-instance:gold"]}}}]
- name: silver
consumers:
- {username: ann, groups: [{name: gold}, {name: silver}], keyauth_credentials: [{key: ann}]}
- {username: bob, groups: [{name: silver}], keyauth_credentials: [{key: bob}]}
plugins:
- {name: request-transformer, consumer_group: silver, service: r, config: {add: {headers: ["x-instance:silver"]}}}
- {name: request-transformer, consumer_group: gold, service: r, config: {add: {headers: ["x-instance:gold-r"]}}}
"#;

fn config(node: &Node, verb: &str, text: &str) -> Finished {
    let path = node.data_dir().with_file_name("groups.yaml");
    fs::write(&path, text).expect("a file can be written");
    let path = path.display().to_string();
    let more: &[&str] = if verb == "apply" { &["--yes"] } else { &[] };
    node.run_command(&[&["config", verb, &path], more].concat())
}

#[track_caller]
fn check_unchanged(node: &Node, text: &str) {
    let diff = config(node, "diff", text).expecting(0);
    assert!(
        diff.stdout.contains("0 to create, 0 to update, 0 to delete"),
        "{diff:?}"
    );
}

#[test]
fn a_file_of_deck_is_applied_exported_and_changed() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let text = DECK.replace("ORIGIN", &origin.address().to_string());
    config(&node, "apply", &text).expecting(0);
    assert_eq!(
        [instance(&node, "ann"), instance(&node, "bob")],
        ["gold-r", "silver"]
    );
    let cats = node
        .admin()
        .get("/consumers/cat/consumer_groups")
        .expecting(200)
        .json();
    assert_eq!(cats["data"][0]["name"], "gold");
    check_unchanged(&node, &text);

    let export = node
        .run_command(&["config", "export", "--select-tag", "shop"])
        .expecting(0)
        .stdout;
    assert!(
        export.contains("groups:") && !export.contains("consumer_group_consumers"),
        "{export}"
    );
    check_unchanged(&node, &export);

    config(
        &node,
        "apply",
        &text.replace("bob, groups: [{name: silver}],", "bob,"),
    )
    .expecting(0);
    assert_eq!(instance(&node, "bob"), "");
    let refused = config(&node, "apply", &text.replace("{name: gold}, ", "{name: lead}, "));
    assert!(
        refused.stderr.contains("no such entry in 'consumer_groups'"),
        "{refused:?}"
    );
}

#[test]
fn a_file_of_kong_is_loaded_at_the_start() {
    let origin = Origin::start("origin");
    let label = json!({"add": {"headers": ["x-instance:gold"]}});
    let document = json!({
        "_format_version": "3.0",
        "services": [{"url": format!("http://{}", origin.address()), "routes": [{"paths": ["/r"]}]}],
        "consumers": [{"username": "ann", "keyauth_credentials": [{"key": "ann"}]}],
        "consumer_groups": [{"name": "gold"}],
        "consumer_group_consumers": [{"consumer": "ann", "consumer_group": "gold"}],
        "plugins": [{"name": "key-auth"}, {"name": "request-transformer", "consumer_group": "gold", "config": label}],
    });
    let node = Node::single(&[
        ("database", "off"),
        ("declarative_config_string", &document.to_string()),
    ]);
    assert_eq!(instance(&node, "ann"), "gold");
    node.admin()
        .delete("/consumer_groups/gold/consumers/ann")
        .expecting(405);
}

#[test]
fn groups_are_imported_with_their_members_and_plugins() {
    let old = Gateway::start();
    old.join("ann", "gold");
    old.label("gold", json!({"consumer_group": {"name": "gold"}}));
    let new = Node::single(&[]);
    let from = format!("http://{}", old.node.addresses().admin);
    for _ in 0..2 {
        new.run_command(&["import", "--from", &from]).expecting(0);
        assert_eq!([instance(&new, "ann"), instance(&new, "bob")], ["gold", ""]);
    }
}

#[test]
fn a_rollback_restores_a_deleted_group_with_its_members() {
    let gateway = Gateway::start();
    gateway.join("ann", "gold");
    gateway.label("gold", json!({"consumer_group": {"name": "gold"}}));
    let written = gateway
        .node
        .admin()
        .post("/consumers?wait=all", &json!({"username": "last"}));
    let before = written.expecting(201).revision().to_string();
    for group in ["gold", "silver"] {
        gateway
            .node
            .admin()
            .delete(&format!("/consumer_groups/{group}"))
            .expecting(204);
    }
    assert_eq!(gateway.instance("ann"), "");
    gateway
        .node
        .run_command(&["config", "rollback", "--to", &before, "--yes"])
        .expecting(0);
    assert_eq!(gateway.instance("ann"), "gold");
}
