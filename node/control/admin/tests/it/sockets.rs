//! The server over real sockets: limits, timeouts, streams and shutdown.

use crate::{single_node::SingleNode, test_admin::TestAdmin};
use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::timeout,
};
use troop_admin::{
    AccessControl, AdminToken, Database, Health, ListenerProtocol, Options, Service, StatusApi, StatusParts,
    serve,
};
use troop_catalog::Catalog;
use troop_runtime::Shutdown;
use troop_schema::Registry;
use troop_stdx::ClientAddr;
use troop_store::{MemoryStore, Store, WritableStore};

/// Longer than any test may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a Status API that accepts the Admin tokens of `tokens`.
fn status_api(
    store: Arc<dyn Store>,
    options: Options,
    tokens: &TestAdmin,
) -> (Arc<StatusApi>, Arc<SingleNode>) {
    let node = SingleNode::new(Arc::clone(&store), Vec::new());
    let registry = Registry::new(Vec::new()).unwrap();
    let parts = StatusParts {
        store,
        catalog: Arc::new(Catalog::new(Arc::new(registry))),
        serving: node.clone(),
        cluster: node.clone(),
        node_info: node.clone(),
        access: AccessControl::new(Arc::clone(&tokens.admin), AdminToken::generate()),
        options,
    };
    (StatusApi::new(parts), node)
}

struct TestServer {
    address: SocketAddr,
    shutdown: Shutdown,
    serving: JoinHandle<()>,
}

impl TestServer {
    async fn of(service: Arc<dyn Service>) -> TestServer {
        TestServer::receiving(service, ListenerProtocol::default()).await
    }

    async fn receiving(service: Arc<dyn Service>, protocol: ListenerProtocol) -> TestServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shutdown = Shutdown::new();
        let serving = tokio::spawn(serve(service, listener.into(), protocol, shutdown.clone()));
        TestServer {
            address,
            shutdown,
            serving,
        }
    }

    async fn admin(options: Options) -> (TestServer, TestAdmin) {
        let test_admin = TestAdmin::with(Arc::new(MemoryStore::new()), options);
        (TestServer::of(test_admin.admin.clone()).await, test_admin)
    }

    async fn status() -> (TestServer, Arc<SingleNode>) {
        TestServer::status_of(Arc::new(MemoryStore::new()), Options::default()).await
    }

    async fn status_of(store: Arc<dyn Store>, options: Options) -> (TestServer, Arc<SingleNode>) {
        let (api, node) = status_api(store, options, &TestAdmin::new());
        (TestServer::of(api).await, node)
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends bytes and reads until the other side closes.
    async fn exchange(&self, text: &str) -> String {
        let mut socket = self.connect().await;
        socket.write_all(text.as_bytes()).await.unwrap();
        rest(&mut socket).await
    }
}

async fn rest(socket: &mut TcpStream) -> String {
    let mut out = Vec::new();
    timeout(TIMEOUT, socket.read_to_end(&mut out))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8(out).unwrap()
}

/// Reads until `mark` was seen.
async fn read_until(socket: &mut TcpStream, mark: &str) -> String {
    let mut out = String::new();
    let mut buffer = [0; 4096];
    while !out.contains(mark) {
        let read = timeout(TIMEOUT, socket.read(&mut buffer)).await.unwrap().unwrap();
        assert!(read > 0, "closed before {mark:?}: {out}");
        out.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
    }
    out
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
}

#[tokio::test]
async fn a_request_is_answered_with_kongs_headers() {
    let (server, _desk) = TestServer::admin(Options::default()).await;
    let text = server.exchange(&get("/services")).await.to_lowercase();
    assert!(text.starts_with("http/1.1 200 ok\r\n"), "{text}");
    for header in [
        "server: kong/3.9.1",
        "x-kong-admin-latency: ",
        "date: ",
        "content-length: 23",
    ] {
        assert!(text.contains(header), "{header} in {text}");
    }
    assert!(text.ends_with(r#"{"data":[],"next":null}"#), "{text}");
    let head = server.exchange(&get("/services").replace("GET", "HEAD")).await;
    assert!(
        head.contains("content-length: 23") && head.ends_with("\r\n\r\n"),
        "{head}"
    );
}

#[tokio::test]
async fn a_too_large_body_is_refused_with_and_without_content_length() {
    let options = Options {
        body_size_max_bytes: 10,
        ..Options::default()
    };
    let (server, _desk) = TestServer::admin(options).await;
    let head = "POST /services HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n";
    for rest in [
        "Content-Length: 11\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\nb\r\n01234567890\r\n0\r\n\r\n",
    ] {
        let text = server.exchange(&format!("{head}{rest}")).await;
        assert!(text.starts_with("HTTP/1.1 413 "), "{text}");
        assert!(text.contains("<h1>413 Request Entity Too Large</h1>"), "{text}");
    }
}

#[tokio::test]
async fn slow_heads_slow_bodies_and_idle_connections_time_out() {
    let short = Duration::from_secs(1);
    let options = Options {
        head_timeout: short,
        body_timeout: short,
        ..Options::default()
    };
    let (server, _desk) = TestServer::admin(options).await;
    let (body, head, idle) = tokio::join!(
        server.exchange("POST /services HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\n{"),
        server.exchange("GET /services HTTP/1.1\r\nHos"),
        server.exchange("GET /services HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    );
    assert!(body.starts_with("HTTP/1.1 408 "), "{body}");
    assert!(!head.contains(" 200 "), "{head}");
    assert!(idle.ends_with("\"next\":null}"), "{idle}");
}

#[tokio::test]
async fn a_connection_above_the_limit_gets_a_503() {
    let options = Options {
        connections_max: 1,
        ..Options::default()
    };
    let (server, _desk) = TestServer::admin(options).await;
    let mut first = server.connect().await;
    first
        .write_all(b"GET /services HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    read_until(&mut first, "\"next\":null}").await;
    let turned_away = rest(&mut server.connect().await).await;
    assert!(turned_away.starts_with("HTTP/1.1 503 "), "{turned_away}");
    assert!(
        turned_away.ends_with(r#"{"message":"1 connections are open, which is the limit"}"#),
        "{turned_away}"
    );
}

#[tokio::test]
async fn events_are_streamed_and_end_at_shutdown() {
    let (server, test_admin) = TestServer::admin(Options::default()).await;
    let mut socket = server.connect().await;
    socket
        .write_all(b"GET /events?since=0 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    read_until(&mut socket, "content-type: text/event-stream").await;
    for (name, id) in [("a", "id: 1\n"), ("b", "id: 2\n")] {
        test_admin
            .post("/services", json!({"name": name, "host": "h"}))
            .await;
        let text = read_until(&mut socket, "}\n\n").await;
        assert!(
            text.contains(id) && text.contains(&format!("\"name\":\"{name}\"")),
            "{text}"
        );
    }
    server.shutdown.drain("test");
    assert!(rest(&mut socket).await.ends_with("0\r\n\r\n"));
    timeout(TIMEOUT, server.serving).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_idle_event_stream_sends_heartbeats() {
    let options = Options {
        event_heartbeat: Duration::from_millis(10),
        event_streams_max: 1,
        ..Options::default()
    };
    let (server, _desk) = TestServer::admin(options).await;
    let mut socket = server.connect().await;
    socket
        .write_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    read_until(&mut socket, ": alive\n\n").await;
    let second = server.exchange(&get("/events")).await;
    assert!(
        second.starts_with("HTTP/1.1 503 ") && second.contains("1 event streams are open"),
        "{second}"
    );
}

#[tokio::test]
async fn a_connection_without_a_request_does_not_delay_shutdown() {
    let (server, _desk) = TestServer::admin(Options::default()).await;
    let mut silent = server.connect().await;
    // The response to another request shows that the silent connection was accepted.
    server.exchange(&get("/services")).await;
    server.shutdown.drain("test");
    timeout(TIMEOUT, server.serving).await.unwrap().unwrap();
    assert_eq!(rest(&mut silent).await, "");
}

#[tokio::test]
async fn stopping_closes_connections_that_do_not_finish() {
    let (server, _desk) = TestServer::admin(Options::default()).await;
    let mut socket = server.connect().await;
    socket
        .write_all(b"POST /services HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{")
        .await
        .unwrap();
    // The response to another request shows that the server has been at work since.
    server.exchange(&get("/services")).await;
    server.shutdown.stop("test");
    timeout(TIMEOUT, server.serving).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_status_listener_serves_readiness_and_metrics() {
    let (server, _node) = TestServer::status().await;
    for (path, part) in [
        ("/status/ready", r#"{"message":"ready"}"#),
        ("/status", r#""database":{"reachable":true}"#),
        ("/metrics", "troop_applied_revision 0\n"),
        ("/metrics", "kong_memory_workers_lua_vms_bytes{node_id="),
        ("/services", " 404 "),
    ] {
        let text = server.exchange(&get(path)).await;
        assert!(text.contains(part), "{path}: {text}");
    }
    for (status, code) in [("asleep", 400), ("draining", 204)] {
        let post = "POST /status/ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n";
        let body = json!({ "status": status }).to_string();
        let text = server
            .exchange(&format!("{post}Content-Length: {}\r\n\r\n{body}", body.len()))
            .await;
        assert!(text.starts_with(&format!("HTTP/1.1 {code} ")), "{text}");
    }
    let text = server.exchange(&get("/status/ready")).await;
    assert!(
        text.starts_with("HTTP/1.1 503 ") && text.ends_with(r#"{"message":"draining"}"#),
        "{text}"
    );
}

async fn token_of_role(admin: &TestAdmin, role: &str) -> String {
    let created = admin
        .post("/troop/admin-tokens", json!({"name": role, "role": role}))
        .await;
    created.body["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_node_is_drained_only_from_its_machine_or_with_a_token_of_the_role_admin() {
    let admin = TestAdmin::new();
    let writer = json!({"all": true, "write": true});
    admin.send("PUT", "/troop/admin-roles/writer", Some(writer)).await;
    let of_admin = token_of_role(&admin, "admin").await;
    let of_writer = token_of_role(&admin, "writer").await;
    let unknown = AdminToken::generate().to_text();
    let ip = |text: &str| ClientAddr::Ip(text.parse().unwrap());
    for (client, token, status, text) in [
        (ip("127.0.0.1"), None, 204, ""),
        (ip("::1"), None, 204, ""),
        (ip("::ffff:127.0.0.1"), None, 204, ""),
        (ClientAddr::Unix, None, 204, ""),
        (ip("192.0.2.1"), Some(of_admin.as_str()), 204, ""),
        (ip("192.0.2.1"), None, 401, "only from loopback"),
        (
            ip("2001:db8::1"),
            Some("a token of Kong"),
            401,
            "only from loopback",
        ),
        (ip("192.0.2.1"), Some(&unknown), 401, "is unknown"),
        (ip("192.0.2.1"), Some(&of_writer), 403, "needs the role 'admin'"),
    ] {
        let (api, _node) = status_api(Arc::new(MemoryStore::new()), Options::default(), &admin);
        let request = |method: &str| {
            let mut request = Request::builder()
                .method(method)
                .uri("/status/ready?status=draining");
            if let Some(token) = token {
                request = request.header("Kong-Admin-Token", token);
            }
            request.extension(client).body(Bytes::new()).unwrap()
        };
        let response = api.respond(request("POST")).await;
        let body = String::from_utf8_lossy(response.body().as_bytes().unwrap());
        assert_eq!(response.status(), status, "{client}: {body}");
        assert!(body.contains(text), "{client}: {body}");
        // Probes are not authenticated, whichever token they carry.
        let probed = api.respond(request("GET")).await.status();
        assert_eq!(probed, if status == 204 { 503 } else { 200 }, "{client}");
    }
}

#[tokio::test]
async fn without_status_drain_no_client_takes_a_node_out_of_rotation() {
    let options = Options {
        status_drain: false,
        ..Options::default()
    };
    let (server, _node) = TestServer::status_of(Arc::new(MemoryStore::new()), options).await;
    let post = "POST /status/ready?status=draining HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let text = server.exchange(post).await;
    assert!(text.starts_with("HTTP/1.1 403 "), "{text}");
    let text = server.exchange(&get("/status/ready")).await;
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
}

#[tokio::test]
async fn without_a_database_a_node_is_ready_once_it_has_a_configuration() {
    let store: Arc<dyn WritableStore> = Arc::new(MemoryStore::new());
    let options = Options {
        database: Database::Off,
        ..Options::default()
    };
    let (server, _node) = TestServer::status_of(store.clone(), options.clone()).await;
    let test_admin = TestAdmin::with(store, options);
    for (services, expected) in [
        (json!([]), "HTTP/1.1 503 "),
        (json!([{"name": "s", "host": "h"}]), "HTTP/1.1 200 "),
        (json!([]), "HTTP/1.1 200 "),
    ] {
        let document = json!({"_format_version": "3.0", "services": services});
        assert_eq!(test_admin.post("/config", document).await.status, 201);
        let text = server.exchange(&get("/status/ready")).await;
        assert!(text.starts_with(expected), "{text}");
    }
}

/// With prior knowledge, two requests at once, and a GOAWAY when the node stops.
#[tokio::test]
async fn http_2_works_with_prior_knowledge() {
    let test_admin = TestAdmin::with(Arc::new(MemoryStore::new()), Options::default());
    let server = TestServer::receiving(test_admin.admin.clone(), ListenerProtocol::new(None, true)).await;
    let stream = TokioIo::new(server.connect().await);
    let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    let connection = tokio::spawn(connection);
    let ask = |path: &str| {
        let mut sender = sender.clone();
        let request = Request::get(format!("http://localhost{path}")).body(Empty::<Bytes>::new());
        async move { sender.send_request(request.unwrap()).await.unwrap() }
    };
    let (services, nothing) = tokio::join!(ask("/services"), ask("/nothing"));
    assert_eq!(
        (services.status().as_u16(), nothing.status().as_u16()),
        (200, 404)
    );
    assert!(services.headers().contains_key("x-kong-admin-latency"));
    // HTTP/1.1 still works there.
    assert!(
        server
            .exchange(&get("/services"))
            .await
            .starts_with("HTTP/1.1 200")
    );
    drop(sender);
    server.shutdown.drain("test");
    timeout(TIMEOUT, connection).await.unwrap().unwrap().unwrap();
    timeout(TIMEOUT, server.serving).await.unwrap().unwrap();
}

/// Three requests on one connection: from a program, from a foreign web page, and with DNS rebinding.
#[tokio::test]
async fn foreign_web_pages_and_unknown_host_names_are_refused() {
    let (server, test_admin) = TestServer::admin(Options::default()).await;
    let write = |host: &str, origin: &str| {
        let body = r#"{"name":"s","host":"h"}"#;
        let length = body.len();
        format!(
            "POST /services HTTP/1.1\r\nHost: {host}\r\n{origin}Content-Type: application/json\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    };
    let stranger = server
        .exchange(&write("localhost", "Origin: http://evil.test\r\n"))
        .await;
    assert!(stranger.starts_with("HTTP/1.1 403 "), "{stranger}");
    assert!(!stranger.to_lowercase().contains("access-control"), "{stranger}");
    assert!(stranger.contains("admin_gui_url"), "{stranger}");
    let dns_rebinding = server.exchange(&write("evil.test", "")).await;
    assert!(
        dns_rebinding.starts_with("HTTP/1.1 403 ") && dns_rebinding.contains("admin_gui_api_url"),
        "{dns_rebinding}"
    );
    assert_eq!(test_admin.get("/services").await.body["data"], json!([]));
    let own = server
        .exchange(&write("localhost", "Origin: http://localhost:8002\r\n"))
        .await;
    assert!(own.starts_with("HTTP/1.1 201 "), "{own}");
    assert!(
        own.contains("access-control-allow-origin: http://localhost:8002\r\n"),
        "{own}"
    );
}

#[tokio::test]
async fn a_foreign_web_page_cannot_take_a_node_out_of_rotation() {
    let (server, _node) = TestServer::status().await;
    let drain = "POST /status/ready HTTP/1.1\r\nHost: localhost\r\nOrigin: http://evil.test\r\nConnection: close\r\n\
                 Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 15\r\n\r\nstatus=draining";
    assert!(server.exchange(drain).await.starts_with("HTTP/1.1 403 "));
    // A load balancer may call it by any name.
    let ready = server
        .exchange(&get("/status/ready").replace("localhost", "gw.test"))
        .await;
    assert!(ready.starts_with("HTTP/1.1 200 "), "{ready}");
}

/// A supervisor that restarts a node without a quorum takes a working proxy away.
#[tokio::test]
async fn ready_live_and_writable_are_separate_checks() {
    let (server, node) = TestServer::status().await;
    let no = |reason: &str| Err(reason.to_owned());
    for (health, expected) in [
        (Health::GOOD, [200, 200, 200]),
        (
            Health {
                writable: no("no quorum"),
                ..Health::GOOD
            },
            [200, 200, 503],
        ),
        (
            Health {
                writable: no("stopped"),
                live: no("stopped"),
                ..Health::GOOD
            },
            [200, 503, 503],
        ),
    ] {
        *node.health.lock().unwrap() = health;
        for (path, status) in ["ready", "live", "writable"].iter().zip(expected) {
            let text = server.exchange(&get(&format!("/status/{path}"))).await;
            assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {text}");
        }
    }
}

#[tokio::test]
async fn a_response_says_whether_the_connection_is_kept_open() {
    let (server, _desk) = TestServer::admin(Options::default()).await;
    let mut socket = server.connect().await;
    let request = get("/services").replace("Connection: close\r\n", "");
    socket.write_all(request.as_bytes()).await.unwrap();
    let reply = read_until(&mut socket, "\"next\":null}").await;
    assert!(reply.contains("connection: keep-alive\r\n"), "{reply}");
    socket.write_all(get("/services").as_bytes()).await.unwrap();
    let last = rest(&mut socket).await;
    assert!(last.contains("connection: close\r\n"), "{last}");
}
