//! Decides whether a generated change may be applied: the gateway must reach nothing but the servers and files of the test.
//!
//! The decision needs the entity as a dry run returns it, because a removed field gets its default back, such as the port
//! 6379. Host names other than `localhost` lead nowhere, as long as the node asks the name server of the test.

use super::{
    schemas::{items, members},
    servers::Servers,
    values::{is_host, is_port},
};
use serde_json::Value;
use std::path::Path;

/// No field keeps these from the system's log, a cloud's metadata service, a public server or a port on all interfaces.
const NEVER_APPLIED: [&str; 6] = [
    "syslog",
    "acme",
    "aws-lambda",
    "azure-functions",
    "vaults",
    "listeners",
];
/// These providers of models look for credentials at a metadata service.
const CLOUD_PROVIDERS: [&str; 2] = ["bedrock", "gemini"];

/// `owner` is the name of an entity type or of a plugin.
pub fn is_never_applied(owner: &str) -> bool {
    NEVER_APPLIED.contains(&owner)
}

pub fn reaches_only_own_servers(owner: &str, entity: &Value, servers: &Servers) -> bool {
    let ports = Vec::from_iter(
        servers
            .addresses()
            .iter()
            .map(|address| u64::from(address.port())),
    );
    let config = &entity["config"];
    match entity["name"].as_str().filter(|_| config.is_object()) {
        _ if is_never_applied(owner) => false,
        Some(plugin) if is_never_applied(plugin) => false,
        Some("file-log") => {
            let path = config["path"].as_str().map(Path::new);
            path.is_some_and(|path| path.starts_with(servers.files.directory()))
        }
        Some(_) => is_own("config", config, &ports),
        None if owner == "services" => is_own("service", entity, &ports),
        None if owner == "targets" => is_own("target", &entity["target"], &ports),
        None => true,
    }
}

fn is_own(field: &str, value: &Value, ports: &[u64]) -> bool {
    let is_own_port = |text: &str| text.parse().is_ok_and(|port| ports.contains(&port));
    match value {
        Value::Object(_) if field == "model" && !is_own_model(value) => false,
        Value::Object(_) => {
            value["gcp_use_service_account"] != true
                && members(value).all(|(name, inner)| is_own(name, inner, ports) && !lacks_port(name, value))
        }
        Value::Array(_) => items(value).all(|item| is_own(field, item, ports)),
        Value::Number(number) if is_port(field) => is_own_port(&number.to_string()),
        Value::String(text) if is_port(field) => is_own_port(text),
        Value::String(text) => {
            let authority = match text.split_once("://") {
                Some((_, rest)) => rest.split('/').next().unwrap_or_default(),
                None if is_host(field) || field == "target" => text,
                None => return true,
            };
            match authority.split_once(':') {
                Some((host, port)) => host == "127.0.0.1" && is_own_port(port),
                None if authority.ends_with(".test") => true,
                None => is_host(field) && ["127.0.0.1", "pool"].contains(&authority),
            }
        }
        _ => true,
    }
}

/// A host without a port might be called at a well-known port.
fn lacks_port(field: &str, record: &Value) -> bool {
    let prefix = field
        .strip_suffix("host")
        .filter(|_| record[field] == "127.0.0.1");
    prefix.is_some_and(|prefix| record[format!("{prefix}port")].is_null())
}

fn is_own_model(model: &Value) -> bool {
    model["options"]["upstream_url"].is_string()
        && !CLOUD_PROVIDERS.iter().any(|name| model["provider"] == *name)
}
