//! A connection is closed only when its client has received everything, and clients that never close cannot fill a worker.

use crate::{
    http2::{self, Http2Client},
    raw_client::{self, TIMEOUT},
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, duplex, split},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};
use troop_gateway::Limits;

#[tokio::test(flavor = "multi_thread")]
async fn a_ping_that_waits_behind_a_slow_download_ends_nothing() {
    let limits = Limits {
        http2_ping_interval: Duration::from_millis(200),
        http2_ping_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let (harness, _origin) = http2::harness(limits).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let (mut from_gateway, mut to_gateway) = socket.connect(harness.address()).await.unwrap().into_split();
    let (near, far) = duplex(4_096);
    let (mut from_client, mut to_client) = split(far);
    tokio::spawn(async move { copy(&mut from_client, &mut to_gateway).await });
    tokio::spawn(async move {
        // The line carries at most 400 KB/s.
        let mut piece = [0; 4_096];
        while let Ok(count @ 1..) = from_gateway.read(&mut piece).await {
            to_client.write_all(&piece[..count]).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        to_client.shutdown().await
    });
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(8 << 20)
        .initial_connection_window_size(8 << 20);
    let (mut send, connection) = builder.handshake::<_, bytes::Bytes>(near).await.unwrap();
    tokio::spawn(connection);
    for (path, expected) in [("/big", 1 << 20), ("/some", 40 << 10)] {
        let (response, _) = send.send_request(http2::get(path), true).unwrap();
        let (mut body, mut bytes) = (response.await.unwrap().into_body(), 0);
        while let Some(data) = body.data().await {
            bytes += data.unwrap().len();
        }
        assert_eq!(bytes, expected);
    }
    drop(send);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_waits_for_window_that_comes_long_after_the_goaway() {
    let limits = Limits {
        requests_per_connection_max: 1,
        ..Limits::default()
    };
    let (harness, _origin) = http2::harness(limits).await;
    let mut client = Http2Client::with_window(harness.address(), (40 << 10) - 100).await;
    let (response, _) = client.send.send_request(http2::get("/some"), true).unwrap();
    let (mut body, mut bytes) = (response.await.unwrap().into_body(), 0);
    // This is longer than a connection without streams waits after its GOAWAY.
    sleep(Duration::from_secs(5)).await;
    while let Some(data) = body.data().await {
        let count = data.unwrap().len();
        bytes += count;
        body.flow_control().release_capacity(count).unwrap();
    }
    assert_eq!(bytes, 40 << 10);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lingering_connections_give_way_to_new_clients() {
    const CONNECTIONS_MAX: u64 = 8;
    let limits = Limits {
        connections_per_worker_max: CONNECTIONS_MAX,
        requests_per_connection_max: 1,
        ..Limits::default()
    };
    let (harness, _origin) = http2::harness(limits).await;
    // The client allows large windows, asks for a megabyte, and never closes. Each connection could linger for a minute.
    let request: [&[u8]; 4] = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\0\0\x06\x04\0\0\0\0\0\0\x04\x01\0\0\0",
        b"\0\0\x04\x08\0\0\0\0\0\x01\0\0\0",
        b"\0\0\x0b\x01\x05\0\0\0\x01\x82\x86\x04\x04/big\x01\x01a",
    ];
    let mut lingering = Vec::new();
    let filling = async {
        for _ in 0..3 * CONNECTIONS_MAX {
            let mut stream = TcpStream::connect(harness.address()).await.unwrap();
            stream.write_all(&request.concat()).await.unwrap();
            stream.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
            lingering.push(stream);
        }
    };
    timeout(TIMEOUT, filling).await.expect("room for each client");
    assert_eq!(raw_client::get(harness.address(), "/", "").await.status, 200);
    drop(lingering);
    harness.close().await;
}
