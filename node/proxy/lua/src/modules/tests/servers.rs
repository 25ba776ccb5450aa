//! Servers for the tests of modules: HTTP with and without TLS, a small part of Redis, and echoes.

mod redis;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::{ServerConfig, crypto::aws_lc_rs};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
};
use tokio_rustls::TlsAcceptor;

/// Starts all servers on ports of their own and returns these by name.
pub(super) async fn start() -> HashMap<&'static str, u16> {
    // Before a script verifies a server.
    LazyLock::force(&TLS);
    let mut ports = HashMap::new();
    ports.insert(
        "http",
        listen(|stream, id| async move { serve_http(stream, id).await }).await,
    );
    let tls = |stream, id| async move {
        if let Ok(stream) = TlsAcceptor::from(Arc::clone(&TLS)).accept(stream).await {
            serve_http(stream, id).await;
        }
    };
    ports.insert("https", listen(tls).await);
    ports.insert("redis", listen(|stream, _| redis::serve(stream)).await);
    let echo = |mut stream: TcpStream, _| async move {
        let (mut reader, mut writer) = stream.split();
        _ = tokio::io::copy(&mut reader, &mut writer).await;
    };
    ports.insert("echo", listen(echo).await);
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    ports.insert("udp", socket.local_addr().expect("an address").port());
    tokio::spawn(async move {
        let mut datagram = [0; 2048];
        while let Ok((length, peer)) = socket.recv_from(&mut datagram).await {
            _ = socket.send_to(&datagram[..length], peer).await;
        }
    });
    // Bound for ever, so that no process ever listens here.
    let closed = TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    ports.insert("closed", closed.local_addr().expect("an address").port());
    std::mem::forget(closed);
    ports
}

/// Serves each connection with its serial number.
async fn listen<F, Served>(serve: F) -> u16
where
    F: Fn(TcpStream, usize) -> Served + Send + 'static,
    Served: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        let mut id = 0;
        while let Ok((stream, _)) = listener.accept().await {
            id += 1;
            tokio::spawn(serve(stream, id));
        }
    });
    port
}

/// A certificate for `localhost`. Its authority is trusted by scripts of this process.
static TLS: LazyLock<Arc<ServerConfig>> = LazyLock::new(|| {
    let authority_key = KeyPair::generate().expect("a key");
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = authority.self_signed(&authority_key).expect("a certificate");
    troop_client::trust_authorities(root.pem().as_bytes());
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    let issuer = Issuer::new(authority, authority_key);
    let certificate = params.signed_by(&key, &issuer).expect("a certificate");
    let chain: Vec<CertificateDer<'static>> = vec![certificate.der().clone()];
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(chain, key);
    Arc::new(config.expect("a configuration"))
});

struct Request {
    line: String,
    headers: Vec<String>,
    body: Vec<u8>,
}

async fn serve_http<S: AsyncRead + AsyncWrite + Unpin>(stream: S, connection: usize) {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read_request(&mut stream).await {
        let path = request.line.split(' ').nth(1).unwrap_or_default().to_owned();
        let response = respond(&request, &path, connection).await;
        if stream.write_all(&response).await.is_err() || stream.flush().await.is_err() || path == "/close" {
            _ = stream.shutdown().await;
            return;
        }
    }
}

async fn read_request<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut BufReader<S>) -> Option<Request> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await.ok()? == 0 {
            return None;
        }
        match line.trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let line = lines.remove(0);
    let header = |name: &str| {
        let found = lines
            .iter()
            .find(|line| line.to_ascii_lowercase().starts_with(name));
        found.map(|line| line[name.len()..].trim().to_owned())
    };
    if header("expect:").is_some() {
        stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.ok()?;
        stream.flush().await.ok()?;
    }
    let mut body = Vec::new();
    if header("transfer-encoding:").as_deref() == Some("chunked") {
        loop {
            let mut size = String::new();
            stream.read_line(&mut size).await.ok()?;
            let size = usize::from_str_radix(size.trim(), 16).ok()?;
            let mut chunk = vec![0; size + 2];
            stream.read_exact(&mut chunk).await.ok()?;
            body.extend_from_slice(&chunk[..size]);
            if size == 0 {
                break;
            }
        }
    } else if let Some(length) = header("content-length:") {
        body.resize(length.parse().ok()?, 0);
        stream.read_exact(&mut body).await.ok()?;
    }
    Some(Request {
        line,
        headers: lines,
        body,
    })
}

async fn respond(request: &Request, path: &str, connection: usize) -> Vec<u8> {
    match path.split('?').next().unwrap_or_default() {
        "/chunked" => {
            let body = "4;x=y\r\nWiki\r\n6\r\npedia \r\n0\r\nX-Sum: 10\r\n\r\n";
            format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{body}").into()
        }
        "/close" => "HTTP/1.1 200 OK\r\n\r\nuntil the end".into(),
        "/empty" => "HTTP/1.1 204 No Content\r\n\r\n".into(),
        "/repeated" => {
            let cookies = "Set-Cookie: a=1\r\nset-cookie: b=2";
            format!("HTTP/1.1 200 OK\r\n{cookies}\r\nContent-Length: 0\r\n\r\n").into()
        }
        "/redirect" => {
            let location = path.split_once('?').unwrap_or_default().1;
            format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n").into()
        }
        "/garbage" => "this is not HTTP\r\n\r\n".into(),
        "/slow" => {
            tokio::time::sleep(Duration::from_millis(500)).await;
            "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nslow".into()
        }
        _ => {
            let body = serde_json::json!({
                "line": request.line,
                "headers": request.headers,
                "body": String::from_utf8_lossy(&request.body),
                "connection": connection,
            })
            .to_string();
            let length = body.len();
            let type_ = "Content-Type: application/json";
            format!("HTTP/1.1 200 Fine\r\n{type_}\r\nContent-Length: {length}\r\n\r\n{body}").into()
        }
    }
}
