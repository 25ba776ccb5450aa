//! Credentials with a TTL.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::{Value, json};
use troop_catalog::decode;
use troop_store::{ChangeNote, EventBody, Revision, Store};

fn catalog() -> TestCatalog {
    let catalog = TestCatalog::new();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(1)}))
        .unwrap();
    catalog
}

fn key(key: &str, ttl: Value) -> Value {
    json!({"consumer": reference(&id(1)), "key": key, "ttl": ttl})
}

fn advance_clock(catalog: &TestCatalog, ms: u64) {
    catalog.now_ms.set(catalog.now_ms.get() + ms);
}

#[test]
fn readers_get_the_seconds_left() {
    let catalog = catalog();
    let credential = catalog
        .insert("keyauth_credentials", key("k", json!(1000)))
        .unwrap();
    assert_eq!(credential["ttl"], 1000);
    advance_clock(&catalog, 1500);
    assert_eq!(catalog.find("keyauth_credentials", "k").unwrap()["ttl"], 998);
    let forever = catalog.insert("keyauth_credentials", key("l", json!(0))).unwrap();
    assert_eq!(forever["ttl"], json!(null));
}

#[test]
fn the_last_second_is_not_shown_as_zero_which_would_mean_no_end() {
    let catalog = catalog();
    catalog.insert("keyauth_credentials", key("k", json!(2))).unwrap();
    advance_clock(&catalog, 1999);
    assert_eq!(catalog.find("keyauth_credentials", "k").unwrap()["ttl"], 1);
}

#[test]
fn a_bad_ttl_is_an_invalid_option() {
    let catalog = catalog();
    for bad in [json!(-1), json!(100_000_001), json!(1.5), json!("x")] {
        assert_eq!(
            error_body(catalog.insert("keyauth_credentials", key("k", bad))),
            json!({
                "code": 11, "name": "invalid options",
                "message": "invalid option (ttl: must be an integer between 0 and 100000000)",
                "options": {"ttl": "must be an integer between 0 and 100000000"}
            })
        );
    }
    let error = error_body(catalog.insert("services", json!({"host": "h", "ttl": 10})));
    assert_eq!(error["message"], "schema violation (ttl: unknown field)");
}

#[test]
fn an_expired_credential_is_hidden_and_its_key_is_free() {
    let catalog = catalog();
    catalog.insert("keyauth_credentials", key("k", json!(1))).unwrap();
    catalog
        .insert("keyauth_credentials", key("l", json!(null)))
        .unwrap();
    advance_clock(&catalog, 1000);
    assert_eq!(catalog.find("keyauth_credentials", "k"), None);
    assert_eq!(catalog.count("keyauth_credentials"), 1);
    assert!(!catalog.delete("keyauth_credentials", "k").unwrap());
    catalog
        .insert("keyauth_credentials", key("k", json!(null)))
        .unwrap();
    assert_eq!(catalog.count("keyauth_credentials"), 2);
}

#[test]
fn an_update_keeps_the_ttl_and_an_upsert_resets_it() {
    let catalog = catalog();
    catalog
        .insert("keyauth_credentials", key("k", json!(1000)))
        .unwrap();
    let changed = catalog
        .update("keyauth_credentials", "k", json!({"tags": ["x"]}))
        .unwrap();
    assert_eq!(changed["ttl"], 1000);
    let changed = catalog
        .update("keyauth_credentials", "k", json!({"ttl": 5}))
        .unwrap();
    assert_eq!(changed["ttl"], 5);
    let body = json!({"consumer": reference(&id(1))});
    let replaced = catalog.upsert("keyauth_credentials", "k", body).unwrap();
    assert_eq!(replaced["ttl"], json!(null));
}

#[test]
fn expired_records_are_removed_in_one_write() {
    let catalog = catalog();
    for n in 0..3 {
        catalog
            .insert("keyauth_credentials", key(&format!("k{n}"), json!(1)))
            .unwrap();
    }
    catalog
        .insert("keyauth_credentials", key("later", json!(60)))
        .unwrap();
    let expired =
        || catalog.with_view(|view, context| catalog.inner.delete_expired(view, context.now_ms()).unwrap());
    assert!(expired().is_none());
    advance_clock(&catalog, 1000);
    let prepared = expired().unwrap();
    // One for each record, and one for the code of plugins.
    assert_eq!(prepared.guards.len(), 4);
    catalog.apply(prepared);
    assert!(expired().is_none());
    assert_eq!(catalog.count("keyauth_credentials"), 1);
}

#[test]
fn an_event_carries_the_time_of_expiry() {
    let catalog = catalog();
    catalog
        .insert("keyauth_credentials", key("k", json!(10)))
        .unwrap();
    let events = catalog.store.events(Revision::ZERO, 100).unwrap().events;
    let bodies = events.iter().map(|event| &event.body);
    let Some(EventBody::Crud {
        entity: Some(bytes), ..
    }) = bodies.rev().find(|body| !ChangeNote::is_in(body))
    else {
        panic!("the last change is the credential");
    };
    assert_eq!(
        decode("keyauth_credentials", bytes).unwrap()["expires_at_ms"],
        catalog.now_ms.get() + 10_000
    );
}
