//! Deletes: what blocks them, what is deleted along.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::{Value, json};
use troop_store::{EventBody, Operation, Revision, Store};

#[test]
fn delete_of_a_service_is_refused_while_a_route_uses_it() {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "s"}))
        .unwrap();
    catalog
        .insert(
            "routes",
            json!({"paths": ["/"], "name": "r", "service": {"name": "s"}}),
        )
        .unwrap();
    assert_eq!(
        error_body(catalog.delete("services", "s")),
        json!({
            "code": 4, "name": "foreign key violation", "fields": {"@referenced_by": "routes"},
            "message": "an existing 'routes' entity references this 'services' entity"
        })
    );
    catalog.update("routes", "r", json!({"service": null})).unwrap();
    assert!(catalog.delete("services", "s").unwrap());
    assert!(!catalog.delete("services", "s").unwrap());
}

#[test]
fn deleting_a_consumer_deletes_its_credentials_and_plugins() {
    let catalog = TestCatalog::new();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(1)}))
        .unwrap();
    catalog
        .insert("consumers", json!({"username": "al", "id": id(2)}))
        .unwrap();
    let credential = |n: u32, key: &str| json!({"consumer": reference(&id(n)), "key": key});
    for key in ["a", "b"] {
        catalog.insert("keyauth_credentials", credential(1, key)).unwrap();
    }
    catalog.insert("keyauth_credentials", credential(2, "c")).unwrap();
    catalog
        .insert("plugins", json!({"name": "cors", "consumer": reference(&id(1))}))
        .unwrap();
    let before = *catalog.store.applied().borrow();
    assert!(catalog.delete("consumers", "bob").unwrap());
    assert_eq!(
        (catalog.count("keyauth_credentials"), catalog.count("plugins")),
        (1, 0)
    );
    assert_eq!(
        deleted(&catalog, before),
        [
            "consumers",
            "plugins",
            "keyauth_credentials",
            "keyauth_credentials"
        ]
    );
    catalog.insert("keyauth_credentials", credential(2, "a")).unwrap();
}

fn deleted(catalog: &TestCatalog, after: Revision) -> Vec<String> {
    let page = catalog.store.events(after, 100).unwrap();
    page.events
        .into_iter()
        .filter_map(|event| match event.body {
            EventBody::Crud {
                schema,
                operation: Operation::Delete,
                ..
            } => Some(schema),
            _ => None,
        })
        .collect()
}

#[test]
fn a_plugin_of_a_service_and_a_consumer_is_deleted_with_either() {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "s", "id": id(1)}))
        .unwrap();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(2)}))
        .unwrap();
    let plugin = json!({"name": "cors", "service": reference(&id(1)), "consumer": reference(&id(2))});
    catalog.insert("plugins", plugin.clone()).unwrap();
    catalog.delete("consumers", "bob").unwrap();
    assert_eq!(catalog.count("plugins"), 0);
    let second: Value = json!({"name": "cors", "service": reference(&id(1))});
    catalog.insert("plugins", second).unwrap();
    catalog.delete("services", "s").unwrap();
    assert_eq!(catalog.count("plugins"), 0);
}
