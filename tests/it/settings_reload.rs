//! Settings that are read again at SIGHUP.

use rustix::process::Signal;
use serde_json::{Value, json};
use troop_tests::{
    deadline::{DEADLINE, eventually, lines},
    node::Node,
    origin::{Origin, echoed},
    wire::Request,
};

#[track_caller]
fn reload(node: &mut Node, settings: &[(&str, &str)]) {
    for (name, value) in settings {
        node.set(name, value);
    }
    // This writes the file.
    drop(node.command());
    let count =
        |log: &str| log.matches("settings reloaded").count() + log.matches("the former ones stay").count();
    let before = count(&node.log());
    node.signal(Signal::HUP);
    eventually(DEADLINE, "the reload has ended", || {
        let log = node.log();
        if count(&log) > before { Ok(()) } else { Err(log) }
    });
}

fn shown(node: &Node, name: &str) -> Value {
    node.admin().get("/").expecting(200).json()["configuration"][name].clone()
}

#[track_caller]
fn wait_verdict(node: &Node, text: &str, is_named: bool) {
    eventually(DEADLINE, text, || {
        let status = node.admin().status()?.to_string();
        if status.contains(text) == is_named {
            Ok(())
        } else {
            Err(status)
        }
    });
}

#[test]
fn trust_and_limits_change_on_an_open_connection() {
    let origin = Origin::start("origin");
    let mut node = Node::single(&[("client_keepalive_timeout", "1h")]);
    node.admin().publish("p", origin.address(), "/p");
    let script = "kong.service.request.set_header('X-Trusted', tostring(kong.ip.is_trusted('127.0.0.1')))";
    let plugin = json!({"name": "pre-function", "config": {"access": [script]}});
    node.admin().post("/plugins", &plugin).expecting(201);
    let mut open = node.connect();
    let request = Request::get("/p").header("X-Real-IP", "203.0.113.7");
    open.exchange(&request).expect("a response").expecting(200);
    for (range, is_trusted) in [("127.0.0.0/8", true), ("10.0.0.0/8", false)] {
        reload(&mut node, &[("trusted_ips", range)]);
        let received = open.exchange(&request).expect("a response").json();
        assert_eq!(echoed(&received, "X-Real-IP") == ["203.0.113.7"], is_trusted);
        assert_eq!(echoed(&received, "X-Trusted") == ["true"], is_trusted);
        assert_eq!(shown(&node, "trusted_ips"), json!([range]));
    }
    reload(&mut node, &[("client_max_body_size", "4")]);
    let large = Request::new("POST", "/p").body("too large");
    open.exchange(&large).expect("a response").expecting(413);
}

#[test]
fn logs_change_without_a_restart() {
    let mut node = Node::single(&[("proxy_access_log", "off")]);
    reload(
        &mut node,
        &[
            ("proxy_access_log", "logs/new.log"),
            ("proxy_access_log_format", "got $status"),
        ],
    );
    node.fetch("/").expecting(404);
    assert_eq!(lines(&node.data_dir().join("logs/new.log"), 1), ["got 404"]);
    reload(&mut node, &[("log_level", "debug")]);
    let level = node.admin().get("/debug/node/log-level").text();
    assert!(level.contains("debug"), "{level}");
}

#[test]
fn a_setting_that_needs_a_restart_is_named_until_it_is_changed_back() {
    let mut node = Node::single(&[]);
    let before = shown(&node, "memory_limit");
    reload(&mut node, &[("memory_limit", "8g")]);
    wait_verdict(&node, "a restart is needed for memory_limit", true);
    assert_eq!(shown(&node, "memory_limit"), before);
    reload(&mut node, &[("memory_limit", "0")]);
    wait_verdict(&node, "restart_needed", false);
}

#[test]
fn invalid_settings_change_nothing_and_are_named() {
    let mut node = Node::single(&[]);
    for (name, value) in [
        ("client_body_timeout", "tomorrow"),
        ("proxy_access_log", "/dev/null/log"),
    ] {
        reload(&mut node, &[("trusted_ips", "10.0.0.0/8"), (name, value)]);
        wait_verdict(&node, value, true);
        assert_eq!(shown(&node, "trusted_ips"), json!({}));
        node.unset(name);
    }
}
