//! What a namespace gets only if it is in `kubernetes_trusted_namespaces`: whatever runs code on the nodes, uses their
//! files, environment or cloud identity, or reaches into the state of other namespaces. It is what a limited role of the
//! Admin API cannot do, and a little more.

use crate::model::View;
use serde_json::Value;
use troop_writer::roles::privileges::{POWERFUL_PLUGINS, scripts, texts};

/// Plugins and fields that name files of the nodes.
const FILES: [(&str, &str); 4] = [
    ("grpc-gateway", "proto"),
    ("grpc-web", "proto"),
    ("jwt-keycloak", "cafile"),
    ("oidcify", "ca_cert_files"),
];
/// Their instances share counters if they have the same `config.namespace`.
const NAMED_COUNTERS: [&str; 2] = ["ai-rate-limiting-advanced", "rate-limiting-advanced"];

/// Objects without a namespace are written by administrators of the cluster.
pub fn is_trusted(view: &View<'_>, namespace: &str) -> bool {
    let mut trusted = view.options().trusted_namespaces.iter();
    namespace.is_empty() || trusted.any(|name| name == "*" || name == namespace)
}

/// Keeps a plugin instance within its namespace.
///
/// # Errors
/// What it does that needs trust.
pub fn confine(namespace: &str, plugin: &mut Value) -> Result<(), String> {
    let name = plugin["name"].as_str().unwrap_or_default();
    let config = &plugin["config"];
    let file = FILES
        .iter()
        .find(|(of, field)| *of == name && !config[*field].is_null());
    let what = if name == "ai-mcp-proxy" {
        "the plugin ai-mcp-proxy shares tools among all namespaces".to_owned()
    } else if POWERFUL_PLUGINS.contains(&name) {
        format!("the plugin {name} runs code, writes files or uses the cloud identity of the nodes")
    } else if plugin
        .as_object()
        .is_some_and(|record| !scripts(record).is_empty())
    {
        "its configuration has Lua".to_owned()
    } else if has_vault_reference(config) {
        "it refers to a vault; configPatches takes values from Secrets".to_owned()
    } else if let Some((_, field)) = file {
        format!("config.{field} names a file of the nodes")
    } else if name == "route-by-header" {
        "its rules can name the upstreams of other namespaces".to_owned()
    } else if name == "canary" && !config["upstream_host"].is_null() {
        "config.upstream_host can name the upstreams of other namespaces".to_owned()
    } else if name == "route-transformer-advanced" && !config["host"].is_null() {
        "config.host can name the upstreams of other namespaces".to_owned()
    } else if name == "ai-budget" {
        "budgets are shared among all namespaces".to_owned()
    } else if name == "oauth2" && config["global_credentials"] == true {
        "with config.global_credentials, its tokens are valid in other namespaces".to_owned()
    } else if !plugin["ordering"].is_null() {
        "ordering can move it before a global plugin".to_owned()
    } else {
        if let Some(counters) = config["namespace"]
            .as_str()
            .filter(|_| NAMED_COUNTERS.contains(&name))
        {
            plugin["config"]["namespace"] = format!("{namespace}.{counters}").into();
        }
        return Ok(());
    };
    Err(format!(
        "{what}. Use a KongClusterPlugin, or add {namespace} to the setting kubernetes_trusted_namespaces"
    ))
}

pub fn has_vault_reference(value: &Value) -> bool {
    let mut found = false;
    texts(value, &mut |text| found |= text.contains("{vault://"));
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The registry of the other tests lacks the plugins that need Lua.
    #[test]
    fn plugins_that_run_lua_need_trust() {
        for name in ["exit-transformer", "post-function", "pre-function"] {
            let refused = confine("shop", &mut json!({ "name": name, "config": {} })).unwrap_err();
            assert!(refused.contains("runs code"), "{refused}");
        }
    }
}
