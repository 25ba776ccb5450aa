//! The records that need feature level 4 or 5, because nodes of earlier versions would ignore or misread them.
//!
//! To protect something new, add it to [`level_5_needed_by`]: the other lists are those of level 4, which is released.
//! The catalog marks such records, and the cluster has the level while there is one.

use crate::record::{Record, is_unset, value_at};
use serde_json::Value;

/// An entity, and the path of a field that needs level 5 while it has a value.
const LEVEL_5_FIELDS: &[(&str, &str)] = &[
    ("services", "max_concurrent_requests"),
    ("services", "max_waiting_requests"),
    ("upstreams", "ejection_time"),
    ("upstreams", "max_ejection_percent"),
    ("upstreams", "slow_start"),
];

/// Memberships are not listed: there are none without a group.
const ENTITIES: &[&str] = &["consumer_groups", "listeners", "mtls_auth_credentials"];

const PLUGINS: &[&str] = &[
    "ai-budget",
    "ai-mcp-proxy",
    "ai-proxy-advanced",
    "ai-rate-limiting-advanced",
    "canary",
    "exit-transformer",
    "forward-auth",
    "htpasswd-auth",
    "mtls-auth",
    "opa",
    "rate-limiting-advanced",
    "request-transformer-advanced",
    "request-validator",
    "response-transformer-advanced",
    "route-by-header",
    "route-transformer-advanced",
    "tls-handshake-modifier",
    "tls-metadata-headers",
];

/// Every other backend needs the level.
const EARLIER_VAULTS: &[&str] = &["env"];

/// An entity or a plugin, and the path of a field that needs the level while it has a value.
const FIELDS: &[(&str, &str)] = &[
    ("routes", "listeners"),
    ("services", "tls_sans"),
    ("services", "tls_server_name"),
    ("services", "http2"),
    ("routes", "match"),
    ("routes", "backends"),
    ("routes", "filters"),
    ("routes", "timeouts"),
    ("routes", "retry"),
    ("aws-lambda", "config.ssl_verify"),
    ("http-log", "config.ssl_verify"),
    ("tcp-log", "config.ssl_verify"),
    ("upstreams", "sticky_sessions_cookie"),
    ("upstreams", "sticky_sessions_cookie_path"),
    ("targets", "failover"),
    ("plugins", "ordering"),
    ("acl", "config.include_consumer_groups"),
];

/// The same for one value of a field, or of an element of a list.
const VALUES: &[(&str, &str, &str)] = &[
    ("plugins", "protocols", "ws"),
    ("plugins", "protocols", "wss"),
    ("routes", "protocols", "ws"),
    ("routes", "protocols", "wss"),
    ("services", "protocol", "ws"),
    ("services", "protocol", "wss"),
    ("hmac-auth", "config.algorithms", "hmac-sha224"),
    ("rate-limiting", "config.limit_by", "consumer-group"),
    ("statsd", "config.metrics.name", "cache_datastore_hits_total"),
    ("statsd", "config.metrics.name", "cache_datastore_misses_total"),
];

/// The end of host names that stand for endpoints. Earlier versions would look them up in DNS.
pub const ENDPOINTS_DOMAIN: &str = ".svc.troop.internal";

/// What in this record needs level 5, in words.
pub fn level_5_needed_by(entity: &str, record: &Record) -> Option<String> {
    let mut fields = LEVEL_5_FIELDS.iter().filter(|(owner, _)| *owner == entity);
    let (_, path) = fields.find(|(_, path)| !is_unset(value_at(record, path)))?;
    Some(format!("{path} of {entity}"))
}

/// What in this record needs at least level 4, in words; `None` if earlier versions understand all of it.
///
/// `is_scripted`: the plugin of the record is one in Lua, which they run under any name.
pub fn needed_by(entity: &str, record: &Record, is_scripted: bool) -> Option<String> {
    if let Some(what) = level_5_needed_by(entity, record) {
        return Some(what);
    }
    let name = value_at(record, "name").as_str().unwrap_or_default();
    match entity {
        _ if ENTITIES.contains(&entity) => return Some(format!("the entity {entity}")),
        "plugins" if !is_scripted && PLUGINS.contains(&name) => return Some(format!("the plugin {name}")),
        "vaults" if !EARLIER_VAULTS.contains(&name) => return Some(format!("the vault {name}")),
        "services" | "targets" if names_endpoints(record) => {
            return Some(format!("a host that ends with {ENDPOINTS_DOMAIN}"));
        }
        _ => {}
    }
    let is_own = |owner: &str| owner == entity || (entity == "plugins" && owner == name);
    let mut fields = FIELDS.iter().filter(|(owner, _)| is_own(owner));
    if let Some((owner, path)) = fields.find(|(_, path)| !is_unset(value_at(record, path))) {
        return Some(format!("{path} of {owner}"));
    }
    let mut values = VALUES.iter().filter(|(owner, ..)| is_own(owner));
    let (owner, path, value) = values.find(|(_, path, value)| has(record, path, value))?;
    Some(format!("'{value}' in {path} of {owner}"))
}

fn names_endpoints(record: &Record) -> bool {
    let texts = ["host", "target"].map(|field| value_at(record, field).as_str());
    let mut hosts = texts.into_iter().filter_map(|text| text?.split(':').next());
    hosts.any(|host| host.ends_with(ENDPOINTS_DOMAIN))
}

/// Whether the value is at the path, in any element of the lists on the way.
fn has(record: &Record, path: &str, wanted: &str) -> bool {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let fits = |value: &Value| match value {
        Value::Object(inner) => has(inner, rest, wanted),
        value => rest.is_empty() && value == wanted,
    };
    match value_at(record, name) {
        Value::Array(list) => list.iter().any(fits),
        value => fits(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(entity: &str, record: Value, expected: Option<&str>) {
        let record = record.as_object().expect("an object");
        assert_eq!(needed_by(entity, record, false).as_deref(), expected);
    }

    #[test]
    fn new_entities_plugins_vaults_fields_and_values_need_the_level() {
        check("consumer_groups", json!({}), Some("the entity consumer_groups"));
        check("plugins", json!({"name": "opa"}), Some("the plugin opa"));
        check("vaults", json!({"name": "hcv"}), Some("the vault hcv"));
        check(
            "plugins",
            json!({"name": "acl", "config": {"include_consumer_groups": true}}),
            Some("config.include_consumer_groups of acl"),
        );
        check(
            "plugins",
            json!({"name": "rate-limiting", "config": {"limit_by": "consumer-group"}}),
            Some("'consumer-group' in config.limit_by of rate-limiting"),
        );
        check(
            "plugins",
            json!({"name": "statsd", "config": {"metrics": [{}, {"name": "cache_datastore_hits_total"}]}}),
            Some("'cache_datastore_hits_total' in config.metrics.name of statsd"),
        );
    }

    #[test]
    fn a_host_that_names_endpoints_needs_the_level() {
        let needed = Some("a host that ends with .svc.troop.internal");
        check("services", json!({"host": "a.b.svc.troop.internal"}), needed);
        check("targets", json!({"target": "a.b.svc.troop.internal:80"}), needed);
        check("services", json!({"host": "echo.troop.internal"}), None);
        check("targets", json!({"target": "a.b.svc:80"}), None);
    }

    #[test]
    fn what_earlier_versions_have_does_not() {
        check("services", json!({"name": "opa"}), None);
        check("vaults", json!({"name": "env"}), None);
        check(
            "plugins",
            json!({"name": "acl", "config": {"allow": ["a"]}}),
            None,
        );
        let by_ip = json!({"name": "rate-limiting", "config": {"limit_by": "ip"}});
        check("plugins", by_ip, None);
        let own = Record::from_iter([("name".to_owned(), json!("opa"))]);
        assert_eq!(needed_by("plugins", &own, true), None);
    }
}
