//! Entities that plugins bring along, and their records on a node without the plugin.

use crate::test_catalog::{TestCatalog, id, object, reference};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_catalog::{BulkWrite, Catalog, CatalogError, Selector};
use troop_schema::{Entity, Field, OnDelete, PluginSchema, Registry, RegistryError, Shape, typedef};

fn things() -> Entity {
    let fields = vec![
        ("id", typedef::id()),
        ("number", Field::integer().unique()),
        ("owner", Field::foreign("consumers").on_delete(OnDelete::Null)),
        (
            "only",
            Field::foreign("services").unique().on_delete(OnDelete::Cascade),
        ),
    ];
    Entity::of_shape("things", Shape::new(fields)).at("own-things")
}

fn with(entities: Vec<Entity>) -> Result<Registry, RegistryError> {
    let plugin = PluginSchema::new("thinger", Vec::new());
    Registry::new(vec![entities.into_iter().fold(plugin, PluginSchema::entity)])
}

/// A catalog whose node has the plugin.
fn catalog() -> TestCatalog {
    let mut catalog = TestCatalog::new();
    catalog.inner = Catalog::new(Arc::new(with(vec![things()]).unwrap()));
    catalog
}

#[test]
fn a_reference_becomes_null_when_its_record_is_deleted() {
    let catalog = catalog();
    catalog
        .insert("consumers", json!({ "id": id(1), "username": "a" }))
        .unwrap();
    let thing = json!({ "id": id(2), "owner": reference(&id(1)) });
    catalog.insert("things", thing).unwrap();
    assert!(catalog.delete("consumers", &id(1)).unwrap());
    assert_eq!(catalog.find("things", &id(2)).unwrap()["owner"], Value::Null);
    assert!(catalog.delete("things", &id(2)).unwrap());
}

#[test]
fn two_references_to_a_deleted_record_both_become_null() {
    let consumer = || Field::foreign("consumers").on_delete(OnDelete::Null);
    let fields = vec![("id", typedef::id()), ("from", consumer()), ("to", consumer())];
    let pairs = Entity::of_shape("pairs", Shape::new(fields));
    let mut catalog = TestCatalog::new();
    catalog.inner = Catalog::new(Arc::new(with(vec![pairs]).unwrap()));
    catalog
        .insert("consumers", json!({ "id": id(1), "username": "a" }))
        .unwrap();
    let pair = json!({ "id": id(2), "from": reference(&id(1)), "to": reference(&id(1)) });
    catalog.insert("pairs", pair).unwrap();
    assert!(catalog.delete("consumers", &id(1)).unwrap());
    let pair = catalog.find("pairs", &id(2)).unwrap();
    assert_eq!((&pair["from"], &pair["to"]), (&Value::Null, &Value::Null));
}

#[test]
fn numbers_and_references_can_be_unique() {
    let catalog = catalog();
    let service = json!({ "id": id(1), "url": "http://a.test" });
    catalog.insert("services", service).unwrap();
    let thing = json!({ "id": id(2), "number": 5, "only": reference(&id(1)) });
    catalog.insert("things", thing).unwrap();
    catalog.insert("things", json!({ "id": id(3) })).unwrap();
    for twin in [json!({ "number": 5 }), json!({ "only": reference(&id(1)) })] {
        let error = catalog.insert("things", twin.clone()).unwrap_err();
        assert!(matches!(error, CatalogError::Unique(fields) if Value::Object(fields.clone()) == twin));
    }
    let selector = |field, value| catalog.inner.unique_selector("things", field, &value);
    let by_number = selector("number", json!(5)).unwrap();
    assert_eq!(catalog.find_by("things", &by_number).unwrap()["id"], id(2));
    let by_service = selector("only", reference(&id(1))).unwrap();
    assert_eq!(catalog.find_by("things", &by_service).unwrap()["id"], id(2));
    assert!(matches!(
        selector("number", json!("x")),
        Err(CatalogError::UniqueKey { .. })
    ));
    assert!(matches!(
        selector("owner", json!(null)),
        Err(CatalogError::NoEntity(_))
    ));
}

#[test]
fn a_node_without_the_plugin_keeps_its_records_and_what_they_refer_to() {
    let mut catalog = catalog();
    for (number, name) in [(1, "a"), (4, "b")] {
        catalog
            .insert("consumers", json!({ "id": id(number), "username": name }))
            .unwrap();
    }
    let thing = json!({ "id": id(2), "number": 5, "owner": reference(&id(1)) });
    catalog.insert("things", thing).unwrap();
    let complete = std::mem::replace(
        &mut catalog.inner,
        Catalog::new(Arc::new(with(Vec::new()).unwrap())),
    );

    let unknown = catalog.with_view(|view, _| catalog.inner.unknown_entities(view).unwrap());
    assert_eq!(unknown, ["things"]);
    let error = catalog.delete("consumers", &id(1)).unwrap_err();
    assert!(
        error.message().contains("install the plugin on every node"),
        "{error}"
    );
    assert!(catalog.delete("consumers", &id(4)).unwrap());
    let refused = catalog.with_view(|view, context| {
        let mut bulk = BulkWrite::new(context.now_ms());
        let consumer = id(1).parse().unwrap();
        bulk.add(&catalog.inner, view, "consumers", consumer, None)
            .unwrap();
        bulk.finish(&catalog.inner, view)
    });
    assert!(matches!(refused, Err(CatalogError::ReferencedByUnknown { by, .. }) if by == "things"));

    // A thing that another node adds meanwhile is not left without its owner.
    catalog
        .insert("consumers", json!({ "id": id(6), "username": "c" }))
        .unwrap();
    let delete = |catalog: &TestCatalog| {
        let selector = Selector::Id(id(6).parse().unwrap());
        catalog.with_view(|view, context| {
            catalog
                .inner
                .delete(view, "consumers", &selector, context.now_ms())
        })
    };
    let deletion = delete(&catalog).unwrap().unwrap();
    let thing = catalog.with_view(|view, context| {
        let thing = object(json!({ "id": id(7), "owner": reference(&id(6)) }));
        complete.insert(view, "things", thing, context).unwrap()
    });
    assert!(matches!(catalog.apply(thing), troop_store::Outcome::Applied(_)));
    assert!(matches!(
        catalog.apply(deletion),
        troop_store::Outcome::Refused { .. }
    ));
}

#[test]
fn names_of_entities_differ_and_references_are_known() {
    let entity = |name, reference| {
        let fields = vec![("id", typedef::id()), ("of", Field::foreign(reference))];
        Entity::of_shape(name, Shape::new(fields))
    };
    assert!(with(vec![entity("a", "b"), entity("b", "routes")]).is_ok());
    let error = with(vec![entity("routes", "services")]).unwrap_err();
    let expected = "plugin 'thinger': there is another entity with the name or the path 'routes'";
    assert_eq!(error.to_string(), expected);
    let error = with(vec![entity("a", "c")]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "plugin 'thinger': a.of refers to the unknown entity 'c'"
    );
}
