//! What a plugin needs and a node lacks is named before the first request.

use super::{EMPTY_SCHEMA, add_plugin, handler, wait_logged, write_files};
use serde_json::json;
use tempfile::TempDir;
use troop_tests::{node::Node, origin::Origin, program::run};

/// A directory with the plugin `needy`, which can be loaded and lacks three things, and the plugin `plain`.
fn plugins() -> TempDir {
    let root = TempDir::new().expect("a directory");
    let needy = handler(
        "local has_extra = pcall(require, 'acme.extra')",
        "if conf.never then require('kong.plugins.needy.store').save() end",
    );
    let store = "local client = require 'acme.client'
        return { save = function() ngx.invented.call() return io.popen('true') end }";
    write_files(
        &root.path().join("kong/plugins"),
        &[
            ("needy/handler.lua", &needy),
            ("needy/schema.lua", EMPTY_SCHEMA),
            ("needy/store.lua", store),
            (
                "plain/handler.lua",
                &handler(
                    "require 'cjson' assert(kong.configuration.lua_package_path)",
                    "kong.log.info(ngx.var.uri:lower())",
                ),
            ),
            ("plain/schema.lua", EMPTY_SCHEMA),
        ],
    );
    root
}

const MISSING: [&str; 3] = [
    "needy/store.lua:1: module 'acme.client' not found",
    "needy/store.lua:2: ngx.invented is not available",
    "needy/store.lua:2: io.popen needs native code",
];

#[track_caller]
fn assert_names_all(text: &str) {
    for missing in MISSING {
        assert!(text.contains(missing), "{missing}: {text}");
    }
    assert!(!text.contains("acme.extra"), "{text}");
}

#[test]
fn the_check_names_everything_at_once_without_a_node() {
    let root = plugins();
    let path = root.path().to_string_lossy();
    let checked = run(&["plugin", "check", &path]).expecting(1);
    assert_names_all(&checked.stdout);
    for line in [
        "needy: 3 missing",
        "plain: nothing is missing",
        "on lua_package_path of every node",
    ] {
        assert!(checked.stdout.contains(line), "{checked:?}");
    }
    run(&["plugin", "check", &path, "plain"]).expecting(0);

    // It knows the settings, and loads what is there.
    write_files(root.path(), &[("acme/client.lua", "error('no licence')")]);
    let native = ["needy", "--lua-unsafe-native-code=on", "--output=json"];
    let checked = run(&[&["plugin", "check", &path], &native[..]].concat())
        .expecting(1)
        .json();
    let missing = checked["plugins"][0]["missing"].as_array().expect("a list");
    let problems: Vec<_> = missing.iter().map(|need| need["problem"].to_string()).collect();
    assert!(
        matches!(&problems[..], [one, two] if one.contains("no licence") && two.contains("ngx.invented")),
        "{problems:?}"
    );
    assert_eq!(checked["plugins"][0]["libraries"], json!(["acme.client"]));
}

#[test]
fn a_node_names_it_when_it_loads_the_plugin_and_runs_the_rest() {
    let (root, origin) = (plugins(), Origin::start("origin"));
    let path = root.path().to_string_lossy();
    let node = Node::single(&[("plugins", "bundled,needy"), ("lua_package_path", &path)]);
    wait_logged(&node, "plugin needs something that this node lacks");
    assert_names_all(&node.log());
    node.admin().publish("echo", origin.address(), "/echo");
    add_plugin(&node, "echo", "needy", json!({}));
    node.fetch("/echo").expecting(200);

    // An import from that node says it for all plugins that it has configured.
    let (target, from) = (Node::single(&[]), format!("http://{}", node.admin().address()));
    let import = ["import", "--from", &from, "--dry-run"];
    let report = target.run_command(&import).expecting(1);
    assert!(
        report
            .stdout
            .contains("plugin needy (1 configured) is not installed"),
        "{report:?}"
    );
    let added = target
        .run_command(&["plugin", "add", &path, "--all"])
        .expecting(0);
    assert_names_all(&added.stderr);
    assert_names_all(&target.run_command(&["plugin", "list"]).expecting(0).stdout);
    assert_names_all(&target.run_command(&import).expecting(0).stdout);
}

#[test]
fn the_error_of_init_worker_is_logged_although_configure_fails_too() {
    let root = TempDir::new().expect("a directory");
    let failing = "return { PRIORITY = 1, VERSION = '1.0.0',
        init_worker = function() error('the cause') end, configure = function() error('its effect') end }";
    write_files(
        &root.path().join("kong/plugins/p"),
        &[("handler.lua", failing), ("schema.lua", EMPTY_SCHEMA)],
    );
    let path = root.path().to_string_lossy();
    let node = Node::single(&[("plugins", "bundled,p"), ("lua_package_path", &path)]);
    wait_logged(&node, "the cause");
    wait_logged(&node, "its effect");
}
