//! Estimates how much memory a record takes in the compiled configuration and the model, without compiling it. It
//! mainly accounts for short records that expand greatly: regexes, and the product of hosts and paths. The estimates
//! for plain records are deliberately low, so that a configuration that fits is not rejected.

use crate::records::CONFIG_ENTITIES;
use serde::de::IgnoredAny;
use serde_json::Value;
use troop_entities::{PluginRecord, RouteRecord, Typed, Unreadable};
use troop_expression::{Expression, Flavor, RouteRegex, regex_bytes};
use troop_model::PREFIXES_MAX;
use troop_schema::{Descriptor, Descriptors, Meaning};
use troop_store::ConfigBudget;
use uuid::Uuid;

/// The router's memory for one combination of host and path. 200 hosts with 200 paths take 8 MiB.
const INDEX_ENTRY_BYTES: u64 = 200;
/// The model's overhead per entity, including options that it shares with no other entity.
const MODEL_BYTES: u64 = 1_024;
/// The model's memory for one combination of host and path. It stores at most [`PREFIXES_MAX`] of them per route.
const MODEL_PREFIX_BYTES: u64 = 150;

/// Returns the memory budget for the configuration, with size estimates for the given router flavor.
pub fn config_budget(memory_bytes: u64, flavor: Flavor, plugins: Descriptors) -> ConfigBudget {
    let estimate = move |entity: &str, record: &[u8]| record_bytes(entity, record, flavor, &plugins);
    ConfigBudget::new(memory_bytes, &CONFIG_ENTITIES, Box::new(estimate))
}

fn record_bytes(entity: &str, record: &[u8], flavor: Flavor, plugins: &Descriptors) -> u64 {
    let expanded = || match Typed::read(entity, Uuid::nil(), record).unwrap_or_else(Unreadable::salvaged) {
        Typed::Route(route) => route_bytes(&route, flavor),
        Typed::Plugin(plugin) => plugin_bytes(&plugin, plugins),
        _ => 0,
    };
    // Round down to whole KiB, so that a typical edit does not count as growth.
    let text = record.len() as u64 / 1_024 * 1_024;
    text + match entity {
        "routes" => MODEL_BYTES + text + 1_536 + plain_route_bytes(record).unwrap_or_else(expanded),
        "plugins" => {
            let descriptor = descriptor_of(record, plugins);
            // Most plugins have no patterns, and their configurations need not be parsed.
            let has_patterns = descriptor.is_none_or(|known| known.paths(Meaning::Pattern).next().is_some());
            let extra = descriptor.map_or(0, |known| u64::from(known.extra_kib) * 1_024);
            MODEL_BYTES + text + 1_536 + extra + if has_patterns { expanded() } else { 0 }
        }
        "services" => MODEL_BYTES + text + 512,
        "upstreams" | "listeners" => MODEL_BYTES + text + 1_024,
        "snis" | "targets" => MODEL_BYTES / 2 + 256,
        "caller_blocks" => 256,
        // The model does not store the records of the other entities.
        _ => MODEL_BYTES / 2 + 1_024,
    }
}

fn descriptor_of(instance: &[u8], plugins: &Descriptors) -> Option<Descriptor> {
    #[derive(serde::Deserialize)]
    struct Named<'a> {
        name: &'a str,
    }
    let named = serde_json::from_str::<Named<'_>>(str::from_utf8(instance).ok()?).ok();
    named.map(|named| plugins.get(named.name))
}

/// Returns the same as [`route_bytes`] for a route that has no pattern, in a third of the time, or else `None`.
fn plain_route_bytes(route: &[u8]) -> Option<u64> {
    #[derive(serde::Deserialize)]
    struct Conditions {
        hosts: Option<Vec<IgnoredAny>>,
        listeners: Option<Vec<IgnoredAny>>,
        paths: Option<Vec<IgnoredAny>>,
        expression: Option<IgnoredAny>,
        r#match: Option<IgnoredAny>,
    }
    let text = str::from_utf8(route).ok().filter(|text| !text.contains('~'))?;
    let route: Conditions = serde_json::from_str(text).ok()?;
    let lengths = [route.hosts, route.listeners, route.paths].map(|list| list.map_or(0, |list| list.len()));
    (route.expression.is_none() && route.r#match.is_none()).then(|| index_bytes(&lengths))
}

/// Returns the size of the entries for all combinations of the elements of lists with these lengths.
fn index_bytes(lengths: &[usize]) -> u64 {
    let entries = lengths.iter().map(|length| (*length).max(1) as u64);
    let entries = entries.fold(1, u64::saturating_mul);
    entries.min(u64::from(u32::MAX)) * INDEX_ENTRY_BYTES
        + entries.min(PREFIXES_MAX as u64) * MODEL_PREFIX_BYTES
}

fn route_bytes(route: &RouteRecord, flavor: Flavor) -> u64 {
    // Estimate the anchored form that the router compiles, which can be much smaller.
    let of_path =
        |pattern: &str, flavor: Flavor| RouteRegex::estimated_bytes(&flavor.anchored(pattern), flavor);
    let paths = route.paths().iter().filter_map(|path| path.strip_prefix('~'));
    let headers = route
        .headers
        .iter()
        .flat_map(|headers| headers.values().flatten());
    let patterns = headers.filter_map(|value| value.strip_prefix("~*"));
    let mut bytes: u64 = patterns
        .map(|pattern| RouteRegex::estimated_bytes(pattern, flavor))
        .chain(paths.map(|pattern| of_path(pattern, flavor)))
        .sum();
    for rule in route.rules() {
        if let Some(pattern) = rule.path.as_ref().and_then(|path| path.regex.as_deref()) {
            bytes += of_path(pattern, Flavor::Traditional);
        }
        let parts = rule.headers.iter().chain(&rule.query).flatten();
        for pattern in parts.filter_map(|part| part.regex.as_deref()) {
            bytes += RouteRegex::estimated_bytes(pattern, Flavor::Traditional);
        }
    }
    let lengths = [
        route.hosts.as_ref().map_or(0, Vec::len),
        route.listeners.as_ref().map_or(0, Vec::len),
        route.paths().len(),
        route.rules().len(),
    ];
    bytes + index_bytes(&lengths) + route.expression.as_deref().map_or(0, Expression::estimated_bytes)
}

fn plugin_bytes(plugin: &PluginRecord, plugins: &Descriptors) -> u64 {
    let descriptor = plugins.get(&plugin.name);
    let config = plugin.config.get();
    let patterns = descriptor.values(Meaning::Pattern, &config);
    // Patterns without these characters are compared as plain strings, or add little to a regex set.
    patterns
        .filter_map(Value::as_str)
        .filter(|pattern| pattern.contains(['\\', '{', '[', '*', '+']))
        .map(regex_bytes)
        .sum()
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
                json!({"match": {"rules": [{"query": [{"name": "a", "regex": regex}]}]}}),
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
