//! Backends that move to another address, or whose open connections go silent.

use crate::{
    harness::{TestGateway, any_port, options},
    raw_client::{RawClient, TIMEOUT, fetch},
};
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::Full;
use hyper::{
    Request, Response,
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::{convert::Infallible, future::pending, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::{Barrier, Notify},
    time::{sleep, timeout},
};
use troop_test_kit::name_server::{NameServer, Reply};

/// Starts a server that waits for as many milliseconds as the query says, and responds with the number of the connection.
/// The signal makes the connections that are open at that moment go silent.
async fn backend(is_http2: bool) -> (u16, Arc<Notify>) {
    let (listener, signal) = (
        TcpListener::bind(any_port()).await.expect("a port"),
        Arc::new(Notify::new()),
    );
    let handles = (
        listener.local_addr().expect("an address").port(),
        Arc::clone(&signal),
    );
    tokio::spawn(async move {
        for number in 1..=u32::MAX {
            let (stream, signal) = (
                TokioIo::new(listener.accept().await.expect("a connection").0),
                Arc::clone(&signal),
            );
            let service = service_fn(move |request: Request<Incoming>| async move {
                let wait_ms = request.uri().query().and_then(|query| query.parse().ok());
                sleep(Duration::from_millis(wait_ms.unwrap_or(0))).await;
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(number.to_string()))))
            });
            tokio::spawn(async move {
                let mut serving = pin!(async {
                    match is_http2 {
                        true => {
                            http2::Builder::new(TokioExecutor::new())
                                .serve_connection(stream, service)
                                .await
                        }
                        false => http1::Builder::new().serve_connection(stream, service).await,
                    }
                });
                tokio::select! {
                    biased;
                    () = signal.notified() => pending().await,
                    _ = &mut serving => {}
                }
            });
        }
    });
    handles
}

async fn gateway_to(port: u16, is_http2: bool) -> TestGateway {
    let harness = TestGateway::plain().await;
    let service = json!({"host": "127.0.0.1", "port": port, "http2": is_http2, "read_timeout": 600_000});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    harness
}

/// Returns the number of the backend's connection, or `None` if the request fails.
async fn call(gateway: SocketAddr, wait_ms: u64) -> Option<String> {
    let response = fetch(gateway, &format!("GET /x?{wait_ms} HTTP/1.1\r\nHost: a\r\n\r\n")).await;
    (response.status == 200).then(|| response.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_replaced_although_every_client_gives_up_first() {
    for is_http2 in [false, true] {
        let (port, silence) = backend(is_http2).await;
        let harness = gateway_to(port, is_http2).await;
        call(harness.address(), 0).await.unwrap();
        join_all((0..30).map(|_| call(harness.address(), 1_000))).await;
        silence.notify_waiters();
        let mut failed = 0;
        while timeout(Duration::from_secs(1), call(harness.address(), 0))
            .await
            .ok()
            .flatten()
            .is_none()
        {
            failed += 1;
            assert!(failed <= 10, "HTTP/2: {is_http2}");
        }
        assert!(failed > 0);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_that_a_firewall_has_forgotten_fail_one_request_for_each_worker() {
    const CONNECTIONS: usize = 20;
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let harness = gateway_to(listener.local_addr().unwrap().port(), false).await;
    // The backend holds its responses until all requests have arrived, which fills the pool with 20 connections. Each of
    // them serves two requests, and is closed without a response at the third.
    let together = Arc::new(Barrier::new(CONNECTIONS));
    tokio::spawn(async move {
        for number in 0..=usize::MAX {
            let (mut stream, together) = (listener.accept().await.unwrap().0, Arc::clone(&together));
            tokio::spawn(async move {
                let mut answered = 0;
                while stream.read(&mut [0; 4096]).await.is_ok_and(|bytes| bytes > 0) {
                    match number < CONNECTIONS {
                        true if answered == 2 => return,
                        true => _ = together.wait().await,
                        false => {}
                    }
                    let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
                    stream.write_all(response).await.unwrap();
                    answered += 1;
                }
            });
        }
    });
    // A client's connection stays with one worker, and so with one pool.
    let mut clients = join_all((0..CONNECTIONS).map(|_| RawClient::connect(harness.address()))).await;
    let send = async |client: &mut RawClient<_>, method: &str| {
        client
            .send(format!("{method} / HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())
            .await;
        client.read_response().await.status
    };
    for _ in 0..2 {
        let statuses = join_all(clients.iter_mut().map(|client| send(client, "GET"))).await;
        assert_eq!(statuses, [200; CONNECTIONS]);
    }
    let mut statuses = Vec::new();
    for _ in 0..3 {
        statuses.push(send(&mut clients[0], "POST").await);
    }
    assert_eq!(statuses, [502, 200, 200]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_backend_keeps_its_http2_connection() {
    let harness = gateway_to(backend(true).await.0, true).await;
    let gateway = harness.address();
    call(gateway, 0).await.unwrap();
    let later = async {
        sleep(Duration::from_secs(4)).await;
        call(gateway, 0).await
    };
    let (slow, later) = tokio::join!(call(gateway, 5_000), later);
    assert_eq!([slow.unwrap(), later.unwrap()], ["1", "1"]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_looked_up_again_before_its_ttl_when_its_address_refuses() {
    for is_target in [false, true] {
        let names = NameServer::start(&[("app.test", Reply::Address([127, 0, 0, 2], 600))]).await;
        let (port, mut options) = (backend(false).await.0, options());
        options.dns.name_servers = vec![names.address];
        let harness = TestGateway::build(options, Vec::new()).await;
        if is_target {
            harness.upstream(&[format!("app.test:{port}")], json!({})).await;
        } else {
            let service = harness
                .insert("services", json!({"host": "app.test", "port": port}))
                .await;
            harness.route("/", Some(service), json!({})).await;
        }
        assert_eq!(call(harness.address(), 0).await, None);
        names.set_reply("app.test", Reply::Address([127, 0, 0, 1], 600));
        let recovery = async {
            while call(harness.address(), 0).await.is_none() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(TIMEOUT, recovery)
            .await
            .expect("the new address is reached");
        harness.close().await;
    }
}
