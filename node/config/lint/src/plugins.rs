//! Traps in the fields of single bundled plugins.

use serde_json::Value;
use std::net::IpAddr;
use troop_schema::{Code, values_at};

pub(crate) const ANY_ORIGIN: &str = "lets every website act as the user, because all origins are allowed";

/// A code, a field and a message.
pub(crate) fn trap(plugin: &Value) -> Option<(Code, &'static str, &'static str)> {
    let config = &plugin["config"];
    let has = |field: &str| config[field].as_array().is_some_and(|all| !all.is_empty());
    let lists = |field: &str, value: &str| {
        config[field]
            .as_array()
            .is_some_and(|all| all.iter().any(|one| one == value))
    };
    let is_scoped = !plugin["route"].is_null() || !plugin["service"].is_null();
    match plugin["name"].as_str().filter(|_| plugin["enabled"] != false)? {
        "openid-connect" => {
            let narrowing = [
                "audience_required",
                "scopes_required",
                "roles_required",
                "groups_required",
                "consumer_claim",
            ];
            (lists("auth_methods", "bearer") && !narrowing.into_iter().any(has)).then_some((
                Code::AnyAudience,
                "config",
                "also accepts tokens that the provider has issued for other applications",
            ))
        }
        "cors" => {
            let takes_all = !has("origins") || (lists("origins", "*") && config["origins"][1].is_null());
            (takes_all && config["credentials"] == true).then_some((
                Code::AnyOrigin,
                "config.credentials",
                ANY_ORIGIN,
            ))
        }
        "route-transformer-advanced" => {
            let template = config["host"].as_str()?.strip_prefix("$(")?.strip_suffix(')')?;
            let (source, name) = template.split_once(['.', '['])?;
            // Other plugins may have set the header, as authentication does with these.
            let is_plain =
                !name.contains([' ', '(', ')', '.']) && !name.to_ascii_lowercase().contains("consumer");
            (is_plain && matches!(source, "headers" | "query_params")).then_some((
                Code::AnyHost,
                "config.host",
                "lets clients choose any host to connect to, unless an earlier plugin sets or checks that value",
            ))
        }
        "ldap-auth" => {
            let host = config["ldap_host"].as_str()?;
            let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
            (!is_local && config["ldaps"] != true && config["start_tls"] != true).then_some((
                Code::ClearPassword,
                "config",
                "sends the passwords of clients to the LDAP server without TLS",
            ))
        }
        "request-transformer" => {
            let is_forwarded = |entry: &str| {
                let name = entry.split(':').next().unwrap_or("").to_ascii_lowercase();
                matches!(
                    name.strip_prefix("x-forwarded-"),
                    Some("proto" | "host" | "port" | "path")
                )
            };
            let fields = [
                "config.remove.headers",
                "config.replace.headers",
                "config.add.headers",
                "config.append.headers",
            ];
            let field = fields.into_iter().find(|field| {
                values_at(plugin, field)
                    .into_iter()
                    .filter_map(Value::as_str)
                    .any(is_forwarded)
            })?;
            Some((
                Code::NoEffect,
                field,
                "cannot change the X-Forwarded-Proto, -Host, -Port or -Path of requests from outside `trusted_ips`; a pre-function can",
            ))
        }
        "pre-function" | "post-function" => (is_scoped && has("rewrite")).then_some((
            Code::NoEffect,
            "config.rewrite",
            "never runs: this phase comes before routing, so only global instances have it",
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_trap_is_named_and_its_correction_is_not() {
        for (name, config, code, field, correction) in [
            (
                "openid-connect",
                json!({"auth_methods": ["bearer"]}),
                Code::AnyAudience,
                "audience_required",
                json!(["shop"]),
            ),
            (
                "cors",
                json!({"credentials": true, "origins": ["*"]}),
                Code::AnyOrigin,
                "origins",
                json!(["https://a.test"]),
            ),
            (
                "route-transformer-advanced",
                json!({"host": "$(headers.to)"}),
                Code::AnyHost,
                "host",
                json!("$(headers.to).a.test"),
            ),
            (
                "request-transformer",
                json!({"add": {"headers": ["X-Forwarded-Proto:https"]}}),
                Code::NoEffect,
                "add",
                json!({"headers": ["X-Forwarded-User:a"]}),
            ),
            (
                "ldap-auth",
                json!({"ldap_host": "a.test"}),
                Code::ClearPassword,
                "ldaps",
                json!(true),
            ),
            (
                "pre-function",
                json!({"rewrite": ["return"]}),
                Code::NoEffect,
                "rewrite",
                json!([]),
            ),
        ] {
            let mut plugin = json!({"name": name, "route": {}, "config": config});
            assert_eq!(trap(&plugin).map(|found| found.0), Some(code));
            plugin["config"][field] = correction;
            assert_eq!(trap(&plugin), None);
        }
    }
}
