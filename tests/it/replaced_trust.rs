//! Neither a resumed TLS session nor an idle connection outlives the client certificate or the CAs it began with.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    response::Response,
    tls_files::TlsFiles,
    tls_server::TlsServer,
};

fn server_with(files: &TlsFiles) -> TlsServer {
    for (file, name) in [("server", "localhost"), ("old", "old.test"), ("new", "new.test")] {
        files.add(file, name);
    }
    TlsServer::start(files, &["old", "new"])
}

fn path(files: &TlsFiles, name: &str) -> String {
    files.path(name).display().to_string()
}

/// One worker, so that every request meets the idle connection of the one before.
fn node_with(settings: &[(&str, &str)]) -> Node {
    Node::single(&[settings, &[("nginx_worker_processes", "1")]].concat())
}

/// A route `/` to the server, with this script in `access`.
fn publish(node: &Node, server: &TlsServer, script: &str) {
    let url = format!("https://localhost:{}", server.address().port());
    let admin = node.admin();
    admin
        .post("/services", &json!({"name": "a", "url": url, "retries": 0}))
        .expecting(201);
    admin
        .post("/services/a/routes", &json!({"paths": ["/"]}))
        .expecting(201);
    let plugin = json!({"name": "pre-function", "config": {"access": [script]}});
    admin.post("/plugins?wait=all", &plugin).expecting(201);
}

/// Leaves the node with a session to resume and an idle connection. Returns the last response.
#[track_caller]
fn use_both(node: &Node) -> Value {
    node.fetch("/close").expecting(200);
    let handshake = node.fetch("/keep").expecting(200).json();
    assert_eq!(handshake["resumed"], true, "sessions are resumed at all");
    handshake
}

/// Asks without closing the connection, so the first response that fits is from the first connection after the change.
#[track_caller]
fn after_reload(node: &Node, what: &str, fits: impl Fn(&Response) -> bool) {
    node.signal(Signal::HUP);
    eventually(DEADLINE, what, || {
        let response = node.fetch("/keep");
        fits(&response).then_some(()).ok_or_else(|| response.text())
    });
}

#[test]
fn a_service_gets_the_new_client_certificate_of_the_node() {
    let files = TlsFiles::make();
    let server = server_with(&files);
    let node = node_with(&[
        ("trusted_certificates", &path(&files, "authorities.pem")),
        ("client_ssl", "on"),
        ("client_ssl_cert", &path(&files, "old.pem")),
        ("client_ssl_cert_key", &path(&files, "old.key")),
    ]);
    publish(&node, &server, "return");
    assert_eq!(use_both(&node)["client"], "old");
    for (from, to) in [("new.pem", "old.pem"), ("new.key", "old.key")] {
        fs::copy(files.path(from), files.path(to)).expect("a copy");
    }
    after_reload(&node, "the new certificate is shown", |response| {
        response.json()["client"] == "new"
    });
    assert_eq!(use_both(&node)["client"], "new");
}

#[test]
fn a_service_gets_the_client_certificate_that_a_script_chose_for_the_request() {
    let files = TlsFiles::make();
    let server = server_with(&files);
    let node = node_with(&[
        ("trusted_certificates", &path(&files, "authorities.pem")),
        ("untrusted_lua", "on"),
    ]);
    let script = format!(
        "local ssl, file = require 'ngx.ssl', require 'pl.file'
        local path = '{}/' .. ngx.var.arg_as
        local chain, key = ssl.parse_pem_cert(file.read(path .. '.pem')), ssl.parse_pem_priv_key(file.read(path .. '.key'))
        assert(kong.service.set_tls_cert_key(chain, key))",
        files.directory().display()
    );
    publish(&node, &server, &script);
    // A connection of one is never used for the other.
    for name in ["old", "new", "old"] {
        let response = node.fetch(&format!("/keep?as={name}")).expecting(200);
        assert_eq!(response.json()["client"], name);
    }
}

/// `script` makes the node verify the server with `trusted_certificates`. Without trust, requests get `status`.
#[track_caller]
fn check_authorities(script: impl Fn(u16) -> String, status: u16) {
    let (files, other) = (TlsFiles::make(), TlsFiles::make());
    let server = server_with(&files);
    let trusted = path(&files, "authorities.pem");
    let node = node_with(&[("trusted_certificates", &trusted), ("untrusted_lua", "on")]);
    publish(&node, &server, &script(server.address().port()));
    use_both(&node);
    fs::copy(other.path("authorities.pem"), trusted).expect("a copy");
    after_reload(&node, "the server is refused", |response| {
        response.status == status
    });
    node.fetch("/close").expecting(status);
}

#[test]
fn a_service_of_a_replaced_authority_is_refused() {
    check_authorities(|_| "return".to_owned(), 502);
    check_authorities(|_| "kong.service.set_tls_verify(true)".to_owned(), 502);
}

#[test]
fn a_script_does_not_reach_a_server_of_a_replaced_authority() {
    let script = |port| {
        format!(
            "local url = 'https://localhost:{port}' .. kong.request.get_path()
            local response = require('resty.http').new():request_uri(url)
            return kong.response.exit(response and 200 or 503, response and response.body or '')"
        )
    };
    check_authorities(script, 503);
}
