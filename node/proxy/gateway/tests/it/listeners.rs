//! The entities `listeners`: their ports, their routes for HTTP, TCP and UDP, and those that are not served.

use crate::{
    harness::{TestGateway, options},
    http2::Http2Client,
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, fetch, until},
    stream_proxying::{reply_to, route, service, tcp_echo, udp_echo},
};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroUsize,
    sync::Arc,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
};
use troop_gateway::{Gateway, GatewayOptions, ListenerBounds, Plugins};
use troop_router::ExplainRequest;
use troop_schema::Registry;
use troop_test_kit::ports;
use uuid::Uuid;

fn listener_options() -> GatewayOptions {
    GatewayOptions {
        workers: NonZeroUsize::new(2).expect("not zero"),
        listener_bounds: ListenerBounds {
            ports: std::iter::once(1_024..=32_767).collect(),
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            reserved_ports: [(8_001, "admin_listen")].into(),
        },
        ..options()
    }
}

/// A gateway with two workers, whose listeners may take the free ports of tests.
pub async fn gateway() -> TestGateway {
    TestGateway::build(listener_options(), Vec::new()).await
}

pub async fn listener(
    harness: &TestGateway,
    name: &str,
    protocol: &str,
    address: SocketAddr,
    mut more: Value,
) -> Uuid {
    (more["name"], more["protocol"], more["port"]) = (json!(name), json!(protocol), json!(address.port()));
    harness.insert("listeners", more).await
}

/// Attaches a route for all requests. Its origin has the name of the first listener.
pub async fn attach(harness: &TestGateway, listeners: &[&'static str]) -> (Uuid, Origin) {
    let origin = Origin::start(listeners[0]);
    let service = harness.service(&origin, json!({})).await;
    let route = json!({"listeners": listeners, "service": {"id": service}});
    (harness.insert("routes", route).await, origin)
}

pub fn request(host: &str) -> String {
    format!("GET /x HTTP/1.1\r\nHost: {host}\r\n\r\n")
}

/// The name of the origin, or else the status.
async fn answer(address: SocketAddr, host: &str) -> String {
    let response = fetch(address, &request(host)).await;
    response
        .echoed("origin ")
        .unwrap_or_else(|| response.status.to_string())
}

async fn until_refused(address: SocketAddr) {
    until("the port is closed", async || {
        TcpStream::connect(address).await.is_err()
    })
    .await;
}

fn closed(harness: &TestGateway) -> Vec<String> {
    let closed = harness.gateway.status().closed_listeners().into_iter();
    closed
        .map(|own| format!("{}: {}", own.name, own.reason))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_is_served_on_its_listeners_and_nowhere_else() {
    let (harness, one, two, three) = (gateway().await, ports::free(), ports::free(), ports::free());
    let (route, _origin) = attach(&harness, &["one", "two"]).await;
    let of_kubernetes =
        json!({"id": troop_schema::managed::id([0; 16]), "listeners": ["waits"], "paths": ["/"]});
    harness.insert("routes", of_kubernetes).await;
    let warnings = harness.gateway.status().warnings();
    assert_eq!(warnings, ["routes name listeners that do not exist: one, two"]);
    assert_eq!(answer(harness.address(), "a.test").await, "404");

    let unattached = Origin::start("unattached");
    harness.route_to("/x", &unattached, json!({})).await;
    for (name, address) in [("one", one), ("two", two), ("three", three)] {
        listener(&harness, name, "http", address, json!({})).await;
    }
    assert_eq!(harness.gateway.status().warnings(), [""; 0]);
    for (address, expected) in [
        (one, "one"),
        (two, "one"),
        (three, "404"),
        (harness.address(), "unattached"),
    ] {
        assert_eq!(answer(address, "a.test").await, expected);
    }
    assert_eq!(Http2Client::connect(one).await.get("/x").await.status, 200);
    let described = ExplainRequest {
        method: "GET".to_owned(),
        url: format!("http://a.test:{}/x", two.port()),
        ..ExplainRequest::default()
    };
    let explained = harness.gateway.status().explain(&described).unwrap();
    assert_eq!(
        explained.iter().map(|found| found.id).collect::<Vec<_>>(),
        [route]
    );
    let tried = harness
        .gateway
        .status()
        .try_request(&described, String::new())
        .await;
    assert!(tried.unwrap().response.unwrap().body.starts_with("origin one"));

    harness
        .update("routes", route, json!({"listeners": ["three"]}))
        .await;
    assert_eq!(answer(one, "a.test").await, "404");
    assert_eq!(answer(three, "a.test").await, "one");
    harness.delete("routes", route).await;
    assert_eq!(answer(three, "a.test").await, "404");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_routes_of_the_most_specific_listener_are_tried() {
    let (harness, address) = (gateway().await, ports::free());
    for (name, fields) in [
        ("any", json!({})),
        ("wild", json!({"hostname": "*.a.test"})),
        ("empty", json!({"hostname": "empty.a.test"})),
        ("off", json!({"hostname": "off.a.test", "enabled": false})),
    ] {
        listener(&harness, name, "http", address, fields).await;
    }
    let _origins = (
        attach(&harness, &["any"]).await,
        attach(&harness, &["wild", "off"]).await,
    );
    for (host, expected) in [
        ("a.test", "any"),
        ("b.c.a.test", "wild"),
        ("B.A.test.:81", "wild"),
        ("empty.a.test", "404"),
        ("EMPTY.a.test.", "404"),
        ("off.a.test", "404"),
    ] {
        assert_eq!(answer(address, host).await, expected, "{host}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn services_are_told_the_public_port_and_scheme() {
    let (harness, address) = (gateway().await, ports::free());
    let fields = json!({"public_port": 443, "public_scheme": "https", "proxy_protocol": true});
    listener(&harness, "a", "http", address, fields).await;
    let (route, _origin) = attach(&harness, &["a"]).await;
    harness
        .update("routes", route, json!({"protocols": ["https"]}))
        .await;
    let sent = format!("PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n{}", request("a.test"));
    let echo = fetch(address, &sent).await.text().to_ascii_lowercase();
    assert!(echo.contains("x-forwarded-port: 443\n"), "{echo}");
    assert!(echo.contains("x-forwarded-proto: https\n"), "{echo}");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_port_finishes_its_requests_and_ends_idle_connections() {
    let (harness, address) = (gateway().await, ports::free());
    let id = listener(&harness, "a", "http", address, json!({})).await;
    let (_, _origin) = attach(&harness, &["a"]).await;
    let (mut idle, mut busy) = (
        RawClient::connect(address).await,
        RawClient::connect(address).await,
    );
    let http2 = Http2Client::connect(address).await;
    assert_eq!(http2.get("/x").await.status, 200);
    idle.send(request("a.test").as_bytes()).await;
    assert_eq!(idle.read_response().await.status, 200);
    busy.send(b"POST /x HTTP/1.1\r\nHost: a.test\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n")
        .await;
    assert_eq!(busy.read_interim_response().await, 100);
    busy.send(b"ab").await;

    harness.delete("listeners", id).await;
    until_refused(address).await;
    assert!(idle.is_ended().await);
    // The client keeps its handle, so it is the gateway that ends the connection.
    let _kept = http2.send.clone();
    http2.ended().await;
    busy.send(b"cd").await;
    let response = busy.read_response().await;
    assert_eq!(response.echoed("body ").as_deref(), Some("abcd"));
    assert_eq!(response.header("connection"), Some("close"));
    drop((idle, busy));
    assert_eq!(harness.drain_and_close().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_other_listeners_and_routes_change() {
    let (harness, address, other) = (gateway().await, ports::free(), ports::free());
    let own = listener(&harness, "a", "http", address, json!({})).await;
    let (route, _origin) = attach(&harness, &["a"]).await;
    let is_done = Cell::new(false);
    let changing = async {
        for round in 0..20 {
            let beside = listener(&harness, "b", "http", address, json!({"hostname": "b.test"})).await;
            // Workers may still have the sockets of the last round.
            let apart = listener(&harness, "c", "tcp", other, json!({})).await;
            assert_eq!(closed(&harness), [""; 0]);
            let tags = json!({"tags": [format!("round-{round}")]});
            harness.update("listeners", own, tags.clone()).await;
            harness.update("routes", route, tags).await;
            harness.delete("listeners", beside).await;
            harness.delete("listeners", apart).await;
        }
        is_done.set(true);
    };
    let requesting = async {
        let mut kept = RawClient::connect(address).await;
        while !is_done.get() {
            kept.send(request("a.test").as_bytes()).await;
            assert_eq!(kept.read_response().await.status, 200);
            assert_eq!(answer(address, "a.test").await, "a");
        }
    };
    tokio::join!(requesting, changing);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_that_are_not_served_are_named_and_hold_up_no_other() {
    let (harness, taken, free) = (gateway().await, ports::free(), ports::free());
    let holder = TcpListener::bind(taken).await.unwrap();
    let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let missing = Uuid::from_u128(7);
    for (name, protocol, address, fields) in [
        ("admin", "http", at(8_001), json!({})),
        ("busy", "http", taken, json!({})),
        ("fine", "http", free, json!({"created_at": 1})),
        ("low", "http", at(80), json!({})),
        ("other", "tcp", free, json!({"created_at": 2})),
    ] {
        listener(&harness, name, protocol, address, fields).await;
    }
    listener(
        &harness,
        "tls",
        "https",
        ports::free(),
        json!({"certificates": [missing]}),
    )
    .await;
    let _origin = attach(&harness, &["fine", "busy"]).await;
    let expected = [
        "admin: the node uses port 8001 for admin_listen".to_owned(),
        format!(
            "busy: TCP port {} cannot be opened on 127.0.0.1: Address",
            taken.port()
        ),
        "low: port 80 is not in the setting listener_ports".to_owned(),
        format!(
            "other: listener fine has TCP port {} with another protocol",
            free.port()
        ),
        format!("tls: certificate {missing} does not exist"),
    ];
    let found = closed(&harness);
    assert_eq!(found.len(), expected.len(), "{found:?}");
    assert!(
        found
            .iter()
            .zip(&expected)
            .all(|(own, start)| own.starts_with(start)),
        "{found:?}"
    );
    assert_eq!(harness.gateway.status().warnings().len(), expected.len());
    assert_eq!(answer(free, "a.test").await, "fine");

    drop(holder);
    until("the port is bound", async || closed(&harness).len() == 4).await;
    assert_eq!(answer(taken, "a.test").await, "fine");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ports_are_open_when_a_gateway_has_started() {
    let (harness, address) = (gateway().await, ports::free());
    listener(&harness, "a", "http", address, json!({})).await;
    let _origin = attach(&harness, &["a"]).await;
    let store = harness.store.clone();
    harness.close().await;
    until_refused(address).await;
    let plugins = Plugins::new(Arc::new(Registry::new(Vec::new()).unwrap()), Vec::new());
    let again = Gateway::start(
        listener_options(),
        troop_gateway::ConfigStore::alone(store),
        Arc::new(plugins),
    )
    .await
    .unwrap();
    assert_eq!(answer(address, "a.test").await, "a");
    again.join(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_and_udp_share_a_number_and_a_port_changes_its_protocol() {
    let (harness, address) = (gateway().await, ports::free());
    let tcp = listener(&harness, "t", "tcp", address, json!({"public_port": 53})).await;
    let udp = listener(&harness, "u", "udp", address, json!({})).await;
    let stream = service(&harness, "tcp", tcp_echo("tcp").await, json!({})).await;
    let datagrams = service(&harness, "udp", udp_echo("udp").await, json!({})).await;
    route(
        &harness,
        &["tcp"],
        stream,
        json!({"sources": [{"ip": "127.0.0.1"}]}),
    )
    .await;
    assert_eq!(reply_to(address, b"x").await, None, "that route is not attached");
    route(
        &harness,
        &["tcp"],
        stream,
        json!({"listeners": ["t"], "destinations": [{"port": 53}]}),
    )
    .await;
    route(&harness, &["udp"], datagrams, json!({"listeners": ["u"]})).await;

    let mut buffer = [0; 5];
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.send_to(b"x", address).await.unwrap();
    tokio::time::timeout(TIMEOUT, client.recv(&mut buffer))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&buffer, b"udp:x");
    harness.delete("listeners", udp).await;
    until("the UDP port is free", async || {
        UdpSocket::bind(address).await.is_ok()
    })
    .await;

    let mut open = TcpStream::connect(address).await.unwrap();
    let mut echo = async || {
        open.write_all(b"x").await.expect("sent");
        open.read_exact(&mut buffer).await.expect("an echo");
        buffer
    };
    assert_eq!(&echo().await, b"tcp:x");
    harness
        .update("listeners", tcp, json!({"protocol": "http"}))
        .await;
    assert_eq!(answer(address, "a.test").await, "404");
    harness.delete("listeners", tcp).await;
    until_refused(address).await;
    assert_eq!(&echo().await, b"tcp:x", "a session outlives its listener");
    drop(open);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_call_without_a_route_is_unimplemented() {
    let (harness, address) = (gateway().await, ports::free());
    listener(&harness, "a", "http", address, json!({"hostname": "a.test"})).await;
    let client = Http2Client::connect(address).await;
    for host in ["a.test", "other.test"] {
        let call =
            http::Request::post(format!("http://{host}/a.B/C")).header("content-type", "application/grpc");
        let response = client
            .fetch(call.body(()).expect("a request"), "")
            .await
            .expect("a response");
        assert_eq!(response.headers["grpc-status"], "12", "{host}");
    }
    drop(client);
    harness.close().await;
}
