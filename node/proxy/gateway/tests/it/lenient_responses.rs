//! Responses that violate the standard or end early: the readable part reaches the client.

use crate::{
    grpc,
    harness::TestGateway,
    http2::Http2Client,
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, fetch, get},
};
use http::{Method, Request};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs::{self, sign},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use serde_json::json;
use std::{net::SocketAddr, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// 1024 bits, signed with SHA-1, as was common twenty years ago.
const WEAK: &str = include_str!("weak.crt");

/// Uses one certificate without checking that it matches the key.
#[derive(Debug)]
struct FixedCertificate(Arc<CertifiedKey>);

impl ResolvesServerCert for FixedCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }
}

/// A server with a weak certificate. The key does not match, because no library signs with such a key any
/// more.
fn weak_tls() -> TlsAcceptor {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let key = sign::any_supported_type(&key).expect("a key");
    let certificate = CertificateDer::from_pem_slice(WEAK.as_bytes()).expect("a certificate");
    let resolver = FixedCertificate(Arc::new(CertifiedKey::new(vec![certificate], key)));
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    TlsAcceptor::from(Arc::new(config))
}

/// An origin that sends this response to every request and closes the connection, with TLS without
/// `close_notify`.
async fn server_with_response(response: &'static str, tls: Option<TlsAcceptor>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            match &tls {
                None => respond(stream, response).await,
                Some(tls) => match tls.accept(stream).await {
                    Ok(stream) => respond(stream, response).await,
                    Err(_) => None,
                },
            };
        }
    });
    address
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) -> Option<()> {
    let mut head = Vec::new();
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        let count = stream.read_buf(&mut head).await.ok()?;
        (count > 0).then_some(())?;
    }
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.flush().await.ok()
}

async fn route(harness: &TestGateway, origin: SocketAddr, protocol: &str) {
    let mut service = json!({"host": "127.0.0.1", "port": origin.port(), "protocol": protocol, "retries": 0});
    if protocol == "https" {
        service["tls_verify"] = false.into();
    }
    let service = harness.insert("services", service).await;
    harness.route("/x", Some(service), json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_received_part_of_a_broken_response_is_forwarded() {
    for (response, end) in [
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello",
            "\r\n\r\nhello",
        ),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
            "\r\n\r\n5\r\nhello\r\n",
        ),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\nnonsense",
            "\r\n\r\n5\r\nhello\r\n",
        ),
    ] {
        let harness = grpc::harness().await;
        route(&harness, server_with_response(response, None).await, "http").await;
        let mut client = RawClient::connect(harness.address()).await;
        client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let mut text = String::new();
        let read = tokio::time::timeout(TIMEOUT, client.stream.read_to_string(&mut text)).await;
        read.expect("an end in time").expect("a clean end");
        assert!(
            text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with(end),
            "{text}"
        );

        let client = Http2Client::connect(harness.address()).await;
        let mut send = client.send.clone().ready().await.expect("a free stream");
        let request = Request::builder().uri("http://gw.test/x").body(());
        let (response, _) = send
            .send_request(request.expect("a request"), true)
            .expect("a stream");
        let response = tokio::time::timeout(TIMEOUT, response)
            .await
            .expect("a head in time")
            .expect("a head");
        let mut body = response.into_body();
        let piece = body.data().await.expect("a piece").expect("a piece");
        assert_eq!(piece, "hello");
        assert!(body.data().await.is_none_or(|end| end.is_err()) && !body.is_end_stream());
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weak_certificate_and_a_missing_close_notify_are_accepted_without_verification() {
    let harness = TestGateway::plain().await;
    let origin = server_with_response("HTTP/1.1 200 OK\r\n\r\nhello", Some(weak_tls())).await;
    route(&harness, origin, "https").await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!((response.status, response.text().as_str()), (200, "hello"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_headers_and_chunks_in_a_response_are_accepted() {
    let harness = TestGateway::plain().await;
    let unusual = "HTTP/1.1 200 OK\r\nX-Foo;: 1\r\nX-A: 1\r\n 2\r\nTransfer-Encoding: chunked\r\n\r\n\
               5 \r\nhello\r\n6 ;a=b\r\n world\r\n0\r\nnonsense\r\n\r\n";
    route(&harness, server_with_response(unusual, None).await, "http").await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!((response.status, response.text().as_str()), (200, "hello world"));
    assert_eq!(response.header("x-a"), Some("1 2"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_that_is_not_three_digits_is_502() {
    for response in [
        "HTTP/1.1 2000 x\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.0 4040\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1  2001 x\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 200x\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 20 x\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 1000 x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
    ] {
        let harness = TestGateway::plain().await;
        route(&harness, server_with_response(response, None).await, "http").await;
        let status = get(harness.address(), "/x", "").await.status;
        assert_eq!(status, 502, "{response}");
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_without_a_date_gets_one() {
    let harness = TestGateway::plain().await;
    let origin = server_with_response("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", None).await;
    route(&harness, origin, "http").await;
    let response = get(harness.address(), "/x", "").await;
    assert!(response.header("date").is_some_and(|date| date.ends_with(" GMT")));
    harness.close().await;
    let harness = TestGateway::plain().await;
    let dated = "HTTP/1.1 200 OK\r\nDate: then\r\nContent-Length: 0\r\n\r\n";
    route(&harness, server_with_response(dated, None).await, "http").await;
    let response = get(harness.address(), "/x", "").await;
    let dates = response.headers.iter().filter(|(name, _)| name == "date");
    assert_eq!(dates.map(|(_, date)| date.as_str()).collect::<Vec<_>>(), ["then"]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_post_is_forwarded_with_content_length_zero() {
    let (harness, origin) = (grpc::harness().await, Origin::start("a"));
    harness.route_to("/", &origin, json!({})).await;
    let client = Http2Client::connect(harness.address()).await;
    for (method, length) in [
        (Method::POST, Some("0")),
        (Method::PUT, Some("0")),
        (Method::PATCH, Some("0")),
        (Method::GET, None),
        (Method::DELETE, None),
    ] {
        let request = Request::builder().method(method.clone()).uri("http://gw.test/x");
        let response = client.fetch(request.body(()).expect("a request"), "").await;
        let response = response.expect("a response");
        assert_eq!(
            response.line("Content-Length: "),
            length,
            "{method}: {}",
            response.body
        );
    }
    let chunks = "POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
    let response = fetch(harness.address(), chunks).await;
    assert_eq!(response.echoed("Content-Length: ").as_deref(), Some("0"));
    harness.close().await;
}
