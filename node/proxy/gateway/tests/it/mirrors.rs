//! Copies of requests for other services.

use crate::{
    grpc::{Behavior, Http2Server},
    harness::TestGateway,
    origin::Origin,
    raw_client::{RawClient, fetch, get, until},
};
use serde_json::json;
use std::{
    io::Write as _,
    net::TcpListener,
    sync::{Arc, Mutex},
};
use troop_test_kit::{
    listener::Listener,
    received::{Received, Requests},
};

/// A service that keeps the requests that it got whole.
async fn recorder(harness: &TestGateway, name: &str) -> (Listener, Arc<Mutex<Vec<Received>>>) {
    let received = Arc::<Mutex<Vec<Received>>>::default();
    let own = Arc::clone(&received);
    let listener = Listener::start(move |mut stream, _| {
        let mut requests = Requests::new(stream);
        loop {
            let request = requests.read()?;
            own.lock().expect("no panic").push(request);
            stream.write_all(b"HTTP/1.1 500 No\r\nContent-Length: 2\r\n\r\nno")?;
        }
    });
    let service = json!({"name": name, "host": "127.0.0.1", "port": listener.address().port()});
    harness.insert("services", service).await;
    (listener, received)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mirror_gets_the_request_once_as_the_service_does() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let mirrors = [recorder(&harness, "one").await, recorder(&harness, "two").await];
    let http2 = Http2Server::start(Behavior::Echo).await;
    let service = json!({"name": "three", "host": "127.0.0.1", "port": http2.address.port(), "http2": true});
    harness.insert("services", service).await;
    let filters = json!({
        "mirrors": [{"service": "one"}, {"service": "missing"}, {"service": "two"}, {"service": "three"}],
        "request_headers": {"set": [{"name": "x-set", "value": "1"}]},
    });
    let service = harness.service(&origin, json!({})).await;
    let fields = json!({"filters": filters, "retry": {"statuses": [503]}});
    harness.route("/x", Some(service), fields).await;
    let large = "x".repeat(2 << 20);
    let cases = [
        ("/a?q=1", "\r\n".to_owned(), "", 200),
        ("/503", "Content-Length: 3\r\n\r\nabc".to_owned(), "abc", 503),
        (
            "/b",
            "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n".to_owned(),
            "abc",
            200,
        ),
        (
            "/c",
            format!("Content-Length: {}\r\n\r\n{large}", large.len()),
            large.as_str(),
            200,
        ),
    ];
    for (at, (target, rest, body, status)) in cases.into_iter().enumerate() {
        let response = fetch(
            harness.address(),
            &format!("POST /x{target} HTTP/1.1\r\nHost: a\r\n{rest}"),
        )
        .await;
        assert!(
            response.status == status && response.echoed("body ").as_deref() == Some(body),
            "{target}"
        );
        for (_, received) in &mirrors {
            until("the copy", async || received.lock().expect("no panic").len() > at).await;
            let received = received.lock().expect("no panic");
            let copy = &received[at];
            assert_eq!((copy.target.as_str(), copy.header("x-set")), (target, Some("1")));
            assert_eq!(copy.header("x-forwarded-for"), Some("127.0.0.1"));
            assert!(
                copy.body == body.as_bytes() && received.len() == at + 1,
                "{target}"
            );
        }
    }
    until("the copies over HTTP/2", async || http2.calls() == 4).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_gets_its_percentage() {
    let harness = TestGateway::plain().await;
    let origins = ["main", "none", "half", "all"].map(|name| (name, Origin::start(name)));
    for (name, origin) in &origins {
        harness.service(origin, json!({"name": name})).await;
    }
    let mirrors =
        json!([{"service": "none", "percent": 0}, {"service": "half", "percent": 50}, {"service": "all"}]);
    let backend = json!({"service": "main", "filters": {"mirrors": mirrors}});
    harness.route("/x", None, json!({"backends": [backend]})).await;
    for _ in 0..100 {
        assert_eq!(
            get(harness.address(), "/x", "")
                .await
                .echoed("origin ")
                .as_deref(),
            Some("main")
        );
    }
    until("the copies", async || {
        origins[3].1.hits() == 100 && origins[2].1.hits() > 15
    })
    .await;
    assert!(origins[1].1.hits() == 0 && origins[2].1.hits() < 85);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_reads_nothing_holds_up_no_request() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let deaf = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = deaf.local_addr().expect("an address").port();
    harness
        .insert(
            "services",
            json!({"name": "deaf", "host": "127.0.0.1", "port": port}),
        )
        .await;
    let service = harness.service(&origin, json!({})).await;
    let filters = json!({"mirrors": [{"service": "deaf"}]});
    harness
        .route("/x", Some(service), json!({"filters": filters}))
        .await;
    let mut client = RawClient::connect(harness.address()).await;
    for bytes in [32 << 20, 1] {
        let head = format!("POST /x/empty HTTP/1.1\r\nHost: a\r\nContent-Length: {bytes}\r\n\r\n");
        client.send(head.as_bytes()).await;
        client.send(&vec![b'x'; bytes]).await;
        assert_eq!(client.read_response().await.status, 200);
    }
    drop(client);
    assert_eq!(harness.drain_and_close().await, 0);
}
