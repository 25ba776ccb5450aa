//! Tests of the descriptors of the bundled plugins.

use crate::bundled;
use troop_schema::{Descriptor, Field, Kind, PluginSchema, Registry, Shape};

fn registry() -> Registry {
    Registry::new(bundled().iter().map(|plugin| plugin.schema()).collect()).unwrap()
}

fn members(field: &Field) -> Option<&Shape> {
    match field.kind() {
        Kind::Record(shape) => Some(shape.as_ref()),
        Kind::Array(element) | Kind::Set(element) => members(element),
        _ => None,
    }
}

fn has_field(shape: &Shape, path: &str) -> bool {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let mut named = shape.fields().filter(|(own, _)| *own == name);
    named.any(|(_, field)| rest.is_empty() || members(field).is_some_and(|inner| has_field(inner, rest)))
}

fn names(wanted: fn(Descriptor) -> bool) -> String {
    let registry = registry();
    let found = registry.descriptors().iter().filter(|(_, one)| wanted(*one));
    let names = Vec::from_iter(found.map(|(name, _)| name));
    names.join(" ")
}

#[test]
fn every_plugin_has_a_descriptor_that_names_only_its_fields() {
    let registry = registry();
    for schema in registry.plugins() {
        let name = schema.name();
        let descriptor = registry.descriptors().get(name);
        assert!(descriptor.summary.ends_with('.'), "{name}");
        let paths = descriptor.fields.iter().map(|(path, _)| *path);
        for path in paths.chain(descriptor.essential.split(' ')) {
            assert!(
                path.is_empty() || has_field(schema.config(), path),
                "{name}: {path}"
            );
        }
    }
}

#[test]
fn replaceable_and_privileged_plugins_stay() {
    assert_eq!(
        names(|one| one.is_replaceable),
        "ai-budget ai-mcp-proxy ai-proxy-advanced ai-rate-limiting-advanced canary country-restriction forward-auth \
         htpasswd-auth jwt-keycloak key-self-service mtls-auth oas-validation oidc oidcify opa openid-connect \
         rate-limiting-advanced request-transformer-advanced request-validator response-transformer-advanced \
         route-by-header route-transformer-advanced tls-handshake-modifier tls-metadata-headers"
    );
    assert_eq!(
        names(|one| one.is_privileged()),
        "ai-mcp-proxy ai-proxy ai-proxy-advanced ai-request-transformer ai-response-transformer aws-lambda file-log \
         key-self-service"
    );
}

#[test]
fn a_plugin_that_is_replaced_or_not_enabled_keeps_its_descriptor() {
    let none = Registry::new(Vec::new()).unwrap();
    let none = none.with_descriptors(registry().descriptors());
    let own = PluginSchema::new("ai-mcp-proxy", Vec::new()).scripted();
    let replaced = none.with_plugins(vec![own]).unwrap();
    for name in ["ai-mcp-proxy", "file-log"] {
        assert!(replaced.descriptors().get(name).is_privileged(), "{name}");
    }
}

#[test]
fn no_bundled_plugin_leaves_its_masking_to_the_names_of_its_fields() {
    let guessed = crate::bundled().into_iter().flat_map(|plugin| {
        let paths = plugin.schema().fields_masked_by_name().into_iter();
        paths.map(move |path| format!("{path} of {}", plugin.name()))
    });
    let guessed = Vec::from_iter(guessed);
    assert!(guessed.is_empty(), "declare how these are masked: {guessed:#?}");
}
