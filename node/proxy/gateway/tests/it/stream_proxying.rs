//! TCP, TLS passthrough and UDP proxying.

use crate::{
    address_filter::{AddressFilter, Records},
    harness::{TestGateway, any_port, options},
    proxying::trusting,
    raw_client::{RawClient, TIMEOUT, until},
};
use serde_json::{Value, json};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
};
use troop_expression::Flavor;
use troop_gateway::{AccessLog, GatewayOptions, ListenOptions};
use troop_plugin_api::Plugin;
use uuid::Uuid;

/// A gateway with a TCP, a TLS and a UDP listener.
pub async fn stream_gateway(plugins: Vec<Arc<dyn Plugin>>) -> TestGateway {
    stream_gateway_with(Flavor::default(), plugins).await
}

async fn stream_gateway_with(router_flavor: Flavor, plugins: Vec<Arc<dyn Plugin>>) -> TestGateway {
    let raw = |tls: bool| ListenOptions {
        raw: true,
        tls,
        ..ListenOptions::plain(any_port())
    };
    let options = GatewayOptions {
        listeners: vec![raw(false), raw(true)],
        datagrams: vec![any_port()],
        router_flavor,
        ..options()
    };
    TestGateway::build(options, plugins).await
}

/// The lines of a log, as soon as there are `count`.
async fn lines(path: &std::path::Path, count: usize) -> Vec<String> {
    let read = || std::fs::read_to_string(path).unwrap_or_default();
    until("log lines", async || read().lines().count() >= count).await;
    read().lines().map(str::to_owned).collect()
}

/// A TCP server that returns what it receives, with its name as prefix.
pub async fn tcp_echo(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut received = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut received).await {
                    let reply = [name.as_bytes(), b":", &received[..count]].concat();
                    stream.write_all(&reply).await.ok()?;
                }
                Some(())
            });
        }
    });
    address
}

/// The same over UDP.
pub async fn udp_echo(name: &'static str) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut received = [0; 4096];
        while let Ok((count, from)) = socket.recv_from(&mut received).await {
            let reply = [name.as_bytes(), b":", &received[..count]].concat();
            let _ = socket.send_to(&reply, from).await;
        }
    });
    address
}

pub async fn service(harness: &TestGateway, protocol: &str, backend: SocketAddr, more: Value) -> Uuid {
    let mut body =
        json!({"protocol": protocol, "host": backend.ip().to_string(), "port": backend.port(), "retries": 0});
    let more = more.as_object().cloned().expect("an object");
    body.as_object_mut().expect("an object").extend(more);
    harness.insert("services", body).await
}

pub async fn route(harness: &TestGateway, protocols: &[&str], service: Uuid, fields: Value) -> Uuid {
    let mut body = json!({"protocols": protocols, "service": {"id": service}});
    let fields = fields.as_object().cloned().expect("an object");
    body.as_object_mut().expect("an object").extend(fields);
    harness.insert("routes", body).await
}

/// The response to `data`; `None` if the gateway closes the connection.
pub async fn reply_to(address: SocketAddr, data: &[u8]) -> Option<String> {
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    stream.write_all(data).await.ok()?;
    let mut received = [0; 4096];
    let count = tokio::time::timeout(TIMEOUT, stream.read(&mut received))
        .await
        .expect("a response in time")
        .ok()?;
    (count > 0).then(|| String::from_utf8_lossy(&received[..count]).into_owned())
}

/// A TLS ClientHello.
pub fn client_hello(name: &'static str) -> Vec<u8> {
    let mut connection =
        rustls::ClientConnection::new(client_tls(), name.try_into().expect("a name")).expect("a client");
    let mut bytes = Vec::new();
    connection.write_tls(&mut bytes).expect("bytes");
    bytes
}

fn client_tls() -> Arc<rustls::ClientConfig> {
    Arc::new(trusting())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_connection_is_routed_by_its_addresses() {
    let harness = stream_gateway(Vec::new()).await;
    let (near, far) = (tcp_echo("near").await, tcp_echo("far").await);
    assert_eq!(reply_to(harness.address(), b"x").await, None, "no route");
    let near = service(&harness, "tcp", near, json!({})).await;
    let far = service(&harness, "tcp", far, json!({})).await;
    let port = harness.address().port();
    route(
        &harness,
        &["tcp"],
        near,
        json!({"destinations": [{"port": port}]}),
    )
    .await;
    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("near:x"));
    let exact = json!({"sources": [{"ip": "127.0.0.1"}], "destinations": [{"port": port}]});
    let exact = route(&harness, &["tcp"], far, exact).await;
    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("far:x"));
    harness.update("services", far, json!({"enabled": false})).await;
    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("near:x"));
    harness.update("services", far, json!({"enabled": true})).await;
    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("far:x"));
    harness.delete("routes", exact).await;
    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("near:x"));
    assert_eq!(harness.drain_and_close().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn half_close_is_forwarded_and_idle_connections_time_out() {
    let harness = stream_gateway(Vec::new()).await;
    let backend = tcp_echo("p").await;
    let service = service(&harness, "tcp", backend, json!({})).await;
    let fields = json!({"destinations": [{"port": harness.address().port()}]});
    route(&harness, &["tcp"], service, fields).await;
    let mut closing = TcpStream::connect(harness.address()).await.expect("a connection");
    closing.write_all(b"bye").await.expect("sent");
    closing.shutdown().await.expect("closed");
    let mut received = String::new();
    let read = tokio::time::timeout(TIMEOUT, closing.read_to_string(&mut received)).await;
    read.expect("a response in time").expect("a clean end");
    assert_eq!(received, "p:bye");
    harness
        .update("services", service, json!({"read_timeout": 100}))
        .await;
    let mut quiet = RawClient::connect(harness.address()).await;
    assert!(quiet.is_ended().await);
    assert_eq!(harness.drain_and_close().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_connect_is_retried_on_another_backend() {
    let harness = stream_gateway(Vec::new()).await;
    let backend = tcp_echo("open").await;
    let upstream = harness.insert("upstreams", json!({"name": "u"})).await;
    for target in [backend.to_string(), "127.0.0.1:1".to_owned()] {
        harness
            .insert("targets", json!({"upstream": {"id": upstream}, "target": target}))
            .await;
    }
    let service = json!({"protocol": "tcp", "host": "u", "port": 9, "retries": 1});
    let service = harness.insert("services", service).await;
    route(
        &harness,
        &["tcp"],
        service,
        json!({"destinations": [{"port": harness.address().port()}]}),
    )
    .await;
    for _ in 0..4 {
        assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("open:x"));
    }
    assert!(harness.gateway.status().counters().retries_total >= 1);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_passthrough_is_routed_by_sni() {
    let harness = stream_gateway(Vec::new()).await;
    let (a, b, plain) = (tcp_echo("a").await, tcp_echo("b").await, tcp_echo("plain").await);
    for (backend, names) in [(a, json!(["a.test"])), (b, json!(["*.b.test"]))] {
        let service = service(&harness, "tcp", backend, json!({})).await;
        route(&harness, &["tls_passthrough"], service, json!({"snis": names})).await;
    }
    let plain = service(&harness, "tcp", plain, json!({})).await;
    route(
        &harness,
        &["tcp"],
        plain,
        json!({"destinations": [{"port": harness.address().port()}]}),
    )
    .await;
    for (name, start) in [
        ("a.test", "a:\u{16}"),
        ("x.b.test", "b:\u{16}"),
        ("c.test", "plain:\u{16}"),
    ] {
        let received = reply_to(harness.address(), &client_hello(name))
            .await
            .unwrap_or_default();
        assert!(received.starts_with(start), "{name}: {received:?}");
    }
    // Also in two writes.
    let whole = client_hello("a.test");
    let mut slow = TcpStream::connect(harness.address()).await.expect("a connection");
    slow.write_all(&whole[..9]).await.expect("sent");
    tokio::time::sleep(Duration::from_millis(30)).await;
    slow.write_all(&whole[9..]).await.expect("sent");
    let mut received = [0; 2];
    tokio::time::timeout(TIMEOUT, slow.read_exact(&mut received))
        .await
        .expect("a response in time")
        .expect("data");
    assert_eq!(&received, b"a:");
    drop(slow);
    assert_eq!(
        reply_to(harness.address(), b"no tls").await.as_deref(),
        Some("plain:no tls")
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_terminated_for_tls_routes() {
    let harness = stream_gateway(Vec::new()).await;
    let backend = tcp_echo("inside").await;
    let service = service(&harness, "tcp", backend, json!({})).await;
    route(&harness, &["tls"], service, json!({"snis": ["a.test"]})).await;
    let address = harness.gateway.addresses()[1]
        .address
        .ip()
        .expect("no unix socket");
    let stream = TcpStream::connect(address).await.expect("a connection");
    let connector = tokio_rustls::TlsConnector::from(client_tls());
    let name = "a.test".try_into().expect("a name");
    let mut stream = connector.connect(name, stream).await.expect("a handshake");
    stream.write_all(b"x").await.expect("sent");
    let mut received = [0; 8];
    tokio::time::timeout(TIMEOUT, stream.read_exact(&mut received))
        .await
        .expect("a response in time")
        .expect("data");
    assert_eq!(&received, b"inside:x");
    drop(stream);
    assert_eq!(
        reply_to(address, &client_hello("other.test")).await,
        None,
        "no route"
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_route_tcp_tls_and_udp() {
    let harness = stream_gateway_with(Flavor::Expressions, Vec::new()).await;
    let datagrams = harness.gateway.datagram_addresses()[0];
    for (name, protocol, expression, priority) in [
        ("any", "tcp", "net.src.ip in 127.0.0.0/8", 0),
        (
            "port",
            "tcp",
            r#"net.dst.port == PORT && net.protocol == "tcp""#,
            1,
        ),
        ("far", "tcp", "net.src.ip in 10.0.0.0/8", 2),
        (
            "name",
            "tls_passthrough",
            r#"net.dst.port == PORT && tls.sni =^ ".test""#,
            3,
        ),
    ] {
        let expression = expression.replace("PORT", &harness.address().port().to_string());
        let service = service(&harness, "tcp", tcp_echo(name).await, json!({})).await;
        route(
            &harness,
            &[protocol],
            service,
            json!({"expression": expression, "priority": priority}),
        )
        .await;
    }
    let udp_backend = service(&harness, "udp", udp_echo("udp_backend").await, json!({})).await;
    let expression = format!("net.dst.port == {}", datagrams.port());
    route(&harness, &["udp"], udp_backend, json!({"expression": expression})).await;

    assert_eq!(reply_to(harness.address(), b"x").await.as_deref(), Some("port:x"));
    for (name, start) in [("a.test", "name:\u{16}"), ("a.org", "port:\u{16}")] {
        let received = reply_to(harness.address(), &client_hello(name))
            .await
            .unwrap_or_default();
        assert!(received.starts_with(start), "{name}: {received:?}");
    }
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.connect(datagrams).await.expect("an address");
    client.send(b"x").await.expect("sent");
    let mut received = [0; 64];
    let count = tokio::time::timeout(TIMEOUT, client.recv(&mut received)).await;
    assert_eq!(
        &received[..count.expect("a response in time").expect("a response")],
        b"udp_backend:x"
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_udp_client_has_its_own_session() {
    let harness = stream_gateway(Vec::new()).await;
    let backend = udp_echo("udp").await;
    let service = service(&harness, "udp", backend, json!({})).await;
    let address = harness.gateway.datagram_addresses()[0];
    route(
        &harness,
        &["udp"],
        service,
        json!({"destinations": [{"port": address.port()}]}),
    )
    .await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        client.connect(address).await.expect("an address");
        clients.push(client);
    }
    for round in 0..3 {
        for (at, client) in clients.iter().enumerate() {
            let data = format!("{at}-{round}");
            client.send(data.as_bytes()).await.expect("sent");
            let mut received = [0; 64];
            let count = tokio::time::timeout(TIMEOUT, client.recv(&mut received)).await;
            let count = count.expect("a response in time").expect("a response");
            assert_eq!(&received[..count], format!("udp:{data}").as_bytes());
        }
    }
    let counters = || harness.gateway.status().counters();
    assert_eq!(counters().connections_accepted, 3);
    // Only a new session gets this timeout, and it need not live to see its response.
    harness
        .update("services", service, json!({"read_timeout": 100}))
        .await;
    let idle = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    idle.send_to(b"x", address).await.expect("sent");
    until("the idle session ends", async || {
        counters().connections_accepted == 4 && counters().connections_active == 3
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_session_is_logged_also_without_a_route() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("streams.log");
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            raw: true,
            ..ListenOptions::plain(any_port())
        }],
        datagrams: vec![any_port()],
        session_log: AccessLog::File(path.clone()),
        session_log_format: "$protocol $status $bytes_sent $bytes_received $server_port $upstream_addr"
            .parse()
            .expect("a format"),
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let (tcp, udp) = (harness.address().port(), harness.gateway.datagram_addresses()[0]);
    assert_eq!(reply_to(harness.address(), b"x").await, None);
    assert_eq!(lines(&path, 1).await, [format!("TCP 500 0 0 {tcp} -")]);
    let (backend, udp_backend) = (tcp_echo("p").await, udp_echo("u").await);
    let (closed, fields) = (
        "127.0.0.1:1".parse().expect("an address"),
        |port: u16| json!({"destinations": [{"port": port}]}),
    );
    let unreachable = service(&harness, "tcp", closed, json!({})).await;
    let closed_route = route(&harness, &["tcp"], unreachable, fields(tcp)).await;
    assert_eq!(reply_to(harness.address(), b"x").await, None);
    assert_eq!(lines(&path, 2).await[1], format!("TCP 502 0 0 {tcp} {closed}"));
    harness.delete("routes", closed_route).await;
    let reachable = service(&harness, "tcp", backend, json!({})).await;
    route(&harness, &["tcp"], reachable, fields(tcp)).await;
    assert_eq!(
        reply_to(harness.address(), b"hello").await.as_deref(),
        Some("p:hello")
    );
    assert_eq!(lines(&path, 3).await[2], format!("TCP 200 7 5 {tcp} {backend}"));
    let post = service(&harness, "udp", udp_backend, json!({})).await;
    route(&harness, &["udp"], post, fields(udp.port())).await;
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.send_to(b"data", udp).await.expect("sent");
    let response = tokio::time::timeout(TIMEOUT, client.recv(&mut [0; 64])).await;
    response.expect("in time").expect("a response");
    // Draining shortens the idle timeout of the session.
    harness.drain_and_close().await;
    assert_eq!(
        lines(&path, 4).await[3],
        format!("UDP 200 6 4 {} {udp_backend}", udp.port())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_tls_handshake_is_logged_as_an_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("streams.log");
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            raw: true,
            ..ListenOptions::tls(any_port())
        }],
        session_log: AccessLog::File(path.clone()),
        session_log_format: "$protocol $status".parse().expect("a format"),
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let service = service(&harness, "tcp", tcp_echo("p").await, json!({})).await;
    route(&harness, &["tls"], service, json!({"snis": ["a.test"]})).await;
    let mut leaving = TcpStream::connect(harness.address()).await.expect("a connection");
    leaving.write_all(&client_hello("a.test")).await.expect("sent");
    drop(leaving);
    assert_eq!(lines(&path, 1).await, ["TCP 500"]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_udp_client_does_not_stay_with_a_dead_backend() {
    let harness = stream_gateway(Vec::new()).await;
    let upstream = harness.insert("upstreams", json!({"name": "u"})).await;
    for target in [udp_echo("open").await.to_string(), "127.0.0.1:1".to_owned()] {
        harness
            .insert("targets", json!({"upstream": {"id": upstream}, "target": target}))
            .await;
    }
    let service = json!({"protocol": "udp", "host": "u", "port": 9});
    let service = harness.insert("services", service).await;
    let address = harness.gateway.datagram_addresses()[0];
    let fields = json!({"destinations": [{"port": address.port()}]});
    route(&harness, &["udp"], service, fields).await;
    // Every second session starts with the dead one.
    for _ in 0..4 {
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        client.connect(address).await.expect("an address");
        until("a response", async || {
            client.send(b"x").await.expect("sent");
            let mut received = [0; 64];
            let response = tokio::time::timeout(Duration::from_millis(100), client.recv(&mut received));
            matches!(response.await, Ok(Ok(_)))
        })
        .await;
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preread_plugin_sees_the_address_from_the_proxy_header() {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            raw: true,
            proxy_protocol: true,
            ..ListenOptions::plain(any_port())
        }],
        trusted_ips: vec!["127.0.0.0/8".parse().expect("a range")],
        ..options()
    };
    let records = Records::default();
    let harness = TestGateway::build(options, vec![Arc::new(AddressFilter(Arc::clone(&records)))]).await;
    let backend = tcp_echo("p").await;
    let service = service(&harness, "tcp", backend, json!({})).await;
    let port = harness.address().port();
    let route = route(
        &harness,
        &["tcp"],
        service,
        json!({"destinations": [{"port": port}]}),
    )
    .await;
    let filter = json!({"name": "address-filter", "route": {"id": route}, "protocols": ["tcp"], "config": {"address": "9.9.9.9"}});
    harness.insert("plugins", filter).await;
    let reply_from = async |from: &str| {
        let data = format!("PROXY TCP4 {from} 10.0.0.1 5000 80\r\nx");
        reply_to(harness.address(), data.as_bytes()).await
    };
    assert_eq!(reply_from("9.9.9.9").await, None);
    assert_eq!(reply_from("9.9.9.8").await.as_deref(), Some("p:x"));
    until("both sessions are logged", async || {
        records.lock().expect("a list").len() == 2
    })
    .await;
    assert_eq!(*records.lock().expect("a list"), [(403, 0, 0), (200, 1, 3)]);
    harness.close().await;
}
