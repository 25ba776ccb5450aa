//! Declarative documents that are made of OpenAPI documents.

use serde_json::{Value, json};
use troop_declarative::openapi::{Options, Spec, convert};

const SPEC: &str = "
openapi: 3.1.0
info: {title: Pet Store}
servers: [{url: 'https://{host}/v1', variables: {host: {default: a.test}}}, {url: 'https://b.test:8443'}]
x-kong-tags: [pets]
x-kong-plugin-cors: {$ref: '#/components/x-kong/cors'}
x-kong-plugin-request-validator: {}
security: [{key: []}]
paths:
  /pets/all.json: {get: {operationId: listPets, security: []}}
  /pets/{pet-id}:
    get: {parameters: [{in: path, name: pet-id, required: true, schema: {exclusiveMinimum: 0}}]}
    put: {x-kong-upstream-defaults: {hash_on: ip}}
components:
  x-kong: {cors: {config: {max_age: 5}}}
  securitySchemes:
    key: {type: apiKey, in: header, name: token, x-kong-security-key-auth: {}}
";

fn converted(text: &str, options: Options<'_>) -> Result<(Value, Vec<String>), String> {
    convert(&Spec::parse(text)?, options)
}

#[test]
fn operations_become_routes_with_what_the_extensions_say() {
    let (document, warnings) = converted(SPEC, Options::default()).unwrap();
    assert!(warnings.concat().contains("only the first server"));
    let (service, other) = (&document["services"][0], &document["services"][1]);
    assert_eq!(service["url"], "https://a.test/v1");
    let list = json!({
        "name": "pet-store_listpets", "methods": ["GET"], "paths": [r"~/pets/all\.json$"],
        "regex_priority": 14, "strip_path": false, "tags": ["pets"],
    });
    assert_eq!(service["routes"][0], list);
    let one = &service["routes"][1];
    assert_eq!(one["paths"][0], "~/pets/(?<pet_id>[^#?/]+)$");
    assert_eq!(one["regex_priority"], 6);
    assert_eq!(one["plugins"][0]["config"], json!({"key_names": ["token"]}));
    let parameter = &one["plugins"][1]["config"]["parameter_schema"][0];
    assert_eq!(parameter["schema"], r#"{"exclusiveMinimum":true,"minimum":0}"#);
    assert_eq!(other["url"], "https://pet-store_pets-pet-id_put.upstream/v1");
    assert_eq!(other["plugins"][0]["config"]["max_age"], 5);
    assert_eq!(document["upstreams"][0]["targets"][0]["target"], "a.test:443");
}

#[test]
fn options_replace_the_servers_and_embed_the_document_without_its_plugins() {
    let options = Options {
        url: Some("http://c.test"),
        validates: true,
    };
    let (document, _) = converted(SPEC, options).unwrap();
    let service = &document["services"][0];
    assert_eq!(service["url"], "http://c.test/v1");
    let embedded = service["plugins"][1]["config"]["api_spec"].as_str().unwrap();
    assert!(Spec::parse(embedded).is_ok() && !embedded.contains("x-kong"));
}

#[test]
fn what_cannot_be_converted_is_named() {
    for (old, new, wanted) in [
        ("https://{host}", "", "--url"),
        ("x-kong-plugin-cors", "x-kong-plugins", "x-kong-plugins"),
        ("#/components/x-kong/cors", "cors.yaml", "another document"),
        ("[{key: []}]", "[{key: []}, {}]", "alternatives"),
        ("[{key: []}]", "[{key: [write]}]", "scopes"),
        ("x-kong-plugin-cors", "x-kong-plugin-key-auth", "both apply"),
        ("put: {", "put: {x-kong-plugin-key-auth: {}, ", "both apply"),
        ("all.json", "all?a=b", "cannot have `?`"),
        ("put:", "PUT:", "`PUT` is neither"),
    ] {
        let error = converted(&SPEC.replace(old, new), Options::default()).unwrap_err();
        assert!(error.contains(wanted), "{error}");
    }
}
