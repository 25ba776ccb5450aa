//! Memory of WebSockets, event streams and HTTP/2 connections on which nothing happens.
//!
//! The rig is both client and backend. Each connection has carried a message, so its buffers were in use.

use crate::{
    connections,
    figure::Report,
    machine,
    node::{Node, Setup},
    origin,
    request_kind::RequestKind,
};
use anyhow::{Result, ensure};
use std::{any::Any, path::Path, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Builder,
    time::{sleep, timeout},
};

const CONNECTIONS: usize = 3_000;
/// These are opened first and not counted: they load the code, and fill gaps in the heap.
const WARM_CONNECTIONS: usize = 300;
/// The allocator returns what the start of the node has freed within ten seconds.
const SETTLE_TIME: Duration = Duration::from_secs(11);
/// Less than the node's timeouts, so all connections are still open at the end.
const TIMEOUT: Duration = Duration::from_secs(50);

/// What client and backend send in turns. Each message is read up to its last four bytes.
const WEBSOCKET: &[&[u8]] = &[
    b"GET /bench HTTP/1.1\r\nHost: bench\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"\x81\x85\0\0\0\0hello",
    b"\x81\x05hello",
];
const EVENT_STREAM: &[&[u8]] = &[
    b"GET /bench HTTP/1.1\r\nHost: bench\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n",
];

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    // A service may have only a share of the node's files.
    let count = connections::affordable(2 * CONNECTIONS)? / 2;
    for (what, ceiling, messages) in [
        ("WebSocket", "idle_websocket_kib", Some(WEBSOCKET)),
        ("event stream", "idle_event_stream_kib", Some(EVENT_STREAM)),
        ("HTTP/2 connection", "idle_http2_kib", None),
    ] {
        let dir = tempfile::tempdir()?;
        let node = Node::create(&Setup::plain(troop), dir.path())?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let kib = runtime.block_on(async { timeout(TIMEOUT, kib_each(&node, messages, count)).await })??;
        report.count(
            format!("RSS of an idle {what}"),
            kib,
            "KiB",
            ceiling,
            format!("{count} of them"),
        );
    }
    Ok(())
}

/// Without `messages`, of HTTP/2 connections after one request.
async fn kib_each(node: &Node, messages: Option<&[&[u8]]>, count: usize) -> Result<f64> {
    let backend = TcpListener::bind("127.0.0.1:0").await?;
    node.route_to(match messages {
        Some(_) => backend.local_addr()?,
        None => origin::start(machine::cores())?,
    })?;
    let (mut held, mut before) = (Vec::new(), 0.0);
    while held.len() < WARM_CONNECTIONS + count {
        if held.len() == WARM_CONNECTIONS {
            sleep(SETTLE_TIME).await;
            before = node.program.rss_mib()?;
        }
        held.push(match messages {
            Some(messages) => open_http1(node, &backend, messages).await?,
            None => open_http2(node).await?,
        });
    }
    Ok((node.program.rss_mib()? - before) * 1024.0 / count as f64)
}

async fn open_http1(node: &Node, backend: &TcpListener, messages: &[&[u8]]) -> Result<Box<dyn Any>> {
    let mut from = TcpStream::connect(node.proxy).await?;
    from.write_all(messages[0]).await?;
    let (mut to, _) = backend.accept().await?;
    receive(&mut to, messages[0]).await?;
    for message in &messages[1..] {
        std::mem::swap(&mut from, &mut to);
        from.write_all(message).await?;
        receive(&mut to, message).await?;
    }
    Ok(Box::new((from, to)))
}

async fn receive(stream: &mut TcpStream, message: &[u8]) -> Result<()> {
    let mut buffer = Vec::<u8>::with_capacity(1024);
    while !buffer.ends_with(&message[message.len() - 4..]) {
        ensure!(
            stream.read_buf(&mut buffer).await? > 0,
            "the proxy closed the connection"
        );
    }
    Ok(())
}

async fn open_http2(node: &Node) -> Result<Box<dyn Any>> {
    let stream = TcpStream::connect(node.http2).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    tokio::spawn(connection);
    let mut sender = sender.ready().await?;
    let (response, _) = sender.send_request(RequestKind::Http2.http2_request("http://bench")?, true)?;
    let mut response = response.await?;
    ensure!(
        response.status() == 200,
        "the proxy responded {}",
        response.status()
    );
    while response.body_mut().data().await.transpose()?.is_some() {}
    Ok(Box::new(sender))
}
