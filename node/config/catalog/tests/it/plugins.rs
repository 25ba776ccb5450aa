//! Scopes and protocols of plugins.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::{Value, json};

fn catalog() -> TestCatalog {
    let catalog = TestCatalog::new();
    catalog
        .insert("services", json!({"host": "h", "name": "s", "id": id(1)}))
        .unwrap();
    catalog
        .insert("services", json!({"host": "h", "name": "empty", "id": id(2)}))
        .unwrap();
    let route = json!({"paths": ["/"], "name": "r", "id": id(3), "protocols": ["https"], "service": reference(&id(1))});
    catalog.insert("routes", route).unwrap();
    catalog
}

#[track_caller]
fn refused(result: Value, text: &str) {
    assert_eq!(result["message"], format!("schema violation (protocols: {text})"));
}

const ROUTE: &str = "must match the associated route's protocols";
const SERVICE: &str = "must match the protocols of at least one route pointing to this Plugin's service";

#[test]
fn protocols_must_match_the_route() {
    let catalog = catalog();
    let on_route =
        |protocols: &str| json!({"name": "cors", "route": {"name": "r"}, "protocols": [protocols]});
    refused(error_body(catalog.insert("plugins", on_route("http"))), ROUTE);
    catalog.insert("plugins", on_route("https")).unwrap();
}

#[test]
fn protocols_must_match_one_route_of_the_service() {
    let catalog = catalog();
    let on = |service: u32, protocols: Value| json!({"name": "cors", "id": id(9), "service": reference(&id(service)), "protocols": protocols});
    refused(
        error_body(catalog.insert("plugins", on(1, json!(["http"])))),
        SERVICE,
    );
    catalog.insert("plugins", on(1, json!(["https"]))).unwrap();
    refused(
        error_body(catalog.update("plugins", &id(9), json!({"protocols": ["grpc"]}))),
        SERVICE,
    );
    catalog.upsert("plugins", &id(9), on(2, json!(["grpc"]))).unwrap();
}

#[test]
fn a_plugin_is_unique_in_its_scope() {
    let catalog = catalog();
    catalog.insert("plugins", json!({"name": "key-auth"})).unwrap();
    assert_eq!(
        error_body(catalog.insert("plugins", json!({"name": "key-auth"}))),
        json!({
            "code": 5, "name": "unique constraint violation",
            "fields": {"consumer": null, "name": "key-auth", "route": null, "service": null},
            "message": "UNIQUE violation detected on '{consumer=null,name=\"key-auth\",route=null,service=null}'"
        })
    );
    catalog.insert("plugins", json!({"name": "cors"})).unwrap();
    let on_service = json!({"name": "key-auth", "service": {"name": "s"}, "instance_name": "ka"});
    catalog.insert("plugins", on_service).unwrap();
    let error = error_body(catalog.update("plugins", "ka", json!({"service": null})));
    assert_eq!(error["code"], 5);
}

#[test]
fn a_plugin_is_in_use_while_any_scope_has_it() {
    let catalog = catalog();
    let in_use = |name: &str| {
        catalog
            .with_view(|view, _| catalog.inner.has_any_with_first(view, "plugins", name))
            .unwrap()
    };
    assert!(!in_use("key-auth"));
    catalog
        .insert(
            "plugins",
            json!({"name": "key-auth", "service": {"name": "s"}, "id": id(9)}),
        )
        .unwrap();
    assert!(in_use("key-auth") && !in_use("key") && !in_use("cors"));
    catalog.delete("plugins", &id(9)).unwrap();
    assert!(!in_use("key-auth"));
}

#[test]
fn a_plugin_can_become_another() {
    let catalog = catalog();
    catalog
        .upsert("plugins", &id(9), json!({"name": "key-auth"}))
        .unwrap();
    let replaced = catalog
        .upsert("plugins", &id(9), json!({"name": "cors"}))
        .unwrap();
    assert_eq!(replaced["name"], "cors");
    catalog.insert("plugins", json!({"name": "key-auth"})).unwrap();
}
