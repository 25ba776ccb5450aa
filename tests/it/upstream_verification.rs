//! Verification of servers' certificates, and the settings for all services which do not say otherwise.

mod every_connection;

use crate::one_route::{add_plugin, node_with};
use serde_json::json;
use troop_tests::{node::Node, tls_files::TlsFiles, tls_server::TlsServer};

/// A server for `localhost`, and a node that sends requests to it and trusts the authority of `trusted`.
fn start(files: &TlsFiles, trusted: &TlsFiles) -> (TlsServer, Node) {
    files.add("server", "localhost");
    let server = TlsServer::start(files, &[]);
    let authorities = trusted.path("authorities.pem").display().to_string();
    let settings = [
        ("nginx_proxy_proxy_ssl_verify", "on"),
        ("nginx_http_proxy_ssl_trusted_certificate", &authorities),
    ];
    let node = node_with(&settings, server.address());
    let service = json!({"protocol": "https", "host": "localhost", "retries": 0});
    node.admin().patch("/services/r", &service).expecting(200);
    (server, node)
}

#[test]
fn a_service_with_a_certificate_of_the_trusted_authority_is_reached() {
    let files = TlsFiles::make();
    let (_server, node) = start(&files, &files);
    node.fetch("/").expecting(200);
}

#[test]
fn a_service_is_verified_against_the_authorities_of_the_node_unless_the_settings_name_others() {
    let files = TlsFiles::make();
    files.add("server", "localhost");
    let server = TlsServer::start(&files, &[]);
    let authorities = files.path("authorities.pem").display().to_string();
    let trusted = ("trusted_certificates", authorities.as_str());
    for (settings, status) in [
        (&[trusted][..], 200),
        (&[trusted, ("upstream_tls_trusted_certificates", "system")], 502),
        (&[("upstream_tls_verify", "off")], 200),
    ] {
        let node = node_with(settings, server.address());
        let service = json!({"protocol": "https", "host": "localhost", "retries": 0});
        node.admin().patch("/services/r", &service).expecting(200);
        node.fetch("/").expecting(status);
    }
}

#[test]
fn route_add_accepts_an_unknown_certificate_only_with_its_flag() {
    let files = TlsFiles::make();
    files.add("server", "localhost");
    let url = format!("https://{}", TlsServer::start(&files, &[]).address());
    let node = Node::single(&[]);
    node.run_command(&["route", "add", "a", "--path", "/a", "--url", &url])
        .expecting(0);
    node.fetch("/a").expecting(502);
    node.run_command(&[
        "route",
        "add",
        "b",
        "--path",
        "/b",
        "--url",
        &url,
        "--no-tls-verify",
    ])
    .expecting(0);
    node.fetch("/b").expecting(200);
}

#[test]
fn another_service_is_reached_only_if_it_turns_verification_off() {
    let (_server, node) = start(&TlsFiles::make(), &TlsFiles::make());
    node.fetch("/").expecting(502);
    node.admin()
        .patch("/services/r", &json!({"tls_verify": false}))
        .expecting(200);
    node.fetch("/").expecting(200);
}

#[test]
fn a_script_that_turns_tls_on_does_not_get_around_the_verification() {
    let (_server, node) = start(&TlsFiles::make(), &TlsFiles::make());
    node.admin()
        .patch("/services/r", &json!({"protocol": "http"}))
        .expecting(200);
    add_plugin(
        &node,
        "pre-function",
        json!({"access": ["kong.service.request.set_scheme('https')"]}),
    );
    node.fetch("/").expecting(502);
}
