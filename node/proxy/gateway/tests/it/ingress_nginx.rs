//! Routes with the tag of Ingresses that were written for ingress-nginx.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::get,
    stream_proxying,
    tls_client::{TlsClientOptions, connect, pair},
};
use serde_json::{Value, json};
use troop_expression::Flavor;
use troop_schema::managed;

async fn route(harness: &TestGateway, prefix: &str, mut route: Value) {
    route["match"] = json!({"rules": [{"path": {"prefix": prefix}}]});
    route["strip_path"] = json!(false);
    if route["ingress_nginx"].is_null() {
        route["ingress_nginx"] = json!(true);
    }
    harness.insert("routes", route).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_spelling_that_nginx_takes_for_a_path_gets_its_route() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let service = harness.service(&origin, json!({})).await;
    route(&harness, "/", json!({"service": {"id": service}})).await;
    route(
        &harness,
        "/kong",
        json!({"service": {"id": service}, "ingress_nginx": false}),
    )
    .await;
    for prefix in ["/admin", "/a:b"] {
        route(&harness, prefix, json!({"backends": [{"status": 403}]})).await;
    }
    for path in [
        "/admin%2Fusers",
        "/%2Fadmin",
        "/x%2F..%2Fadmin",
        "/x/..%2fadmin",
        "/admin%2Fx/../y",
        "/a%3Ab",
    ] {
        assert_eq!(get(harness.address(), path, "").await.status, 403, "{path}");
    }
    for (path, forwarded) in [
        ("/projects/a%2Fb?q", "/projects/a%2Fb?q"),
        ("/admin%252Fx", "/admin%252Fx"),
        ("/admin%3Fx", "/admin%3Fx"),
        ("/admin/..%2Fx?q", "/x?q"),
        ("/x%2Fy/../admin", "/x/admin"),
        ("/kong/a%2Fx", "/kong/a%2Fx"),
    ] {
        let response = get(harness.address(), path, "").await;
        assert_eq!(response.echoed("target ").as_deref(), Some(forwarded), "{path}");
    }
    assert_eq!(get(harness.address(), "/kong/..%2Fx", "").await.status, 400);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backends_get_a_request_id_and_only_the_addresses_of_trusted_proxies() {
    for (trusted, addresses) in [
        ("10.0.0.0/8", "127.0.0.1"),
        ("127.0.0.0/8", "192.0.2.1, 127.0.0.1"),
    ] {
        let mut options = options();
        options.trusted_ips = vec![trusted.parse().expect("a range")];
        let (harness, origin) = (TestGateway::build(options, Vec::new()).await, Origin::start("a"));
        let service = harness.service(&origin, json!({})).await;
        let filters = json!({"response_headers": {"set": [{"name": "Request-Id", "value": "$req_id"}]}});
        route(&harness, "/", json!({"service": {"id": service}})).await;
        route(
            &harness,
            "/id",
            json!({"service": {"id": service}, "filters": filters}),
        )
        .await;
        let response = get(
            harness.address(),
            "/",
            "X-Forwarded-For: 192.0.2.1\r\nX-Scheme: https\r\n",
        )
        .await;
        let echo = response.text().to_ascii_lowercase();
        let lines = |start: &str| Vec::from_iter(echo.lines().filter_map(|line| line.strip_prefix(start)));
        assert_eq!(lines("x-forwarded-for: "), [addresses]);
        assert_eq!(lines("x-original-forwarded-for: "), ["192.0.2.1"]);
        assert_eq!(lines("x-scheme: "), ["http"]);
        assert_eq!(lines("x-request-id: ").concat().len(), 32);
        let response = get(harness.address(), "/id", "X-Request-ID: own\r\n").await;
        assert_eq!(response.header("request-id"), Some("own"));
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catch_all_hides_rules_with_a_host_unless_they_are_those_of_an_ingress() {
    let mut options = options();
    options.router_flavor = Flavor::Traditional;
    let (harness, origin) = (TestGateway::build(options, Vec::new()).await, Origin::start("a"));
    harness.route_to("/", &origin, json!({})).await;
    let mut fields = json!({"hosts": ["gw.test"], "backends": [{"status": 403}]});
    route(&harness, "/own", fields.clone()).await;
    fields["id"] = json!(managed::id([0; 16]));
    route(&harness, "/ingress", fields).await;
    for (path, status) in [("/own", 200), ("/ingress", 403)] {
        assert_eq!(get(harness.address(), path, "").await.status, status, "{path}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_https_port_passes_tls_through_only_for_the_hosts_of_ingresses() {
    let with_tls = || {
        let mut options = options();
        options.listeners[0].tls = true;
        TestGateway::build(options, Vec::new())
    };
    let (front, backend) = (with_tls().await, with_tls().await);
    let own = pair("a", &rcgen::PKCS_ECDSA_P256_SHA256);
    let id = backend
        .insert("certificates", json!({"cert": own.certificate, "key": own.key}))
        .await;
    let service = stream_proxying::service(&front, "tcp", backend.address(), json!({})).await;
    let of_ingress = json!({"id": managed::id([0; 16]), "snis": ["a.test"], "destinations": [{"port": 1}]});
    for (name, fields, is_passed) in [
        ("a.test", of_ingress, true),
        ("b.test", json!({"snis": ["b.test"]}), false),
    ] {
        backend
            .insert("snis", json!({"name": name, "certificate": {"id": id}}))
            .await;
        stream_proxying::route(&front, &["tls_passthrough"], service, fields).await;
        let connection = connect(front.address(), name, TlsClientOptions::default()).await;
        assert_eq!(connection.certificate() == own.der, is_passed, "{name}");
    }
    front.close().await;
    backend.close().await;
}
