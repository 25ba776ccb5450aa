//! One plugin, written with each of Kong's SDKs for Go, JavaScript and Python, behind the SDK's own plugin server.

use super::file;
use crate::{
    one_route::{add_route_with, assert_refused, wait_logged},
    verdict::wait_named,
};
use serde_json::json;
use std::{env, fs, path::Path, thread};
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::{Origin, echoed},
    permits::ProcessPermits,
    wire::{Request, send},
};

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// The directory into which `./ci test --before-release` installs the SDKs.
fn sdks() -> String {
    let usual = || {
        format!(
            "{}/.cache/troop/plugin-sdks",
            env::var("HOME").unwrap_or_default()
        )
    };
    env::var("TROOP_PLUGIN_SDKS").unwrap_or_else(|_| usual())
}

#[test]
#[ignore = "needs Kong's plugin SDKs"]
fn a_plugin_in_go_runs() {
    check(&format!("{}/probe", sdks()), "-dump", "probe.socket");
}

#[test]
#[ignore = "needs Kong's plugin SDKs"]
fn a_plugin_in_javascript_runs() {
    let (sdks, plugins) = (sdks(), file("plugin-servers/javascript"));
    let server = format!(
        "{sdks}/node_modules/.bin/kong-js-pluginserver -d {}",
        plugins.display()
    );
    check(&server, "--dump-all-plugins", "js_pluginserver.sock");
}

#[test]
#[ignore = "needs Kong's plugin SDKs"]
fn a_plugin_in_python_runs() {
    let (sdks, plugins) = (sdks(), file("plugin-servers/python"));
    let server = format!(
        "PYTHONDONTWRITEBYTECODE=1 {sdks}/venv/bin/kong-python-pluginserver --no-lua-style -d {}",
        plugins.display()
    );
    check(&server, "--dump-all-plugins", "python_pluginserver.sock");
}

fn check(server: &str, dump: &str, socket: &str) {
    let _permits = ProcessPermits::take(2);
    let (prefix, origin) = (TempDir::new().expect("a directory"), Origin::start("origin"));
    let prefix = prefix.path().display();
    let mut node = Node::new("alone", &[("plugins", "bundled, probe"), ("workers", "1")]);
    node.set("pluginserver_names", "own");
    node.set("pluginserver_own_socket", &format!("{prefix}/{socket}"));
    node.set("pluginserver_own_query_cmd", &format!("{server} {dump}"));
    node.set(
        "pluginserver_own_start_cmd",
        &format!("{server} --kong-prefix {prefix}"),
    );
    node.start_with_env(&[("TROOP_CLUSTER_SECRET", SECRET), ("OWN_VARIABLE", "own")]);
    node.wait_healthy();

    let available = node.admin().get("/").json()["plugins"]["available_on_server"].take();
    assert_eq!(available["probe"], json!({"version": "1.2.3", "priority": 7}));
    assert_refused(&node, "probe", json!({"label": 1}), "expected a string");
    let first = add_route_with(&node, "one", origin.address(), "probe", json!({"label": "a"}));
    add_route_with(&node, "two", origin.address(), "probe", json!({"label": "b"}));

    reads_and_changes_requests(&node);
    ends_requests(&node, &origin);
    // In Go the next call of the plugin fails instead.
    if socket != "probe.socket" {
        finishes_a_phase_whose_client_has_left(&node, &origin);
    }
    keeps_configurations_apart_after_a_crash(&node, &origin);
    let changed = json!({"config": {"label": "c"}});
    node.admin().patch(&first, &changed).expecting(200);
    serves_many_at_once(&node);

    let pid = node.fetch("/two").header("X-Pid").expect("a pid").to_owned();
    node.kill();
    eventually(DEADLINE, "the server ends with its node", || {
        let state = fs::read_to_string(Path::new("/proc").join(&pid).join("stat")).unwrap_or_default();
        if state.is_empty() || state.contains(") Z ") {
            Ok(())
        } else {
            Err(state)
        }
    });
}

fn reads_and_changes_requests(node: &Node) {
    let consumer = json!({"username": "ann"});
    node.admin().post("/consumers", &consumer).expecting(201);
    let request = Request::new("POST", "/one?q=1&q=2&flag")
        .header("X-Do", "authenticate")
        .header("X-Many", "x")
        .header("X-Many", "y")
        .header("X-Response-Status", "201");
    // More than one read of either side takes.
    let response = node.proxy(&request.body("text ".repeat(60_000))).expecting(201);
    let received = response.json();
    assert_eq!(echoed(&received, "X-Seen"), ["a|one|x+y|1+2|own"]);
    assert!(
        received["body"] == "TEXT ".repeat(60_000),
        "{}",
        received["body_bytes"]
    );
    assert_eq!(response.header("X-After"), Some("a 201"));
    wait_logged(node, "logged /one 201 true");
}

fn ends_requests(node: &Node, origin: &Origin) {
    let hits = origin.hits();
    let response = node
        .proxy(&Request::get("/two").header("X-Do", "exit"))
        .expecting(418);
    assert_eq!(
        (&*response.text(), response.header("X-Label")),
        ("teapot", Some("b"))
    );
    wait_logged(node, "logged /two 418 false");
    node.proxy(&Request::get("/two").header("X-Do", "wrong"))
        .expecting(500);
    wait_logged(node, "plugin server 'own': ");
    wait_logged(node, "logged /two 500 false");
    assert_eq!(origin.hits(), hits);
}

fn finishes_a_phase_whose_client_has_left(node: &Node, origin: &Origin) {
    let url = format!("http://{}/held", origin.address());
    let mut client = node.connect();
    let request = Request::get("/two/left")
        .header("X-Do", "wait")
        .header("X-Url", &url);
    client.send(&request).expect("the request is sent");
    eventually(DEADLINE, "the plugin waits", || {
        (origin.held_requests() == 1).then_some(()).ok_or("no request")
    });
    drop(client);
    eventually(DEADLINE, "the request is given up", || {
        let log = node.access_log().join("\n");
        if log.contains(" 499 ") { Ok(()) } else { Err(log) }
    });
    origin.release();
    wait_logged(node, "finished /two/left");
    wait_logged(node, "logged /two/left 499 false");
}

/// A new process numbers its instances from the beginning, here in the other order.
fn keeps_configurations_apart_after_a_crash(node: &Node, origin: &Origin) {
    let hits = origin.hits();
    node.proxy(&Request::get("/two").header("X-Do", "crash"))
        .expecting(500);
    assert_eq!(origin.hits(), hits);
    wait_logged(node, "a plugin server has ended");
    let second = eventually(DEADLINE, "the server is back", || {
        let response = node.fetch("/two");
        if response.status == 200 {
            Ok(response)
        } else {
            Err(response.status)
        }
    });
    assert_eq!(second.header("X-After"), Some("b 200"));
    assert_eq!(node.fetch("/one").header("X-After"), Some("a 200"));
}

fn serves_many_at_once(node: &Node) {
    let proxy = node.addresses().proxy;
    thread::scope(|scope| {
        for client in 0..16 {
            scope.spawn(move || {
                let (route, label) = [("one", "c"), ("two", "b")][client % 2];
                let response =
                    send(proxy, &Request::get(&format!("/{route}?q={client}"))).expect("a response");
                let expected = format!("{label}|{route}||{client}|own");
                assert_eq!(echoed(&response.expecting(200).json(), "X-Seen"), [expected]);
            });
        }
    });
}

#[test]
fn a_node_is_not_ready_before_its_server_listens_and_requests_fail() {
    let _permits = ProcessPermits::take(1);
    let origin = Origin::start("origin");
    let plugin = json!({"Name": "probe", "Priority": 1, "Phases": ["access"], "Schema": {"fields": []}});
    let servers = json!([
        {"name": "own", "socket": "own.socket", "query_cmd": format!("echo '[{plugin}]'"), "start_cmd": "echo no luck"},
        {"name": "broken", "socket": "broken.socket", "query_cmd": "echo no module >&2; exit 1"},
    ]);
    let mut node = Node::new("alone", &[("plugins", "bundled, probe, other")]);
    node.start_with_env(&[("TROOP_PLUGIN_SERVERS", &servers.to_string())]);
    node.wait_answering();
    let verdict = wait_named(&node, "plugin_server_down", Some(node.id()));
    assert_eq!(verdict["ready"], false);
    assert!(!verdict.to_string().contains("broken"), "{verdict}");
    for text in [
        "no luck",
        "plugin 'other' is not installed",
        "(exit status: 1): no module",
    ] {
        wait_logged(&node, text);
    }
    add_route_with(&node, "one", origin.address(), "probe", json!({}));
    node.fetch("/one").expecting(500);
    assert_eq!(origin.hits(), 0);
    assert_eq!(node.stop(), Some(0));
}
