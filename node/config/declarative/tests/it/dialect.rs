//! Documents in decK's dialect.

use crate::fixture::{load_text, one};
use serde_json::json;
use troop_declarative::Dialect;

const FILE: &str = r#"
_format_version: "3.0"
_info:
  select_tags: [team-a]
  defaults:
    service: {retries: 1}
_plugin_configs:
  slow:
    minute: 5
_konnect: {control_plane_name: x}
services:
- name: s
  host: h.test
  routes:
  - {name: r, paths: [/x], tags: [own]}
consumers:
- username: c
plugins:
- name: rate-limiting
  _config: slow
  service: {name: s}
  consumer: {username: c}
  config: {hour: 10}
"#;

#[test]
fn deck_files_are_loaded_in_their_dialect_only() {
    let refused = load_text(FILE, Dialect::Kong).unwrap_err().to_json(false);
    assert_eq!(refused["fields"]["_info"], "unknown field");
    let document = load_text(FILE, Dialect::Deck).unwrap();
    let records = document.records();
    assert_eq!(document.select_tags(), ["team-a"]);
    assert_eq!(one(records, "services", "name", "s")["retries"], 1);
    assert_eq!(
        one(records, "routes", "name", "r")["tags"],
        json!(["own", "team-a"])
    );
    let plugin = one(records, "plugins", "name", "rate-limiting");
    assert_eq!(
        (&plugin["config"]["minute"], &plugin["config"]["hour"]),
        (&json!(5), &json!(10))
    );
    assert_eq!(
        plugin["service"]["id"],
        one(records, "services", "name", "s")["id"]
    );
    assert_eq!(
        plugin["consumer"]["id"],
        one(records, "consumers", "username", "c")["id"]
    );
    assert_eq!(document.warnings().len(), 1, "_konnect");
}

#[test]
fn fields_beside_a_url_take_precedence_in_deck_files_only() {
    let text = "_format_version: '3.0'\nservices:\n- {name: s, url: 'http://h.test:81/a', path: /b}\n";
    for (dialect, path) in [(Dialect::Deck, "/b"), (Dialect::Kong, "/a")] {
        let document = load_text(text, dialect).unwrap();
        let service = one(document.records(), "services", "name", "s");
        assert_eq!(
            (&service["host"], &service["port"], &service["path"]),
            (&json!("h.test"), &json!(81), &json!(path))
        );
    }
}

#[test]
fn an_unknown_shared_configuration_is_an_error() {
    let text = "_format_version: '3.0'\nplugins:\n- {name: cors, _config: none}\n";
    let refused = load_text(text, Dialect::Deck).unwrap_err().to_json(false);
    assert_eq!(
        refused["fields"],
        json!({"plugins": [{"_config": "no such entry in '_plugin_configs'"}]})
    );
}

#[test]
fn plugins_in_old_deck_files_may_have_their_old_names() {
    let acl = "plugins:\n- {name: acl, config: {whitelist: [a]}}\n";
    let load = |version, dialect| load_text(&format!("_format_version: '{version}'\n{acl}"), dialect);
    let document = load("1.1", Dialect::Deck).unwrap();
    let plugin = one(document.records(), "plugins", "name", "acl");
    assert_eq!(plugin["config"]["allow"], json!(["a"]));
    assert!(load("3.0", Dialect::Deck).is_err());
    assert!(load("1.1", Dialect::Kong).is_err());
}

#[test]
fn configurations_that_old_plugins_share_may_have_old_names() {
    let shared = "_plugin_configs:\n  own: {whitelist: [a]}\nplugins:\n- {name: acl, _config: own, config: {hide_groups_header: true}}\n";
    let load = |version| load_text(&format!("_format_version: '{version}'\n{shared}"), Dialect::Deck);
    let document = load("1.1").unwrap();
    let plugin = one(document.records(), "plugins", "name", "acl");
    assert_eq!(plugin["config"]["allow"], json!(["a"]));
    assert_eq!(plugin["config"]["hide_groups_header"], true);
    assert!(load("3.0").is_err());
}

#[test]
fn a_deck_file_may_say_that_its_passwords_are_hashes() {
    for (info, transform) in [("{}", true), ("{skip_hash_for_basic_auth: true}", false)] {
        let document = load_text(&format!("_format_version: '3.0'\n_info: {info}\n"), Dialect::Deck).unwrap();
        assert_eq!(document.transform(), transform);
        assert!(document.warnings().is_empty());
    }
}

#[test]
fn a_deck_file_may_have_members_for_anchors() {
    let anchor = "_format_version: '3.0'\nx-common: &common {retries: 1}\n";
    let text = format!("{anchor}services:\n- <<: *common\n  name: s\n  host: h.test\n");
    let document = load_text(&text, Dialect::Deck).unwrap();
    let service = one(document.records(), "services", "name", "s");
    assert_eq!(service["retries"], 1);
    assert!(load_text(&text, Dialect::Kong).is_err());
}

#[test]
fn the_url_is_used_where_a_single_field_is_not_valid() {
    let text = "_format_version: '2.1'\nservices:\n- name: s\n  url: http://realtime:4000/socket\n  protocol: ws\n  port: 81\n";
    let document = load_text(text, Dialect::Deck).unwrap();
    let service = one(document.records(), "services", "name", "s");
    assert_eq!(
        (&service["protocol"], &service["port"]),
        (&json!("http"), &json!(81))
    );
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "services[0].protocol: is not valid, so what the url says is used, as in Kong; hint: remove or correct it [no-effect] (line 5, column 3)"
        ]
    );
    let without_url = text.replace("url: http://realtime:4000/socket", "host: realtime");
    let document = load_text(&without_url, Dialect::Deck).unwrap();
    assert_eq!(one(document.records(), "services", "name", "s")["protocol"], "ws");
    let unknown = without_url.replace("protocol: ws", "protocol: ftp");
    assert!(load_text(&unknown, Dialect::Deck).is_err());
}

#[test]
fn the_dialect_is_detected_by_the_header() {
    let port = |header: &str| {
        let text = format!(
            "_format_version: '3.0'\n{header}services:\n- {{name: s, url: 'http://h:81', port: 82}}\n"
        );
        let document = load_text(&text, Dialect::Detected).unwrap();
        one(document.records(), "services", "name", "s")["port"].clone()
    };
    assert_eq!(port(""), 81);
    assert_eq!(port("_info: {select_tags: [a]}\n"), 82);
    assert_eq!(port("_workspace: default\n"), 82);
}

#[test]
fn a_placeholder_that_nobody_replaced_is_no_value() {
    let text =
        "_format_version: '3.0'\n_info: {}\n# ${{ a }}\nconsumers:\n- username: ${{ env `DECK_NAME` }}\n";
    let refused = load_text(text, Dialect::Detected).unwrap_err().report();
    assert!(
        refused.starts_with("line 5, column 13: only `troop config` replaces"),
        "{refused}"
    );
}

#[test]
fn the_error_about_an_unquoted_version_asks_for_quotes() {
    let error = load_text("_format_version: 3.0\n", Dialect::Deck).unwrap_err();
    let lines = error.lines();
    assert!(lines[0].contains("write it in quotes, \"3.0\""), "{lines:?}");
    // The Kong dialect keeps Kong's message.
    let error = load_text("_format_version: 3.0\n", Dialect::Kong).unwrap_err();
    assert_eq!(
        error.to_json(false)["fields"]["_format_version"],
        "expected a string"
    );
}
