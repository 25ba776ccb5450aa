//! What fills the connections of a worker harms only its own service.

use crate::{
    harness::TestGateway,
    http2::{self, Http2Client},
    origin::Origin,
    raw_client::{RawClient, get, until},
};
use serde_json::json;
use std::time::Duration;
use tokio::net::TcpStream;
use troop_gateway::Limits;
use troop_telemetry::incident;

const ROOM: u64 = 32;
const SHARE: usize = 28;
const HOUR: Duration = Duration::from_secs(3_600);

/// `/` leads to a healthy service, and `/greedy` to the origin that is returned. No timeout frees anything.
async fn small_worker(name: &str) -> (TestGateway, Origin) {
    let limits = Limits {
        connections_per_worker_max: ROOM,
        upstream_connections_per_worker_max: ROOM,
        first_byte_timeout: HOUR,
        head_timeout: HOUR,
        idle_timeout: HOUR,
        ..Limits::default()
    };
    let (harness, _) = http2::harness(limits).await;
    let greedy = Origin::start("greedy");
    let service = json!({"name": name, "read_timeout": 3_600_000});
    harness.route_to("/greedy", &greedy, service).await;
    (harness, greedy)
}

async fn send(harness: &TestGateway, bytes: &str) -> RawClient<TcpStream> {
    let mut client = RawClient::connect(harness.address()).await;
    client.send(bytes.as_bytes()).await;
    client
}

async fn expect_only_greedy_refused(harness: &TestGateway, name: &str) {
    let refused = get(harness.address(), "/greedy", "").await;
    assert_eq!((refused.status, refused.header("retry-after")), (503, Some("1")));
    assert_eq!(get(harness.address(), "/", "").await.status, 200);
    let detail = format!("service {name} has {SHARE} of the");
    until("the service is named", async || {
        get(harness.address(), "/greedy", "").await;
        incident::current()
            .iter()
            .any(|found| found.detail.contains(&detail))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_never_answers_gets_503_beyond_its_share_until_its_clients_leave() {
    let (harness, greedy) = small_worker("silent").await;
    let mut clients = Vec::new();
    for _ in 0..SHARE {
        clients.push(send(&harness, "GET /greedy/hang HTTP/1.1\r\nHost: a\r\n\r\n").await);
    }
    until("all wait", async || greedy.hits() == SHARE).await;
    expect_only_greedy_refused(&harness, "silent").await;
    drop(clients);
    until("it is served again", async || {
        get(harness.address(), "/greedy", "").await.status == 200
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_one_connection_take_no_more_than_their_share() {
    let (harness, greedy) = small_worker("streams").await;
    let client = Http2Client::connect(harness.address()).await;
    let mut streams = Vec::new();
    for _ in 0..60 {
        let mut send = client.send.clone().ready().await.unwrap();
        streams.push(send.send_request(http2::get("/greedy/hang"), true).unwrap());
    }
    assert_eq!(client.get("/").await.status, 200);
    until("all wait", async || greedy.hits() >= SHARE).await;
    expect_only_greedy_refused(&harness, "streams").await;
    assert_eq!(greedy.connections(), SHARE);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_websockets_count_for_their_service() {
    let (harness, _) = small_worker("sockets").await;
    let upgrade = "GET /greedy/ws HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut clients = Vec::new();
    for _ in 0..SHARE {
        let mut client = send(&harness, upgrade).await;
        assert_eq!(client.read_interim_response().await, 101);
        clients.push(client);
    }
    expect_only_greedy_refused(&harness, "sockets").await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_request_make_room_for_new_ones() {
    let http2 = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    for sent in [
        "",
        "GET / HTTP/1.1\r\nHo",
        "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
        http2,
    ] {
        let (harness, _) = small_worker("unused").await;
        let counters = || harness.gateway.status().counters();
        let mut clients = Vec::new();
        for _ in 0..ROOM {
            let mut client = send(&harness, sent).await;
            if sent.ends_with("\r\n\r\n") {
                client.read_response().await;
            }
            clients.push(client);
        }
        until("the worker is full", async || {
            counters().connections_active == ROOM
        })
        .await;
        assert_eq!(counters().connections_evicted_total, 0);
        assert_eq!(get(harness.address(), "/", "").await.status, 200, "{sent:?}");
        assert_eq!(counters().connections_evicted_total, 1, "{sent:?}");
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_to_backends_make_room_for_those_in_use() {
    let (harness, _) = small_worker("pools").await;
    for number in 0..ROOM + 8 {
        let path = format!("/pool{number}/");
        harness.route_to(&path, &Origin::start("pool"), json!({})).await;
        assert_eq!(get(harness.address(), &path, "").await.status, 200);
    }
    let idle = || harness.gateway.status().counters().upstream_connections_idle;
    until("as many are left as fit", async || idle() == ROOM).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_no_more_requests_at_once_than_it_allows() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("slow"));
    let fields = json!({"max_concurrent_requests": 1, "read_timeout": 3_600_000});
    let service = harness.service(&origin, fields).await;
    harness.route("/", Some(service), json!({})).await;
    let running = send(&harness, "GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("it has arrived", async || origin.hits() == 1).await;
    let refused = get(harness.address(), "/", "").await.expecting(503);
    assert!(refused.text().contains("The service has too many requests"));

    let briefly = json!({"max_waiting_requests": 1, "connect_timeout": 1});
    harness.update("services", service, briefly).await;
    get(harness.address(), "/", "").await.expecting(503);

    harness
        .update("services", service, json!({"connect_timeout": 3_600_000}))
        .await;
    let mut waiting = send(&harness, "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("it waits", async || {
        harness.gateway.status().counters().requests_total == 4
    })
    .await;
    get(harness.address(), "/", "").await.expecting(503);
    assert_eq!(origin.hits(), 1);
    let refused = harness.gateway.status().counters().requests_refused_total;
    assert!(refused.contains(&("service_limit", 3)), "{refused:?}");
    drop(running);
    waiting.read_response().await.expecting(200);
    harness.close().await;
}
