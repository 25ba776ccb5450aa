//! What keeps repetitions, retries and requests away from backends that cannot take them.

use crate::{
    harness::TestGateway,
    raw_client::{fetch, get},
};
use futures_util::future::join_all;
use serde_json::json;
use std::{
    io::Write as _,
    sync::{
        Arc, Barrier,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use troop_test_kit::{listener::Listener, received::Requests};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_repeated_once_however_many_connections_are_idle() {
    const IDLE: usize = 10;
    let (all_open, deletes) = (Barrier::new(IDLE), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&deletes);
    let backend = Listener::start(move |mut stream, _| {
        let mut requests = Requests::new(stream);
        while requests.read()?.method == "GET" {
            all_open.wait();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
        }
        counted.fetch_add(1, SeqCst);
        Ok(())
    });
    let harness = TestGateway::plain().await;
    let service = json!({"host": "127.0.0.1", "port": backend.address().port(), "retries": 0});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    join_all((0..IDLE).map(|_| get(harness.address(), "/", ""))).await;
    let response = fetch(harness.address(), "DELETE / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!((response.status, deletes.load(SeqCst)), (502, 2));
    assert_eq!(backend.connections(), IDLE + 1);
    harness.close().await;
}
