//! The log of running nodes: its level, the limit on repeated lines, and what it tells of failed plugins.

use serde_json::json;
use std::{io::Write, net::TcpStream};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
};

const LONG: &str = "600";

fn level(node: &Node) -> String {
    let response = node.admin().get("/debug/node/log-level").expecting(200).json();
    response["message"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_temporary_log_level_expires() {
    let node = Node::single(&[("log_level", "warn")]);
    assert_eq!(level(&node), "log level: warn");
    let change = |level: &str, timeout: &str| {
        let path = format!("/debug/node/log-level/{level}?timeout={timeout}");
        let changed = node.admin().put(&path, &json!({})).expecting(200).json();
        assert_eq!(changed["message"], "log level changed");
    };
    change("debug", LONG);
    assert_eq!(level(&node), "log level: debug");
    eventually(DEADLINE, "a debug line", || {
        let log = node.log();
        if log.contains("DEBUG") {
            Ok(())
        } else {
            Err("there is none")
        }
    });
    change("info", "1");
    eventually(DEADLINE, "the previous level", || match level(&node).as_str() {
        "log level: warn" => Ok(()),
        other => Err(other.to_owned()),
    });
}

#[test]
fn a_cluster_wide_log_level_reaches_every_node() {
    with_cluster(3, |cluster| {
        let changed = cluster
            .node(2)
            .admin()
            .put(
                &format!("/debug/cluster/log-level/notice?timeout={LONG}"),
                &json!({}),
            )
            .expecting(200)
            .json();
        assert_eq!(changed["message"], "log level changed");
        for number in cluster.numbers() {
            eventually(DEADLINE, "every node", || {
                match level(cluster.node(number)).as_str() {
                    "log level: notice" => Ok(()),
                    other => Err(other.to_owned()),
                }
            });
        }
        let unknown = cluster
            .node(1)
            .admin()
            .put("/debug/cluster/log-level/loud", &json!({}));
        assert_eq!(
            unknown.expecting(400).json()["message"],
            "unknown log level: loud"
        );
    });
}

#[test]
fn the_log_names_a_failed_plugin_and_the_request() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    node.admin().publish("p", origin.address(), "/p");
    let failing = json!({"name": "pre-function", "config": {"access": ["error('by intent')"]}});
    node.admin().post("/plugins?wait=all", &failing).expecting(201);
    let response = node.fetch("/p").expecting(500);
    let id = response.required_header("X-Kong-Request-Id");
    eventually(DEADLINE, "the error is logged", || {
        let log = node.log();
        let parts = ["plugin failed", "plugin=\"pre-function\"", id];
        let is_told = |line: &str| parts.iter().all(|part| line.contains(*part));
        if log.lines().any(is_told) {
            Ok(())
        } else {
            Err(log)
        }
    });
}

/// The HTTP/2 library logs a warning for every unexpected PING acknowledgement.
#[test]
fn a_client_cannot_fill_the_log() {
    const FLOOD: usize = 200_000;
    let mut node = Node::new("alone", &[]);
    let proxy = node.addresses().proxy;
    node.set("proxy_listen", &format!("{proxy} http2"));
    node.start();
    node.wait_healthy();
    let before = node.log().lines().count();
    let mut client = TcpStream::connect(proxy).expect("the proxy listens");
    // The connection preface, empty SETTINGS, then acknowledgements of PINGs that were never sent.
    client
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .expect("written");
    let response = b"\0\0\x08\x06\x01\0\0\0\0unwanted";
    client.write_all(&response.repeat(FLOOD)).expect("written");
    eventually(DEADLINE, "the log counts the lines that it leaves out", || {
        if node.log().contains("a line was repeated") {
            Ok(())
        } else {
            Err("it does not")
        }
    });
    let lines = node.log().lines().count() - before;
    assert!(lines < 30, "{lines} lines");
}
