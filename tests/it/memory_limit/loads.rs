//! Clients and backends that make a node hold memory. The node may refuse them or close their connections at any time.

use bytes::Bytes;
use h2::client::SendRequest;
use serde_json::{Value, json};
use std::{future::pending, io, net::SocketAddr, time::Duration};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};
use troop_tests::{
    admin::Admin,
    wire::{Connection, Request},
};

/// How long a load goes on after its last client has connected.
const HOLD: Duration = Duration::from_secs(3);
/// How long a client tries to connect. A node that is short of memory leaves new connections in the kernel's backlog.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The connection preface of HTTP/2, and a SETTINGS frame without settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[derive(Clone, Copy, Debug)]
pub enum Load {
    Http1Uploads,
    Http2Uploads,
    Http2Downloads,
    Http1Heads,
    Http2Heads,
    TlsHandshakes,
    EventFollowers,
    AdminBodies,
    InvalidLists,
}

#[derive(Clone)]
pub struct Targets {
    pub proxy: SocketAddr,
    pub tls: SocketAddr,
    pub admin: SocketAddr,
    /// The declarative configuration that the node serves.
    pub config: Value,
}

impl Load {
    pub const ALL: [Load; 9] = [
        Load::Http1Uploads,
        Load::Http2Uploads,
        Load::Http2Downloads,
        Load::Http1Heads,
        Load::Http2Heads,
        Load::TlsHandshakes,
        Load::EventFollowers,
        Load::AdminBodies,
        Load::InvalidLists,
    ];

    pub fn of_proxy() -> Vec<Load> {
        Load::ALL.into_iter().filter(|load| !load.is_of_admin()).collect()
    }

    fn is_of_admin(self) -> bool {
        matches!(
            self,
            Load::EventFollowers | Load::AdminBodies | Load::InvalidLists
        )
    }

    pub fn limit_mib(self) -> u64 {
        if self.is_of_admin() { 256 } else { 128 }
    }

    /// Runs the load at `percent` of its full size.
    pub async fn run(self, percent: usize, targets: Targets) {
        let scaled = |full: usize| full * percent / 100;
        match self {
            Load::Http1Uploads => {
                let request = unfinished_post("/stalled", "text/plain", 4 << 20);
                send_and_hold(targets.proxy, scaled(500), request).await;
            }
            Load::Http2Uploads => open_streams(targets.proxy, scaled(10), "/stalled", 16 << 20).await,
            Load::Http2Downloads => open_streams(targets.proxy, scaled(10).div_ceil(2), "/endless", 0).await,
            Load::Http1Heads => {
                let head = format!(
                    "GET /ordinary HTTP/1.1\r\nHost: a\r\nCookie: {}",
                    "x".repeat(30_000)
                );
                send_and_hold(targets.proxy, scaled(5_000), head.into()).await;
            }
            Load::Http2Heads => send_and_hold(targets.proxy, scaled(2_000), unfinished_http2_head()).await,
            Load::TlsHandshakes => send_and_hold(targets.tls, scaled(3_000), unfinished_client_hello()).await,
            Load::AdminBodies => {
                let request = unfinished_post("/plugins", "application/json", 9_000_000);
                send_and_hold(targets.admin, scaled(40), request).await;
            }
            Load::EventFollowers => {
                let followers = scaled(20);
                spawn_blocking(move || follow_large_change(&targets, followers))
                    .await
                    .unwrap();
            }
            Load::InvalidLists => {
                let lengths = [scaled(2_000_000), scaled(400_000)];
                spawn_blocking(move || post_invalid_lists(&targets, lengths))
                    .await
                    .unwrap();
            }
        }
    }
}

/// Starts a backend that reads nothing and one that sends large responses over HTTP/2. Returns a configuration with a route
/// to each of them and to `ordinary`.
pub async fn start_backends(ordinary: SocketAddr) -> Value {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4_096).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let stalled = socket.listen(4_096).unwrap();
    let endless = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = |name: &str, url: String| {
        let route = json!({"name": name, "paths": [format!("/{name}")], "request_buffering": false});
        json!({"name": name, "url": url, "routes": [route]})
    };
    let mut http2 = service("endless", format!("http://{}", endless.local_addr().unwrap()));
    http2["http2"] = json!(true);
    let services = [
        service("ordinary", format!("http://{ordinary}")),
        service("stalled", format!("http://{}", stalled.local_addr().unwrap())),
        http2,
    ];
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok(connection) = stalled.accept().await {
            held.push(connection);
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = endless.accept().await {
            tokio::spawn(send_large_responses(stream));
        }
    });
    json!({"_format_version": "3.0", "services": services})
}

async fn send_large_responses(stream: TcpStream) -> Result<(), h2::Error> {
    let body = Bytes::from(vec![b'x'; 2 << 20]);
    let mut connection = h2::server::handshake(stream).await?;
    while let Some((_, mut respond)) = connection.accept().await.transpose()? {
        let head = respond.send_response(http::Response::new(()), false);
        _ = head.and_then(|mut sender| sender.send_data(body.clone(), true));
    }
    Ok(())
}

fn unfinished_post(path: &str, content_type: &str, bytes: usize) -> Bytes {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\r\n",
        bytes + 1
    );
    (head + &" ".repeat(bytes)).into()
}

/// Returns a HEADERS and a CONTINUATION frame with 30,000 bytes of fields, neither of which ends the head.
fn unfinished_http2_head() -> Bytes {
    // Each field is a literal with the name `x` and a value of 96 bytes.
    let fields = [&b"\0\x01x\x60"[..], &[b'x'; 96]].concat().repeat(150);
    let [high, low] = u16::try_from(fields.len()).unwrap().to_be_bytes();
    let frame = |kind: u8| [&[0, high, low, kind, 0, 0, 0, 0, 1][..], &fields].concat();
    [PREFACE, &frame(1), &frame(9)].concat().into()
}

/// Returns three TLS records with 48,000 bytes of a ClientHello that announces 65,000.
fn unfinished_client_hello() -> Bytes {
    let mut message = vec![0; 48_000];
    message[..6].copy_from_slice(&[1, 0, 0xfd, 0xe8, 3, 3]);
    let records = message
        .chunks(16_000)
        .flat_map(|part| [&[22, 3, 1, 0x3e, 0x80][..], part].concat());
    records.collect()
}

/// Opens connections that each send `bytes`, as far as the node takes them, and then stay open.
async fn send_and_hold(address: SocketAddr, connections: usize, bytes: Bytes) {
    let mut clients = JoinSet::new();
    for _ in 0..connections {
        let Ok(stream) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else {
            break;
        };
        let mut stream = stream.expect("a connection");
        let bytes = bytes.clone();
        clients.spawn(async move {
            stream.write_all(&bytes).await?;
            pending::<io::Result<()>>().await
        });
    }
    sleep(HOLD).await;
}

/// Opens HTTP/2 connections with 100 requests each, whose bodies do not end and whose responses are not read.
async fn open_streams(address: SocketAddr, connections: usize, path: &str, body_bytes: usize) {
    let body = Bytes::from(vec![b'x'; body_bytes]);
    let mut clients = JoinSet::new();
    for _ in 0..connections {
        let stream = TcpStream::connect(address).await.expect("a connection");
        let uri = format!("http://a.test{path}");
        let body = body.clone();
        clients.spawn(async move {
            let (sender, connection) = h2::client::handshake(stream).await?;
            tokio::select! {
                ended = connection => ended,
                ended = send_requests(sender, &uri, body) => ended,
            }
        });
    }
    sleep(2 * HOLD).await;
}

async fn send_requests(mut sender: SendRequest<Bytes>, uri: &str, body: Bytes) -> Result<(), h2::Error> {
    let mut streams = Vec::new();
    for _ in 0..100 {
        sender = sender.ready().await?;
        let request = http::Request::post(uri).body(()).unwrap();
        let (response, mut upload) = sender.send_request(request, false)?;
        upload.send_data(body.clone(), body.is_empty())?;
        streams.push((response, upload));
    }
    pending().await
}

/// Loads many consumers at once, while clients follow the events and read only their beginning.
fn follow_large_change(targets: &Targets, count: usize) {
    let mut followers = Vec::new();
    for _ in 0..count {
        let mut follower = Connection::open(targets.admin).unwrap();
        follower.send(&Request::get("/events")).unwrap();
        follower.receive_head().unwrap().expecting(200);
        followers.push(follower);
    }
    let mut config = targets.config.clone();
    config["consumers"] = (0..20_000)
        .map(|n| json!({"username": format!("consumer-{n}")}))
        .collect();
    Admin::at(targets.admin).post("/config", &config).expecting(201);
    for follower in &mut followers {
        while !String::from_utf8_lossy(&follower.next_chunk().unwrap().expect("an open stream"))
            .contains("consumer-")
        {}
    }
}

/// Posts plugins whose lists have only invalid entries, alone and in a document.
fn post_invalid_lists(targets: &Targets, lengths: [usize; 2]) {
    for length in lengths {
        let entries = vec![r#""x""#; length].join(",");
        let plugin = format!(r#"{{"name":"ip-restriction","config":{{"deny":[{entries}]}}}}"#);
        let document = format!(r#"{{"_format_version":"3.0","plugins":[{plugin}]}}"#);
        for (path, body) in [("/plugins", plugin), ("/config", document)] {
            let request = Request::new("POST", path)
                .header("Content-Type", "application/json")
                .body(body);
            let response = Admin::at(targets.admin).send(&request);
            let (status, bytes) = (response.status, response.body.len());
            assert!(
                matches!(status, 400 | 413) && bytes < 100_000,
                "{length} entries at {path} got {status} with {bytes} bytes"
            );
        }
    }
}
