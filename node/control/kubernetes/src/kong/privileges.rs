//! What a namespace gets only if it is in `kubernetes_trusted_namespaces`: whatever runs code on the nodes, uses their
//! files, environment or cloud identity, or reaches into the state of other namespaces. It is what a limited role of the
//! Admin API cannot do, and a little more.

use crate::model::View;
use serde_json::Value;
use std::net::IpAddr;
use troop_schema::{Descriptors, Meaning, Privilege, managed::EXTERNAL_ONLY_TAG};
use troop_writer::roles::privileges::{scripts, texts};

/// How the names of fields end whose URL a plugin calls. Origins and targets of redirects are for browsers.
const CALLED_URLS: [&str; 5] = ["url", "endpoint", "issuer", "discovery", "jwks_uris"];

/// Objects without a namespace are written by administrators of the cluster.
pub fn is_trusted(view: &View<'_>, namespace: &str) -> bool {
    let mut trusted = view.options().trusted_namespaces.iter();
    namespace.is_empty() || trusted.any(|name| name == "*" || name == namespace)
}

/// Tells the nodes whether to check the addresses that a plugin instance connects to.
pub fn set_external_only(plugin: &mut Value, is_external_only: bool) {
    let given = plugin["tags"].as_array().into_iter().flatten();
    let others = given.filter(|tag| *tag != EXTERNAL_ONLY_TAG).cloned();
    let own = is_external_only.then(|| Value::from(EXTERNAL_ONLY_TAG));
    plugin["tags"] = others.chain(own).collect();
}

/// Keeps a plugin instance within its namespace.
///
/// # Errors
/// What it does that needs trust.
pub fn confine(namespace: &str, plugin: &mut Value, plugins: &Descriptors) -> Result<(), String> {
    let name = plugin["name"].as_str().unwrap_or_default();
    let config = &plugin["config"];
    let descriptor = plugins.get(name);
    // The configuration is not validated yet, so a nested field counts as set.
    let is_set = |path: &&str| path.contains('.') || !config[*path].is_null();
    let field = |meaning| descriptor.paths(meaning).find(is_set);
    let what = if descriptor.privilege == Some(Privilege::SharesTools) {
        format!("the plugin {name} shares tools among all namespaces")
    } else if descriptor.is_privileged() {
        format!("the plugin {name} runs code, writes files or uses the cloud identity of the nodes")
    } else if plugin
        .as_object()
        .is_some_and(|record| !scripts(record, plugins).is_empty())
    {
        "its configuration has Lua".to_owned()
    } else if has_vault_reference(config) {
        "it refers to a vault; configPatches takes values from Secrets".to_owned()
    } else if let Some(path) = field(Meaning::File) {
        format!("config.{path} names a file of the nodes")
    } else if let Some(path) = field(Meaning::Upstream) {
        format!("config.{path} can name the upstreams of other namespaces")
    } else if let Some(path) = field(Meaning::Port) {
        // The host may be the node: that of a KongClusterPlugin before it or, on a consumer, that of any service.
        format!("config.{path} can lead to another port of the node itself")
    } else if let Some(name) = field_calling_node(config) {
        format!("config.{name} leads to the node itself")
    } else if field(Meaning::Budget).is_some() {
        "budgets are shared among all namespaces".to_owned()
    } else if let Some(path) = field(Meaning::GlobalTokens).filter(|path| config[*path] == true) {
        format!("with config.{path}, its tokens are valid in other namespaces")
    } else if !plugin["ordering"].is_null() {
        "ordering can move it before a global plugin".to_owned()
    } else {
        for path in descriptor.paths(Meaning::Counters) {
            if let Some(counters) = plugin["config"][path].as_str() {
                plugin["config"][path] = format!("{namespace}.{counters}").into();
            }
        }
        set_external_only(plugin, true);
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

/// The field of a plugin's configuration with a URL whose host [`is_of_node`]. It only reports early what the nodes
/// would refuse when they connect.
pub fn field_calling_node(config: &Value) -> Option<&str> {
    config.as_object()?.iter().find_map(|(name, value)| {
        let mut found = field_calling_node(value).is_some();
        if name != "signin_url" && CALLED_URLS.iter().any(|end| name.ends_with(end)) {
            texts(value, &mut |url| {
                found |= host_of(url).is_some_and(|host| is_of_node(&host))
            });
        }
        found.then_some(name.as_str())
    })
}

/// What follows it may have variables.
fn host_of(url: &str) -> Option<String> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let authority: http::uri::Authority = authority.rsplit('@').next()?.parse().ok()?;
    Some(
        authority
            .host()
            .trim_matches(['[', ']', '.'])
            .to_ascii_lowercase(),
    )
}

/// Whether a name is that of the node, whose Admin API may be there, or of one of its built-in hosts. It is not resolved.
pub fn is_of_node(name: &str) -> bool {
    let is_local = |ip: IpAddr| match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
    };
    // The system's resolver also reads `127.1` and `0x7f000001` as addresses. Such spellings count whatever they mean.
    let is_number = |label: &str| label.starts_with("0x") || label.parse::<u64>().is_ok();
    name == "localhost"
        || [".localhost", ".troop.internal"]
            .iter()
            .any(|end| name.ends_with(end))
        || name
            .parse()
            .map_or_else(|_| name.split('.').all(is_number), is_local)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The registry of the other tests lacks the plugins that need Lua.
    #[test]
    fn plugins_that_run_lua_need_trust() {
        let code = troop_schema::Descriptor::default().privilege(Privilege::RunsCode);
        let plugins = Descriptors::from_iter([("code", code)]);
        let refused = confine("shop", &mut json!({ "name": "code", "config": {} }), &plugins).unwrap_err();
        assert!(refused.contains("runs code"), "{refused}");
    }

    #[test]
    fn every_spelling_of_a_loopback_address_is_of_the_node() {
        for (host, expected) in [
            ("127.1", true),
            ("2130706433", true),
            ("0X7f000001", true),
            ("0177.0.0.1", true),
            ("192.0.2.1", false),
            ("1.example.test", false),
        ] {
            let config = serde_json::json!({"url": format!("http://{host}:8001/")});
            assert_eq!(field_calling_node(&config).is_some(), expected, "{host}");
        }
    }
}
