//! gRPC through the gateway: forwarding, retries, cancellation and timeouts.

use crate::{
    harness::{TestGateway, any_port, options},
    http2::{Http2Client, Http2Response},
    raw_client::{RawClient, TIMEOUT, until},
};
use bytes::Bytes;
use h2::{Reason, RecvStream, server::SendResponse};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use serde_json::json;
use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::net::{TcpListener, TcpStream};
use troop_gateway::{ErrorPages, GatewayOptions, ListenOptions};

/// How the server handles calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    /// Returns the body, and the request trailers as `seen-…` trailers.
    Echo,
    /// Resets each stream with `REFUSED_STREAM`.
    RefuseAll,
    /// Serves one call per connection, then sends `GOAWAY`.
    OnePerConnection,
    /// Sends no response.
    Silent,
    /// Refuses the second call after it has read two megabytes of it.
    RefuseLate,
    /// Responds to the second call before its end, and wants to read the rest once there is a third one.
    RespondEarly,
}

/// The bytes that a client may send to [`Behavior::RespondEarly`] without its consent.
const WINDOW_BYTES: u32 = 5;

/// An HTTP/2 server.
#[derive(Clone)]
pub struct Http2Server {
    pub address: SocketAddr,
    calls: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
    closed: Arc<AtomicUsize>,
    cancelled: Arc<AtomicUsize>,
    /// What belonged to a call after its response.
    late_bytes: Arc<AtomicUsize>,
}

impl Http2Server {
    pub async fn start(behavior: Behavior) -> Http2Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = Http2Server {
            address: listener.local_addr().expect("an address"),
            calls: Arc::default(),
            connections: Arc::default(),
            closed: Arc::default(),
            cancelled: Arc::default(),
            late_bytes: Arc::default(),
        };
        let own = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                own.connections.fetch_add(1, SeqCst);
                tokio::spawn(own.clone().serve(stream, behavior));
            }
        });
        server
    }

    pub fn calls(&self) -> usize {
        self.calls.load(SeqCst)
    }

    pub fn open_connections(&self) -> usize {
        let closed = self.closed.load(SeqCst);
        self.connections.load(SeqCst) - closed
    }

    async fn serve(self, stream: TcpStream, behavior: Behavior) {
        let mut builder = h2::server::Builder::new();
        if behavior == Behavior::RespondEarly {
            builder.initial_window_size(WINDOW_BYTES);
        }
        let Ok(mut connection) = builder.handshake::<_, Bytes>(stream).await else {
            return;
        };
        while let Some(Ok((request, respond))) = connection.accept().await {
            self.calls.fetch_add(1, SeqCst);
            if behavior == Behavior::OnePerConnection {
                connection.graceful_shutdown();
            }
            tokio::spawn(self.clone().respond_to(request, respond, behavior));
        }
        self.closed.fetch_add(1, SeqCst);
    }

    async fn respond_to(
        self,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
        behavior: Behavior,
    ) -> Result<(), h2::Error> {
        match behavior {
            Behavior::RefuseAll => respond.send_reset(Reason::REFUSED_STREAM),
            Behavior::RefuseLate if self.calls.load(SeqCst) == 2 => {
                read(request.into_body(), 2 << 20).await?;
                respond.send_reset(Reason::REFUSED_STREAM);
            }
            Behavior::RespondEarly if self.calls.load(SeqCst) == 2 => {
                let mut body = request.into_body();
                // By then the gateway has read the whole body, and may not send its second half yet.
                tokio::time::sleep(Duration::from_millis(200)).await;
                respond.send_response(Response::new(()), true)?;
                while self.calls.load(SeqCst) < 3 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                while let Some(Ok(piece)) = body.data().await {
                    self.late_bytes.fetch_add(piece.len(), SeqCst);
                    // Fails if the stream was reset meanwhile.
                    _ = body.flow_control().release_capacity(piece.len());
                }
                self.cancelled.fetch_add(1, SeqCst);
            }
            Behavior::Echo | Behavior::OnePerConnection | Behavior::RefuseLate | Behavior::RespondEarly => {
                echo(request, respond).await?
            }
            Behavior::Silent => {
                poll_fn(|cx| respond.poll_reset(cx)).await?;
                self.cancelled.fetch_add(1, SeqCst);
            }
        }
        Ok(())
    }
}

/// Reads so many bytes, or more.
async fn read(mut body: RecvStream, bytes: usize) -> Result<(), h2::Error> {
    let mut received = 0;
    while received < bytes
        && let Some(piece) = body.data().await
    {
        let count = piece?.len();
        body.flow_control().release_capacity(count)?;
        received += count;
    }
    Ok(())
}

async fn echo(request: Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let (parts, mut body) = request.into_parts();
    let mut head = Response::new(());
    head.headers_mut()
        .insert("content-type", HeaderValue::from_static("application/grpc"));
    for name in ["te", "via", "x-forwarded-for", "grpc-timeout", "content-length"] {
        if let Some(value) = parts.headers.get(name) {
            let seen = http::HeaderName::try_from(format!("seen-{name}")).expect("a name");
            head.headers_mut().insert(seen, value.clone());
        }
    }
    let target = troop_stdx::header_value(parts.uri.to_string()).expect("a value");
    head.headers_mut().insert("seen-target", target);
    let mut send = respond.send_response(head, false)?;
    while let Some(piece) = body.data().await {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len())?;
        send.send_data(piece, false)?;
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    for (name, value) in body.trailers().await?.iter().flatten() {
        let seen = http::HeaderName::try_from(format!("seen-{name}")).expect("a name");
        trailers.append(seen, value.clone());
    }
    send.send_trailers(trailers)
}

pub async fn harness() -> TestGateway {
    harness_with(ErrorPages::default()).await
}

async fn harness_with(error_pages: ErrorPages) -> TestGateway {
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        error_pages,
        ..options()
    };
    TestGateway::build(options, Vec::new()).await
}

/// A route for gRPC calls to these servers.
pub async fn route(harness: &TestGateway, servers: &[&Http2Server], read_timeout: u64) {
    let upstream = harness.insert("upstreams", json!({"name": "u"})).await;
    for server in servers {
        let target = json!({"upstream": {"id": upstream}, "target": server.address.to_string()});
        harness.insert("targets", target).await;
    }
    let service = json!({"host": "u", "protocol": "grpc", "port": 80, "read_timeout": read_timeout});
    let service = harness.insert("services", service).await;
    let grpc = json!({"protocols": ["grpc"], "strip_path": false});
    harness.route("/a.A", Some(service), grpc).await;
}

pub fn request(path: &str) -> Request<()> {
    Request::builder()
        .method(Method::POST)
        .uri(format!("http://gw.test{path}"))
        .header("content-type", "application/grpc+proto")
        .header("te", "trailers")
        .header("grpc-timeout", "5S")
        .body(())
        .expect("a request")
}

pub async fn call(harness: &TestGateway) -> Http2Response {
    let client = Http2Client::connect(harness.address()).await;
    client
        .fetch(request("/a.A/Do"), "hello")
        .await
        .expect("a response")
}

pub fn field<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_call_and_its_status_are_forwarded() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::Echo).await);
    route(&harness, &[&server], 60_000).await;
    let response = call(&harness).await;
    assert_eq!((response.status, response.body.as_str()), (200, "hello"));
    let trailers = response.trailers.expect("trailers");
    assert_eq!(field(&trailers, "grpc-status"), Some("0"));
    let target = format!("http://{}/a.A/Do", server.address);
    for (name, value) in [
        ("seen-target", target.as_str()),
        ("seen-te", "trailers"),
        ("seen-via", "2 kong/3.9.1"),
        ("seen-x-forwarded-for", "127.0.0.1"),
        ("seen-grpc-timeout", "5S"),
        ("via", "2 kong/3.9.1"),
    ] {
        assert_eq!(field(&response.headers, name), Some(value), "{name}");
    }
    call(&harness).await;
    assert_eq!(server.connections.load(SeqCst), 1, "calls share a connection");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_stream_is_retried_on_another_backend() {
    let harness = harness().await;
    let (refusing, echoing) = (
        Http2Server::start(Behavior::RefuseAll).await,
        Http2Server::start(Behavior::Echo).await,
    );
    route(&harness, &[&refusing, &echoing], 60_000).await;
    for _ in 0..4 {
        assert_eq!(call(&harness).await.body, "hello");
    }
    assert!(refusing.calls.load(SeqCst) > 0);
    assert_eq!(echoing.calls.load(SeqCst), 4);
    harness.close().await;
}

/// The backend would take the rest for the whole call.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_refused_late_does_not_go_on_in_another_stream() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::RefuseLate).await);
    route(&harness, &[&server], 60_000).await;
    assert_eq!(call(&harness).await.body, "hello");
    let client = Http2Client::connect(harness.address()).await;
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, mut upload) = send.send_request(request("/a.A/Do"), false).expect("a call");
    // More than is kept to be sent again.
    upload.send_data(vec![b'x'; 3 << 20].into(), true).expect("sent");
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a head in time");
    let response = response.expect("a head");
    assert_eq!(field(response.headers(), "grpc-status"), Some("14"));
    assert_eq!(server.calls.load(SeqCst), 2);
    drop((client, upload, response));
    harness.close().await;
}

/// Behind a load balancer it may be that of another client.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_does_not_get_the_body_of_the_next_request() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::RespondEarly).await);
    let service = json!({"host": "127.0.0.1", "port": server.address.port(), "protocol": "grpc"});
    let service = harness.insert("services", service).await;
    harness.route("/call", Some(service), json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    let head = "POST /call HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\n";
    // After this call, both sides have agreed on the small window. It has no body: for data that h2 reads before the
    // window shrinks, it never sends the WINDOW_UPDATE that the rest waits for.
    client.send(b"GET /call HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_response().await.status, 200);
    client.send(format!("{head}hello").as_bytes()).await;
    // The gateway must read the halves apart.
    until("the second call", async || server.calls.load(SeqCst) == 2).await;
    client.send(b"again").await;
    assert_eq!(client.read_response().await.status, 200);
    client.send(head.as_bytes()).await;
    until("the third call", async || server.calls.load(SeqCst) == 3).await;
    for byte in b"other body" {
        // Slowly, so that whoever wants to read has the time to do so.
        tokio::time::sleep(Duration::from_millis(20)).await;
        client.send(&[*byte]).await;
    }
    assert_eq!(client.read_response().await.text(), "other body");
    until("the end of the second call", async || {
        server.cancelled.load(SeqCst) == 1
    })
    .await;
    assert!(server.late_bytes.load(SeqCst) <= "helloagain".len());
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_with_goaway_is_replaced() {
    let (harness, server) = (
        harness().await,
        Http2Server::start(Behavior::OnePerConnection).await,
    );
    route(&harness, &[&server], 60_000).await;
    for _ in 0..5 {
        assert_eq!(call(&harness).await.body, "hello");
    }
    assert_eq!(server.calls.load(SeqCst), 5);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_grpc_backend_runs_into_the_read_timeout() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::Silent).await);
    route(&harness, &[&server], 300).await;
    let response = call(&harness).await;
    assert_eq!(field(&response.headers, "grpc-status"), Some("4"));
    let message = field(&response.headers, "grpc-message");
    assert_eq!(message, Some("The upstream server is timing out"));
    until("the call cancelled", async || server.cancelled.load(SeqCst) == 1).await;
    assert_eq!(server.calls.load(SeqCst), 1, "no retry");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_call_is_cancelled_at_the_backend() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::Silent).await);
    route(&harness, &[&server], 60_000).await;
    let client = Http2Client::connect(harness.address()).await;
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, mut upload) = send.send_request(request("/a.A/Do"), false).expect("a call");
    until("the call at the server", async || server.calls.load(SeqCst) == 1).await;
    upload.send_reset(Reason::CANCEL);
    drop(response);
    until("the call cancelled", async || server.cancelled.load(SeqCst) == 1).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_streams_are_bidirectional() {
    let (harness, server) = (harness().await, Http2Server::start(Behavior::Echo).await);
    route(&harness, &[&server], 60_000).await;
    let client = Http2Client::connect(harness.address()).await;
    let mut send = client.send.clone().ready().await.expect("a free stream");
    let (response, mut upload) = send.send_request(request("/a.A/Do"), false).expect("a call");
    let response = tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a head in time");
    let mut stream = response.expect("a head").into_body();
    for word in ["one", "two", "three"] {
        upload.send_data(word.into(), false).expect("sent");
        let response = tokio::time::timeout(TIMEOUT, stream.data()).await;
        let response = response.expect("an echo in time").expect("an echo");
        assert_eq!(response.expect("bytes"), word);
    }
    upload.send_data(Bytes::new(), true).expect("sent");
    assert!(stream.data().await.is_none());
    let trailers = stream.trailers().await.expect("an end").expect("trailers");
    assert_eq!(field(&trailers, "grpc-status"), Some("0"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_errors_are_grpc_statuses_for_every_error_format() {
    let pages = ErrorPages {
        json: "an error page".parse().expect("a template"),
        ..ErrorPages::default()
    };
    let harness = harness_with(pages).await;
    for (path, protocols, outcome, message) in [
        ("/b.B", "grpcs", "1", "gRPC request matched gRPCs route"),
        ("/c.C", "grpc", "14", "no Service found with those values"),
    ] {
        let route = json!({"protocols": [protocols], "strip_path": false});
        harness.route(path, None, route).await;
        let client = Http2Client::connect(harness.address()).await;
        let response = client.fetch(request(&format!("{path}/Do")), "").await;
        let response = response.expect("a response");
        assert_eq!(field(&response.headers, "grpc-status"), Some(outcome), "{path}");
        assert_eq!(field(&response.headers, "grpc-message"), Some(message), "{path}");
        assert_eq!(field(&response.headers, "content-type"), Some("application/grpc"));
        assert!(response.body.is_empty());
    }
    harness.close().await;
}
