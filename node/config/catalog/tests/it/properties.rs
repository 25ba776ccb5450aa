//! Properties that hold after any sequence of writes: every list shows exactly the records that belong on it.

use crate::test_catalog::{TestCatalog, id, reference};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use troop_catalog::{PageQuery, Parent, TagFilter};
use troop_schema::Record;

#[derive(Clone, Debug)]
enum Operation {
    Put(&'static str, u32, Value),
    Patch(&'static str, u32, Value),
    Delete(&'static str, u32),
}

fn name_value() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![json!(null), json!("a"), json!("b"), json!("ab")])
}

fn tags() -> impl Strategy<Value = Value> {
    prop::collection::vec(prop::sample::select(vec!["x", "y", "xy"]), 0..3).prop_map(Value::from)
}

fn operation() -> impl Strategy<Value = Operation> {
    let n = 1..4u32;
    let parent = (0..4u32).prop_map(|n| if n == 0 { Value::Null } else { reference(&id(n)) });
    prop_oneof![
        (n.clone(), name_value(), tags()).prop_map(|(n, name, tags)| Operation::Put(
            "services",
            n,
            json!({"host": "h", "name": name, "tags": tags})
        )),
        (n.clone(), name_value(), tags(), parent.clone()).prop_map(|(n, name, tags, service)| {
            Operation::Put(
                "routes",
                n,
                json!({"paths": ["/"], "name": name, "tags": tags, "service": service}),
            )
        }),
        (n.clone(), parent.clone()).prop_map(|(n, service)| Operation::Patch(
            "routes",
            n,
            json!({"service": service})
        )),
        (n.clone(), name_value()).prop_map(|(n, name)| Operation::Patch(
            "services",
            n,
            json!({"name": name})
        )),
        (n.clone(), parent).prop_map(|(n, service)| Operation::Put(
            "plugins",
            n,
            json!({"name": "cors", "service": service})
        )),
        (prop::sample::select(vec!["services", "routes", "plugins"]), n)
            .prop_map(|(entity, n)| Operation::Delete(entity, n)),
    ]
}

fn apply(catalog: &TestCatalog, operation: Operation) {
    let refused = match operation {
        Operation::Put(entity, n, body) => catalog.upsert(entity, &id(n), body).err(),
        Operation::Patch(entity, n, body) => catalog.update(entity, &id(n), body).err(),
        Operation::Delete(entity, n) => catalog.delete(entity, &id(n)).err(),
    };
    if let Some(error) = refused {
        assert_ne!(error.status(), 500, "{error}");
    }
}

fn ids(records: &[Record]) -> Vec<String> {
    records
        .iter()
        .map(|record| record["id"].as_str().unwrap().to_owned())
        .collect()
}

fn all(catalog: &TestCatalog, entity: &str) -> Vec<Record> {
    catalog.page(entity, &PageQuery::default()).data
}

fn has_tag(record: &Record, tag: &str) -> bool {
    record["tags"]
        .as_array()
        .is_some_and(|tags| tags.contains(&tag.into()))
}

fn check_tags(catalog: &TestCatalog, entity: &str, filter: &str, belongs: impl Fn(&Record) -> bool) {
    let query = PageQuery {
        tags: Some(TagFilter::parse(filter.as_bytes()).unwrap()),
        ..PageQuery::default()
    };
    let expected: Vec<_> = all(catalog, entity).into_iter().filter(|r| belongs(r)).collect();
    assert_eq!(
        ids(&catalog.page(entity, &query).data),
        ids(&expected),
        "{entity} {filter}"
    );
}

fn check_children(catalog: &TestCatalog, entity: &str, n: u32) {
    let query = PageQuery {
        parent: Some(Parent {
            field: "service",
            id: id(n).parse().unwrap(),
        }),
        ..PageQuery::default()
    };
    let belongs = |record: &Record| record["service"] == reference(&id(n));
    let expected: Vec<_> = all(catalog, entity).into_iter().filter(belongs).collect();
    assert_eq!(
        ids(&catalog.page(entity, &query).data),
        ids(&expected),
        "{entity} of {n}"
    );
}

fn check_names(catalog: &TestCatalog, entity: &str) {
    let mut seen = BTreeSet::new();
    for record in all(catalog, entity) {
        if let Some(name) = record["name"].as_str() {
            assert!(seen.insert(name.to_owned()), "{name} twice");
            assert_eq!(catalog.find(entity, name), Some(record.clone()));
        }
    }
    for name in ["a", "b", "ab"] {
        assert_eq!(
            catalog.find(entity, name).is_some(),
            seen.contains(name),
            "{entity} {name}"
        );
    }
}

proptest! {
    #[test]
    fn lists_match_the_records_after_any_writes(steps in prop::collection::vec(operation(), 1..40)) {
        let catalog = TestCatalog::new();
        for operation in steps {
            apply(&catalog, operation);
        }
        for entity in ["services", "routes"] {
            check_names(&catalog, entity);
            check_tags(&catalog, entity, "x", |r| has_tag(r, "x"));
            check_tags(&catalog, entity, "x,y", |r| has_tag(r, "x") && has_tag(r, "y"));
            check_tags(&catalog, entity, "x/xy", |r| has_tag(r, "x") || has_tag(r, "xy"));
        }
        for n in 1..4 {
            check_children(&catalog, "routes", n);
            check_children(&catalog, "plugins", n);
        }
        for record in all(&catalog, "routes").iter().chain(&all(&catalog, "plugins")) {
            if let Some(parent) = record["service"]["id"].as_str() {
                prop_assert!(catalog.find("services", parent).is_some(), "the parent exists");
            }
        }
    }
}
