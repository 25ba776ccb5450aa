//! Estimates the memory of a record in the compiled configuration and in the model, without compiling it. What counts is
//! where a short record becomes large: regexes, and hosts times paths. The figures for plain records are low, so that
//! what fits is not refused.

use crate::records::CONFIG_ENTITIES;
use serde::Deserialize;
use serde_json::Value;
use troop_expression::{Expression, Flavor, RouteRegex, regex_bytes};
use troop_model::PREFIXES_MAX;
use troop_schema::{Descriptors, Meaning};
use troop_store::ConfigBudget;

/// One path under one host in the router: 200 hosts with 200 paths take 8 MiB.
const INDEX_ENTRY_BYTES: u64 = 200;
/// The model takes 750 to 970 bytes for a service, a route or a plugin, and 490 for a target, besides their records.
const MODEL_BYTES: u64 = 1_024;
/// One path under one host in the model, which lists at most [`PREFIXES_MAX`] of them for a route.
const MODEL_PREFIX_BYTES: u64 = 150;

/// Of a route or a plugin.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    hosts: Value,
    listeners: Value,
    paths: Value,
    headers: Value,
    expression: Value,
    r#match: Value,
    name: Value,
    config: Value,
}

/// The budget for the configuration of a gateway with this router flavor.
pub fn config_budget(memory_bytes: u64, flavor: Flavor, plugins: Descriptors) -> ConfigBudget {
    let estimate = move |entity: &str, record: &[u8]| record_bytes(entity, record, flavor, &plugins);
    ConfigBudget::new(memory_bytes, &CONFIG_ENTITIES, Box::new(estimate))
}

fn record_bytes(entity: &str, record: &[u8], flavor: Flavor, plugins: &Descriptors) -> u64 {
    // A record that cannot be read is not compiled either.
    let fields = || serde_json::from_slice::<Fields>(record).unwrap_or_default();
    // In whole KiB, so that a usual edit is no growth.
    let text = record.len() as u64 / 1_024 * 1_024;
    text + match entity {
        "routes" => MODEL_BYTES + text + 2_048 + route_bytes(&fields(), flavor),
        "plugins" => MODEL_BYTES + text + 512 + plugin_bytes(&fields(), plugins),
        "services" | "upstreams" | "listeners" => MODEL_BYTES + text + 1_024,
        "snis" | "targets" => MODEL_BYTES / 2 + 256,
        "caller_blocks" => 256,
        // The model keeps no record of the other entities.
        _ => MODEL_BYTES / 2 + 1_024,
    }
}

fn route_bytes(route: &Fields, flavor: Flavor) -> u64 {
    // The router anchors the regex of a path, which can make it much smaller.
    let of_path =
        |pattern: &str, flavor: Flavor| RouteRegex::estimated_bytes(&flavor.anchored(pattern), flavor);
    let paths = texts(&route.paths).filter_map(|path| path.strip_prefix('~'));
    let headers = route.headers.as_object().into_iter().flatten();
    let headers = headers.flat_map(|(_, values)| texts(values));
    let patterns = headers.filter_map(|value| value.strip_prefix("~*"));
    let mut bytes: u64 = patterns
        .map(|pattern| RouteRegex::estimated_bytes(pattern, flavor))
        .chain(paths.map(|pattern| of_path(pattern, flavor)))
        .sum();
    let rules = &route.r#match["rules"];
    for rule in items(rules) {
        if let Some(pattern) = rule["path"]["regex"].as_str() {
            bytes += of_path(pattern, Flavor::Traditional);
        }
        let parts = ["headers", "query"]
            .into_iter()
            .flat_map(|part| items(&rule[part]));
        for pattern in parts.filter_map(|part| part["regex"].as_str()) {
            bytes += RouteRegex::estimated_bytes(pattern, Flavor::Traditional);
        }
    }
    let lists = [&route.hosts, &route.listeners, &route.paths, rules];
    let entries: u64 = lists
        .into_iter()
        .map(|list| items(list).len().max(1) as u64)
        .fold(1, u64::saturating_mul);
    bytes += entries.min(u64::from(u32::MAX)) * INDEX_ENTRY_BYTES;
    bytes += entries.min(PREFIXES_MAX as u64) * MODEL_PREFIX_BYTES;
    bytes + route.expression.as_str().map_or(0, Expression::estimated_bytes)
}

fn plugin_bytes(plugin: &Fields, plugins: &Descriptors) -> u64 {
    let descriptor = plugins.get(plugin.name.as_str().unwrap_or_default());
    let patterns = descriptor.values(Meaning::Pattern, &plugin.config);
    // The others are compared as texts, or are a small part of a set.
    patterns
        .filter_map(Value::as_str)
        .filter(|pattern| pattern.contains(['\\', '{', '[', '*', '+']))
        .map(regex_bytes)
        .sum()
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    items(value).iter().filter_map(Value::as_str)
}

/// What is no list is its own only item.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(list) => list,
        one => std::slice::from_ref(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_record_that_the_model_keeps_counts_twice() {
        let record = json!({"tags": ["a".repeat(100_000)]}).to_string();
        let bytes = |entity| {
            record_bytes(
                entity,
                record.as_bytes(),
                Flavor::default(),
                &Descriptors::default(),
            )
        };
        assert_eq!(
            ["plugins", "certificates"].map(|entity| bytes(entity) / 100_000),
            [2, 1]
        );
    }

    #[test]
    fn a_regex_counts_wherever_it_is_compiled() {
        let cors = troop_schema::Descriptor::default().fields(&[("origins", Meaning::Pattern)]);
        let plugins = Descriptors::from_iter([("cors", cors)]);
        let regex = "/[^/]{1,510}x";
        for (entity, record, is_large) in [
            ("routes", json!({"paths": [regex, "~/[^/]{1,510}/x"]}), false),
            ("routes", json!({"paths": [format!("~{regex}")]}), true),
            ("routes", json!({"headers": {"a": [format!("~*{regex}")]}}), true),
            (
                "routes",
                json!({"expression": format!("http.path ~ \"{regex}\"")}),
                true,
            ),
            (
                "routes",
                json!({"expression": format!("http.path ~ r#\"{regex}\"#")}),
                true,
            ),
            (
                "routes",
                json!({"expression": format!("http.path == \"{regex}\"")}),
                false,
            ),
            (
                "routes",
                json!({"match": {"rules": [{"path": {"regex": regex}}]}}),
                true,
            ),
            (
                "routes",
                json!({"match": {"rules": [{"query": [{"regex": regex}]}]}}),
                true,
            ),
            (
                "routes",
                json!({"hosts": vec!["a"; 40], "paths": vec!["/a"; 40]}),
                true,
            ),
            (
                "plugins",
                json!({"name": "cors", "config": {"origins": [regex]}}),
                true,
            ),
            (
                "plugins",
                json!({"name": "acl", "config": {"allow": [regex]}}),
                false,
            ),
        ] {
            let bytes = record_bytes(entity, record.to_string().as_bytes(), Flavor::default(), &plugins);
            assert_eq!(bytes > 100_000, is_large, "{record}: {bytes}");
        }
    }
}
