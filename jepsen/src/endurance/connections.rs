//! The parts of the load that need connections of their own: TLS handshakes, aborted uploads and long streams.

use super::{
    client::{Client, TIMEOUT},
    servers::WEBSOCKET_KEY,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

/// An upload announces twice as many bytes as it sends.
const UPLOADED_BYTES: usize = 64 << 10;
/// A WebSocket is closed after this many attempts, so that streams also end during the run.
const ATTEMPTS_PER_WEBSOCKET: u64 = 4;

/// Sends a request over HTTP/2. The handshake succeeds only if the node presents the tenant's certificate.
pub async fn certificate(client: &mut Client) -> Result<()> {
    let tenant = client.shared.tenant();
    let mut config = client.shared.authority.client_config();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::try_from(tenant.host())?;
    let request = Request::get(format!("https://{}/{}", tenant.host(), client.shared.number()))
        .header("apikey", tenant.key())
        .body(Empty::<Bytes>::new())?;
    let stream = connect(client, client.host.proxy_tls).await?;
    let stream = timeout(
        TIMEOUT,
        TlsConnector::from(Arc::new(config)).connect(name, stream),
    )
    .await??;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    // The connection ends when the sender is dropped.
    tokio::spawn(connection);
    let response = timeout(TIMEOUT, sender.send_request(request)).await??;
    ensure!(
        response.status() == 200,
        "expected 200, got {}",
        response.status()
    );
    timeout(TIMEOUT, response.into_body().collect()).await??;
    Ok(())
}

/// Aborts one upload that the node buffers for a script, and one that it passes on to the backend.
pub async fn aborted_uploads(client: &mut Client) -> Result<()> {
    let number = client.shared.number();
    let headers = format!(
        "content-length: {}\r\nexpect: 100-continue\r\n",
        2 * UPLOADED_BYTES
    );
    let mut buffered = open(client, &format!("POST /buffered/{number}"), &headers).await?;
    expect_status(&mut buffered, 100).await?;
    buffered.write_all(&vec![b'x'; UPLOADED_BYTES]).await?;

    let path = format!("/upload/{number}");
    let headers = format!("content-length: {}\r\n", 2 * UPLOADED_BYTES);
    let mut streamed = open(client, &format!("POST {path}"), &headers).await?;
    streamed.write_all(&vec![b'x'; UPLOADED_BYTES]).await?;
    let mut uploads = client.shared.servers.open_uploads.subscribe();
    let has_begun = timeout(TIMEOUT, uploads.wait_for(|open| open.contains(&path)))
        .await
        .is_ok();
    ensure!(has_begun, "the upload has not reached the backend");
    drop((buffered, streamed));
    let has_ended = timeout(TIMEOUT, uploads.wait_for(|open| !open.contains(&path)))
        .await
        .is_ok();
    ensure!(
        has_ended,
        "the node has not ended an aborted upload at the backend"
    );
    Ok(())
}

/// The stream stays open for the whole run.
pub async fn event_stream(client: &mut Client) -> Result<()> {
    follow_stream(client, "events", "", 200).await
}

pub async fn websocket(client: &mut Client) -> Result<()> {
    if client.attempts.is_multiple_of(ATTEMPTS_PER_WEBSOCKET) {
        client.stream = None;
    }
    let headers = format!(
        "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: {WEBSOCKET_KEY}\r\n"
    );
    follow_stream(client, "websocket", &headers, 101).await
}

/// Reads the client's stream until the configuration has changed twice, and opens the stream first if there is none.
async fn follow_stream(client: &mut Client, route: &str, headers: &str, status: u16) -> Result<()> {
    let mut stream = match client.stream.take() {
        Some(stream) => stream,
        None => {
            let request = format!("GET /{route}/{}", client.shared.number());
            let mut stream = open(client, &request, headers).await?;
            expect_status(&mut stream, status).await?;
            stream
        }
    };
    let (newest, mut buffer) = (&client.shared.newest_tenant, [0; 4_096]);
    let last = newest.load(Relaxed) + 2;
    let reading = async {
        while newest.load(Relaxed) < last {
            ensure!(
                stream.read(&mut buffer).await? > 0,
                "the node has ended the stream"
            );
        }
        Ok::<_, anyhow::Error>(())
    };
    timeout(TIMEOUT, reading)
        .await
        .context("the stream or the changes have stalled")??;
    client.stream = Some(stream);
    Ok(())
}

/// Connects from a new address of the loopback network.
async fn connect(client: &Client, address: SocketAddr) -> Result<TcpStream> {
    let own = Ipv4Addr::from_bits((127 << 24) + (1 << 16) + (client.shared.number() % (253 << 16)) as u32);
    let socket = TcpSocket::new_v4()?;
    socket.bind((own, 0).into())?;
    Ok(timeout(TIMEOUT, socket.connect(address)).await??)
}

/// Sends the head of a request. `request` has the method and the path.
async fn open(client: &Client, request: &str, headers: &str) -> Result<TcpStream> {
    let mut stream = connect(client, client.host.proxy).await?;
    let head = format!("{request} HTTP/1.1\r\nhost: endurance.test\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await?;
    Ok(stream)
}

async fn expect_status(stream: &mut TcpStream, status: u16) -> Result<()> {
    let mut line = [0; "HTTP/1.1 200".len()];
    timeout(TIMEOUT, stream.read_exact(&mut line)).await??;
    let line = String::from_utf8_lossy(&line);
    ensure!(
        line.ends_with(&status.to_string()),
        "expected {status}, got {line}"
    );
    Ok(())
}
