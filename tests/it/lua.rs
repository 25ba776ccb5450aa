//! Lua plugins on real nodes. Those in `tests/lua` are written for Kong, and know nothing of troop.

mod body_filters;
mod calls_to_other_servers;
mod changed_requests;
mod changed_responses;
mod distributed;
mod header_filters;
mod late_phases;
mod libraries;
mod missing;
mod native_code;
mod nginx_and_pdk;
mod own_entities;
mod own_files;
mod runaway_scripts;
mod schemas;
mod slow_scripts;
mod stale_responses;
mod streams;

use crate::one_route::wait_logged;
use serde_json::{Value, json};
use std::{fs, path::Path};
use troop_tests::{
    cluster::{Cluster, with_cluster_and},
    node::Node,
};

/// Where the plugins are, as for `lua_package_path`.
pub const PLUGIN_FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lua/?.lua");

/// Runs a test with three nodes that have these plugins.
#[track_caller]
fn with_plugins(names: &[&str], test: impl FnOnce(&mut Cluster)) {
    let plugins = format!("bundled,{}", names.join(","));
    let settings = [
        ("plugins", &*plugins),
        ("lua_package_path", PLUGIN_FILES),
        ("untrusted_lua_sandbox_requires", "resty.openssl.hmac"),
    ];
    with_cluster_and(3, &settings, test);
}

/// Adds a plugin to a route. When it returns, every node runs it.
#[track_caller]
fn add_plugin(node: &Node, route: &str, name: &str, config: Value) {
    let path = format!("/routes/{route}/plugins?wait=all");
    let plugin = json!({"name": name, "config": config});
    node.admin().post(&path, &plugin).expecting(201);
}

/// The schema of a plugin without a configuration.
const EMPTY_SCHEMA: &str = "return { fields = { { config = { type = 'record', fields = {} } } } }";

/// A handler that runs `before` when it is loaded, and `access` for each request.
fn handler(before: &str, access: &str) -> String {
    format!(
        "{before}\nreturn {{ PRIORITY = 1, VERSION = '1.0.0', access = function(_, conf)\n{access}\nend }}"
    )
}

fn write_files(root: &Path, files: &[(&str, &str)]) {
    for (path, text) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        fs::write(path, text).expect("a file");
    }
}
