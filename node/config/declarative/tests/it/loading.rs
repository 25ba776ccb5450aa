//! Loading valid documents.

use crate::fixture::{ID_1, ID_2, NOW_MS, load, load_text, object, one, records};
use serde_json::{Value, json};
use troop_declarative::Dialect;

#[test]
fn nested_records_refer_to_their_parent() {
    let records = records(json!({
        "services": [{
            "id": ID_1, "name": "s", "host": "h.test",
            "routes": [{"id": ID_2, "name": "r", "paths": ["/x"], "plugins": [{"name": "cors"}]}],
            "plugins": [{"name": "key-auth"}],
        }],
        "consumers": [{
            "username": "c", "keyauth_credentials": [{"key": "k"}],
            "plugins": [{"name": "rate-limiting", "config": {"minute": 5}}],
        }],
        "upstreams": [{"name": "u", "targets": [{"target": "t.test:80"}, {"target": "t2.test"}]}],
    }));
    let id = |entity, field, value| one(&records, entity, field, value)["id"].clone();
    assert_eq!(
        one(&records, "routes", "name", "r")["service"],
        json!({ "id": ID_1 })
    );
    assert_eq!(
        one(&records, "plugins", "name", "cors")["route"],
        json!({ "id": ID_2 })
    );
    assert_eq!(
        one(&records, "plugins", "name", "key-auth")["service"],
        json!({ "id": ID_1 })
    );
    let consumer = json!({"id": id("consumers", "username", "c")});
    assert_eq!(
        one(&records, "keyauth_credentials", "key", "k")["consumer"],
        consumer
    );
    assert_eq!(
        one(&records, "plugins", "name", "rate-limiting")["consumer"],
        consumer
    );
    let upstream = json!({"id": id("upstreams", "name", "u")});
    assert_eq!(
        one(&records, "targets", "target", "t2.test:8000")["upstream"],
        upstream
    );
    assert_eq!(records.len(), 10);
}

#[test]
fn defaults_and_timestamps_are_filled_in() {
    let records = records(
        json!({"consumers": [{"username": "c"}], "services": [{"name": "s", "url": "https://h.test/p"}]}),
    );
    let id = one(&records, "consumers", "username", "c")["id"].clone();
    let now = NOW_MS / 1000;
    let wanted = json!({"id": id, "username": "c", "custom_id": null, "tags": null, "created_at": now, "updated_at": now});
    assert_eq!(one(&records, "consumers", "username", "c"), object(wanted));
    let service = one(&records, "services", "name", "s");
    assert_eq!(
        (&service["port"], &service["path"], &service["retries"]),
        (&json!(443), &json!("/p"), &json!(5))
    );
}

#[track_caller]
fn check_reference(reference: Value) {
    let records = records(json!({
        "services": [{"id": ID_1, "name": "s", "host": "h.test"}],
        "routes": [{"name": "r", "paths": ["/"], "service": reference}],
    }));
    assert_eq!(
        one(&records, "routes", "name", "r")["service"],
        json!({ "id": ID_1 }),
        "{reference}"
    );
}

#[test]
fn a_reference_is_a_name_or_an_id_or_an_object_with_an_id() {
    check_reference(json!("s"));
    check_reference(json!(ID_1));
    check_reference(json!({ "id": ID_1 }));
    check_reference(json!(ID_1.to_uppercase()));
}

#[test]
fn a_nested_record_may_repeat_its_parent() {
    for reference in [json!("s"), json!(ID_1), json!({ "id": ID_1 }), Value::Null] {
        let records = records(json!({
            "services": [{"id": ID_1, "name": "s", "host": "h.test",
                          "routes": [{"name": "r", "paths": ["/"], "service": reference}]}],
        }));
        assert_eq!(
            one(&records, "routes", "name", "r")["service"],
            json!({ "id": ID_1 })
        );
    }
}

#[test]
fn empty_tables_are_empty_collections() {
    for nothing in [json!([]), json!({}), Value::Null] {
        assert!(records(json!({ "services": nothing })).is_empty());
    }
}

#[test]
fn an_export_of_kongs_database_is_loaded_without_its_parameters() {
    let text = r#"
_format_version: '3.0'
_transform: false
parameters:
- created_at: 1742432166
  value: ce8f9346-2b44-46af-af55-ab141518e1bb
  key: cluster_id
services:
- {name: s, host: s.test, tags: []}
"#;
    for dialect in [Dialect::Kong, Dialect::Deck] {
        let document = load_text(text, dialect).unwrap();
        assert_eq!(document.records().len(), 1);
        assert!(document.warnings().is_empty(), "{:?}", document.warnings());
    }
}

#[test]
fn comments_are_not_kept() {
    let records = records(json!({
        "_comment": "x", "_ignore": [1],
        "consumers": [{"username": "c", "_comment": "y", "_ignore": [{}]}],
    }));
    assert!(!one(&records, "consumers", "username", "c").contains_key("_comment"));
}

#[test]
fn yaml_with_comments_anchors_and_merge_keys_is_loaded() {
    let text = r#"
# what we serve
_format_version: "3.0"
x-defaults: &none []
"#;
    assert!(
        load_text(text, Dialect::Kong).is_err(),
        "x-defaults is not a collection"
    );
    let text = r#"
_format_version: "3.0"
services:
- &a
  name: a
  host: a.test
  port: 8080.0       # a tool wrote a float
  retries: 010       # eight, as YAML 1.1 has it
  tls_verify: ~
- <<: *a
  name: b
  name: c            # corrected in haste
routes:
- {name: r, service: a, paths: [/x], strip_path: no}
"#;
    let document = load_text(text, Dialect::Kong).unwrap();
    let a = one(document.records(), "services", "name", "a");
    assert_eq!((&a["port"], &a["retries"]), (&json!(8080), &json!(8)));
    assert_eq!(one(document.records(), "services", "name", "c")["host"], "a.test");
    assert_eq!(
        one(document.records(), "routes", "name", "r")["strip_path"],
        false
    );
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "services[1].name: given twice; the last value is used; hint: join the two values, or remove one [duplicate-key] (line 12, column 3)"
        ]
    );
}

#[test]
fn a_duplicate_json_key_is_a_warning_with_its_line() {
    let text = "{\n\"_format_version\": \"3.0\",\n\"consumers\": [], \"consumers\": []\n}";
    let document = load_text(text, Dialect::Kong).unwrap();
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "consumers: given twice; the last value is used; hint: join the two values, or remove one [duplicate-key] (line 3, column 1)"
        ]
    );
}

#[test]
fn paths_of_old_format_versions_are_migrated() {
    let load = |version: &str| {
        let text = format!(
            r#"{{"_format_version": "{version}", "routes": [{{"name": "r", "paths": ["/a\\d+"]}}]}}"#
        );
        load_text(&text, Dialect::Kong)
    };
    let path = |version| one(load(version).unwrap().records(), "routes", "name", "r")["paths"][0].clone();
    assert_eq!(path("1.1"), r"~/a\d+");
    assert_eq!(path("2.1"), r"~/a\d+");
    assert_eq!(path("3.0"), r"/a\d+");
}

#[test]
fn transform_is_on_by_default() {
    assert!(load(json!({})).unwrap().transform());
    assert!(!load(json!({"_transform": false})).unwrap().transform());
}

#[test]
fn a_credential_may_have_a_ttl() {
    let with_ttl = |ttl: Value| {
        load(json!({"consumers": [{"username": "c", "keyauth_credentials": [{"key": "k", "ttl": ttl}]}]}))
    };
    let ttl = |given| {
        one(
            with_ttl(given).unwrap().records(),
            "keyauth_credentials",
            "key",
            "k",
        )
        .get("ttl")
        .cloned()
    };
    assert_eq!(ttl(json!(60)), Some(json!(60)));
    assert_eq!(ttl(json!(0)), None);
    assert_eq!(ttl(Value::Null), None);
    for wrong in [json!("x"), json!(-1), json!(1.5), json!(100_000_001)] {
        assert!(with_ttl(wrong.clone()).is_err(), "{wrong}");
    }
}
