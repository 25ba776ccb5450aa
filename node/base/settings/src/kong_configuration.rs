//! Renders the node's settings as Kong shows them at `GET /`, with Kong's names and Kong's JSON types. Secrets are
//! already masked in the input.

use crate::{
    load::Loaded,
    table::{Settings, table},
};
use serde_json::{Map, Value, json};

/// The settings that Kong shows as lists. Kong shows an unset list as an empty object.
const LISTS: [&str; 22] = [
    "admin_gui_url",
    "admin_listen",
    "admin_ssl_cert",
    "admin_ssl_cert_key",
    "dns_order",
    "dns_resolver",
    "headers",
    "headers_upstream",
    "lua_ssl_trusted_certificate",
    "plugins",
    "port_maps",
    "proxy_listen",
    "ssl_cert",
    "ssl_cert_key",
    "status_listen",
    "status_ssl_cert",
    "status_ssl_cert_key",
    "stream_listen",
    "tracing_instrumentations",
    "trusted_ips",
    "vaults",
    // This setting exists only in troop.
    "join",
];

/// Returns the `configuration` object for `GET /`. Unset settings are omitted, as in Kong.
pub fn kong_configuration(loaded: &Loaded) -> Map<String, Value> {
    let mut all = Map::new();
    for (setting, effective) in table().iter().zip(&loaded.effective) {
        let name = setting.kong.unwrap_or(setting.name);
        let text = effective.value.as_str();
        if LISTS.contains(&name) {
            all.insert(name.to_owned(), list_of(text));
        } else if !text.is_empty() {
            all.insert(name.to_owned(), json!(text));
        }
    }
    // Without a setting of their own, services trust the system's CAs, beside those in `lua_ssl_trusted_certificate`.
    for name in [
        "nginx_http_proxy_ssl_trusted_certificate",
        "nginx_stream_proxy_ssl_trusted_certificate",
    ] {
        all.entry(name).or_insert(json!("system"));
    }
    for (name, value) in numbers_and_booleans(&loaded.settings) {
        if !value.is_null() {
            all.insert(name.to_owned(), value);
        }
    }
    all
}

fn list_of(text: &str) -> Value {
    if text.is_empty() {
        return json!({});
    }
    text.split(", ").collect()
}

/// Returns the settings that Kong shows as JSON numbers or booleans. Kong shows its other switches, such as
/// `real_ip_recursive`, as the strings `on` and `off`.
fn numbers_and_booleans(settings: &Settings) -> [(&'static str, Value); 15] {
    let for_scripts = |max: usize| json!(max.clamp(1, 1_000));
    [
        ("allow_debug_header", json!(settings.allow_debug_header)),
        ("client_ssl", json!(settings.client_ssl)),
        ("dns_not_found_ttl", json!(settings.dns_not_found_ttl.as_secs())),
        (
            "dns_valid_ttl",
            json!(settings.dns_valid_ttl.map(|ttl| ttl.as_secs())),
        ),
        ("lua_max_post_args", for_scripts(settings.lua_max_post_args)),
        ("lua_max_req_headers", for_scripts(settings.lua_max_req_headers)),
        ("lua_max_resp_headers", for_scripts(settings.lua_max_resp_headers)),
        ("lua_max_uri_args", for_scripts(settings.lua_max_uri_args)),
        ("pg_port", json!(settings.pg_port)),
        ("pg_ssl", json!(settings.pg_ssl)),
        ("pg_ssl_verify", json!(settings.pg_ssl_verify)),
        (
            "tracing_sampling_rate",
            json!(settings.tracing_sampling_rate.get()),
        ),
        (
            "upstream_keepalive_idle_timeout",
            json!(settings.upstream_keepalive_idle_timeout.as_secs()),
        ),
        (
            "upstream_keepalive_max_requests",
            json!(settings.upstream_keepalive_max_requests),
        ),
        (
            "upstream_keepalive_pool_size",
            json!(settings.upstream_keepalive_pool_size),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfFile, Sources, load};

    #[track_caller]
    fn check(text: &str, name: &str, expected: Value) {
        let path = "kong.conf";
        let file = Some(ConfFile { path, text });
        let loaded = load(&Sources {
            file,
            ..Sources::default()
        });
        let printed = kong_configuration(&loaded.expect("valid settings"));
        assert_eq!(printed.get(name).cloned().unwrap_or_default(), expected, "{name}");
    }

    #[test]
    fn settings_have_the_types_that_kong_prints() {
        check("", "pg_port", json!(5432));
        check("pg_ssl = on", "pg_ssl", json!(true));
        check("", "upstream_keepalive_idle_timeout", json!(60));
        check("", "tracing_sampling_rate", json!(0.01));
        check("", "real_ip_recursive", json!("off"));
        check("", "log_level", json!("notice"));
        check("", "plugins", json!(["bundled"]));
        check("", "trusted_ips", json!({}));
        check(
            "trusted_ips = 10.0.0.0/8,::/0",
            "trusted_ips",
            json!(["10.0.0.0/8", "::/0"]),
        );
        check("", "stream_listen", json!(["off"]));
    }

    #[test]
    fn unset_settings_are_left_out_and_secrets_are_masked() {
        check("", "pg_host", Value::Null);
        check("", "dns_valid_ttl", Value::Null);
        check("pg_password = sesame", "pg_password", json!("******"));
    }
}
