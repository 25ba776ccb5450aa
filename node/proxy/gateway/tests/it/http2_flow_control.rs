//! HTTP/2 clients that read slowly or not at all, and the windows that uploads get.

use crate::{
    http2::{Http2Client, get, harness},
    raw_client::{TIMEOUT, until},
};
use bytes::Bytes;
use h2::{Reason, RecvStream, client::Builder};
use std::time::Duration;
use tokio::net::TcpSocket;
use troop_gateway::Limits;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_loses_only_that_stream() {
    let brief = Limits {
        send_timeout: Duration::from_millis(300),
        ..Limits::default()
    };
    let (harness, _origin) = harness(brief).await;
    let client = Http2Client::connect(harness.address()).await;
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, _upload) = send.send_request(get("/big"), true).expect("a request");
    let (_, mut stream) = response.await.expect("a response").into_parts();
    let broken = async {
        // The flow-control window is never extended.
        while let Some(piece) = stream.data().await {
            if piece.is_err() {
                return;
            }
        }
        panic!("the whole body came");
    };
    tokio::time::timeout(TIMEOUT, broken)
        .await
        .expect("a reset in time");
    assert_eq!(client.get("/x").await.status, 200);
    harness.close().await;
}

/// Limits under which only the minimum rate ends a connection.
fn rate_limits(rate_min_bytes: u64) -> Limits {
    Limits {
        rate_grace: Duration::from_secs(2),
        rate_min_bytes,
        send_timeout: Duration::from_secs(600),
        ..Limits::default()
    }
}

/// Reads the response head and returns the body.
async fn start_response(client: &Http2Client, path: &str) -> RecvStream {
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, _upload) = send.send_request(get(path), true).expect("a request");
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a head in time");
    response.expect("a response").into_body()
}

/// Extends the window by `bytes` every 20 ms until the stream fails.
async fn read_until_error(mut stream: RecvStream, bytes: usize) -> h2::Error {
    let ending = async {
        loop {
            match stream.data().await.expect("no end of the body") {
                Ok(_) => _ = stream.flow_control().release_capacity(bytes),
                Err(error) => return error,
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, ending)
        .await
        .expect("an end in time")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_a_tiny_window_loses_only_that_stream() {
    let slow = Limits {
        // The other streams read something within this time, also on a busy machine.
        rate_grace: Duration::from_secs(5),
        ..rate_limits(100_000)
    };
    let (harness, _origin) = harness(slow).await;
    let client = Http2Client::with_window(harness.address(), 1000).await;
    let stream = start_response(&client, "/big").await;
    let others = async {
        loop {
            assert_eq!(client.get("/x").await.status, 200);
            // A connection ends after `requests_per_connection_max` requests.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let error = tokio::select! {
        error = read_until_error(stream, 500) => error,
        () = others => unreachable!("the requests never end"),
    };
    assert_eq!(error.reason(), Some(Reason::CANCEL), "{error}");
    assert_eq!(client.get("/x").await.status, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_on_any_stream_is_disconnected() {
    let (harness, _origin) = harness(rate_limits(1 << 20)).await;
    // The rest of the second response fits into the codec's buffer and must still count as unread.
    for (path, window) in [("/big", 100), ("/some", 20 << 10)] {
        let client = Http2Client::with_window(harness.address(), window).await;
        let streams = [
            start_response(&client, path).await,
            start_response(&client, path).await,
        ];
        for stream in streams {
            let error = read_until_error(stream, 0).await;
            assert_eq!(error.reason(), Some(Reason::CANCEL), "{path}: {error}");
        }
        client.ended().await;
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_its_socket_is_disconnected_despite_a_large_window() {
    let (harness, origin) = harness(rate_limits(4 << 20)).await;
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(2048).expect("a small window");
    let stream = socket.connect(harness.address()).await.expect("a connection");
    let mut builder = Builder::new();
    builder
        .initial_window_size(16 << 20)
        .initial_connection_window_size(64 << 20);
    let (send, mut connection) = builder.handshake::<_, Bytes>(stream).await.expect("HTTP/2");
    let mut responses = Vec::new();
    for _ in 0..8 {
        let (response, _) = send.clone().send_request(get("/big"), true).expect("a request");
        responses.push(response);
    }
    let exchange = until("the requests at the origin", async || origin.hits() == 8);
    tokio::select! {
        () = exchange => {}
        ended = &mut connection => panic!("{ended:?}"),
    }
    // From here on the socket is not read.
    until("the connection is closed", async || {
        harness.gateway.status().counters().connections_active == 0
    })
    .await;
    assert!(connection.await.is_err(), "the connection is reset");
    drop((send, responses));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_get_their_whole_windows_as_far_as_there_is_memory() {
    const WINDOW_BYTES: usize = 256 << 10;
    // A tenth of 128 MiB has room for 51 windows, and the first window holds two.
    for (uploads, expected_windows) in [(1, 1), (20, 20), (100, 53)] {
        let limits = Limits {
            memory_max_bytes: 128 << 20,
            ..Limits::default()
        };
        let (harness, _origin) = harness(limits).await;
        let client = Http2Client::connect(harness.address()).await;
        let mut streams = Vec::new();
        for _ in 0..uploads {
            let mut send = client.send.clone().ready().await.expect("a free stream");
            let request = http::Request::post("http://gw.test/x")
                .body(())
                .expect("a request");
            let (response, mut upload) = send.send_request(request, false).expect("a stream");
            upload.reserve_capacity(WINDOW_BYTES);
            streams.push((response, upload));
        }
        let granted = || streams.iter().map(|(_, upload)| upload.capacity()).sum::<usize>();
        // The codec announces a larger window only once it has grown by half.
        let at_least = (expected_windows * WINDOW_BYTES * 2 / 3).max(WINDOW_BYTES);
        until("the windows", async || granted() >= at_least).await;
        assert_eq!(client.get("/x").await.status, 200);
        assert!(granted() <= expected_windows * WINDOW_BYTES, "{}", granted());
        drop((streams, client));
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_is_complete_with_any_window_size() {
    let (harness, _origin) = harness(Limits::default()).await;
    for window in [70, 4096, 65_535, 1 << 20] {
        let client = Http2Client::with_window(harness.address(), window).await;
        assert_eq!(client.get("/some").await.body.len(), 40 << 10, "{window}");
    }
    let client = Http2Client::with_window(harness.address(), 1 << 20).await;
    assert_eq!(client.get("/big").await.body.len(), 1 << 20);
    harness.close().await;
}
