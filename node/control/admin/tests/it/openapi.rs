//! `/openapi.json` is complete and consistent.

use crate::test_admin::TestAdmin;
use serde_json::Value;
use std::collections::BTreeSet;

async fn document() -> Value {
    let response = TestAdmin::new().get("/openapi.json").await;
    assert_eq!(response.status, 200);
    response.body
}

#[tokio::test]
async fn every_path_of_the_node_is_in_the_document() {
    let test_admin = TestAdmin::new();
    let document = test_admin.get("/openapi.json").await.body;
    let listed = test_admin.get("/endpoints").await.body;
    let listed: BTreeSet<&str> = listed["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(|path| path.as_str().unwrap())
        .collect();
    let described: BTreeSet<&str> = document["paths"]
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    assert_eq!(listed, described);
}

#[tokio::test]
async fn only_requests_that_are_made_once_have_an_idempotency_key() {
    let document = document().await;
    let has_key = |path: &str| {
        let mut found = BTreeSet::new();
        references(&document["paths"][path]["post"], &mut found);
        found.contains("#/components/parameters/Idempotency-Key")
    };
    for path in ["/services", "/troop/batch", "/troop/history/rollback"] {
        assert!(has_key(path), "{path}");
    }
    for path in ["/config", "/troop/changes", "/troop/tokens"] {
        assert!(!has_key(path), "{path}");
    }
}

#[tokio::test]
async fn impact_is_listed_only_where_the_response_keeps_its_type() {
    let document = document().await;
    let has_impact = |item: &Value| {
        let mut found = BTreeSet::new();
        references(item, &mut found);
        found.contains("#/components/parameters/impact")
    };
    let paths = document["paths"].as_object().unwrap().iter();
    let paths = paths.filter(|(_, item)| has_impact(item));
    let paths: Vec<&str> = paths.map(|(path, _)| path.as_str()).collect();
    assert_eq!(
        paths,
        [
            "/config",
            "/troop/batch",
            "/troop/changes",
            "/troop/history/rollback"
        ]
    );
}

/// Every `$ref` below `value`.
fn references<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
    match value {
        Value::Object(map) => {
            found.extend(map.get("$ref").and_then(Value::as_str));
            map.values().for_each(|inner| references(inner, found));
        }
        Value::Array(list) => list.iter().for_each(|inner| references(inner, found)),
        _ => {}
    }
}

#[tokio::test]
async fn every_reference_resolves() {
    let document = document().await;
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.contains("#/components/schemas/services.new"), "{found:?}");
    for reference in found {
        let place = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(place).is_some(), "{reference}");
    }
}

#[tokio::test]
async fn operation_ids_are_unique() {
    let document = document().await;
    let mut names = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for operation in item
            .as_object()
            .unwrap()
            .values()
            .filter(|value| value.is_object())
        {
            let name = operation["operationId"].as_str().unwrap();
            assert!(names.insert(name), "{path}: {name}");
        }
    }
}

/// The required fields of `schema`.
fn required(schema: &Value) -> BTreeSet<&str> {
    let list = schema["required"].as_array();
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

#[tokio::test]
async fn create_has_required_fields_and_update_has_none() {
    let document = document().await;
    let schemas = &document["components"]["schemas"];
    let ways = schemas["services.new"]["anyOf"].as_array().unwrap();
    let ways: Vec<_> = ways.iter().map(required).collect();
    assert_eq!(ways, [BTreeSet::from(["host"]), BTreeSet::from(["url"])]);
    assert!(required(&schemas["services.change"]).is_empty());
    assert!(required(&schemas["services"]).contains("tls_verify"));
}

#[tokio::test]
async fn fields_given_by_the_path_are_not_required_in_the_body() {
    let document = document().await;
    let body = |path: &str, verb: &str| {
        let schema = &document["paths"][path][verb]["requestBody"]["content"]["application/json"]["schema"];
        let more = schema["allOf"][1].clone();
        required(&more).into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(body("/key-auths", "post"), ["consumer"]);
    assert!(body("/consumers/{consumers}/key-auth", "post").is_empty());
    assert_eq!(body("/upstreams", "post"), ["name"]);
    assert!(body("/upstreams/{upstreams}", "put").is_empty());
    assert_eq!(body("/upstreams/{upstreams}/targets", "post"), ["target"]);
}

#[tokio::test]
async fn each_plugin_has_its_own_schema() {
    let document = document().await;
    let schemas = &document["components"]["schemas"];
    let alternatives = schemas["plugins.new"]["oneOf"].as_array().unwrap();
    let of_key_auth = alternatives
        .iter()
        .find(|alternative| alternative["properties"]["name"]["const"] == "key-auth")
        .unwrap();
    assert_eq!(
        of_key_auth["properties"]["config"]["$ref"],
        "#/components/schemas/plugins.key-auth.config.new"
    );
    let config = &schemas["plugins.key-auth.config"]["properties"];
    assert_eq!(config["key_in_header"]["type"], "boolean");
    assert_eq!(
        schemas["plugins"]["oneOf"].as_array().unwrap().len(),
        alternatives.len()
    );
}
