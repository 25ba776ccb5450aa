//! Schema documents and lookups in the registry.

use crate::fixture::registry;
use serde_json::{Value, json};
use troop_schema::{Child, OnDelete, Registry, RegistryError};

/// The schema of a field without its description.
fn field(document: &Value, name: &str) -> Value {
    let fields = document["fields"].as_array().unwrap();
    let mut found = fields.iter().find_map(|field| field.get(name)).cloned().unwrap();
    found.as_object_mut().unwrap().remove("description");
    found
}

#[test]
fn a_document_describes_each_field_in_order() {
    let registry = registry();
    let document = registry.document(registry.entity("services").unwrap());
    assert_eq!(document["fields"][0]["id"]["description"], "Id of the entity.");
    assert_eq!(
        field(&document, "port"),
        json!({"type": "integer", "required": true, "default": 80, "between": [0, 65535]})
    );
    assert_eq!(
        field(&document, "client_certificate"),
        json!({"type": "foreign", "reference": "certificates"})
    );
    assert_eq!(
        field(&document, "id"),
        json!({"type": "string", "uuid": true, "auto": true})
    );
}

#[test]
fn a_plugin_document_contains_its_config_and_scopes() {
    let registry = registry();
    let stamp = registry.plugin("stamp").unwrap();
    let config = field(&stamp.document(), "config");
    assert_eq!(config["type"], "record");
    let header = field(&config, "header");
    assert_eq!(
        header,
        json!({"type": "string", "required": true, "default": "X-Stamp"})
    );
    assert_eq!(field(&stamp.config_document(), "header"), header);
    assert_eq!(
        field(&stamp.document(), "consumer"),
        json!({"type": "foreign", "reference": "consumers", "eq": null})
    );
}

#[test]
fn deprecated_names_are_listed_with_their_replacement() {
    let registry = registry();
    let config = field(&registry.plugin("stamp").unwrap().document(), "config");
    let expected = json!([{"redis_host": {
        "type": "string",
        "description": "Deprecated name of `redis.host`.",
        "deprecation": {
            "message": "stamp: config.redis_host is deprecated, please use config.redis.host instead",
            "removal_in_version": "4.0",
            "replaced_with": [{"path": ["redis", "host"]}],
        },
    }}]);
    assert_eq!(config["shorthand_fields"], expected);
    assert_eq!(
        field(&config, "old"),
        json!({"type": "integer", "deprecation": {"message": "gone", "removal_in_version": "4.0", "old_default": 1}})
    );
}

#[test]
fn a_document_contains_references_and_entity_checks() {
    let registry = registry();
    let document = |entity: &str| registry.document(registry.entity(entity).unwrap());
    let route = field(&document("plugins"), "route");
    let expected = json!({"type": "foreign", "reference": "routes", "default": null, "on_delete": "cascade"});
    assert_eq!(route, expected);
    assert_eq!(field(&document("routes"), "protocols")["len_min"], 1);
    assert_eq!(
        field(&document("routes"), "methods")["elements"],
        json!({"type": "string", "match": "^[A-Z]+$"})
    );

    let checks = &document("upstreams")["entity_checks"];
    let conditional = json!({
        "if_field": "hash_on", "if_match": {"eq": "header"},
        "then_field": "hash_on_header", "then_match": {"required": true},
    });
    assert_eq!(checks[0], json!({ "conditional": conditional }));
    let pair = field(&document("keys"), "pem");
    assert_eq!(
        pair["entity_checks"],
        json!([{"at_least_one_of": ["private_key", "public_key"]}])
    );
    let http = registry.subschema_document("routes", "http").unwrap();
    let branches = &http["entity_checks"][0]["conditional_at_least_one_of"];
    assert_eq!(
        (&branches["if_match"], &branches["else_match"]),
        (&json!({"contains": "https"}), &json!({"contains": "http"}))
    );
}

#[test]
fn parents_know_their_children() {
    let registry = registry();
    let child = |entity, field, on_delete| Child {
        entity,
        field,
        on_delete,
    };
    assert_eq!(
        registry.children("services"),
        [
            child("routes", "service", OnDelete::Restrict),
            child("plugins", "service", OnDelete::Cascade),
            child("oauth2_authorization_codes", "service", OnDelete::Cascade),
            child("oauth2_tokens", "service", OnDelete::Cascade),
        ]
    );
    assert!(registry.children("targets").is_empty());
}

#[test]
fn entities_are_found_by_name_and_by_path() {
    let registry = registry();
    let by_path = registry.entity_by_path("key-auths").map(|e| e.name());
    assert_eq!(by_path, Some("keyauth_credentials"));
    assert!(registry.entity("key-auths").is_none());
    assert_eq!(registry.entities().next().map(|e| e.name()), Some("certificates"));
    assert!(registry.entity("tags").is_none());
    assert!(registry.described("tags").is_some());
}

#[test]
fn two_plugins_of_one_name_are_refused() {
    let stamp = registry().plugin("stamp").cloned().unwrap();
    let twice = Registry::new(vec![stamp.clone(), stamp]).unwrap_err();
    assert_eq!(twice, RegistryError::DuplicatePlugin("stamp".into()));
}
