//! The clients of greedy faults. Their number is fixed, and each pauses before its next request, so a node that
//! refuses them quickly gets at most about 200 a second. They wait for a response until the fault ends.

use super::{
    backend::{LARGE_BODY, last_byte_delay},
    load::{BODY_BYTES, Evidence, Load},
};
use anyhow::Result;
use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};

const PAUSE: Duration = Duration::from_secs(5);
/// For scripts, which have few clients.
const SHORT_PAUSE: Duration = Duration::from_millis(200);
/// Some clients of a stuck backend give up after this time. Otherwise their requests could be harmless long polls.
const PATIENCE: Duration = Duration::from_secs(3);
/// Between the starts of two clients, so that the backlog of the listener does not overflow.
const START_INTERVAL_MS: u64 = 2;
const STREAMS_PER_CONNECTION: usize = 100;
/// With 50, the pattern already takes a debug build more than a second.
const PATH_SEGMENTS: usize = 200;

pub(super) fn start(load: Load, proxy: SocketAddr, evidence: &Arc<Evidence>, tasks: &mut JoinSet<()>) {
    let (step, pause) = match load {
        Load::ManyStreams => (STREAMS_PER_CONNECTION, PAUSE),
        Load::LogLines | Load::SlowPattern | Load::EndlessLoop => (1, SHORT_PAUSE),
        _ => (1, PAUSE),
    };
    for client in (0..load.concurrency()).step_by(step) {
        let evidence = Arc::clone(evidence);
        tasks.spawn(async move {
            sleep(Duration::from_millis(client * START_INTERVAL_MS)).await;
            loop {
                // The node may end these connections in any way.
                let _ = match load {
                    Load::ManyStreams => send_streams(proxy, &evidence).await,
                    Load::StuckRequests if client.is_multiple_of(5) => {
                        _ = timeout(PATIENCE, send(load, client, proxy, &evidence)).await;
                        continue;
                    }
                    _ => send(load, client, proxy, &evidence).await,
                };
                sleep(pause).await;
            }
        });
    }
}

/// Returns when the node closes the connection.
async fn send(load: Load, client: u64, proxy: SocketAddr, evidence: &Evidence) -> Result<()> {
    let (mut reader, mut writer) = TcpStream::connect(proxy).await?.into_split();
    evidence.begun.fetch_add(1, Ordering::Relaxed);
    let head = |method: &str, path: &str, headers: &str| {
        format!("{method} /greedy{path} HTTP/1.1\r\nhost: {proxy}\r\n{headers}\r\n")
    };
    let close = "connection: close\r\n";
    let uploads = matches!(load, Load::LuaBodies | Load::TransformedBodies);
    let head = match load {
        Load::StuckRequests | Load::ManyRequests | Load::ManyStreams => head("GET", "/stuck", close),
        Load::IdleConnections if client.is_multiple_of(2) => String::new(),
        Load::IdleConnections => head("GET", "/", ""),
        Load::LuaBodies | Load::TransformedBodies => {
            let headers =
                format!("{close}content-type: application/json\r\ncontent-length: {BODY_BYTES}\r\n");
            head("POST", "/", &headers)
        }
        Load::CachedBodies => head("GET", &format!("/large?key={}", rand::random::<u64>()), close),
        Load::SlowPattern => head("GET", &"/a".repeat(PATH_SEGMENTS), close),
        Load::LogLines | Load::EndlessLoop => head("GET", "/", close),
    };
    writer.write_all(head.as_bytes()).await?;
    if uploads {
        writer.write_all(&LARGE_BODY[..BODY_BYTES - 1]).await?;
        evidence.uploaded.fetch_add(1, Ordering::Relaxed);
        sleep(last_byte_delay(client)).await;
        writer.write_all(&LARGE_BODY[BODY_BYTES - 1..]).await?;
    }
    let mut status = [0_u8; 10];
    reader.read_exact(&mut status).await?;
    if status != *b"HTTP/1.1 5" {
        evidence.served.fetch_add(1, Ordering::Relaxed);
    }
    io::copy(&mut reader, &mut io::sink()).await?;
    Ok(())
}

async fn send_streams(proxy: SocketAddr, evidence: &Arc<Evidence>) -> Result<()> {
    let stream = TokioIo::new(TcpStream::connect(proxy).await?);
    let (sender, connection) = http2::handshake::<_, _, Empty<Bytes>>(TokioExecutor::new(), stream).await?;
    let mut streams = JoinSet::new();
    for _ in 0..STREAMS_PER_CONNECTION {
        streams.spawn(repeat_stream(sender.clone(), proxy, Arc::clone(evidence)));
    }
    connection.await?;
    Ok(())
}

async fn repeat_stream(
    mut sender: SendRequest<Empty<Bytes>>,
    proxy: SocketAddr,
    evidence: Arc<Evidence>,
) -> Result<()> {
    loop {
        let request = Request::get(format!("http://{proxy}/greedy/stuck")).body(Empty::new())?;
        evidence.begun.fetch_add(1, Ordering::Relaxed);
        let _ = sender.send_request(request).await;
        sleep(PAUSE).await;
    }
}
