//! Tests of the precedence of settings sources, and of the error messages.

use super::*;
use crate::{AccessLog, ConfFile, LogLevel, Workers};

fn load_from(
    file: &str,
    environment: &[(&str, &str)],
    flags: &[(&'static str, &str)],
) -> Result<Loaded, InvalidSettings> {
    let environment: Vec<_> = environment
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
        .collect();
    let flags: Vec<_> = flags.iter().map(|(k, v)| (*k, (*v).to_owned())).collect();
    let file = Some(ConfFile {
        path: "troop.conf",
        text: file,
    });
    load(&Sources {
        file,
        environment: &environment,
        read_file: Some(read_file),
        list_files: Some(|_| Ok(vec!["health.conf".to_owned(), "private.inc".to_owned()])),
        read_vault: Some(read_vault),
        flags: &flags,
        ..Sources::default()
    })
}

/// An nginx `server` block for metrics, like the one that older Kong Helm charts include.
const SERVERS: &str = "server {
    listen 0.0.0.0:9542;
    location /metrics { content_by_lua_block { require('exporter'):collect({}) } }
    location /nginx_status { allow 127.0.0.1; deny all; stub_status; }
}";

/// A fake file reader. For most paths, the file's contents are its own name.
fn read_file(path: &str) -> Result<Vec<u8>, String> {
    let text = match path {
        "/missing" | "/data/./l.crt" => Err("No such file or directory".to_owned()),
        "/servers.conf" => Ok(SERVERS.to_owned()),
        "/conf.d/health.conf" => Ok("location = /health { access_log off; return 200 'ok'; }".to_owned()),
        "/conf.d/private.inc" | "/usr/local/kong/private.inc" => {
            Ok("location /private { if ($remote_addr != ::1) { return 403; } }".to_owned())
        }
        "/blank" => Ok(" \n".to_owned()),
        "/loop.conf" => Ok("include /loop.conf;".to_owned()),
        _ => Ok(format!("{}\n\n", path.trim_start_matches('/'))),
    };
    text.map(String::into_bytes)
}

/// A fake vault reader, which resolves a reference to the environment variable that it names.
fn read_vault(
    reference: &str,
    prefix: Option<&str>,
    environment: &[(String, String)],
) -> Result<String, String> {
    let name = reference
        .trim_start_matches("{vault://env/")
        .trim_end_matches('}');
    let name = [prefix.unwrap_or_default(), name].concat();
    let found = environment.iter().find(|(other, _)| *other == name);
    found
        .map(|(_, value)| value.clone())
        .ok_or_else(|| "has no value".to_owned())
}

#[track_caller]
fn refused(file: &str, environment: &[(&str, &str)], flags: &[(&'static str, &str)], expected: &[&str]) {
    let message = load_from(file, environment, flags)
        .expect_err("must be refused")
        .to_string();
    for part in expected {
        assert!(message.contains(part), "no {part:?} in: {message}");
    }
}

fn workers(loaded: &Loaded) -> u16 {
    match loaded.settings.workers {
        Workers::Count(count) => count.get(),
        Workers::Auto => 0,
    }
}

#[test]
fn without_any_source_the_defaults_hold() {
    let loaded = load(&Sources::default()).unwrap();
    assert_eq!(loaded.settings, Settings::defaults());
    assert!(
        loaded
            .effective
            .iter()
            .all(|effective| effective.origin == SettingOrigin::Default)
    );
    assert_eq!(loaded.settings.proxy_listen.len(), 2);
    assert_eq!(loaded.settings.peer_listen.port(), 7443);
}

#[test]
fn each_source_overrides_the_ones_below() {
    let kong = ("KONG_NGINX_WORKER_PROCESSES", "2");
    let troop = ("TROOP_WORKERS", "3");
    assert_eq!(workers(&load_from("workers = 1", &[], &[]).unwrap()), 1);
    assert_eq!(workers(&load_from("workers = 1", &[kong], &[]).unwrap()), 2);
    assert_eq!(
        workers(&load_from("workers = 1", &[troop, kong], &[]).unwrap()),
        3
    );
    assert_eq!(
        workers(&load_from("workers = 1", &[troop, kong], &[("workers", "4")]).unwrap()),
        4
    );
}

#[test]
fn an_empty_value_or_none_selects_the_default() {
    let loaded = load_from(
        "log_level = warn\nnode_name = NONE",
        &[("TROOP_LOG_LEVEL", "")],
        &[],
    )
    .unwrap();
    assert_eq!(loaded.settings.log_level, LogLevel::Notice);
    assert_eq!(loaded.settings.node_name, None);
}

#[test]
fn kongs_names_work_in_the_file_and_the_last_line_counts() {
    let loaded = load_from("workers = 1\nnginx_worker_processes = 2", &[], &[]).unwrap();
    assert_eq!(workers(&loaded), 2);
    assert_eq!(
        loaded.warnings,
        ["troop.conf line 2 sets nginx_worker_processes again; the last value is used"]
    );
}

#[test]
fn a_misspelt_kong_variable_suggests_the_nearest_setting() {
    let loaded = load_from("", &[("KONG_PROXY_LISEN", "0.0.0.0:80")], &[]).unwrap();
    assert_eq!(
        loaded.warnings,
        ["KONG_PROXY_LISEN is not supported and is ignored; did you mean proxy_listen?"]
    );
}

#[test]
fn an_unknown_name_is_refused_with_the_nearest_one() {
    refused(
        "proxy_lisen = x",
        &[],
        &[],
        &[
            "'proxy_lisen' (troop.conf line 1)",
            "did you mean 'proxy_listen'?",
        ],
    );
    refused(
        "",
        &[("TROOP_DATADIR", "x")],
        &[],
        &["variable TROOP_DATADIR", "did you mean 'TROOP_DATA_DIR'?"],
    );
    refused(
        "frobnicate = x",
        &[],
        &[],
        &["'frobnicate'", "is not a setting; `troop settings --reference`"],
    );
}

#[test]
fn an_invalid_value_is_reported_with_its_origin_and_the_expected_form() {
    refused(
        "\nworkers = many",
        &[],
        &[],
        &["workers = 'many' (troop.conf line 2)", "auto"],
    );
    refused(
        "",
        &[("KONG_LOG_LEVEL", "x")],
        &[],
        &["log_level = 'x' (environment variable KONG_LOG_LEVEL)", "crit"],
    );
    refused(
        "",
        &[],
        &[("data_dir", ""), ("proxy_listen", "8000")],
        &["(flag --proxy-listen)", "0.0.0.0:8000"],
    );
}

#[test]
fn all_errors_are_reported_at_once() {
    let rejected = load_from("workers = 0\nfoo = 1\nbar", &[("TROOP_HEADERS", "x")], &[]).unwrap_err();
    assert_eq!(rejected.errors.len(), 4, "{rejected}");
}

#[test]
fn an_overridden_invalid_value_is_no_error() {
    assert_eq!(
        workers(&load_from("workers = many", &[], &[("workers", "4")]).unwrap()),
        4
    );
}

#[test]
fn the_token_is_never_shown() {
    let loaded = load_from("join = a:1\ntoken = sesame", &[], &[]).unwrap();
    assert_eq!(loaded.settings.token.as_ref().unwrap().expose(), "sesame");
    assert!(!format!("{loaded:?}").contains("sesame"));
    refused("token = sesame", &[], &[], &["token = '******'"]);
}

#[test]
fn a_text_of_several_lines_keeps_its_indentation() {
    let yaml = "\n  _format_version: '3.0'\n  services: []\n";
    let loaded = load_from("", &[("KONG_DECLARATIVE_CONFIG_STRING", yaml)], &[]).unwrap();
    let text = loaded.settings.declarative_config_string.unwrap();
    assert_eq!(text.expose(), "  _format_version: '3.0'\n  services: []");
}

#[test]
fn effective_settings_name_their_origin() {
    let loaded = load_from("workers = 2", &[], &[]).unwrap();
    let effective = loaded
        .effective
        .iter()
        .find(|effective| effective.name == "workers")
        .unwrap();
    assert_eq!(
        (effective.value.as_str(), effective.origin.to_string().as_str()),
        ("2", "troop.conf line 1")
    );
}

#[test]
fn a_variable_can_name_a_file_with_the_value() {
    let files = [("TROOP_TOKEN_FILE", "/sesame"), ("KONG_LOG_LEVEL_FILE", "/warn")];
    let loaded = load_from("join = a:1", &files, &[]).unwrap();
    assert_eq!(loaded.settings.token.as_ref().unwrap().expose(), "sesame");
    assert_eq!(loaded.settings.log_level, LogLevel::Warn);
    refused(
        "",
        &[("TROOP_NODE_NAME_FILE", "/a"), ("TROOP_NODE_NAME", "b")],
        &[],
        &["TROOP_NODE_NAME and TROOP_NODE_NAME_FILE are both set"],
    );
    refused(
        "",
        &[("KONG_LOG_LEVEL_FILE", "/missing")],
        &[],
        &["KONG_LOG_LEVEL_FILE = '/missing': cannot read the file: No such file"],
    );
}

mod containers;
mod empty_values;
mod kong;
mod protections;

#[test]
fn semicolons_and_quotes_are_named() {
    for value in ["off;", "\"off\"", "'off' ;"] {
        let loaded = load_from(&format!("proxy_access_log = {value}"), &[], &[]).unwrap();
        assert_eq!(loaded.settings.proxy_access_log, AccessLog::Off);
        assert!(loaded.warnings.concat().contains("is read as off"));
    }
    let loaded = load_from("data_dir = /data;", &[], &[]).unwrap();
    assert!(loaded.warnings.concat().contains("semicolon"));
    let refused = load_from("log_level = info;", &[], &[]).unwrap_err();
    assert!(refused.to_string().contains("semicolon"), "{refused}");
}

#[test]
fn a_file_that_the_data_directory_lacks_is_found_in_the_working_directory() {
    let flags = [
        ("data_dir", "/data"),
        ("ssl_cert", "./l.crt"),
        ("ssl_cert_key", "l.key"),
    ];
    let settings = load_from("", &[], &flags).unwrap().settings;
    let file = troop_stdx::PemSource::File;
    assert_eq!(settings.ssl_cert, [file(std::path::absolute("l.crt").unwrap())]);
    assert_eq!(settings.ssl_cert_key, [file("l.key".into())]);
}

#[test]
fn an_unknown_name_in_a_kong_conf_stops_the_node_only_if_it_may_matter() {
    let starts = |path, text| {
        let file = Some(ConfFile { path, text });
        load(&Sources {
            file,
            is_kong_conf: path == "kong.conf",
            ..Sources::default()
        })
        .is_ok()
    };
    for text in [
        "ssl = off",
        "admin_ssl = off",
        "serf_path = /bin/serf",
        "team = shop",
    ] {
        assert!(starts("kong.conf", text), "{text}");
    }
    for text in [
        "admin_lisen = off",
        "trusted_ip = 10.0.0.1",
        "log_levl = warn",
        "require_client_cert = on",
    ] {
        assert!(!starts("kong.conf", text), "{text}");
    }
    assert!(!starts("troop.conf", "team = shop"));
}
