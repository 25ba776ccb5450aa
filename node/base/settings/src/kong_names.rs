//! The names of Kong settings that troop does not have, including those of Kong 2 and of Kong Enterprise.
//!
//! They are common in a `kong.conf` and in the environment of a Kong container, so they are tolerated. Any other
//! unknown name in troop's own settings file is an error.

/// Name prefixes that identify Kong settings. `nginx_` covers all injected nginx directives.
const PREFIXES: [&str; 29] = [
    "_debug_",
    "admin_emails_",
    "admin_gui_",
    "analytics_",
    "audit_log_ignore_",
    "cassandra_",
    "cluster_",
    "data_plane_config_cache_",
    "db_",
    "debug_",
    "dns_",
    "go_plugin",
    "keyring_",
    "lmdb_",
    "lua_",
    "nginx_",
    "opentelemetry_",
    "pg_",
    "pluginserver_",
    "portal",
    "proxy_server",
    "rbac",
    "request_debug",
    "resolver_",
    "smtp_",
    "vault",
    "vitals",
    "wasm",
    "worker_",
];

const NAMES: [&str; 48] = [
    "admin_access_log",
    "admin_error_log",
    "admin_invitation_expiry",
    "allow_inconsistent_data_plane_plugins",
    "anonymous_reports",
    "audit_log_payload_exclude",
    "audit_log_record_ttl",
    "audit_log_signing_key",
    "client_body_buffer_size",
    "dedicated_config_processing",
    "enforce_rbac",
    "enforce_route_path_pattern",
    "event_hooks_enabled",
    "fips",
    "generate_trace_details",
    "host_ports",
    "kic",
    "konnect_mode",
    "legacy_worker_events",
    "license_data",
    "license_path",
    "max_queued_batches",
    "mem_cache_size",
    "new_dns_client",
    "node_id",
    "openresty_path",
    "origins",
    "password",
    "prefix",
    "privileged_worker",
    "proxy_error_log",
    "proxy_stream_error_log",
    "proxy_uri",
    "route_validation_strategy",
    "router_consistency",
    "router_update_frequency",
    "ssl_dhparam",
    "ssl_session_cache_size",
    "status_access_log",
    "status_error_log",
    "tracing",
    "tracing_debug_header",
    "tracing_time_threshold",
    "tracing_types",
    "tracing_write_endpoint",
    "tracing_write_strategy",
    "upstream_keepalive",
    "version",
];

pub(crate) fn is_kong_setting(name: &str) -> bool {
    let name = name.strip_suffix("_file").unwrap_or(name);
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::table;

    #[test]
    fn no_setting_of_troop_is_listed() {
        for name in NAMES {
            assert!(table().iter().all(|setting| setting.name != name), "{name}");
        }
    }

    #[test]
    fn a_misspelt_name_is_not_kongs() {
        assert!(
            is_kong_setting("pg_host") && is_kong_setting("prefix") && is_kong_setting("nginx_http_sendfile")
        );
        assert!(!is_kong_setting("proxy_lisen") && !is_kong_setting("databse"));
    }
}
