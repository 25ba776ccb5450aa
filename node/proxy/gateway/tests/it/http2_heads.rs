//! Heads over HTTP/2 that the codec refuses, and what clients are told of their limit.

use crate::{
    harness::{TestGateway, any_port, options},
    raw_client::{TIMEOUT, until},
};
use std::{path::Path, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use troop_gateway::{AccessLog, GatewayOptions, Limits, ListenOptions};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A SETTINGS frame without settings.
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

async fn gateway(log: &Path) -> TestGateway {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        access_log: AccessLog::File(log.to_owned()),
        access_log_format: "$status $request".parse().expect("a format"),
        limits: Limits {
            head_max_bytes: 5_000,
            head_timeout: Duration::from_secs(1),
            first_byte_timeout: 10 * TIMEOUT,
            ..Limits::default()
        },
        ..options()
    };
    TestGateway::build(options, Vec::new()).await
}

async fn connect(harness: &TestGateway) -> TcpStream {
    let mut stream = TcpStream::connect(harness.address()).await.expect("a connection");
    stream.write_all(PREFACE).await.expect("sent");
    stream.write_all(SETTINGS).await.expect("sent");
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_told_the_limit_for_heads_that_holds() {
    let folder = tempfile::tempdir().expect("a folder");
    let harness = gateway(&folder.path().join("access.log")).await;
    let mut stream = connect(&harness).await;
    let reading = async {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        assert_eq!(head[3], 4, "the first frame has the settings");
        let mut settings = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut settings).await?;
        std::io::Result::Ok(settings)
    };
    let read = tokio::time::timeout(TIMEOUT, reading)
        .await
        .expect("a frame in time");
    let settings = read.expect("a frame");
    // SETTINGS_MAX_HEADER_LIST_SIZE
    let limit = settings.chunks(6).find(|setting| setting.starts_with(&[0, 6]));
    assert_eq!(
        limit.map(|setting| &setting[2..]),
        Some(&5_000_u32.to_be_bytes()[..])
    );
    drop(stream);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_head_times_out_although_more_of_it_arrives() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let harness = gateway(&path).await;
    let incomplete_frame = &[0, 60, 0, 1, 5, 0, 0, 0, 1][..];
    let incomplete_continuation = &[0, 0, 1, 1, 1, 0, 0, 0, 1, 0x82, 0, 60, 0, 9, 4, 0, 0, 0, 1][..];
    for start in [incomplete_frame, incomplete_continuation] {
        let mut stream = connect(&harness).await;
        stream.write_all(start).await.expect("sent");
        let sending = async {
            while stream.write_all(&[0x84]).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, sending)
            .await
            .expect("an end in time");
    }
    let log = || std::fs::read_to_string(&path).unwrap_or_default();
    until("both lines", async || log() == "408 - - HTTP/2.0\n".repeat(2)).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_that_ends_the_connection_is_logged_and_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("access.log");
    let harness = gateway(&path).await;
    let mut stream = connect(&harness).await;
    // HEADERS of stream 1 with a reference to entry 0 of the header table, which starts at 1.
    let headers = [0, 0, 1, 1, 5, 0, 0, 0, 1, 0x80];
    stream.write_all(&headers).await.expect("sent");
    let log = || std::fs::read_to_string(&path).unwrap_or_default();
    until("a line", async || !log().is_empty()).await;
    assert_eq!(log(), "400 - - HTTP/2.0\n");
    assert_eq!(harness.gateway.status().counters().requests_total, 1);
    drop(stream);
    harness.close().await;
}
