//! Retries, timeouts and error responses for failing upstreams and invalid requests.

use crate::{
    harness::{TestGateway, any_port, options},
    http1::{accept_request, with_listener},
    origin::Origin,
    raw_client::{RawClient, TIMEOUT, fetch, get, until},
};
use serde_json::json;
use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use troop_gateway::{ErrorPages, GatewayOptions, Limits};

const FAILED: &str = "An invalid response was received from the upstream server";

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_request_is_retried_as_often_as_configured() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/two", &origin, json!({"retries": 2})).await;
    harness.route_to("/none", &origin, json!({"retries": 0})).await;
    let response = get(harness.address(), "/two/drop", "").await;
    assert_eq!((response.status, origin.hits()), (502, 3));
    assert!(response.text().starts_with(FAILED) && response.text().contains("request_id: "));
    for name in ["via", "x-kong-proxy-latency", "x-kong-upstream-latency", "date"] {
        assert!(response.header(name).is_some(), "{name}");
    }
    assert_eq!(get(harness.address(), "/none/drop", "").await.status, 502);
    assert_eq!(origin.hits(), 4);
    let post =
        "POST /two/drop HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}";
    let post = fetch(harness.address(), post).await;
    assert_eq!((post.status, origin.hits()), (502, 5));
    assert_eq!(
        post.header("content-type"),
        Some("application/json; charset=utf-8")
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn error_templates_apply_to_gateway_errors_and_not_to_upstream_responses() {
    let form = |text: &str| text.parse().expect("a form");
    let pages = ErrorPages {
        html: form("<i>%s</i> %s"),
        plain: form("sorry: %s"),
        ..ErrorPages::default()
    };
    let options = GatewayOptions {
        error_pages: pages,
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/p", &origin, json!({"retries": 0})).await;
    let nowhere = get(harness.address(), "/nowhere", "Accept: text/html\r\n").await;
    let id = nowhere.header("x-kong-request-id").expect("an id").to_owned();
    assert_eq!(nowhere.status, 404);
    assert_eq!(
        nowhere.text(),
        format!("<i>no Route matched with those values</i> {id}")
    );
    assert_eq!(nowhere.header("content-type"), Some("text/html; charset=utf-8"));
    assert_eq!(
        get(harness.address(), "/p/drop", "").await.text(),
        format!("sorry: {FAILED}")
    );
    let malformed = fetch(harness.address(), "GET /a HTTP/1.1\r\n\r\n").await;
    assert_eq!(
        (malformed.status, malformed.text()),
        (400, "sorry: Bad request".to_owned())
    );
    let of_the_peer = get(harness.address(), "/p/status/500", "Accept: text/html\r\n").await;
    assert!(!of_the_peer.text().contains("<i>"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pooled_connection_that_was_closed_does_not_use_up_a_retry() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({"retries": 0})).await;
    for _ in 0..20 {
        assert_eq!(get(harness.address(), "/stale", "").await.status, 200);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_idempotent_request_never_uses_a_connection_that_is_being_closed() {
    /// A connection that stays open for this long after its first response is not being closed.
    const QUIET: Duration = Duration::from_millis(200);
    let started = Instant::now();
    let (harness, listener) = with_listener().await;
    let mut client = RawClient::connect(harness.address()).await;
    let request = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n";
    let silent = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let last = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let mut reused = 0_u32;
    for _ in 0..20 {
        client.send(request).await;
        let (mut closing, _) = accept_request(&listener).await;
        closing.write_all(silent).await.expect("a gateway");
        assert_eq!(client.read_response().await.status, 200);
        // The origin closes the connection only when the next request is under way.
        client.send(request).await;
        let mut head = [0; 4096];
        let other = tokio::select! {
            (other, _) = accept_request(&listener) => Some(other),
            Ok(1..) = closing.read(&mut head) => None,
            () = tokio::time::sleep(TIMEOUT) => panic!("the request was not forwarded"),
        };
        if let Some(mut other) = other {
            other.write_all(last).await.expect("a gateway");
            closing.shutdown().await.expect("a gateway");
        } else {
            reused += 1;
            closing.write_all(last).await.expect("a gateway");
        }
        assert_eq!(client.read_response().await.status, 200);
    }
    // Only a stall lets a connection be quiet for long enough.
    assert!(QUIET * reused <= started.elapsed(), "{reused} were used again");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_pooled_connection_does_not_mark_a_backend_unhealthy() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    let checks =
        json!({"healthchecks": {"passive": {"unhealthy": {"tcp_failures": 1}}}, "max_ejection_percent": 100});
    let upstream = harness.upstream(&[origin.address.to_string()], checks).await;
    let mut client = RawClient::connect(harness.address()).await;
    for _ in 0..2 {
        client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.status, 200);
    }
    // The first one on that connection, the second one on a new one.
    for is_up in [true, false] {
        let post = "POST /x/drop HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(fetch(harness.address(), post).await.status, 502);
        assert_eq!(harness.up(upstream)[&origin.address.port()], is_up);
    }
    assert_eq!(origin.connections(), 2);
    harness.close().await;
}

/// A server that authenticates connections. With NTLM, a user's name counts after a challenge on the same connection,
/// with Kerberos at once.
async fn windows_server() -> SocketAddr {
    let listener = TcpListener::bind(any_port()).await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_users(stream));
        }
    });
    address
}

async fn serve_users(mut stream: TcpStream) -> io::Result<()> {
    let (mut is_challenged, mut user, mut request) = (false, None, Vec::new());
    while stream.read_buf(&mut request).await? > 0 {
        if !request.ends_with(b"\r\n\r\n") {
            continue;
        }
        let head = String::from_utf8_lossy(&request).to_lowercase();
        let credentials = head.lines().find_map(|line| line.strip_prefix("authorization: "));
        match credentials.and_then(|credentials| credentials.split_once(' ')) {
            Some(("ntlm", "hello")) => (is_challenged, user) = (true, None),
            Some(("ntlm", name)) if is_challenged => user = Some(name.to_owned()),
            Some(("negotiate", name)) => user = Some(name.to_owned()),
            _ => {}
        }
        let response = match &user {
            Some(user) => format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{user}", user.len()),
            None => {
                "HTTP/1.1 401 No\r\nWWW-Authenticate: Negotiate, NTLM\r\nContent-Length: 0\r\n\r\n".to_owned()
            }
        };
        stream.write_all(response.as_bytes()).await?;
        request.clear();
    }
    Ok(())
}

/// Status and text of a response. `authorization` is a header with its end, or empty.
async fn ask(client: &mut RawClient<TcpStream>, authorization: &str) -> (u16, String) {
    let request = format!("POST / HTTP/1.1\r\nHost: a\r\n{authorization}Content-Length: 0\r\n\r\n");
    client.send(request.as_bytes()).await;
    let response = client.read_response().await;
    (response.status, response.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_a_service_authenticated_belongs_to_one_client() {
    let harness = TestGateway::plain().await;
    let port = windows_server().await.port();
    let service = json!({"host": "127.0.0.1", "port": port});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    let none = || (401, String::new());
    let mut clients = Vec::new();
    for name in ["ann", "bob"] {
        let mut client = RawClient::connect(harness.address()).await;
        assert_eq!(ask(&mut client, "").await, none(), "{name}");
        assert_eq!(ask(&mut client, "Authorization: NTLM hello\r\n").await, none());
        let authorization = format!("Authorization: NTLM {name}\r\n");
        assert_eq!(ask(&mut client, &authorization).await, (200, name.to_owned()));
        clients.push((client, name));
    }
    let mut client = RawClient::connect(harness.address()).await;
    let by_kerberos = ask(&mut client, "Authorization: Negotiate eve\r\n").await;
    assert_eq!(by_kerberos, (200, "eve".to_owned()));
    clients.push((client, "eve"));
    for _ in 0..2 {
        for (client, name) in &mut clients {
            assert_eq!(ask(client, "").await, (200, (*name).to_owned()));
        }
        let mut stranger = RawClient::connect(harness.address()).await;
        assert_eq!(ask(&mut stranger, "").await, none());
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_stays_with_its_target_under_every_algorithm() {
    for algorithm in ["round-robin", "least-connections", "latency"] {
        let (harness, mut targets) = (TestGateway::plain().await, Vec::new());
        for _ in 0..3 {
            targets.push(windows_server().await.to_string());
        }
        harness.upstream(&targets, json!({"algorithm": algorithm})).await;
        let service = harness.insert("services", json!({"host": "u"})).await;
        harness.route("/", Some(service), json!({})).await;
        for name in ["ann", "bob"] {
            let mut client = RawClient::connect(harness.address()).await;
            assert_eq!(ask(&mut client, "Authorization: NTLM hello\r\n").await.0, 401);
            for authorization in [&format!("Authorization: NTLM {name}\r\n"), "", ""] {
                assert_eq!(
                    ask(&mut client, authorization).await,
                    (200, name.to_owned()),
                    "{algorithm}"
                );
            }
        }
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_sends_the_request_body_again() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({"retries": 1})).await;
    let put = "PUT /drop HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello";
    assert_eq!(fetch(harness.address(), put).await.status, 502);
    assert_eq!(origin.hits(), 2);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_backend_is_504() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness
        .route_to("/", &origin, json!({"retries": 1, "read_timeout": 100}))
        .await;
    let started = Instant::now();
    let response = get(harness.address(), "/hang", "").await;
    assert_eq!(response.status, 504);
    until("one retry", async || origin.hits() == 2).await;
    assert!(response.text().starts_with("The upstream server is timing out"));
    assert!(started.elapsed() >= Duration::from_millis(200));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_or_invalid_http_is_502() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let nobody = harness
        .insert("services", json!({"host": "127.0.0.1", "port": 1}))
        .await;
    harness.route("/nobody", Some(nobody), json!({})).await;
    assert_eq!(get(harness.address(), "/nobody", "").await.status, 502);
    assert_eq!(get(harness.address(), "/x/garbage", "").await.status, 502);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_response_body_closes_the_client_connection() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET /half HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert!(client.read_response_or_end().await.is_none());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_the_gateways_error_response() {
    let harness = TestGateway::plain().await;
    for (request, status) in [
        ("GET / HTTP/1.1\r\n\r\n", 400),
        ("GARBAGE\r\n\r\n", 400),
        ("GET / HTTP/1.1\r\nHost: a b\r\n\r\n", 400),
        ("GET nopath HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        ("GET / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n", 400),
        ("GET /%zz HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        ("GET /../x HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        ("GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
        ("CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n", 405),
        ("GET / HTTP/9.9\r\nHost: a\r\n\r\n", 505),
    ] {
        let response = fetch(harness.address(), request).await;
        assert_eq!(response.status, status, "{request}");
        assert_eq!(
            response.header("content-type"),
            Some("text/plain; charset=utf-8"),
            "{request}"
        );
        assert!(
            response.text().contains("\nrequest_id: "),
            "{request}: {}",
            response.text()
        );
    }
    let long = format!("GET / HTTP/1.1\r\nHost: a\r\nX: {}\r\n\r\n", "x".repeat(40_000));
    assert_eq!(fetch(harness.address(), &long).await.status, 400);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_response_keeps_the_order_of_pipelined_requests() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\nGARBAGE\r\n\r\n")
        .await;
    assert_eq!(client.read_response().await.status, 200);
    let response = client.read_response().await;
    assert_eq!(
        (response.status, response.text().starts_with("Bad request\n")),
        (400, true)
    );
    assert!(client.is_ended().await);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_time_out() {
    let limits = Limits {
        head_timeout: Duration::from_millis(200),
        body_pause_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let hasty = GatewayOptions { limits, ..options() };
    let harness = TestGateway::build(hasty, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut slow_head = RawClient::connect(harness.address()).await;
    let mut slow_body = RawClient::connect(harness.address()).await;
    slow_head.send(b"GET / HTTP/1.1\r\nHo").await;
    slow_body
        .send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nfirst")
        .await;
    assert_eq!(slow_head.read_response().await.status, 408);
    assert_eq!(slow_body.read_response().await.status, 408);
    harness.close().await;

    // On a gateway of its own, because the clients above would have to beat this timeout.
    let limits = Limits {
        first_byte_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let harness = TestGateway::build(GatewayOptions { limits, ..options() }, Vec::new()).await;
    let mut silent = RawClient::connect(harness.address()).await;
    assert!(silent.is_ended().await);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_record_is_skipped_and_counted() {
    let harness = TestGateway::plain().await;
    let origin = Origin::start("a");
    let id = uuid::Uuid::from_u128(77);
    let put = troop_store::Op::Put {
        key: troop_store::Key::record("routes", id.as_bytes()),
        value: bytes::Bytes::from_static(b"{\"id\": 5}"),
    };
    harness.commit(Vec::new(), vec![put], Vec::new()).await;
    harness.route_to("/x", &origin, json!({})).await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 200);
    assert_eq!(harness.gateway.status().counters().records_skipped_total, 1);
    harness.close().await;
}
