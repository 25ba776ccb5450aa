//! References to parents: by id, by name, missing.

use crate::test_catalog::{TestCatalog, error_body, id, object, reference};
use serde_json::json;
use troop_catalog::{Parent, Selector};

#[test]
fn a_parent_can_be_referenced_by_name() {
    let catalog = TestCatalog::new();
    let service = catalog
        .insert("services", json!({"host": "h", "name": "s"}))
        .unwrap();
    let route = catalog
        .insert("routes", json!({"paths": ["/"], "service": {"name": "s"}}))
        .unwrap();
    assert_eq!(route["service"], json!({"id": service["id"]}));
}

#[test]
fn unresolved_references_are_reported_together_and_first() {
    let catalog = TestCatalog::new();
    let body = json!({"name": "cors", "bogus": 1, "service": {"name": "x"}, "route": {"name": "y"}});
    let text = |name: &str, entity: &str| {
        format!(
            "the foreign key cannot be resolved with '{{name=\"{name}\"}}' for an existing '{entity}' entity"
        )
    };
    let (route, service) = (text("y", "routes"), text("x", "services"));
    assert_eq!(
        error_body(catalog.insert("plugins", body)),
        json!({
            "code": 13, "name": "foreign keys unresolved",
            "fields": {"route": {"name": route}, "service": {"name": service}},
            "message": format!("2 foreign keys unresolved (route.name: {route}; service.name: {service})")
        })
    );
    let one = error_body(catalog.insert("routes", json!({"paths": ["/"], "service": {"name": "x"}})));
    assert_eq!(
        one["message"],
        format!("foreign key unresolved (service.name: {service})")
    );
}

#[test]
fn an_unknown_id_is_a_foreign_key_violation() {
    let catalog = TestCatalog::new();
    let body = json!({"paths": ["/"], "name": "r", "service": reference(&id(1))});
    let error = json!({
        "code": 4, "name": "foreign key violation", "fields": {"service": {"id": id(1)}},
        "message": format!("the foreign key '{{id=\"{}\"}}' does not reference an existing 'services' entity.", id(1))
    });
    assert_eq!(error_body(catalog.insert("routes", body)), error);
    catalog
        .insert("routes", json!({"paths": ["/"], "name": "r"}))
        .unwrap();
    assert_eq!(
        error_body(catalog.update("routes", "r", json!({"service": reference(&id(1))}))),
        error
    );
}

#[test]
fn a_reference_to_a_missing_certificate_is_a_foreign_key_violation() {
    let catalog = TestCatalog::new();
    let body = json!({"host": "h", "protocol": "https", "client_certificate": reference(&id(1))});
    let error = error_body(catalog.insert("services", body));
    assert_eq!(
        error["message"],
        format!(
            "the foreign key '{{id=\"{}\"}}' does not reference an existing 'certificates' entity.",
            id(1)
        )
    );
}

#[test]
fn ids_are_stored_in_lower_case() {
    let catalog = TestCatalog::new();
    let upper = "ABCDEF01-1111-4111-8111-111111111111";
    catalog
        .insert("services", json!({"host": "h", "id": upper}))
        .unwrap();
    let route = catalog.insert(
        "routes",
        json!({"paths": ["/"], "service": {"id": upper, "name": "x"}}),
    );
    assert_eq!(route.unwrap()["service"], json!({"id": upper.to_lowercase()}));
}

#[test]
fn a_child_is_found_below_its_parent_only() {
    let catalog = TestCatalog::new();
    for (name, n) in [("u", 1), ("v", 2)] {
        catalog
            .insert("upstreams", json!({"name": name, "id": id(n)}))
            .unwrap();
    }
    let target = json!({"upstream": reference(&id(1)), "target": "t.test:81"});
    let target = catalog.insert("targets", target).unwrap();
    let find = |key: &str, parent: u32| {
        let selector = catalog.inner.selector("targets", key).unwrap();
        let parent = Parent {
            field: "upstream",
            id: id(parent).parse().unwrap(),
        };
        catalog
            .with_view(|view, context| {
                catalog
                    .inner
                    .find_child(view, "targets", &selector, parent, context.now_ms())
            })
            .unwrap()
            .map(|found| found.record)
    };
    let by_id = target["id"].as_str().unwrap();
    assert_eq!(find("t.test:81", 1).as_ref(), Some(&target));
    assert_eq!(find(by_id, 1).as_ref(), Some(&target));
    assert_eq!(find("t.test:81", 2), None);
    assert_eq!(find(by_id, 2), None);
    assert_eq!(find("t.test", 1), None);
}

#[test]
fn a_consumer_is_found_through_its_credential() {
    let catalog = TestCatalog::new();
    let consumer = catalog.insert("consumers", json!({"username": "bob"})).unwrap();
    let body = json!({"consumer": {"username": "bob"}, "key": "k"});
    catalog.insert("keyauth_credentials", body).unwrap();
    let by_key = Selector::Unique {
        field: "key",
        value: "k".into(),
    };
    let credential = catalog.find_by("keyauth_credentials", &by_key).unwrap();
    let parent = credential["consumer"]["id"].as_str().unwrap();
    assert_eq!(catalog.find("consumers", parent), Some(consumer));
}

#[test]
fn a_parent_is_created_for_a_child_that_has_none() {
    let catalog = TestCatalog::new();
    catalog
        .insert("routes", json!({"paths": ["/"], "name": "r"}))
        .unwrap();
    let created = catalog
        .upsert_parent("routes", "r", "service", json!({"host": "x.test", "name": "s"}))
        .unwrap();
    let route = catalog.find("routes", "r").unwrap();
    assert_eq!(route["service"], json!({"id": created["id"]}));
    let replaced = catalog
        .upsert_parent("routes", "r", "service", json!({"host": "y.test"}))
        .unwrap();
    assert_eq!(
        (&replaced["id"], &replaced["name"]),
        (&created["id"], &json!(null))
    );
    assert_eq!(
        catalog.upsert_parent("routes", "none", "service", json!({"host": "y"})),
        None
    );
}

#[test]
fn an_invalid_reference_is_a_schema_violation() {
    let catalog = TestCatalog::new();
    let error = error_body(catalog.insert("routes", json!({"paths": ["/"], "service": "x"})));
    assert_eq!(error["fields"], json!({"service": {"id": "missing primary key"}}));
    let bad = object(json!({"paths": ["/"], "service": {"name": "a b"}}));
    let error = error_body(catalog.insert("routes", bad.into()));
    assert_eq!(error["code"], 2);
}
