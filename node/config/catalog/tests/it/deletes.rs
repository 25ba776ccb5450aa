//! Deletes: what blocks them, what is deleted along.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use troop_catalog::former_consumers;
use troop_store::{EventBody, Operation, Revision, Store};
use uuid::Uuid;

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

#[test]
fn the_pages_of_former_consumers_have_each_of_them_once() {
    let catalog = TestCatalog::new();
    let mut deleted = BTreeSet::new();
    for number in 0..12_u32 {
        let id = Uuid::new_v5(&Uuid::nil(), &number.to_be_bytes());
        let consumer = json!({"id": id.to_string(), "custom_id": number.to_string()});
        catalog.insert("consumers", consumer.clone()).unwrap();
        assert!(catalog.delete("consumers", &id.to_string()).unwrap());
        if number % 4 == 0 {
            catalog.insert("consumers", consumer).unwrap();
        } else {
            deleted.insert(id);
        }
    }
    catalog.with_view(|view, _| {
        let all = former_consumers::matching(view, |_, _| true).unwrap();
        assert!(all.keys().eq(&deleted));
        for size in [1, 4, 5, 12, 2_000] {
            let mut listed = Vec::new();
            let mut after = None;
            loop {
                let (page, next) = former_consumers::page(view, after, size).unwrap();
                assert!(page.len() <= size);
                listed.extend(page);
                after = next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(listed, Vec::from_iter(all.clone()), "{size}");
        }
        let (&id, &customer) = all.last_key_value().unwrap();
        let found = former_consumers::matching(view, |_, other| other == customer).unwrap();
        assert_eq!(found, [(id, customer)].into());
    });
}
