//! Requests over HTTP/3: bodies, announcements, listeners, changing addresses and the end of connections.

use crate::{
    harness::{TestGateway, options},
    listeners::{self, attach, listener},
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, until},
    tls_client::{TlsClientOptions, connect},
};
use bytes::Bytes;
use quinn::{ConnectionError, Endpoint};
use serde_json::json;
use std::{
    net::{SocketAddr, UdpSocket},
    num::NonZeroUsize,
    time::Duration,
};
use tokio::time::timeout;
use troop_gateway::{GatewayOptions, Limits, ListenOptions};
use troop_test_kit::{
    http3::{self, Http3Client, receive},
    ports,
    wire::Request,
};

pub const NO_ERROR: u64 = 0x100;

/// A gateway with one listener for HTTP/3, and a route for all requests.
pub async fn gateway(workers: usize, limits: Limits) -> (TestGateway, Origin) {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            quic: true,
            ..ListenOptions::tls(ports::free())
        }],
        workers: NonZeroUsize::new(workers).expect("not zero"),
        client_max_body_size_bytes: 8 << 20,
        limits,
        ..options()
    };
    let (harness, origin) = (TestGateway::build(options, Vec::new()).await, Origin::start("a"));
    let service = harness.service(&origin, json!({})).await;
    let route = json!({"preserve_host": true, "strip_path": false});
    harness.route("/", Some(service), route).await;
    (harness, origin)
}

pub fn tls() -> rustls::ClientConfig {
    let mut tls = rustls::ClientConfig::clone(&TlsClientOptions::default().make_config());
    tls.enable_early_data = true;
    tls
}

pub fn endpoint() -> Endpoint {
    http3::endpoint(tls())
}

pub async fn client(address: SocketAddr) -> Http3Client {
    Http3Client::connect(endpoint(), address, "a.test")
        .await
        .expect("a handshake")
}

pub async fn status(client: &Http3Client, request: &Request) -> u16 {
    client.send(request).await.expect("a response").status
}

/// The `Alt-Svc` of a response over TCP.
async fn announced(address: SocketAddr, name: &str, host: &str) -> Option<String> {
    let mut client = RawClient {
        stream: connect(address, name, TlsClientOptions::default()).await.stream,
        buffer: Vec::new(),
    };
    client.send(listeners::request(host).as_bytes()).await;
    client.read_response().await.header("alt-svc").map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_reaches_the_service_as_one_over_http2_would() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    let request = Request::get("/x?y=1")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let response = client.send(&request).await.unwrap().expecting(200);
    let echo = response.text().to_ascii_lowercase();
    for line in [
        "target /x?y=1",
        "host: a.test",
        "cookie: a=1; b=2",
        "x-forwarded-proto: https",
    ] {
        assert!(echo.lines().any(|own| own == line), "{line}: {echo}");
    }
    assert!(echo.contains("\nvia: 3 "), "{echo}");
    assert!(
        !echo.contains("content-length") && !echo.contains("transfer-encoding"),
        "{echo}"
    );
    assert_eq!(
        (response.header("connection"), response.header("alt-svc")),
        (None, None)
    );

    let body = "0123456789".repeat(300_000);
    let upload = Request::new("POST", "/chunks").body(body.clone());
    for upload in [upload.clone(), upload.header("content-length", "3000000")] {
        assert!(
            client
                .send(&upload)
                .await
                .unwrap()
                .echoed("body ")
                .is_some_and(|echoed| echoed == body)
        );
    }
    let head = client.send(&Request::new("HEAD", "/empty")).await.unwrap();
    assert_eq!((head.status, head.body.len()), (200, 0));
    let with_trailers = client.send(&Request::get("/trailers")).await.unwrap();
    assert!(with_trailers.trailers.contains(&"x-sum: 2".to_owned()));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_ends_early_resets_its_stream_and_no_other() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    client
        .send(&Request::get("/half"))
        .await
        .expect_err("the stream is reset");
    assert_eq!(status(&client, &Request::get("/")).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_arrives_while_the_client_is_still_sending() {
    let (harness, origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    for (path, length, hits) in [("/", 9 << 20, 0), ("/early", 4 << 20, 1)] {
        let upload = Request::new("POST", path).header("content-length", &format!("{length}"));
        assert_eq!(
            status(&client, &upload.body(vec![b'x'; length])).await,
            413,
            "{path}"
        );
        assert_eq!(origin.hits(), hits);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_ends_when_its_client_cancels_it() {
    let (harness, origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    let mut stream = client.open(&Request::get("/hang")).await.unwrap();
    stream.finish().await.unwrap();
    until("the service has the request", async || origin.hits() == 1).await;
    stream.stop_sending(h3::error::Code::H3_REQUEST_CANCELLED);
    let open = || harness.gateway.status().counters().connections_writing;
    until("the request has ended", async || open() == 0).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_over_tcp_announce_the_port_that_the_client_has_used() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    for (host, port) in [("a.test", 443), ("a.test:8443", 8443)] {
        let expected = format!("h3=\":{port}\"; ma=86400");
        assert_eq!(announced(harness.address(), "a.test", host).await, Some(expected));
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listeners_with_quic_and_without_client_certificates_serve_it() {
    let (harness, address) = (listeners::gateway().await, ports::free());
    let mut ids = Vec::new();
    for (name, fields) in [
        ("a", json!({"hostname": "a.test", "quic": true})),
        ("b", json!({"hostname": "b.test"})),
        (
            "c",
            json!({"hostname": "c.test", "quic": true, "verify_client": "optional_no_ca"}),
        ),
    ] {
        ids.push(listener(&harness, name, "https", address, fields).await);
    }
    let _origin = attach(&harness, &["a", "b", "c"]).await;
    let get = |host: &str| Request::get("/").header("host", host);
    for (host, expected) in [("a.test", 200), ("b.test", 421), ("c.test", 421)] {
        let own = Http3Client::connect(endpoint(), address, host).await.unwrap();
        assert_eq!(status(&own, &get(host)).await, expected, "{host}");
        assert_eq!(
            status(&client(address).await, &get(host)).await,
            expected,
            "{host} after a.test"
        );
        assert_eq!(
            announced(address, host, host).await.is_some(),
            expected == 200,
            "{host}"
        );
    }
    assert!(Http3Client::connect(endpoint(), address, "d.test").await.is_err());

    let open = client(address).await;
    assert_eq!(status(&open, &get("a.test")).await, 200);
    for id in [ids[0], ids[2]] {
        harness.update("listeners", id, json!({"quic": false})).await;
    }
    assert_eq!(open.closed().await, NO_ERROR);
    assert_eq!(announced(address, "a.test", "a.test").await, None);
    until("the UDP port is free", async || UdpSocket::bind(address).is_ok()).await;
    harness.update("listeners", ids[0], json!({"quic": true})).await;
    assert_eq!(status(&client(address).await, &get("a.test")).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_follows_its_client_to_new_ports_whichever_worker_gets_them() {
    let (harness, _origin) = gateway(4, Limits::default()).await;
    let client = client(harness.address()).await;
    // A client must keep its port until the server has confirmed the handshake (RFC 9000 §9), which a response implies.
    assert_eq!(status(&client, &Request::get("/")).await, 200);
    // The kernel gives a new port to another worker in three cases of four.
    for _ in 0..12 {
        let mut download = client.open(&Request::get("/big")).await.unwrap();
        download.finish().await.unwrap();
        client
            .endpoint
            .rebind(UdpSocket::bind("127.0.0.1:0").unwrap())
            .unwrap();
        assert_eq!(receive(&mut download).await.unwrap().body.len(), 1 << 20);
    }
    assert_eq!(harness.gateway.status().counters().connections_accepted, 1);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_session_sends_no_early_data() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let first = client(harness.address()).await;
    assert_eq!(status(&first, &Request::get("/")).await, 200);
    let second = first.endpoint.connect(harness.address(), "a.test").unwrap();
    let Err(connecting) = second.into_0rtt() else {
        panic!("the ticket allows early data");
    };
    connecting.await.expect("a handshake");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_stop_finishes_open_requests_and_refuses_new_connections() {
    let (harness, origin) = gateway(2, Limits::default()).await;
    let address = harness.address();
    let (busy, idle, silent) = (
        client(address).await,
        client(address).await,
        client(address).await,
    );
    assert_eq!(status(&idle, &Request::get("/")).await, 200);
    let mut upload = busy
        .open(&Request::new("POST", "/big").header("content-length", "2"))
        .await
        .unwrap();
    upload.send_data(Bytes::from("a")).await.unwrap();
    let open = || harness.gateway.status().counters().connections_writing;
    until("the upload has begun", async || open() == 1).await;
    harness.gateway.drain();
    assert_eq!((idle.closed().await, silent.closed().await), (NO_ERROR, NO_ERROR));
    let refused = timeout(TIMEOUT, Http3Client::connect(endpoint(), address, "a.test")).await;
    assert!(matches!(refused, Ok(Err(ConnectionError::ConnectionClosed(_)))));
    upload.send_data(Bytes::from("b")).await.unwrap();
    upload.finish().await.unwrap();
    let finishing = async {
        let response = receive(&mut upload).await;
        // The gateway cannot tell when the client has read the response, until the client closes.
        busy.quic.close(0x100_u32.into(), b"");
        response
    };
    let (response, cut) = tokio::join!(finishing, harness.drain_and_close());
    assert_eq!(
        (response.unwrap().body.len(), cut, origin.hits()),
        (1 << 20, 0, 2)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_it_is_idle_or_has_had_its_requests() {
    let idle = Limits {
        idle_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let used = Limits {
        requests_per_connection_max: 1,
        ..Limits::default()
    };
    for limits in [idle, used] {
        let (harness, _origin) = gateway(1, limits).await;
        let client = client(harness.address()).await;
        assert_eq!(status(&client, &Request::get("/")).await, 200);
        assert_eq!(client.closed().await, NO_ERROR);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_alternatives_of_a_service_do_not_reach_clients_of_http3() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    let response = client.send(&Request::get("/alternative")).await.unwrap();
    assert_eq!((response.status, response.header("alt-svc")), (200, None));
    harness.close().await;
}
