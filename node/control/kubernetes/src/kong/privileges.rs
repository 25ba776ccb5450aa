//! Restricts the features that only namespaces in `kubernetes_trusted_namespaces` may use: anything that runs code on
//! the nodes, uses their files, environment or cloud identity, or touches the state of other namespaces. These
//! restrictions are slightly stricter than those of a limited Admin API role.

use crate::model::View;
use serde_json::Value;
use std::net::IpAddr;
use troop_schema::{Descriptors, Meaning, Privilege};
use troop_writer::roles::privileges::{scripts, texts};

/// The name suffixes of config fields that hold a URL which the plugin itself calls. Origins and redirect targets are
/// not included, because only browsers use them.
const CALLED_URLS: [&str; 5] = ["url", "endpoint", "issuer", "discovery", "jwks_uris"];

/// Returns whether `namespace` is trusted. Cluster-scoped objects (an empty namespace) always are, because cluster
/// administrators write them.
pub fn is_trusted(view: &View<'_>, namespace: &str) -> bool {
    let mut trusted = view.options().trusted_namespaces.iter();
    namespace.is_empty() || trusted.any(|name| name == "*" || name == namespace)
}

/// Restricts a plugin instance from an untrusted namespace to that namespace.
///
/// # Errors
/// Fails if the plugin uses a feature that requires a trusted namespace.
pub fn confine(namespace: &str, plugin: &mut Value, plugins: &Descriptors) -> Result<(), String> {
    let name = plugin["name"].as_str().unwrap_or_default();
    let config = &plugin["config"];
    let descriptor = plugins.get(name);
    // The configuration has not been validated yet, so a nested field is conservatively treated as set.
    let is_set = |path: &&str| path.contains('.') || !config[*path].is_null();
    let field = |meaning| descriptor.paths(meaning).find(is_set);
    let what = if descriptor.privilege == Some(Privilege::SharesTools) {
        format!("the plugin {name} shares tools among all namespaces")
    } else if descriptor.privilege == Some(Privilege::Credentials) {
        format!("the plugin {name} makes keys for the consumers of all namespaces")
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
        // The port could be combined with a host that is the node itself. That host may come from a KongClusterPlugin
        // that runs earlier or, for a plugin on a consumer, from any service.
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
        plugin["external_only"] = true.into();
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

/// Returns the name of a field in a plugin's configuration whose URL points to the node itself (see [`is_of_node`]).
/// This only reports the error early, because the nodes also refuse such connections.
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

/// Extracts the host from a URL. Only the authority is parsed, because the rest of the URL may contain variables.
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

/// Returns whether `name` refers to the node itself, where the Admin API may listen, or to one of troop's built-in
/// hosts. The name is not resolved through DNS.
pub fn is_of_node(name: &str) -> bool {
    let is_local = |ip: IpAddr| match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
    };
    // The system's resolver also reads `127.1` and `0x7f000001` as IP addresses. All such numeric forms are treated as
    // local, whichever address they denote.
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

    /// This test builds its own plugin descriptor, because the registry of the other tests has no plugins that need
    /// Lua.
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
