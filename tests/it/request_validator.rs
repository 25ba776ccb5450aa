//! Which requests `request-validator` lets pass.

use crate::one_route::{add_route_with, assert_refused};
use serde_json::{Value, json};
use troop_tests::{http_server::HttpServer, node::Node, origin::Origin, wire::Request};

const PLUGIN: &str = "request-validator";

fn post(path: &str, content_type: &str, body: &str) -> Request {
    Request::new("POST", path)
        .header("Content-Type", content_type)
        .body(body)
}

#[test]
fn bodies_must_fit_a_schema_in_kongs_format() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let schema = json!([
        {"name": {"type": "string", "required": true, "match": "^%a+$"}},
        {"age": {"type": "integer", "between": [0, 150]}},
        {"tags": {"type": "array", "elements": {"type": "string", "one_of": ["a", "b"]}, "len_max": 2}},
        {"flags": {"type": "map", "keys": {"type": "string", "starts_with": "x."}, "values": {"type": "boolean"}}},
        {"home": {"type": "record", "fields": [{"zip": {"type": "string", "required": true}}]}},
    ]);
    add_route_with(
        &node,
        "r",
        origin.address(),
        PLUGIN,
        json!({"body_schema": schema.to_string()}),
    );
    let send = |body: &Value| node.proxy(&Request::new("POST", "/r").json(body));
    let whole =
        json!({"name": "a", "age": null, "tags": ["a"], "flags": {"x.y": true}, "home": {"zip": "1"}});
    assert_eq!(send(&whole).expecting(200).json()["body"], whole.to_string());
    for body in [
        json!({}),
        json!([]),
        json!({"name": null}),
        json!({"name": "a1"}),
        json!({"name": "a", "other": 1}),
        json!({"name": "a", "age": 151}),
        json!({"name": "a", "tags": ["c"]}),
        json!({"name": "a", "tags": ["a", "a", "a"]}),
        json!({"name": "a", "flags": {"xay": true}}),
        json!({"name": "a", "home": {"zip": ""}}),
    ] {
        let refused = send(&body);
        assert_eq!(
            refused.json()["message"],
            "request body doesn't conform to schema",
            "{body}"
        );
    }
    assert_eq!(origin.hits(), 1);
}

#[test]
fn bodies_must_have_an_allowed_type_and_be_unambiguous_json() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let schema = json!({
        "definitions": {"day": {"type": "string", "format": "date"}},
        "type": "object", "additionalProperties": {"$ref": "#/definitions/day"},
    });
    let config = json!({
        "version": "draft4", "body_schema": schema.to_string(), "verbose_response": true,
        "allowed_content_types": ["application/json", "application/merge-patch+json", "text/plain"],
    });
    add_route_with(&node, "r", origin.address(), PLUGIN, config);
    let padding = " ".repeat(100_000);
    for (content_type, body, message) in [
        ("application/json", r#"{"a":"2024-02-29"}"#, ""),
        (
            "application/json",
            &format!(r#"{padding}{{"a":"2024-02-29"}}"#),
            "",
        ),
        ("text/plain", "anything", ""),
        (
            "application/json",
            r#"{"a":"2023-02-29"}"#,
            "schema: /a: value is not a \"date\"",
        ),
        (
            "application/json",
            &format!(r#"{padding}{{"a":1}}"#),
            "schema: /a",
        ),
        ("application/merge-patch+json", "1", "not of type"),
        ("application/json", r#"{"a":1,"a":"2024-02-29"}"#, "the same name"),
        ("application/json", &"[".repeat(100_000), "not JSON"),
        ("application/json", "", "not JSON"),
        (
            "application/json; charset=utf-8",
            "{}",
            "Content-Type is not allowed",
        ),
        ("application/xml", "{}", "Content-Type is not allowed"),
    ] {
        let response = node.proxy(&post("/r", content_type, body)).json();
        let actual = response["message"].as_str().unwrap_or_default();
        assert!(
            actual.contains(message) && actual.is_empty() == message.is_empty(),
            "{message}: {actual}"
        );
    }
    node.proxy(&post("/r", "text/plain", "1").header("Content-Type", "application/json"))
        .expecting(400);
    node.fetch("/r").expecting(400);
    assert_eq!(origin.hits(), 3);
}

#[test]
fn parameters_are_read_in_the_styles_of_openapi() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let plugin = add_route_with(&node, "r", origin.address(), PLUGIN, json!({"body_schema": "[]"}));
    node.admin()
        .patch("/routes/r", &json!({"paths": ["~/r/(?<p>[^/]+)$"]}))
        .expecting(200);
    let number = json!({"type": "integer", "maximum": 9});
    let list = json!({"type": "array", "items": {"$ref": "#/definitions/n"}, "minItems": 2, "definitions": {"n": number}});
    let object =
        json!({"type": "object", "properties": {"a": number, "b": {"type": "boolean"}}, "required": ["b"]});
    for (place, style, explode, schema, good, bad) in [
        (
            "query",
            "form",
            true,
            &number,
            "x?p=1&p=2",
            &["x", "x?p=1&p=10", "x?p=1.5", "x?p"][..],
        ),
        ("query", "form", true, &list, "x?p=1&p=2", &["x?p=1,2", "x?p=1"]),
        ("query", "form", false, &list, "x?p=1%2C2", &["x?p=1,x"]),
        ("query", "pipeDelimited", false, &list, "x?p=1%7C2", &["x?p=1,2"]),
        ("query", "spaceDelimited", false, &list, "x?p=1%202", &["x?p=1,2"]),
        (
            "query",
            "form",
            true,
            &object,
            "x?a=1&b=true&c=1",
            &["x?a=1", "x?b=true&a=x&a=1"],
        ),
        (
            "query",
            "form",
            false,
            &object,
            "x?p=a,1,b,true",
            &["x?p=b,true,a"],
        ),
        (
            "query",
            "deepObject",
            true,
            &object,
            "x?p[a]=1&p[b]=false",
            &["x?p[b]=1"],
        ),
        ("path", "simple", false, &number, "7", &["x", "10"]),
        ("path", "simple", true, &object, "a=1,b=true", &["a,1,b,true"]),
        ("path", "label", true, &list, ".1.2", &["1.2"]),
        ("path", "matrix", true, &list, ";p=1;p=2", &[";p=1,2"]),
        ("header", "simple", false, &list, "1, 2", &["1,x", "1"]),
    ] {
        let parameter = json!({
            "in": place, "name": "p", "required": true, "style": style, "explode": explode, "schema": schema.to_string(),
        });
        let config = json!({"config": {"body_schema": null, "parameter_schema": [parameter]}});
        node.admin().patch(&plugin, &config).expecting(200);
        let request = |text: &str| match place {
            "header" => Request::get("/r/x").header("P", text),
            _ => Request::get(&format!("/r/{text}")),
        };
        assert_eq!(node.proxy(&request(good)).status, 200, "{style} {good}");
        for text in bad {
            let message = &node.proxy(&request(text)).json()["message"];
            assert_eq!(
                message, "request param doesn't conform to schema",
                "{style} {text}"
            );
        }
    }
    // The service would not get it.
    node.proxy(&Request::get("/r/x").header("P", "1,2").header("Connection", "p"))
        .expecting(400);
}

#[test]
fn schemas_that_cannot_be_used_are_refused_and_fetch_nothing() {
    let node = Node::single(&[]);
    let server = HttpServer::start(|_| (200, Vec::new(), "{}".to_owned()));
    let remote = json!({"$ref": format!("http://{}/a.json", server.address())});
    let parameter = |place, schema| json!([{"in": place, "name": "p", "required": true, "style": "form", "schema": schema}]);
    for (config, error) in [
        (json!({}), "at least one of"),
        (json!({"body_schema": "{"}), "not JSON"),
        (json!({"body_schema": "{}"}), "set `version`"),
        (
            json!({"body_schema": r#"[{"a": {"type": "string", "regex": "x"}}]"#}),
            "a: `regex` is unknown",
        ),
        (
            json!({"version": "draft7", "body_schema": remote.to_string()}),
            "not a usable schema",
        ),
        (
            json!({"version": "draft7", "body_schema": r#"{"pattern": "(?!a"}"#}),
            "regex",
        ),
        (
            json!({"parameter_schema": parameter("header", "{}")}),
            "cannot have this style",
        ),
        (
            json!({"parameter_schema": parameter("query", "{\"type\": 1}")}),
            "query parameter 'p'",
        ),
    ] {
        assert_refused(&node, PLUGIN, config, error);
    }
    assert!(server.requests().is_empty());
}
