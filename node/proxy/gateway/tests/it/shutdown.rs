//! Draining, shutdown, and errors at the start.

use crate::{
    harness::{TestGateway, any_port, options},
    http1,
    http2::{self, Http2Client},
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, get, until},
    stream_proxying,
    tls_client::{self, TlsClientOptions},
};
use serde_json::json;
use std::{os::fd::AsRawFd, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
};
use troop_gateway::{AccessLog, Gateway, GatewayOptions, Limits, ListenOptions, Plugins, StartError};
use troop_schema::Registry;
use troop_store::MemoryStore;
use troop_test_kit::ports;

#[tokio::test(flavor = "multi_thread")]
async fn draining_closes_idle_connections_and_lets_requests_finish() {
    // Another test could get an ephemeral port as soon as it is closed.
    let options = GatewayOptions {
        listeners: vec![ListenOptions::plain(ports::free())],
        ..options()
    };
    let (harness, listener) = http1::with_listener_and(options).await;
    let request = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    let response = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let mut idle = RawClient::connect(harness.address()).await;
    idle.send(request).await;
    let (mut origin, _) = http1::accept_request(&listener).await;
    origin.write_all(response).await.expect("a gateway");
    assert_eq!(
        idle.read_response().await.header("connection"),
        Some("keep-alive")
    );
    let mut busy = RawClient::connect(harness.address()).await;
    busy.send(request).await;
    let (mut origin, _) = http1::accept_request(&listener).await;
    harness.gateway.drain();
    assert!(idle.is_ended().await);
    origin.write_all(response).await.expect("a gateway");
    let last = busy.read_response().await;
    assert_eq!((last.status, last.header("connection")), (200, Some("close")));
    until("the port is closed", async || {
        TcpStream::connect(harness.address()).await.is_err()
    })
    .await;
    assert_eq!(harness.drain_and_close().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_after_a_handshake_may_come_late_when_the_gateway_drains() {
    let mut options = options();
    options.listeners[0].tls = true;
    let harness = TestGateway::build(options, Vec::new()).await;
    let connection = tls_client::connect(harness.address(), "a.test", TlsClientOptions::default()).await;
    let mut client = RawClient {
        stream: connection.stream,
        buffer: Vec::new(),
    };
    harness.gateway.drain();
    // This is the time in which a client repeats a lost packet.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_response().await.header("connection"), Some("close"));
    harness.close().await;
}

/// Most clients do not repeat a `POST` that finds its connection closed.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_can_send_a_last_request_when_the_gateway_drains() {
    let request = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    // A busy machine may need more than the second that there is.
    for _ in 0..5 {
        let harness = TestGateway::plain().await;
        let mut client = RawClient::connect(harness.address()).await;
        client.send(request).await;
        assert_eq!(client.read_response().await.status, 404);
        harness.gateway.drain();
        tokio::time::sleep(Duration::from_millis(400)).await;
        client.send(request).await;
        let last = client.read_response_or_end().await;
        harness.close().await;
        if let Some(last) = last {
            assert_eq!((last.status, last.header("connection")), (404, Some("close")));
            return;
        }
    }
    panic!("the connection was closed at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_after_the_shutdown_deadline_are_cut_and_counted() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut busy = RawClient::connect(harness.address()).await;
    busy.send(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("the request under way", async || origin.hits() == 1).await;
    let drained = harness.gateway.join(Duration::from_millis(200)).await;
    assert_eq!(drained.connections_cut, 1);
    assert!(busy.is_ended().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_on_a_used_port_names_the_port() {
    let harness = TestGateway::plain().await;
    let taken = GatewayOptions {
        listeners: vec![ListenOptions::plain(harness.address())],
        ..options()
    };
    let registry = Arc::new(Registry::new(Vec::new()).expect("a registry"));
    let store = troop_gateway::ConfigStore::alone(Arc::new(MemoryStore::new()));
    let refused = Gateway::start(taken, store, Arc::new(Plugins::new(registry, Vec::new()))).await;
    let Err(error @ StartError::Listen(_)) = refused else {
        panic!("the gateway started");
    };
    assert!(
        error.to_string().contains(&harness.address().to_string()),
        "{error}"
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_workers_share_the_port_and_the_configuration() {
    let four = GatewayOptions {
        workers: 4.try_into().expect("some"),
        ..options()
    };
    let harness = TestGateway::build(four, Vec::new()).await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({})).await;
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(RawClient::connect(harness.address()).await);
    }
    harness.route("/x", Some(service), json!({})).await;
    for client in &mut clients {
        client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.status, 200);
    }
    assert_eq!(harness.gateway.status().counters().requests_total, 16);
    drop(clients);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_connection_does_not_delay_shutdown() {
    let plain = || ListenOptions::plain(any_port());
    for listener in [
        plain(),
        ListenOptions {
            http2: true,
            ..plain()
        },
        ListenOptions {
            proxy_protocol: true,
            ..plain()
        },
        ListenOptions::tls(any_port()),
    ] {
        let options = GatewayOptions {
            listeners: vec![listener],
            limits: Limits {
                head_timeout: Duration::from_secs(30),
                ..Limits::default()
            },
            ..options()
        };
        let harness = TestGateway::build(options, Vec::new()).await;
        let _silent = RawClient::connect(harness.address()).await;
        until("it is accepted", async || {
            harness.gateway.status().counters().connections_active == 1
        })
        .await;
        // It could wait for its first byte twice as long.
        let drained = harness.gateway.join(Duration::from_secs(15)).await;
        assert_eq!(drained.connections_cut, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_tls_session_does_not_delay_shutdown() {
    let harness = stream_proxying::stream_gateway(Vec::new()).await;
    let backend = TcpListener::bind(any_port()).await.expect("a port");
    let address = backend.local_addr().expect("an address");
    let service = stream_proxying::service(&harness, "tcp", address, json!({})).await;
    let listener = harness.gateway.addresses()[1].address.ip().expect("a port");
    let fields = json!({"destinations": [{"port": listener.port()}]});
    stream_proxying::route(&harness, &["tls"], service, fields).await;
    let _silent = RawClient::connect(listener).await;
    until("it is accepted", async || {
        harness.gateway.status().counters().connections_active == 1
    })
    .await;
    // Half the time after which the handshake would end by itself.
    let drained = harness.gateway.join(Limits::default().head_timeout / 2).await;
    assert_eq!(drained.connections_cut, 0, "no connection was cut");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_wait_for_a_full_worker_are_served_when_it_drains() {
    let full = GatewayOptions {
        limits: Limits {
            connections_per_worker_max: 1,
            ..Limits::default()
        },
        ..options()
    };
    let harness = TestGateway::build(full, Vec::new()).await;
    let _first = RawClient::connect(harness.address()).await;
    until("it is accepted", async || {
        harness.gateway.status().counters().connections_active == 1
    })
    .await;
    let mut waiting = Vec::new();
    for _ in 0..200 {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        waiting.push(client);
    }
    harness.gateway.drain();
    for client in &mut waiting {
        assert_eq!(client.read_response().await.status, 404);
    }
    drop(waiting);
    harness.close().await;
}

/// As when the standard output is a pipe that nobody reads.
#[tokio::test(flavor = "multi_thread")]
async fn an_access_log_that_hangs_does_not_prevent_shutdown() {
    let (_reader, writer) = std::io::pipe().expect("a pipe");
    let logging = GatewayOptions {
        access_log: AccessLog::File(format!("/proc/self/fd/{}", writer.as_raw_fd()).into()),
        ..options()
    };
    let harness = TestGateway::build(logging, Vec::new()).await;
    // Together longer than what a pipe holds.
    let path = format!("/{}", "x".repeat(10_000));
    for _ in 0..10 {
        assert_eq!(get(harness.address(), &path, "").await.status, 404);
    }
    let stopped = tokio::time::timeout(TIMEOUT, harness.drain_and_close()).await;
    assert_eq!(stopped.ok(), Some(0));
}

/// Without draining, the session would last for a minute.
#[tokio::test(flavor = "multi_thread")]
async fn a_recent_udp_session_does_not_delay_shutdown() {
    let harness = stream_proxying::stream_gateway(Vec::new()).await;
    let backend = stream_proxying::udp_echo("udp").await;
    let service = stream_proxying::service(&harness, "udp", backend, json!({})).await;
    let address = harness.gateway.datagram_addresses()[0];
    let fields = json!({"destinations": [{"port": address.port()}]});
    stream_proxying::route(&harness, &["udp"], service, fields).await;
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.send_to(b"x", address).await.expect("sent");
    let response = tokio::time::timeout(TIMEOUT, client.recv(&mut [0; 64])).await;
    response.expect("in time").expect("a response");
    assert_eq!(harness.drain_and_close().await, 0, "no connection was cut");
}

#[tokio::test(flavor = "multi_thread")]
async fn event_streams_that_begin_during_a_drain_end_with_it_unless_they_answer_a_post() {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let listener = TcpListener::bind(any_port()).await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let service = json!({"host": "127.0.0.1", "port": port, "read_timeout": 3_600_000});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    harness.gateway.control.drain_open().await;

    let mut get_client = RawClient::connect(harness.address()).await;
    get_client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let _get_origin = begin_event_stream(&listener).await;
    assert_eq!(get_client.read_head_response().await.status, 200);
    let http2_client = Http2Client::connect(harness.address()).await;
    let mut send = http2_client.send.clone().ready().await.expect("a connection");
    let _stream = send.send_request(http2::get("/"), true).expect("a stream");
    let _http2_origin = begin_event_stream(&listener).await;
    let mut post_client = RawClient::connect(harness.address()).await;
    post_client
        .send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
        .await;
    let mut post_origin = begin_event_stream(&listener).await;

    harness.gateway.drain();
    until("only the POST is left", async || {
        harness.gateway.status().counters().connections_active <= 1
    })
    .await;
    post_origin
        .write_all(b"3\r\nend\r\n0\r\n\r\n")
        .await
        .expect("a gateway");
    assert_eq!(post_client.read_response().await.text(), "end");
    harness.close().await;
}

async fn begin_event_stream(listener: &TcpListener) -> TcpStream {
    let head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
    let (mut origin, _) = http1::accept_request(listener).await;
    origin.write_all(head).await.expect("a gateway");
    origin
}

/// The client has large windows, and reads only while it waits for a response, as Python's httpx does.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_client_of_http2_that_has_read_a_large_response_does_not_delay_shutdown() {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [
            &[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    };
    let (harness, _origin) = crate::http2::harness(Limits::default()).await;
    let mut client = TcpStream::connect(harness.address()).await.unwrap();
    let start = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[0, 4, 1, 0, 0, 0]),
        frame(8, 0, 0, &[1, 0, 0, 0]),
        frame(1, 5, 1, b"\x82\x86\x04\x06/x/big\x01\x01a"),
    ];
    client.write_all(&start.concat()).await.unwrap();
    let (mut head, mut body_bytes) = ([0; 9], 0);
    while head[3..5] != [0, 1] {
        client.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        client.read_exact(&mut payload).await.unwrap();
        match head[3..5] {
            [0, _] => body_bytes += payload.len(),
            [4, 0] => client.write_all(&frame(4, 1, 0, &[])).await.unwrap(),
            [6, 0] => client.write_all(&frame(6, 1, 0, &payload)).await.unwrap(),
            _ => {}
        }
    }
    assert_eq!(body_bytes, 1 << 20);
    // A line of 16 KB/s would need a minute for the response.
    let drained = harness.gateway.join(Duration::from_secs(20)).await;
    assert_eq!(drained.connections_cut, 0);
}
