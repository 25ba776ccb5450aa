//! Two writes prepared on the same state: the first is applied, the second is refused, and preparing it again
//! finds out why.

use crate::test_catalog::{TestCatalog, id, object, reference};
use serde_json::{Value, json};
use troop_catalog::{CatalogError, PreparedWrite, Selector};
use troop_store::Outcome;

/// Prepares both on one state and applies the first. The second must be refused, and give `retried` when
/// prepared again.
#[track_caller]
fn check(
    catalog: &TestCatalog,
    first: impl Fn(&TestCatalog) -> Result<PreparedWrite, CatalogError>,
    second: impl Fn(&TestCatalog) -> Result<PreparedWrite, CatalogError>,
    retried: Result<(), u16>,
) {
    let (one, two) = (first(catalog).unwrap(), second(catalog).unwrap());
    assert!(matches!(catalog.apply(one), Outcome::Applied(_)));
    assert!(matches!(catalog.apply(two), Outcome::Refused { .. }));
    match second(catalog) {
        Ok(prepared) => {
            assert_eq!(retried, Ok(()));
            assert!(matches!(catalog.apply(prepared), Outcome::Applied(_)));
        }
        Err(error) => assert_eq!(retried, Err(error.code()), "{error}"),
    }
}

fn insert(entity: &'static str, body: Value) -> impl Fn(&TestCatalog) -> Result<PreparedWrite, CatalogError> {
    move |catalog| {
        catalog.with_view(|view, context| catalog.inner.insert(view, entity, object(body.clone()), context))
    }
}

fn update(
    entity: &'static str,
    key: &'static str,
    body: Value,
) -> impl Fn(&TestCatalog) -> Result<PreparedWrite, CatalogError> {
    move |catalog| {
        let selector = catalog.inner.selector(entity, key)?;
        catalog.with_view(|view, context| {
            catalog
                .inner
                .update(view, entity, &selector, object(body.clone()), context)
        })
    }
}

fn delete(entity: &'static str, n: u32) -> impl Fn(&TestCatalog) -> Result<PreparedWrite, CatalogError> {
    move |catalog| {
        let selector = Selector::Id(id(n).parse().unwrap());
        let prepared = catalog
            .with_view(|view, context| catalog.inner.delete(view, entity, &selector, context.now_ms()));
        Ok(prepared?.unwrap())
    }
}

fn catalog() -> TestCatalog {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "s", "id": id(1)}))
        .unwrap();
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(2)}))
        .unwrap();
    catalog
}

fn route() -> Value {
    json!({"paths": ["/"], "service": reference(&id(1))})
}

fn credential() -> Value {
    json!({"consumer": reference(&id(2))})
}

#[test]
fn of_two_concurrent_inserts_one_gets_the_name() {
    let write = || insert("services", json!({"host": "h", "name": "new"}));
    check(&catalog(), write(), write(), Err(5));
}

#[test]
fn of_two_concurrent_inserts_one_gets_the_id() {
    let write = || insert("services", json!({"host": "h", "id": id(7)}));
    check(&catalog(), write(), write(), Err(3));
}

#[test]
fn concurrent_updates_are_both_applied() {
    let catalog = catalog();
    let port = update("services", "s", json!({"port": 81}));
    let retries = update("services", "s", json!({"retries": 1}));
    check(&catalog, port, retries, Ok(()));
    let service = catalog.find("services", "s").unwrap();
    assert_eq!((&service["port"], &service["retries"]), (&json!(81), &json!(1)));
}

#[test]
fn a_concurrent_new_route_blocks_the_delete_of_its_service() {
    check(
        &catalog(),
        insert("routes", route()),
        delete("services", 1),
        Err(4),
    );
}

#[test]
fn a_route_is_refused_when_its_service_was_deleted_concurrently() {
    check(
        &catalog(),
        delete("services", 1),
        insert("routes", route()),
        Err(4),
    );
}

#[test]
fn a_concurrent_new_credential_is_deleted_with_its_consumer() {
    let catalog = catalog();
    check(
        &catalog,
        insert("keyauth_credentials", credential()),
        delete("consumers", 2),
        Ok(()),
    );
    assert_eq!(catalog.count("keyauth_credentials"), 0);
}

#[test]
fn deleting_a_concurrently_changed_child_leaves_no_index_row() {
    let catalog = catalog();
    let body = json!({"consumer": reference(&id(2)), "key": "k"});
    catalog.insert("keyauth_credentials", body).unwrap();
    let rename = update("keyauth_credentials", "k", json!({"key": "l"}));
    check(&catalog, rename, delete("consumers", 2), Ok(()));
    catalog
        .insert("consumers", json!({"username": "bob", "id": id(2)}))
        .unwrap();
    for key in ["k", "l"] {
        let body = json!({"consumer": reference(&id(2)), "key": key});
        catalog.insert("keyauth_credentials", body).unwrap();
    }
}
