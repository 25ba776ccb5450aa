//! Create, update and upsert of one record, and their errors.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::json;
use troop_catalog::{Parent, Selector};

#[test]
fn a_group_is_unique_below_its_consumer_only() {
    let catalog = TestCatalog::new();
    for (n, name) in [(1, "bob"), (2, "al")] {
        let consumer = json!({"username": name, "id": id(n)});
        catalog.insert("consumers", consumer).unwrap();
    }
    let put = |n: u32, group: &str| {
        let parent = Parent {
            field: "consumer",
            id: id(n).parse().unwrap(),
        };
        let body = json!({"consumer": reference(&id(n)), "group": "from the body"});
        catalog.upsert_below("acls", group, parent, body).unwrap()
    };
    let first = put(1, "admins");
    assert_eq!(first["group"], "admins");
    assert_eq!(put(1, "admins")["id"], first["id"]);
    assert_ne!(put(2, "admins")["id"], first["id"]);
    assert_eq!(
        error_body(catalog.insert("acls", json!({"consumer": reference(&id(1)), "group": "admins"}))),
        json!({
            "code": 5, "name": "unique constraint violation",
            "fields": {"consumer": {"id": id(1)}, "group": "admins"},
            "message": format!("UNIQUE violation detected on '{{consumer={{id=\"{}\"}},group=\"admins\"}}'", id(1)),
        })
    );
    assert!(catalog.inner.selector("acls", "admins").is_err());
}

#[test]
fn a_password_is_hashed_with_the_consumer_id_when_the_consumer_is_named() {
    let catalog = TestCatalog::new();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(1)}))
        .unwrap();
    let sent = json!({"username": "u", "password": "p", "consumer": {"username": "bob"}});
    let stored = catalog.insert("basicauth_credentials", sent).unwrap();
    assert_eq!(stored["password"], "d9831041b9af733dcb0d418cd0cd77e6b7c0c6c6");
    let alone = catalog.update("basicauth_credentials", "u", json!({"password": "q"}));
    assert_eq!(error_body(alone)["code"], 2);
    let both = json!({"password": "q", "consumer": {"username": "bob"}});
    let changed = catalog.update("basicauth_credentials", "u", both).unwrap();
    assert_ne!(changed["password"], stored["password"]);
}

#[test]
fn an_imported_password_hash_is_not_hashed_again() {
    let mut catalog = TestCatalog::new();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(1)}))
        .unwrap();
    catalog.inner = catalog.inner.storing_as_sent();
    let copied = json!({"username": "u", "password": "already-a-hash", "consumer": reference(&id(1))});
    let stored = catalog.insert("basicauth_credentials", copied).unwrap();
    assert_eq!(stored["password"], "already-a-hash");
    let alone = catalog.update("basicauth_credentials", "u", json!({"password": "another-hash"}));
    assert_eq!(alone.unwrap()["password"], "another-hash");
}

#[test]
fn an_inserted_record_is_found_by_id_and_by_name() {
    let catalog = TestCatalog::new();
    let service = catalog
        .insert("services", json!({"host": "h", "name": "a~b"}))
        .unwrap();
    assert_eq!(catalog.find("services", "a~b").as_ref(), Some(&service));
    assert_eq!(
        catalog.find("services", service["id"].as_str().unwrap()),
        Some(service)
    );
    assert_eq!(catalog.find("services", "zzz"), None);
}

#[test]
fn a_taken_name_is_a_conflict_for_insert_upsert_and_update() {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "dup"}))
        .unwrap();
    catalog
        .insert("services", json!({"host": "h", "name": "other"}))
        .unwrap();
    let conflict = json!({
        "code": 5, "name": "unique constraint violation", "fields": {"name": "dup"},
        "message": "UNIQUE violation detected on '{name=\"dup\"}'"
    });
    let body = json!({"host": "h", "name": "dup"});
    assert_eq!(error_body(catalog.insert("services", body.clone())), conflict);
    assert_eq!(error_body(catalog.upsert("services", &id(1), body)), conflict);
    assert_eq!(
        error_body(catalog.update("services", "other", json!({"name": "dup"}))),
        conflict
    );
}

#[test]
fn a_name_is_free_after_a_rename_or_delete() {
    let catalog = TestCatalog::new();
    catalog.insert("consumers", json!({"username": "bob"})).unwrap();
    catalog
        .update("consumers", "bob", json!({"username": "rob"}))
        .unwrap();
    assert_eq!(catalog.find("consumers", "bob"), None);
    catalog.insert("consumers", json!({"username": "bob"})).unwrap();
    catalog.delete("consumers", "rob").unwrap();
    catalog.insert("consumers", json!({"username": "rob"})).unwrap();
}

#[test]
fn a_taken_id_is_a_primary_key_violation() {
    let catalog = TestCatalog::new();
    let body = json!({"host": "h", "id": id(1)});
    catalog.insert("services", body.clone()).unwrap();
    assert_eq!(
        error_body(catalog.insert("services", body)),
        json!({
            "code": 3, "name": "primary key violation", "fields": {"id": id(1)},
            "message": format!("primary key violation on key '{{id=\"{}\"}}'", id(1))
        })
    );
}

#[test]
fn a_null_in_a_not_null_column_is_a_primary_key_violation() {
    let catalog = TestCatalog::new();
    let error = error_body(catalog.insert("services", json!({"host": "h", "id": null})));
    assert_eq!(
        error["message"],
        "primary key violation on key '{id=\"userdata: NULL\"}'"
    );
    catalog.insert("upstreams", json!({"name": "u"})).unwrap();
    let target = json!({"target": "t", "weight": null, "upstream": {"name": "u"}});
    assert_eq!(error_body(catalog.insert("targets", target))["code"], 3);
}

#[test]
fn updating_a_missing_record_reports_the_key_that_was_used() {
    let catalog = TestCatalog::new();
    assert_eq!(
        error_body(catalog.update("services", "nope", json!({"port": "x"}))),
        json!({
            "code": 6, "name": "not found", "fields": {"name": "nope"},
            "message": "could not find the entity with '{name=\"nope\"}'"
        })
    );
    assert_eq!(
        error_body(catalog.update("services", &id(1), json!({}))),
        json!({
            "code": 6, "name": "not found", "fields": {"id": id(1)},
            "message": format!("could not find the entity with primary key '{{id=\"{}\"}}'", id(1))
        })
    );
}

#[test]
fn an_update_ignores_a_valid_id_and_refuses_an_invalid_one() {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "s", "id": id(1)}))
        .unwrap();
    let changed = catalog
        .update("services", "s", json!({"id": id(2), "port": 81}))
        .unwrap();
    assert_eq!((&changed["id"], &changed["port"]), (&json!(id(1)), &json!(81)));
    let error = error_body(catalog.update("services", "s", json!({"id": "abc"})));
    assert_eq!(error["message"], "schema violation (id: expected a valid UUID)");
}

#[test]
fn an_upsert_resets_fields_that_are_not_sent() {
    let catalog = TestCatalog::new();
    let body = json!({"host": "h", "port": 99, "tags": ["t"]});
    let first = catalog.upsert("services", "s", body).unwrap();
    catalog.now_ms.set(catalog.now_ms.get() + 5000);
    let second = catalog
        .upsert("services", "s", json!({"host": "h2", "name": "else"}))
        .unwrap();
    assert_eq!((&second["id"], &second["name"]), (&first["id"], &json!("s")));
    assert_eq!((&second["port"], &second["tags"]), (&json!(80), &json!(null)));
    assert_eq!(second["created_at"], json!(1_700_000_005));
    assert_eq!(catalog.find("services", "else"), None);
}

#[test]
fn the_id_in_the_path_overrides_the_id_in_the_body() {
    let catalog = TestCatalog::new();
    catalog
        .upsert("services", &id(1), json!({"host": "h", "id": id(2)}))
        .unwrap();
    assert!(catalog.find("services", &id(1)).is_some());
    assert!(catalog.find("services", &id(2)).is_none());
}

#[test]
fn an_upsert_has_the_error_messages_of_an_insert() {
    let catalog = TestCatalog::new();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(1)}))
        .unwrap();
    let error = error_body(catalog.upsert("consumers", &id(1), json!({})));
    assert_eq!(
        error["message"],
        "schema violation (at least one of these fields must be non-empty: 'custom_id', 'username')"
    );
}

#[test]
fn an_invalid_name_in_the_path_is_refused() {
    let catalog = TestCatalog::new();
    let by_name = catalog.inner.selector("services", "a b").unwrap_err().to_json();
    assert_eq!(
        (&by_name["code"], &by_name["name"]),
        (&json!(10), &json!("invalid unique name"))
    );
    let name = catalog.inner.selector("services", "1234").unwrap();
    let expected = Selector::Unique {
        field: "name",
        value: "1234".into(),
    };
    assert_eq!(name, expected);
}

#[test]
fn an_invalid_primary_key_error_has_kongs_body() {
    use troop_catalog::CatalogError;
    use troop_schema::FieldErrors;
    let error = CatalogError::InvalidPrimaryKey(FieldErrors::of("id", "expected a valid UUID")).to_json();
    assert_eq!(
        error,
        json!({
            "code": 1, "name": "invalid primary key", "fields": {"id": "expected a valid UUID"},
            "message": "invalid primary key: '{id=\"expected a valid UUID\"}'"
        })
    );
}

#[test]
fn a_target_is_unique_below_its_upstream() {
    let catalog = TestCatalog::new();
    for name in ["u", "v"] {
        catalog.insert("upstreams", json!({"name": name})).unwrap();
    }
    let target = |upstream: &str, target: &str| json!({"upstream": {"name": upstream}, "target": target});
    let first = catalog.insert("targets", target("u", "t.test:8000")).unwrap();
    let upstream = first["upstream"]["id"].as_str().unwrap();
    assert_eq!(
        error_body(catalog.insert("targets", target("u", "t.test"))),
        json!({
            "code": 5, "name": "unique constraint violation",
            "fields": {"target": "t.test:8000", "upstream": {"id": upstream}},
            "message": format!("UNIQUE violation detected on '{{target=\"t.test:8000\",upstream={{id=\"{upstream}\"}}}}'")
        })
    );
    catalog.insert("targets", target("v", "t.test")).unwrap();
    catalog.insert("targets", target("u", "T.test")).unwrap();
}
