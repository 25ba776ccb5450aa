//! Malformed responses and `GOAWAY` from HTTP/2 upstreams.

use crate::{
    grpc::{self, field},
    harness::TestGateway,
    http2::{Http2Client, Http2Response},
    raw_client::until,
};
use http::{Method, Request};
use serde_json::json;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
/// `END_STREAM` and `END_HEADERS` of a HEADERS frame. The `ACK` flag of SETTINGS is 1.
const END_FLAGS: u8 = 5;
/// `:status: 200`, and a header `a` with a control byte in it, which RFC 9113 §8.2.1 forbids.
const MALFORMED: &[u8] = b"\x88\x00\x01a\x01\x01";
/// `:status: 200` and `grpc-status: 0`
const VALID: &[u8] = b"\x88\x00\x0bgrpc-status\x010";

/// An HTTP/2 server that writes frames itself, because libraries do not send malformed ones.
#[derive(Clone)]
struct RawHttp2Server {
    address: SocketAddr,
    /// Calls received.
    calls: Arc<AtomicUsize>,
    /// How many calls are answered: the last one with a valid response, the others with a malformed one.
    respond_until: watch::Sender<usize>,
}

impl RawHttp2Server {
    async fn start() -> RawHttp2Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = RawHttp2Server {
            address: listener.local_addr().expect("an address"),
            calls: Arc::default(),
            respond_until: watch::Sender::new(0),
        };
        let own = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(own.clone().serve(stream));
            }
        });
        server
    }

    async fn serve(self, stream: TcpStream) -> Option<()> {
        let (mut reader, mut writer) = stream.into_split();
        let mut preface = [0; 24];
        reader.read_exact(&mut preface).await.ok()?;
        writer.write_all(&frame(SETTINGS, 0, 0, &[])).await.ok()?;
        let (frames, mut ready) = tokio::sync::mpsc::unbounded_channel::<Vec<u8>>();
        tokio::spawn(async move {
            while let Some(frame) = ready.recv().await {
                writer.write_all(&frame).await.ok()?;
            }
            Some(())
        });
        loop {
            let mut head = [0; 9];
            reader.read_exact(&mut head).await.ok()?;
            let size = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            reader.read_exact(&mut vec![0; size as usize]).await.ok()?;
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            match head[3] {
                SETTINGS if head[4] == 0 => frames.send(frame(SETTINGS, 1, 0, &[])).ok()?,
                HEADERS => {
                    let (number, frames) = (self.calls.fetch_add(1, SeqCst) + 1, frames.clone());
                    let mut respond_until = self.respond_until.subscribe();
                    tokio::spawn(async move {
                        let until = *respond_until.wait_for(|until| *until >= number).await.ok()?;
                        let fields = if number == until { VALID } else { MALFORMED };
                        frames.send(frame(HEADERS, END_FLAGS, stream, fields)).ok()
                    });
                }
                _ => {}
            }
        }
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let size = u32::try_from(payload.len()).expect("a small frame").to_be_bytes();
    let mut frame = vec![size[1], size[2], size[3], kind, flags];
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

async fn harness(server: SocketAddr) -> TestGateway {
    let harness = grpc::harness().await;
    let service = json!({"host": "127.0.0.1", "port": server.port(), "protocol": "grpc", "retries": 1});
    let service = harness.insert("services", service).await;
    let grpc = json!({"protocols": ["grpc"], "strip_path": false});
    harness.route("/a.A", Some(service), grpc).await;
    harness
}

async fn call(address: SocketAddr) -> Http2Response {
    let request = Request::builder()
        .method(Method::POST)
        .uri("http://gw.test/a.A/Do")
        .header("content-type", "application/grpc");
    let client = Http2Client::connect(address).await;
    let response = client.fetch(request.body(()).expect("a request"), "").await;
    response.expect("a response")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_http2_response_fails_only_its_own_calls() {
    let server = RawHttp2Server::start().await;
    let harness = harness(server.address).await;
    let address = harness.address();
    // One call with a malformed response: the client gets a status that allows a retry.
    let first = tokio::spawn(call(address));
    until("the first call", async || server.calls.load(SeqCst) == 1).await;
    server.respond_until.send_replace(2);
    let first = first.await.expect("no panic");
    assert_eq!(field(&first.headers, "grpc-status"), Some("14"));
    // Two concurrent calls, one of them with a malformed response.
    server.calls.store(2, SeqCst);
    let both = [tokio::spawn(call(address)), tokio::spawn(call(address))];
    until("both calls", async || server.calls.load(SeqCst) == 4).await;
    server.respond_until.send_replace(4);
    let mut outcomes = Vec::new();
    for call in both {
        let response = call.await.expect("no panic");
        outcomes.push(field(&response.headers, "grpc-status").map(str::to_owned));
    }
    outcomes.sort();
    assert_eq!(outcomes, [Some("0".to_owned()), Some("14".to_owned())]);
    harness.close().await;
}

/// A server that refuses the call on its first connection with `GOAWAY` and 0 as the last stream.
async fn goaway_server() -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let is_first = counted.fetch_add(1, SeqCst) == 0;
            let mut preface = [0; 24];
            stream.read_exact(&mut preface).await.expect("a preface");
            stream
                .write_all(&frame(SETTINGS, 0, 0, &[]))
                .await
                .expect("a client");
            loop {
                let mut head = [0; 9];
                if stream.read_exact(&mut head).await.is_err() {
                    break;
                }
                let size = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                stream
                    .read_exact(&mut vec![0; size as usize])
                    .await
                    .expect("a frame");
                let number = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
                let response = match head[3] {
                    SETTINGS if head[4] == 0 => frame(SETTINGS, 1, 0, &[]),
                    HEADERS if is_first => frame(GOAWAY, 0, 0, &[0; 8]),
                    HEADERS => frame(HEADERS, END_FLAGS, number, VALID),
                    _ => continue,
                };
                stream.write_all(&response).await.expect("a client");
            }
        }
    });
    (address, connections)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_refused_by_goaway_is_retried() {
    let (address, connections) = goaway_server().await;
    let harness = harness(address).await;
    let response = call(harness.address()).await;
    assert_eq!(field(&response.headers, "grpc-status"), Some("0"));
    assert_eq!(connections.load(SeqCst), 2);
    harness.close().await;
}
