//! TCP sessions whose backend resets the connection, UDP listeners on all addresses of a machine, and the number of UDP
//! sessions.

use crate::{
    address_filter::{AddressFilter, Records},
    harness::{TestGateway, options},
    raw_client::{TIMEOUT, until},
    stream_proxying::{route, service, stream_gateway, udp_echo},
};
use serde_json::json;
use std::{net::SocketAddr, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
};
use troop_gateway::{GatewayOptions, Limits};

/// Fits into the socket of the gateway, but not into that of a client with [`CLIENT_BUFFER_BYTES`].
const REPLY_BYTES: usize = 32 * 1024;

const CLIENT_BUFFER_BYTES: u32 = 8 * 1024;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_client_gets_what_had_arrived_when_its_backend_reset() {
    let harness = stream_gateway(Vec::new()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let backend = listener.local_addr().expect("an address");
    let service = service(&harness, "tcp", backend, json!({})).await;
    let fields = json!({"destinations": [{"port": harness.address().port()}]});
    route(&harness, &["tcp"], service, fields).await;

    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .set_recv_buffer_size(CLIENT_BUFFER_BYTES)
        .expect("a small buffer");
    let mut client = socket.connect(harness.address()).await.expect("a connection");
    client.write_all(b"question").await.expect("sent");
    let accepted = tokio::time::timeout(TIMEOUT, listener.accept()).await;
    let (mut session, _) = accepted.expect("a session in time").expect("a session");
    let mut question = [0; 8];
    session.read_exact(&mut question).await.expect("the question");
    session.write_all(&[b'x'; REPLY_BYTES]).await.expect("sent");
    session.set_zero_linger().expect("a reset at the end");
    drop(session);

    client.write_all(b"still uploading").await.expect("sent");
    let mut received = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, client.read_to_end(&mut received)).await;
    read.expect("an end in time").expect("no reset");
    assert_eq!(received.len(), REPLY_BYTES);
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_udp_listener_on_all_addresses_routes_and_answers_by_the_one_that_was_asked() {
    let any: SocketAddr = "0.0.0.0:0".parse().expect("an address");
    let options = GatewayOptions {
        datagrams: vec![any],
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let port = harness.gateway.datagram_addresses()[0].port();
    for (name, ip) in [("two", "127.0.0.2"), ("three", "127.0.0.3")] {
        let service = service(&harness, "udp", udp_echo(name).await, json!({})).await;
        let fields = json!({"destinations": [{"ip": ip, "port": port}]});
        route(&harness, &["udp"], service, fields).await;
    }
    for (ip, expected) in [("127.0.0.2", "two:x"), ("127.0.0.3", "three:x")] {
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        // A connected socket gets nothing from other addresses.
        client.connect((ip, port)).await.expect("an address");
        client.send(b"x").await.expect("sent");
        let mut received = [0; 64];
        let count = tokio::time::timeout(TIMEOUT, client.recv(&mut received)).await;
        let count = count.expect("an answer in time").expect("an answer");
        assert_eq!(&received[..count], expected.as_bytes());
    }
    harness.close().await;
}

/// Sends a datagram from a new port.
async fn udp_client(gateway: SocketAddr) -> UdpSocket {
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.connect(gateway).await.expect("an address");
    client.send(b"x").await.expect("sent");
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn udp_conversations_leave_half_of_the_connections_to_others_and_the_shortage_is_named() {
    let options = GatewayOptions {
        datagrams: vec!["127.0.0.1:0".parse().expect("an address")],
        limits: Limits {
            connections_per_worker_max: 4,
            ..Limits::default()
        },
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let gateway = harness.gateway.datagram_addresses()[0];
    let service = service(&harness, "udp", udp_echo("a").await, json!({})).await;
    let fields = json!({"destinations": [{"port": gateway.port()}]});
    route(&harness, &["udp"], service, fields).await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        let client = udp_client(gateway).await;
        // A client that asks again after an answer is not finished, so its session does not make room.
        for _ in 0..2 {
            let mut received = [0; 64];
            let count = tokio::time::timeout(TIMEOUT, client.recv(&mut received)).await;
            let count = count.expect("an answer in time").expect("an answer");
            assert_eq!(&received[..count], b"a:x");
            client.send(b"x").await.expect("sent");
        }
        clients.push(client);
    }
    clients.push(udp_client(gateway).await);
    let counters = || harness.gateway.status().counters();
    until("a datagram is refused", async || {
        counters().connections_rejected_total == 1
    })
    .await;
    assert_eq!(counters().connections_active, 2);
    let expected = format!("2 UDP sessions, and drops the datagrams of new clients to {gateway}");
    until("the shortage is named", async || {
        clients[2].send(b"x").await.expect("sent");
        let incidents = troop_telemetry::incident::current();
        incidents.iter().any(|found| found.detail.contains(&expected))
    })
    .await;
    drop(clients);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_sessions_do_not_keep_the_configuration_that_routed_them() {
    let records = Records::default();
    let harness = stream_gateway(vec![Arc::new(AddressFilter(Arc::clone(&records)))]).await;
    let (listener, datagrams) = (
        TcpListener::bind("127.0.0.1:0").await.expect("a port"),
        harness.gateway.datagram_addresses()[0],
    );
    let tcp = service(
        &harness,
        "tcp",
        listener.local_addr().expect("an address"),
        json!({}),
    )
    .await;
    route(
        &harness,
        &["tcp"],
        tcp,
        json!({"destinations": [{"port": harness.address().port()}]}),
    )
    .await;
    let udp = service(&harness, "udp", udp_echo("a").await, json!({})).await;
    route(
        &harness,
        &["udp"],
        udp,
        json!({"destinations": [{"port": datagrams.port()}]}),
    )
    .await;
    // Each instance of the plugin holds the records, so their count shows whether a configuration with it still exists.
    let (without_plugin, other) = (
        Arc::strong_count(&records),
        route(&harness, &["tcp"], tcp, json!({"destinations": [{"port": 1}]})).await,
    );
    let filter = json!({"name": "address-filter", "route": {"id": other}, "protocols": ["tcp"], "config": {"address": "9.9.9.9"}});
    let plugin = harness.insert("plugins", filter).await;
    assert!(Arc::strong_count(&records) > without_plugin);

    let session = (
        TcpStream::connect(harness.address()).await.expect("a connection"),
        listener.accept().await,
    );
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.send_to(b"x", datagrams).await.expect("sent");
    client.recv(&mut [0; 8]).await.expect("an echo");
    harness.delete("plugins", plugin).await;
    until("the old configuration is freed", async || {
        Arc::strong_count(&records) == without_plugin
    })
    .await;
    drop(session);
    harness.close().await;
}
