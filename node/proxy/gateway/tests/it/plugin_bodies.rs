//! What plugins see of response bodies, and how they end them.

use crate::{
    grpc::{self, Behavior, Http2Server},
    harness::{TestGateway, any_port, options},
    http2::{self, Http2Client},
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::RawClient,
};
use serde_json::json;
use std::sync::{Arc, Mutex};
use tokio::io::AsyncReadExt;
use troop_gateway::{GatewayOptions, ListenOptions};
use troop_plugin_api::{Action, Reply};

/// The pieces that a plugin saw, and whether each was the last one.
type Seen = Arc<Mutex<Vec<(usize, bool)>>>;

fn reading(seen: &Seen) -> PhasedPlugin {
    let seen = Arc::clone(seen);
    PhasedPlugin::default().read_body(move |chunk| {
        seen.lock().expect("a list").push((chunk.data.len(), chunk.last));
    })
}

async fn gateway_with(plugin: PhasedPlugin) -> (TestGateway, RawClient<tokio::net::TcpStream>) {
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let client = RawClient::connect(harness.address()).await;
    (harness, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_sees_the_end_of_an_empty_body() {
    let seen = Seen::default();
    let (harness, mut client) = gateway_with(reading(&seen)).await;
    client.send(b"GET /empty HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let response = client.read_response().await;
    assert_eq!(
        (response.header("content-length"), response.text()),
        (Some("0"), String::new())
    );
    assert_eq!(*seen.lock().expect("a list"), [(0, true)]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_a_plugin_ends_early_ends_once() {
    let seen = Seen::default();
    let plugin = reading(&seen).body_filter(|chunk| {
        chunk.data = "short".into();
        chunk.last = true;
    });
    let (harness, mut client) = gateway_with(plugin).await;
    for _ in 0..2 {
        client.send(b"GET /big HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.text(), "short");
        assert_eq!(std::mem::take(&mut *seen.lock().expect("a list")), [(5, true)]);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_ends_the_connection_if_a_plugin_leaves_a_large_request_body_unread() {
    let plugin = PhasedPlugin::default().access(|exchange| {
        exchange.request.body().replace("short".into());
        Action::Continue
    });
    let (harness, mut client) = gateway_with(plugin).await;
    client
        .send(b"POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n")
        .await;
    let response = client.read_response().await;
    assert_eq!(response.echoed("body ").as_deref(), Some("short"));
    assert_eq!(response.header("connection"), Some("close"));
    drop(client);
    harness.close().await;
}

/// Holds each chunk and sends all of them in place of the last one, as filters for nginx do.
fn holding() -> PhasedPlugin {
    let held = Mutex::new(Vec::new());
    PhasedPlugin::default().body_filter(move |chunk| {
        let mut held = held.lock().expect("a buffer");
        if chunk.last {
            chunk.data = std::mem::take(&mut *held).into();
        } else {
            held.extend(std::mem::take(&mut chunk.data));
        }
    })
}

/// A gateway for clients of both versions of HTTP.
async fn serving_http2(plugin: PhasedPlugin) -> (TestGateway, Http2Client) {
    let listener = ListenOptions {
        http2: true,
        ..ListenOptions::plain(any_port())
    };
    let options = GatewayOptions {
        listeners: vec![listener],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    harness.route_to("/", &Origin::start("a"), json!({})).await;
    let client = Http2Client::connect(harness.address()).await;
    (harness, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_gets_the_data_and_then_an_empty_last_chunk() {
    for buffers in [false, true] {
        let plugin = holding().access(move |exchange| {
            exchange.request.edits_mut().upstream_mut().buffer_response = buffers;
            match exchange.request.raw_path() {
                "/own" => Reply::json(200, &json!("own")).into(),
                _ => Action::Continue,
            }
        });
        let (harness, second) = serving_http2(plugin).await;
        let mut first = RawClient::connect(harness.address()).await;
        for (path, part) in [
            ("/length", "body \n"),
            ("/chunks", "body \n"),
            ("/trailers", "body \n"),
            ("/until-close", "body \n"),
            ("/own", "\"own\""),
            ("/garbage", "invalid response"),
            ("/big", &*"x".repeat(1 << 20)),
        ] {
            let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n");
            first.send(request.as_bytes()).await;
            for body in [first.read_response().await.text(), second.get(path).await.body] {
                assert!(body.contains(part), "{path}, {buffers}: {} bytes", body.len());
            }
        }
        assert_eq!(second.get("/empty").await.body, "");
        drop((first, second));
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_data_comes_before_the_trailers_of_an_http2_service() {
    let (harness, client) = serving_http2(holding()).await;
    grpc::route(&harness, &[&Http2Server::start(Behavior::Echo).await], 60_000).await;
    let response = client
        .fetch(grpc::request("/a.A/Do"), "hello")
        .await
        .expect("a response");
    assert_eq!(response.body, "hello");
    assert_eq!(response.trailers.expect("trailers")["grpc-status"], "0");
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_status_in_the_head_ends_the_stream_also_with_a_filter() {
    let plugin = holding().access(|_| Reply::error(401, "no").into());
    let (harness, client) = serving_http2(plugin).await;
    grpc::route(&harness, &[&Http2Server::start(Behavior::Echo).await], 60_000).await;
    let mut send = client.send.clone().ready().await.expect("a stream");
    let (response, _) = send.send_request(grpc::request("/a.A/Do"), true).expect("a call");
    let response = response.await.expect("a response");
    assert_eq!(response.headers()["grpc-status"], "16");
    // Otherwise an empty frame follows, and clients miss the trailers.
    assert!(response.body().is_end_stream());
    drop((response, send, client));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_filter_adds_a_body_to_a_response_that_can_have_none() {
    let plugin = PhasedPlugin::default().body_filter(|chunk| chunk.data = "added".into());
    let (harness, client) = serving_http2(plugin).await;
    let mut head = http2::get("/x");
    *head.method_mut() = http::Method::HEAD;
    for request in [head, http2::get("/204"), http2::get("/304")] {
        assert_eq!(client.fetch(request, "").await.expect("a response").body, "");
    }
    assert_eq!(client.get("/empty").await.body, "added");
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_body_without_a_length_ends_with_a_reset() {
    let (harness, mut client) = gateway_with(PhasedPlugin::default().body_filter(|_| ())).await;
    client.send(b"GET /half HTTP/1.0\r\nHost: a\r\n\r\n").await;
    let ended = client.stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(
        ended.map_err(|error| error.kind()),
        Err(std::io::ErrorKind::ConnectionReset)
    );
    harness.close().await;
}
