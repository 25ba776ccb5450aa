//! Forwarding of requests and responses.

use crate::{
    harness::{TestGateway, any_port, options},
    origin::Origin,
    raw_client::{RawClient, fetch, get, until},
};
use serde_json::json;
use std::sync::Arc;
use tokio::{io::AsyncReadExt, net::TcpStream};
use troop_gateway::{AccessLog, GatewayOptions, ListenOptions};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_and_its_response_are_forwarded() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/foo", &origin, json!({})).await;
    let response = get(
        harness.address(),
        "/foo/bar?x=1",
        "Accept: */*\r\nX-Multi: 1\r\nX-Multi: 2\r\n",
    )
    .await;
    assert_eq!(response.status, 200);
    assert_eq!(response.echoed("target ").as_deref(), Some("/bar?x=1"));
    assert_eq!(response.echoed("Host: "), Some(origin.address.to_string()));
    for line in [
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Proto: http",
        "X-Forwarded-Host: gw.test",
        "X-Forwarded-Path: /foo/bar",
        "X-Forwarded-Prefix: /foo",
        "X-Real-IP: 127.0.0.1",
        "Via: 1.1 kong/3.9.1",
        "Connection: keep-alive",
        "X-Multi: 1\nX-Multi: 2",
    ] {
        assert!(
            response.text().contains(&format!("\n{line}\n")),
            "{line} in {}",
            response.text()
        );
    }
    let mut names: Vec<&str> = response.headers.iter().map(|(n, _)| n.as_str()).collect();
    names.sort_unstable();
    let expected = [
        "connection",
        "content-length",
        "date",
        "server",
        "via",
        "x-kong-proxy-latency",
        "x-kong-request-id",
        "x-kong-upstream-latency",
    ];
    assert_eq!(names, expected);
    assert_eq!(response.header("via"), Some("1.1 kong/3.9.1"));
    assert_eq!(
        response.echoed("X-Kong-Request-Id: ").as_deref(),
        response.header("x-kong-request-id")
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_kept_alive_on_both_sides() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    for _ in 0..20 {
        client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.status, 200);
    }
    assert_eq!((origin.hits(), origin.connections()), (20, 1));
    assert_eq!(harness.gateway.status().counters().connections_accepted, 1);
    assert_eq!(harness.gateway.status().counters().requests_total, 20);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_answered_in_order() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    let requests: String = (0..10)
        .map(|n| format!("GET /{n}x HTTP/1.1\r\nHost: a\r\n\r\n"))
        .collect();
    client.send(requests.as_bytes()).await;
    for n in 0..10 {
        assert_eq!(
            client.read_response().await.echoed("target "),
            Some(format!("/{n}x"))
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn response_headers_are_forwarded_except_hop_by_hop_ones() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let response = get(harness.address(), "/hop", "").await;
    assert_eq!(
        (response.header("x-keep"), response.header("x-drop")),
        (Some("2"), None)
    );
    assert_eq!(response.header("server"), Some("theirs"));
    assert_eq!(response.header("via"), Some("1.0 fred, 1.1 kong/3.9.1"));
    for status in [201, 204, 304, 404, 500, 503] {
        assert_eq!(
            get(harness.address(), &format!("/status/{status}"), "")
                .await
                .status,
            status
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_to_head_has_a_length_and_no_body() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/ok", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"HEAD /none HTTP/1.1\r\nHost: a\r\n\r\nGET /none HTTP/1.1\r\nHost: a\r\n\r\n")
        .await;
    let head = client.read_head_response().await;
    assert_eq!(head.status, 404);
    assert!(head.header("content-length").is_some());
    assert_eq!(client.read_response().await.status, 404);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_1_0_connection_is_closed_after_the_response() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/y", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET /y HTTP/1.0\r\n\r\n").await;
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.echoed("target ").as_deref()),
        (200, Some("/"))
    );
    assert!(client.is_ended().await);
    let mut client = RawClient::connect(harness.address()).await;
    for _ in 0..2 {
        client
            .send(b"GET /y HTTP/1.0\r\nHost: a\r\nConnection: keep-alive\r\n\r\n")
            .await;
        assert_eq!(client.read_response().await.status, 200);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preserve_host_and_strip_path_are_applied() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({"path": "/base"})).await;
    harness.route("/strip", Some(service), json!({})).await;
    harness
        .route(
            "/keep",
            Some(service),
            json!({"strip_path": false, "preserve_host": true}),
        )
        .await;
    let stripped = get(harness.address(), "/strip/x?", "").await;
    assert_eq!(stripped.echoed("target ").as_deref(), Some("/base/x?"));
    let kept = get(harness.address(), "/keep/x", "").await;
    assert_eq!(kept.echoed("target ").as_deref(), Some("/base/keep/x"));
    assert_eq!(kept.echoed("Host: ").as_deref(), Some("gw.test"));
    assert_eq!(kept.echoed("X-Forwarded-Prefix: "), None);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_in_effect_when_its_revision_is_served() {
    let (harness, a, b) = (TestGateway::plain().await, Origin::start("a"), Origin::start("b"));
    let service = harness.service(&a, json!({})).await;
    let route = harness.route("/x", Some(service), json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    for round in 0..10 {
        let (origin, name) = if round % 2 == 0 { (&b, "b") } else { (&a, "a") };
        harness
            .update("services", service, json!({"port": origin.address.port()}))
            .await;
        client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(
            client.read_response().await.echoed("origin ").as_deref(),
            Some(name),
            "round {round}"
        );
    }
    harness
        .update("services", service, json!({"enabled": false}))
        .await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 404);
    harness
        .update("services", service, json!({"enabled": true}))
        .await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 200);
    harness.delete("routes", route).await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 404);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_requests_to_an_https_route_get_426_or_a_redirect() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({})).await;
    harness
        .route("/upgrade", Some(service), json!({"protocols": ["https"]}))
        .await;
    let sent = json!({"protocols": ["https"], "https_redirect_status_code": 302});
    harness.route("/sent", Some(service), sent).await;
    let upgrade = get(harness.address(), "/upgrade", "").await;
    assert_eq!(
        (upgrade.status, upgrade.header("upgrade")),
        (426, Some("TLS/1.2, HTTP/1.1"))
    );
    let sent = fetch(
        harness.address(),
        "GET /sent/y?z=1 HTTP/1.1\r\nHost: A.test:8000\r\n\r\n",
    )
    .await;
    assert_eq!(
        (sent.status, sent.header("location")),
        (302, Some("https://a.test/sent/y?z=1"))
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_works_with_the_default_certificate() {
    let tls = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let harness = TestGateway::build(tls, Vec::new()).await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({})).await;
    harness
        .route("/x", Some(service), json!({"protocols": ["https"]}))
        .await;
    let stream = TcpStream::connect(harness.address()).await.expect("a connection");
    let name = rustls_pki_types::ServerName::try_from("gw.test").expect("a name");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(trusting()));
    let stream = connector.connect(name, stream).await.expect("a handshake");
    let mut client = RawClient {
        stream,
        buffer: Vec::new(),
    };
    client.send(b"GET /x HTTP/1.1\r\nHost: gw.test\r\n\r\n").await;
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.echoed("X-Forwarded-Proto: ").as_deref()),
        (200, Some("https"))
    );
    harness.close().await;
}

pub fn trusting() -> rustls::ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        .with_no_client_auth()
}

#[derive(Debug)]
struct AnyCertificate(Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &rustls_pki_types::CertificateDer<'_>,
        _: &[rustls_pki_types::CertificateDer<'_>],
        _: &rustls_pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls_pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &rustls_pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &rustls_pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_forwards_bytes_both_ways() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    let request = "GET /ws HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nearly";
    client.send(request.as_bytes()).await;
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.header("upgrade")),
        (101, Some("websocket"))
    );
    let mut seen = std::mem::take(&mut client.buffer);
    client.send(b" and late").await;
    while seen.len() < b"hi!early and late".len() {
        let mut piece = [0; 64];
        let count = client.stream.read(&mut piece).await.expect("bytes");
        assert!(count > 0, "the tunnel ended early");
        seen.extend_from_slice(&piece[..count]);
    }
    assert_eq!(seen, b"hi!early and late");
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_log_has_one_line_per_request() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let logging = GatewayOptions {
        access_log: AccessLog::File(path.clone()),
        ..options()
    };
    let harness = TestGateway::build(logging, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    get(harness.address(), "/x/y?q", "User-Agent: me\r\n").await;
    get(harness.address(), "/none", "").await;
    harness.drain_and_close().await;
    let log = std::fs::read_to_string(&path).expect("a log");
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines.len(), 2, "{log}");
    assert!(
        lines[0].contains("\"GET /x/y?q HTTP/1.1\" 200") && lines[0].contains("\"me\""),
        "{log}"
    );
    assert!(lines[0].contains(&format!("peer={}", origin.address)), "{log}");
    assert!(lines[1].contains(" 404 "), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_response_and_refused_ones_are_in_the_access_log() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let logging = GatewayOptions {
        access_log: AccessLog::File(path.clone()),
        client_max_body_size_bytes: 10,
        trusted_ips: vec!["127.0.0.0/8".parse().expect("a range")],
        ..options()
    };
    let harness = TestGateway::build(logging, Vec::new()).await;
    let lines = async |count: usize| {
        let read = || std::fs::read_to_string(&path).unwrap_or_default();
        until("log lines", async || read().lines().count() >= count).await;
        read().lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let mut impatient = RawClient::connect(harness.address()).await;
    impatient.send(b"GET /x/hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("the request under way", async || origin.hits() == 1).await;
    drop(impatient);
    let abandoned = &lines(1).await[0];
    assert!(
        abandoned.contains("\"GET /x/hang HTTP/1.1\" 499 0 ")
            && abandoned.contains(&format!("peer={}", origin.address)),
        "{abandoned}"
    );
    let cookie = format!("Cookie: {}\r\n", "c".repeat(40 << 10));
    assert_eq!(
        get(harness.address(), "/x?apikey=secret", &cookie).await.status,
        400
    );
    let refused = &lines(2).await[1];
    assert!(refused.contains("\"GET /x HTTP/1.1\" 400 "), "{refused}");
    let reported = "X-Real-IP: 9.9.9.9\r\nContent-Length: 11\r\n";
    assert_eq!(get(harness.address(), "/x", reported).await.status, 413);
    let refused = &lines(3).await[2];
    assert!(
        refused.starts_with("9.9.9.9 ") && refused.contains("\" 413 "),
        "{refused}"
    );
    assert_eq!(harness.gateway.status().counters().requests_total, 3);
    harness.close().await;
}
