//! Files of a plugin whose name a bundled plugin has too.

use super::{add_plugin, wait_logged};
use serde_json::json;
use std::fs;
use tempfile::TempDir;
use troop_tests::{node::Node, origin::Origin, permits::ProcessPermits};

const NOT_IN_KONG: [&str; 4] = ["jwt-keycloak", "oidc", "oidcify", "openid-connect"];

/// Earlier releases did not bundle these, so people may run plugins of their own under these names.
const BUNDLED_LATER: [&str; 18] = [
    "ai-budget",
    "ai-mcp-proxy",
    "ai-proxy-advanced",
    "ai-rate-limiting-advanced",
    "canary",
    "exit-transformer",
    "forward-auth",
    "mtls-auth",
    "oas-validation",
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

/// A directory with plugins of these names. They refuse each request with the text in their field `fork`.
fn forks(names: &[&str]) -> TempDir {
    let root = TempDir::new().expect("a directory");
    for name in names {
        let directory = root.path().join("kong/plugins").join(name);
        fs::create_dir_all(&directory).expect("a directory");
        let handler = "return { PRIORITY = 1000, VERSION = '9.9.9',
            access = function(_, conf) kong.response.exit(403, conf.fork) end }";
        let schema = format!(
            "return {{ name = '{name}', fields = {{ {{ config = {{ type = 'record', fields = {{
               {{ fork = {{ type = 'string', required = true }} }} }} }} }} }} }}"
        );
        fs::write(directory.join("handler.lua"), handler).expect("a file");
        fs::write(directory.join("schema.lua"), schema).expect("a file");
    }
    root
}

fn path_of(files: &TempDir) -> String {
    format!("{}/?.lua", files.path().display())
}

fn has_fork(node: &Node, name: &str) -> bool {
    let schema = node.admin().get(&format!("/schemas/plugins/{name}"));
    schema.expecting(200).text().contains("\"fork\"")
}

#[test]
fn own_files_run_instead_of_a_bundled_plugin() {
    // Kong: `bundled` names its plugins, and the Lua path decides which files they have.
    let names = [&NOT_IN_KONG[..], &["cors", "key-auth"]].concat();
    let (files, origin) = (forks(&names), Origin::start("origin"));
    let plugins = format!("bundled,cors,{}", NOT_IN_KONG.join(","));
    let node = Node::single(&[("plugins", &plugins), ("lua_package_path", &path_of(&files))]);
    for name in names {
        assert!(has_fork(&node, name), "{name}");
        let path = format!("/{name}/x");
        node.admin().publish(name, origin.address(), &path);
        add_plugin(&node, name, name, json!({"fork": name}));
        assert_eq!(node.fetch(&path).expecting(403).text(), name);
    }
}

#[test]
fn a_bundled_plugin_runs_without_files_or_if_they_are_not_asked_for() {
    let files = forks(&["oidc", "cors"]);
    // An installation of Kong.
    fs::write(files.path().join("kong/init.lua"), "").expect("a file");
    let node = Node::single(&[
        ("plugins", "bundled,jwt-keycloak"),
        ("lua_package_path", &path_of(&files)),
    ]);
    for name in ["oidc", "cors", "jwt-keycloak"] {
        assert!(!has_fork(&node, name), "{name}");
    }
    wait_logged(&node, "name it in `plugins` to run these files");
    // An upload would have no effect, so it is refused.
    let upload = json!({"files": {"handler.lua": "return {}", "schema.lua": "return {}"}});
    let refused = node.admin().put("/troop/plugins/cors", &upload).expecting(400);
    assert!(
        refused.text().contains("another plugin of that name"),
        "{refused:?}"
    );
}

#[test]
fn an_upload_runs_instead_of_a_bundled_plugin_that_kong_lacks() {
    let (files, origin, mut node) = (forks(&["oidc"]), Origin::start("origin"), Node::single(&[]));
    node.run_command(&["plugin", "add", &files.path().to_string_lossy()])
        .expecting(0);
    node.admin().publish("oidc", origin.address(), "/oidc");
    add_plugin(&node, "oidc", "oidc", json!({"fork": "uploaded"}));
    assert_eq!(node.fetch("/oidc").expecting(403).text(), "uploaded");
    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    assert_eq!(node.fetch("/oidc").expecting(403).text(), "uploaded");

    node.admin().delete("/routes/oidc").expecting(204);
    node.admin().delete("/troop/plugins/oidc").expecting(204);
    assert!(!has_fork(&node, "oidc"));
}

#[test]
fn own_files_that_cannot_be_used_stop_the_start() {
    for (file, content) in [
        ("handler.lua", Some("require 'resty.absent'")),
        ("handler.lua", None),
        ("schema.lua", None),
    ] {
        let files = forks(&["oidc"]);
        let path = files.path().join("kong/plugins/oidc").join(file);
        match content {
            Some(content) => fs::write(path, content).expect("a file"),
            None => fs::remove_file(path).expect("no file"),
        }
        let mut node = Node::new(
            "alone",
            &[
                ("plugins", "bundled,oidc"),
                ("lua_package_path", &path_of(&files)),
            ],
        );
        let refused = node.start_refused();
        assert!(
            refused
                .stderr
                .contains("To run the bundled plugin 'oidc' instead"),
            "{refused:?}"
        );
    }
}

#[test]
fn own_plugins_with_the_names_of_newer_bundled_ones_run_after_a_restart() {
    let (_permits, files, origin) = (
        ProcessPermits::take(1),
        forks(&BUNDLED_LATER),
        Origin::start("origin"),
    );
    let (plugins, path) = (format!("bundled,{}", BUNDLED_LATER.join(",")), path_of(&files));
    let from_files = [("plugins", &*plugins), ("lua_package_path", &*path)];
    for settings in [&from_files[..], &[]] {
        let mut node = Node::new("alone", settings);
        node.start();
        node.wait_healthy();
        for name in BUNDLED_LATER {
            if settings.is_empty() {
                let directory = files.path().join("kong/plugins").join(name);
                let read = |file| fs::read_to_string(directory.join(file)).expect("a file");
                let upload =
                    json!({"files": {"handler.lua": read("handler.lua"), "schema.lua": read("schema.lua")}});
                let uploaded = node.admin().put(&format!("/troop/plugins/{name}"), &upload);
                assert!(uploaded.status < 300, "{uploaded:?}");
            }
            node.admin().publish(name, origin.address(), &format!("/{name}"));
            add_plugin(&node, name, name, json!({"fork": name}));
        }
        assert_eq!(node.stop(), Some(0));
        node.start();
        node.wait_healthy();
        for name in BUNDLED_LATER {
            assert_eq!(node.fetch(&format!("/{name}")).expecting(403).text(), name);
            let another = json!({"name": name, "config": {"fork": "again"}, "enabled": false});
            node.admin().post("/plugins", &another).expecting(201);
        }
        if !settings.is_empty() {
            // The bundled plugin does not stand in for files that are gone.
            assert_eq!(node.stop(), Some(0));
            node.unset("lua_package_path");
            node.start();
            node.wait_answering();
            wait_logged(&node, "the bundled plugin has no field `fork`");
            for name in BUNDLED_LATER {
                node.fetch(&format!("/{name}")).expecting(500);
            }
        }
    }
    assert_eq!(origin.hits(), 0);
}
