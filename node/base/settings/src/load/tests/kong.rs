//! Tests with settings files and variables as Kong's users write them.

use std::path::Path;

use super::*;
use troop_stdx::PemSource;

#[track_caller]
fn load_variables(environment: &[(&str, &str)]) -> Loaded {
    load_from("", environment, &[]).unwrap()
}

#[track_caller]
fn check_silent(environment: &[(&str, &str)]) {
    let loaded = load_variables(environment);
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
}

/// Typical lines of `/etc/kong/kong.conf`.
const KONG_CONF: &str = "\
prefix = /usr/local/kong/
log_level = notice
proxy_access_log = /dev/stdout
proxy_error_log = /dev/stderr
admin_access_log = /dev/stdout
admin_error_log = /dev/stderr
plugins = bundled
proxy_listen = 0.0.0.0:8000 reuseport backlog=16384, 0.0.0.0:8443 http2 ssl reuseport backlog=16384
admin_listen = 127.0.0.1:8001 reuseport backlog=16384, 127.0.0.1:8444 http2 ssl reuseport backlog=16384
admin_gui_listen = 0.0.0.0:8002, 0.0.0.0:8445 ssl
admin_gui_url = http://localhost:8002
nginx_worker_processes = auto
nginx_http_lua_shared_dict = cache 10m
upstream_keepalive_pool_size = 512
headers = server_tokens, latency_tokens
trusted_ips = 0.0.0.0/0,::/0
database = postgres
pg_host = 127.0.0.1
pg_password = kong
mem_cache_size = 128m
db_update_frequency = 5
dns_resolver = 10.0.0.2
lua_ssl_trusted_certificate = system
";

#[test]
fn a_kong_conf_loads_with_one_warning_for_all_ignored_settings() {
    let loaded = load_from(KONG_CONF, &[("KONG_MEM_CACHE_SIZE", "1g")], &[]).unwrap();
    assert_eq!(loaded.settings.admin_listen.len(), 2);
    assert_eq!(loaded.settings.data_dir, Path::new("/usr/local/kong/troop-data"));
    assert_eq!(
        loaded.warnings,
        [
            "not supported and ignored: db_update_frequency (troop.conf line 21), KONG_MEM_CACHE_SIZE",
            "the console is not opened at 0.0.0.0:8002: beyond this machine it needs TLS; add the flag ssl to admin_gui_listen",
        ]
    );
}

#[test]
fn the_dictionaries_of_nginx_are_declared_for_lua_plugins() {
    let check = |conf: &str, expected: &str| {
        let loaded = load_from(conf, &[], &[]).unwrap();
        assert_eq!(
            crate::value::Value::show(&loaded.settings.lua_shared_dicts),
            expected
        );
    };
    let two = "nginx_http_lua_shared_dict = a 1m; lua_shared_dict b 64k\n";
    check(two, "a 1m, b 64k");
    check(&format!("{two}lua_shared_dicts = c 2m"), "c 2m");
}

/// The variables are the ones that Kong's Helm chart sets in every pod.
#[test]
fn the_environment_of_kongs_chart_causes_no_warning() {
    check_silent(&[
        ("KONG_PREFIX", "/kong_prefix/"),
        ("KONG_NGINX_DAEMON", "off"),
        ("KONG_NGINX_WORKER_PROCESSES", "2"),
        (
            "KONG_PROXY_LISTEN",
            "0.0.0.0:8000, [::]:8000, 0.0.0.0:8443 http2 ssl, [::]:8443 http2 ssl",
        ),
        ("KONG_STATUS_LISTEN", "0.0.0.0:8100, [::]:8100"),
        (
            "KONG_ADMIN_LISTEN",
            "127.0.0.1:8444 http2 ssl, [::1]:8444 http2 ssl",
        ),
        ("KONG_ADMIN_GUI_LISTEN", "off"),
        ("KONG_STREAM_LISTEN", "off"),
        ("KONG_CLUSTER_LISTEN", "off"),
        ("KONG_PORT_MAPS", "80:8000, 443:8443"),
        ("KONG_PROXY_ACCESS_LOG", "/dev/stdout"),
        ("KONG_PROXY_ERROR_LOG", "/dev/stderr"),
        ("KONG_PROXY_STREAM_ACCESS_LOG", "/dev/stdout basic"),
        ("KONG_PROXY_STREAM_ERROR_LOG", "/dev/stderr"),
        ("KONG_ADMIN_ACCESS_LOG", "/dev/stdout"),
        ("KONG_ADMIN_ERROR_LOG", "/dev/stderr"),
        ("KONG_STATUS_ACCESS_LOG", "off"),
        ("KONG_STATUS_ERROR_LOG", "/dev/stderr"),
        ("KONG_ROUTER_FLAVOR", "traditional"),
        ("KONG_LUA_PACKAGE_PATH", "/opt/?.lua;/opt/?/init.lua;;"),
        ("KONG_KIC", "on"),
        ("KONG_VERSION", "3.9.1"),
        ("KONG_ROLE", "traditional"),
        ("KONG_DNS_ORDER", "LAST,A,CNAME"),
        ("KONG_LUA_SSL_TRUSTED_CERTIFICATE", "system"),
        ("KONG_PROXY_PORT_8000_TCP", "tcp://10.0.0.1:8000"),
        ("KONG_PROXY_SERVICE_HOST", "10.0.0.1"),
    ]);
}

#[test]
fn the_prefix_is_the_default_place_of_the_data() {
    let prefix = ("KONG_PREFIX", "/var/run/kong");
    let loaded = load_variables(&[prefix]);
    assert_eq!(loaded.settings.data_dir, Path::new("/var/run/kong/troop-data"));
    let loaded = load_variables(&[prefix, ("TROOP_DATA_DIR", "/data")]);
    assert_eq!(loaded.settings.data_dir, Path::new("/data"));
}

#[test]
fn an_access_log_can_name_its_format() {
    let format = |environment: &[(&str, &str)]| {
        let settings = load_variables(environment).settings;
        assert_eq!(settings.proxy_access_log, AccessLog::File("/dev/stdout".into()));
        settings.proxy_access_log_format
    };
    assert_eq!(
        format(&[("KONG_PROXY_ACCESS_LOG", "/dev/stdout basic")]),
        "standard"
    );
    assert_eq!(
        format(&[("KONG_PROXY_ACCESS_LOG", "/dev/stdout combined")]),
        "combined"
    );
    let own = [
        ("KONG_PROXY_ACCESS_LOG", "/dev/stdout mine"),
        ("KONG_NGINX_HTTP_LOG_FORMAT", "mine '$status ' '$host'"),
    ];
    assert_eq!(format(&own), "$status $host");
    let other = ("TROOP_PROXY_ACCESS_LOG_FORMAT", "json");
    assert_eq!(format(&[own[0], own[1], other]), "json");
}

#[test]
fn a_vault_reference_is_looked_up() {
    let reference = ("KONG_PG_PASSWORD", "{vault://env/SECRET}");
    let loaded = load_variables(&[reference, ("SECRET", "sesame\n")]);
    assert_eq!(loaded.warnings, Vec::<String>::new());
    let password = loaded.settings.pg_password.expect("a password");
    assert_eq!(password.expose(), "sesame");
    refused(
        "",
        &[reference],
        &[],
        &[
            "pg_password = '{vault://env/SECRET}' (environment variable KONG_PG_PASSWORD): has no value; \
             TROOP_PG_PASSWORD_FILE can name a file",
        ],
    );
    // If the vault reference for a key cannot be resolved, there must be no second error about a certificate without a
    // key.
    let certificate = [
        ("KONG_SSL_CERT", "/a.crt"),
        ("KONG_SSL_CERT_KEY", "{vault://env/KEY}"),
    ];
    let error = load_from("", &certificate, &[]).unwrap_err();
    assert_eq!(error.errors.len(), 1, "{error}");
}

#[test]
fn each_item_of_a_list_may_be_a_vault_reference() {
    let two = ("KONG_TRUSTED_IPS", "{vault://env/A}, 10.0.0.3,{vault://env/B}");
    let loaded = load_variables(&[two, ("A", "10.0.0.1, 10.0.0.2"), ("B", "10.0.0.4")]);
    assert_eq!(loaded.settings.trusted_ips.ranges.len(), 4, "{loaded:?}");
    refused("", &[two, ("A", "10.0.0.1")], &[], &["has no value"]);
    let error = load_from("", &[two, ("A", "sesame"), ("B", "10.0.0.4")], &[]).unwrap_err();
    assert!(!format!("{error} {error:?}").contains("sesame"), "{error}");
}

#[test]
fn the_idle_time_may_have_one_for_a_header_behind_it() {
    let loaded = load_variables(&[("KONG_NGINX_HTTP_KEEPALIVE_TIMEOUT", "50s 60s")]);
    assert_eq!(loaded.settings.client_keepalive_timeout.as_secs(), 50);
    assert!(loaded.warnings[0].contains("the second time"), "{loaded:?}");
    refused(
        "",
        &[("KONG_NGINX_HTTP_KEEPALIVE_TIMEOUT", "50 s")],
        &[],
        &["is not a time"],
    );
}

#[test]
fn references_mean_variables_with_the_prefix_of_the_settings() {
    let variables = [("KEY", "other"), ("SHOP_KEY", "sesame"), ("PREFIX", "SHOP_")];
    let reference = "{vault://env/KEY}";
    let check = |loaded: &Loaded| {
        assert_eq!(loaded.warnings, Vec::<String>::new());
        let password = loaded.settings.pg_password.as_ref().expect("a password");
        assert_eq!(password.expose(), "sesame");
        assert_eq!(loaded.settings.vault_env_prefix.as_deref(), Some("SHOP_"));
    };
    for prefix in ["SHOP_", "{vault://env/PREFIX}"] {
        let own = [("KONG_VAULT_ENV_PREFIX", prefix), ("KONG_PG_PASSWORD", reference)];
        check(&load_variables(&[&own[..], &variables].concat()));
    }
    let file = format!("vault_env_prefix = SHOP_\npg_password = {reference}");
    check(&load_from(&file, &variables, &[]).unwrap());
}

#[test]
fn kongs_settings_for_a_vault_become_one_secret() {
    let loaded = load_variables(&[
        ("KONG_VAULT_HCV_KUBE_API_TOKEN_FILE", "/token"),
        ("KONG_VAULT_HCV_SSL_VERIFY", "off"),
    ]);
    let setting = loaded.settings.vault_hcv.unwrap();
    assert_eq!(setting.expose(), "kube_api_token_file=/token, ssl_verify=false");
    assert_eq!(loaded.warnings, Vec::<String>::new());
}

#[test]
fn the_types_of_vaults_can_be_listed() {
    check_silent(&[("KONG_VAULTS", "bundled")]);
    check_silent(&[("KONG_VAULTS", "bundled, env")]);
    assert_eq!(
        load_variables(&[("KONG_VAULTS", "env,hcv,gcp")]).warnings,
        ["vaults: gcp is not supported; references to it have no value"]
    );
}

#[test]
fn an_error_does_not_show_what_was_looked_up() {
    let (reference, secret) = ("{vault://env/SECRET}", ("SECRET", "sesame"));
    let loaded = load_variables(&[("KONG_SSL_SESSION_TICKETS", reference), secret]);
    assert!(
        loaded.warnings.len() == 1 && !loaded.warnings[0].contains("sesame"),
        "{loaded:?}"
    );
    let wrong = [
        ("KONG_PG_PORT", reference),
        ("KONG_TRUSTED_IPS", reference),
        secret,
    ];
    let error = load_from("", &wrong, &[]).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("pg_port = '{vault://env/SECRET}' (environment variable")
    );
    assert!(!format!("{error} {error:?}").contains("sesame"));
}

#[test]
fn certificates_can_be_text() {
    let key = "-----BEGIN PRIVATE KEY-----\nsesame\n-----END PRIVATE KEY-----\n";
    let loaded = load_variables(&[("KONG_SSL_CERT", "/etc/a.crt"), ("KONG_SSL_CERT_KEY", key)]);
    assert_eq!(loaded.settings.ssl_cert, [PemSource::File("/etc/a.crt".into())]);
    assert_eq!(
        loaded.settings.ssl_cert_key,
        [PemSource::Text(key.trim_end().into())]
    );
    assert!(!format!("{loaded:?}").contains("sesame"));
    refused(
        "",
        &[("KONG_SSL_CERT_KEY", key)],
        &[],
        &["0 certificates and ssl_cert_key 1 keys"],
    );
    let error = load_from("", &[("KONG_SSL_CERT_KEY", key)], &[]).unwrap_err();
    assert!(!format!("{error} {error:?}").contains("sesame"));
}

#[test]
fn buffers_of_nginx_limit_heads() {
    let sizes = |environment: &[(&str, &str)]| {
        let settings = load_variables(environment).settings;
        let [client, upstream] = [settings.client_max_header_size, settings.upstream_max_header_size];
        (client.to_string(), upstream.to_string())
    };
    let pair = |client: &str, upstream: &str| (client.to_owned(), upstream.to_owned());
    let supabase = [
        ("KONG_NGINX_PROXY_PROXY_BUFFER_SIZE", "160k"),
        ("KONG_NGINX_PROXY_PROXY_BUFFERS", "64 160k"),
    ];
    assert_eq!(sizes(&supabase), pair("32k", "160k"));
    assert_eq!(
        sizes(&[("KONG_NGINX_HTTP_PROXY_BUFFER_SIZE", "8k")]),
        pair("32k", "64k")
    );
    let heads = ("KONG_NGINX_HTTP_LARGE_CLIENT_HEADER_BUFFERS", "8 16k");
    assert_eq!(sizes(&[heads]), pair("128k", "64k"));
    refused(
        "",
        &[("KONG_NGINX_HTTP_LARGE_CLIENT_HEADER_BUFFERS", "many")],
        &[],
        &["client_max_header_size = 'many'", "is not a size"],
    );
}

#[test]
fn client_certificates_of_the_admin_api_are_required_as_in_nginx() {
    let verify = ("KONG_NGINX_ADMIN_SSL_VERIFY_CLIENT", "on");
    let authorities = ("KONG_NGINX_ADMIN_SSL_CLIENT_CERTIFICATE", "/etc/ca/tls.crt");
    let listen = ("KONG_ADMIN_LISTEN", "0.0.0.0:8444 http2 ssl");
    let loaded = load_variables(&[verify, authorities, listen]);
    let required = loaded.settings.admin_ssl_client_ca;
    assert_eq!(required.as_deref(), Some(Path::new("/etc/ca/tls.crt")));
    refused(
        "",
        &[verify, listen],
        &[],
        &["set admin_ssl_client_ca to their PEM file"],
    );
    let settings = load_variables(&[authorities, listen]).settings;
    assert_eq!(settings.admin_ssl_client_ca, None);
    assert!(settings.needs_admin_token(&settings.admin_listen[0]));
}

#[test]
fn an_open_admin_api_is_accepted_from_kongs_variable_only() {
    let allowed = ("TROOP_INSECURE_KONG_ADMIN", "on");
    let listen = "0.0.0.0:8001";
    let loaded = load_variables(&[allowed, ("KONG_ADMIN_LISTEN", listen)]);
    assert!(
        loaded.warnings[0].contains("ADMIN API IS OPEN"),
        "{:?}",
        loaded.warnings
    );
    let expected = ["needs TLS and a credential"];
    refused("", &[("KONG_ADMIN_LISTEN", listen)], &[], &expected);
    refused("", &[allowed, ("TROOP_ADMIN_LISTEN", listen)], &[], &expected);
    refused("admin_listen = 0.0.0.0:8001", &[allowed], &[], &expected);
}

#[test]
fn features_that_are_missed_are_named() {
    let warnings = load_variables(&[
        ("KONG_NGINX_HTTP_GZIP", "on"),
        ("KONG_NGINX_HTTP_GZIP_TYPES", "application/json"),
        ("KONG_NGINX_HTTP_GZIP_DISABLE", "^Legacy/"),
        ("KONG_VITALS", "off"),
    ])
    .warnings;
    assert_eq!(
        warnings,
        ["not supported and ignored: KONG_NGINX_HTTP_GZIP_DISABLE"]
    );
}

#[test]
fn an_admin_api_that_asked_for_tokens_is_not_open() {
    let open = [
        ("TROOP_INSECURE_KONG_ADMIN", "on"),
        ("KONG_ADMIN_LISTEN", "0.0.0.0:8001"),
    ];
    let needs_token = |more: &[(&str, &str)]| {
        let settings = load_variables(&[&open[..], more].concat()).settings;
        settings.needs_admin_token(&settings.admin_listen[0])
    };
    let rbac = |value| ("KONG_ENFORCE_RBAC", value);
    assert!(needs_token(&[rbac("on")]) && needs_token(&[rbac("both")]));
    assert!(!needs_token(&[]) && !needs_token(&[rbac("off")]) && !needs_token(&[rbac("false")]));
    assert!(!needs_token(&[rbac("on"), ("TROOP_ADMIN_AUTH", "auto")]));
}

/// Lines from Kong Enterprise's default settings file, and settings that existed only in Kong 2.
const OTHER_KONG_CONF: &str = "\
admin_api_uri = http://localhost:8001
admin_emails_from = kong@a.test
admin_invitation_expiry = 259200
analytics_debug = off
audit_log_ignore_methods = GET
audit_log_record_ttl = 2592000
client_max_body_size = 10m
data_plane_config_cache_mode = unencrypted
debug_listen = off
event_hooks_enabled = on
fips = off
go_pluginserver_exe = /usr/local/bin/go-pluginserver
konnect_mode = off
legacy_worker_events = off
route_validation_strategy = smart
router_consistency = strict
tracing = off
tracing_write_strategy = file
upstream_keepalive = 60
";

#[test]
fn names_of_kong_2_and_of_kong_enterprise_are_accepted() {
    let loaded = load_from(OTHER_KONG_CONF, &[], &[]).unwrap();
    assert_eq!(loaded.settings.client_max_body_size.limit(), Some(10 << 20));
    let api = loaded
        .settings
        .admin_gui_api_url
        .expect("the URL of the Admin API");
    assert_eq!(api.host(), "localhost");
    assert_eq!(loaded.warnings.len(), 1, "{:?}", loaded.warnings);
    assert!(
        loaded.warnings[0].contains("tracing_write_strategy (troop.conf line 18)"),
        "{:?}",
        loaded.warnings
    );
    let variable = load_variables(&[("KONG_CLIENT_MAX_BODY_SIZE", "10m")]);
    assert_eq!(variable.settings.client_max_body_size.limit(), Some(10 << 20));
    refused(
        "audit_log_siz = 1m",
        &[],
        &[],
        &["did you mean 'audit_log_size'?"],
    );
}

#[test]
fn kongs_switches_are_off_unless_they_say_on_or_true() {
    let loaded = load_variables(&[
        ("KONG_REAL_IP_RECURSIVE", "true"),
        ("KONG_SSL_SESSION_TICKETS", "yes"),
    ]);
    assert!(loaded.settings.real_ip_recursive && !loaded.settings.ssl_session_tickets);
    assert_eq!(
        loaded.warnings,
        [
            "ssl_session_tickets = 'yes' (environment variable KONG_SSL_SESSION_TICKETS) means off, as in Kong; write on or off"
        ]
    );
    refused("ssl_session_tickets = yes", &[], &[], &["neither on nor off"]);
    refused(
        "",
        &[("TROOP_SSL_SESSION_TICKETS", "yes")],
        &[],
        &["neither on nor off"],
    );
}

#[test]
fn old_tls_versions_in_a_list_of_kong_are_not_offered() {
    let loaded = load_variables(&[("KONG_SSL_PROTOCOLS", "TLSv1.1 TLSv1.2 TLSv1.3")]);
    let offered = loaded.settings.ssl_protocols;
    assert!(offered.tls_12 && offered.tls_13);
    assert_eq!(
        loaded.warnings,
        ["ssl_protocols (environment variable KONG_SSL_PROTOCOLS): TLSv1.1 is insecure and is not offered"]
    );
    let expected = ["insecure and not supported"];
    refused("", &[("KONG_SSL_PROTOCOLS", "TLSv1 TLSv1.1")], &[], &expected);
    refused("ssl_protocols = TLSv1.1 TLSv1.2", &[], &[], &expected);
}

#[test]
fn directives_that_keep_clients_out_are_not_ignored() {
    let expected = ["KONG_NGINX_PROXY_SSL_VERIFY_CLIENT", "use the plugin mtls-auth"];
    refused(
        "",
        &[("KONG_NGINX_PROXY_SSL_VERIFY_CLIENT", "on")],
        &[],
        &expected,
    );
    refused("nginx_http_deny = all", &[], &[], &["ip-restriction"]);
    let warnings = load_variables(&[
        ("KONG_NGINX_ADMIN_AUTH_BASIC", "off"),
        ("KONG_NGINX_PROXY_SSL_VERIFY_CLIENT", "optional_no_ca"),
    ])
    .warnings;
    assert_eq!(
        warnings,
        ["not supported and ignored: KONG_NGINX_ADMIN_AUTH_BASIC, KONG_NGINX_PROXY_SSL_VERIFY_CLIENT"]
    );
}

#[test]
fn a_directive_that_verifies_all_services_is_not_ignored() {
    for variable in [
        "KONG_NGINX_HTTP_PROXY_SSL_VERIFY",
        "KONG_NGINX_PROXY_PROXY_SSL_VERIFY",
    ] {
        let loaded = load_variables(&[(variable, "on")]);
        assert!(loaded.settings.upstream_tls_verify, "{variable}");
        assert!(
            !load_variables(&[(variable, "off")]).settings.upstream_tls_verify,
            "{variable}"
        );
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    }
}

fn load_file(path: &str, is_kong_conf: bool, text: &str) -> Result<Loaded, InvalidSettings> {
    load(&Sources {
        file: Some(ConfFile { path, text }),
        is_kong_conf,
        ..Sources::default()
    })
}

#[test]
fn a_line_that_is_no_assignment_is_skipped_only_in_a_file_of_kong() {
    for line in [
        "hunter2",
        "log_level hunter2",
        "[hunter2]",
        "= hunter2",
        "export A=hunter2",
    ] {
        let text = format!("{line}\nnginx_worker_processes = 3");
        for (path, is_kong_conf) in [("/etc/kong/kong.conf", false), ("gateway.cfg", true)] {
            let loaded = load_file(path, is_kong_conf, &text).unwrap();
            let without = load_file(path, is_kong_conf, "nginx_worker_processes = 3").unwrap();
            assert_eq!(loaded.settings, without.settings, "{line}");
            let [warning] = &loaded.warnings[..] else {
                panic!("{:?}", loaded.warnings);
            };
            assert!(warning.starts_with(&format!("{path} line 1 ")), "{warning}");
            assert!(!warning.contains("hunter2"), "{warning}");
        }
        assert!(load_file("gateway.cfg", false, &text).is_err(), "{line}");
    }
}

#[test]
fn a_kong_command_gives_the_values_in_a_file_of_another_name_their_usual_meaning() {
    let text = "declarative_config = routes.yml";
    let [by_kong, by_troop] = [true, false].map(|is_kong_conf| load_file("gateway.cfg", is_kong_conf, text));
    assert_eq!(by_kong.unwrap().settings, by_troop.unwrap().settings);
}

#[test]
fn a_protection_that_kong_lacks_is_never_skipped() {
    for line in ["admin_auth on", "encryption_key: abc"] {
        assert!(load_file("kong.conf", false, line).is_err(), "{line}");
    }
}

#[test]
fn a_name_in_a_file_of_kong_may_have_dashes_or_spaces() {
    for line in ["log-level = error", "log level = error"] {
        let loaded = load_file("kong.conf", false, line).unwrap();
        assert_eq!(loaded.settings.log_level, LogLevel::Error);
        assert!(load_file("troop.conf", false, line).is_err(), "{line}");
    }
}

#[test]
fn kongs_instrumentations_export_nothing_unless_an_endpoint_is_named() {
    let (kongs, endpoint) = ("KONG_TRACING_INSTRUMENTATIONS", "TROOP_TRACING_ENDPOINT");
    for (environment, is_exported) in [
        (&[(kongs, "all")][..], false),
        (&[(kongs, "router")], false),
        (&[("KONG_OPENTELEMETRY_TRACING", "all")], false),
        (&[(kongs, "all"), (endpoint, "")], false),
        (
            &[(kongs, "all"), (endpoint, "http://127.0.0.1:4318/v1/traces")],
            true,
        ),
        (
            &[(kongs, "all"), ("TROOP_TRACING_INSTRUMENTATIONS", "request")],
            true,
        ),
        (
            &[("TROOP_TRACING_INSTRUMENTATIONS", "all"), (endpoint, "off")],
            false,
        ),
    ] {
        let settings = load_variables(environment).settings;
        assert!(settings.tracing_instrumentations.request, "{environment:?}");
        assert_eq!(settings.exports_spans(), is_exported, "{environment:?}");
    }
    for (path, is_exported) in [("kong.conf", false), ("troop.conf", true)] {
        let loaded = load_file(path, false, "tracing_instrumentations = all").unwrap();
        assert_eq!(loaded.settings.exports_spans(), is_exported, "{path}");
    }
}
