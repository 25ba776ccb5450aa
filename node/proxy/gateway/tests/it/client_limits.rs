//! Limits for clients, and where the client address comes from.

use crate::{
    harness::{TestGateway, any_port, options},
    origin::Origin,
    raw_client::{RawClient, get, until},
    tls_client::{TlsClientOptions, connect},
};
use futures_util::future::join_all;
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};
use troop_gateway::{GatewayOptions, Headers, Limits, ListenOptions, RealIp, RealIpHeader};
use troop_test_kit::response::Response as RawResponse;

async fn gateway_with(limits: Limits) -> (TestGateway, Origin) {
    let options = GatewayOptions { limits, ..options() };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    (harness, origin)
}

const REQUEST: &[u8] = b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn connections_per_client_address_are_limited() {
    let (harness, _origin) = gateway_with(Limits {
        connections_per_ip_max: Some(2),
        ..Limits::default()
    })
    .await;
    let mut first = RawClient::connect(harness.address()).await;
    let mut second = RawClient::connect(harness.address()).await;
    for client in [&mut first, &mut second] {
        client.send(REQUEST).await;
        assert_eq!(client.read_response().await.status, 200);
    }
    assert!(RawClient::connect(harness.address()).await.is_ended().await);
    assert_eq!(harness.gateway.status().counters().connections_rejected_total, 1);
    drop(first);
    until("a connection is accepted again", async || {
        let mut third = RawClient::connect(harness.address()).await;
        third.send(REQUEST).await;
        third
            .read_response_or_end()
            .await
            .is_some_and(|response| response.status == 200)
    })
    .await;
    drop(second);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_time_for_another_request_a_response_is_the_last() {
    let (harness, _origin) = gateway_with(Limits {
        idle_timeout: Duration::ZERO,
        ..Limits::default()
    })
    .await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!(
        (response.status, response.header("connection")),
        (200, Some("close"))
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_worker_answers_503_and_keeps_the_connection() {
    let (harness, origin) = gateway_with(Limits {
        exchanges_per_worker_max: Some(1),
        ..Limits::default()
    })
    .await;
    let mut busy = RawClient::connect(harness.address()).await;
    busy.send(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("the request at the origin", async || origin.hits() == 1).await;
    let mut other = RawClient::connect(harness.address()).await;
    other.send(REQUEST).await;
    let shed: RawResponse = other.read_response().await;
    assert_eq!((shed.status, shed.header("retry-after")), (503, Some("1")));
    assert!(
        shed.text().starts_with("The gateway is overloaded\nrequest_id: "),
        "{}",
        shed.text()
    );
    assert_eq!(shed.header("connection"), Some("keep-alive"));
    drop(busy);
    until("the worker accepts requests again", async || {
        other.send(REQUEST).await;
        other.read_response().await.status == 200
    })
    .await;
    let counted = harness.gateway.status().counters().requests_shed_total;
    assert!(counted >= 1, "{counted}");
    drop(other);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_request_body_ends_at_the_minimum_rate_or_the_deadline() {
    let rate = Limits {
        rate_grace: Duration::from_millis(200),
        rate_min_bytes: 1_000_000,
        ..Limits::default()
    };
    let deadline = Limits {
        rate_min_bytes: 0,
        body_deadline: Some(Duration::from_millis(400)),
        ..Limits::default()
    };
    for limits in [rate, deadline] {
        let (harness, _origin) = gateway_with(limits).await;
        let mut slow = RawClient::connect(harness.address()).await;
        slow.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n")
            .await;
        let trickle = async {
            loop {
                slow.send(b"x").await;
                tokio::time::sleep(Duration::from_millis(50)).await;
                if slow.has_response().await {
                    return slow.read_response().await.status;
                }
            }
        };
        let status = tokio::time::timeout(crate::raw_client::TIMEOUT, trickle).await;
        assert_eq!(status.expect("an end"), 408);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_too_slowly_is_disconnected() {
    let (harness, _origin) = gateway_with(Limits {
        rate_grace: Duration::from_millis(200),
        // The data in the kernel's buffers counts as read, so the rate must be high.
        rate_min_bytes: 4 << 20,
        // Longer than the test, so that only the minimum rate can end the connection.
        send_timeout: Duration::from_secs(600),
        ..Limits::default()
    })
    .await;
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(2048).expect("a small window");
    let stream = socket.connect(harness.address()).await.expect("a connection");
    let mut slow = RawClient {
        stream,
        buffer: Vec::new(),
    };
    let many = b"GET /big HTTP/1.1\r\nHost: a\r\n\r\n".repeat(32);
    slow.send(&many).await;
    until("the connection is closed", async || {
        let counters = harness.gateway.status().counters();
        counters.connections_accepted == 1 && counters.connections_active == 0
    })
    .await;
    let mut bytes = vec![0; 1 << 20];
    let broken = loop {
        match slow.stream.read(&mut bytes).await {
            Ok(0) => break false,
            Ok(_) => {}
            Err(_) => break true,
        }
    };
    assert!(broken, "the connection is reset");
    drop(slow);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_id_header_follows_the_settings() {
    for (to_client, to_upstream) in [(true, false), (false, true)] {
        let with_headers = GatewayOptions {
            headers: Headers {
                request_id: to_client,
                ..options().headers
            },
            sends_request_id: to_upstream,
            ..options()
        };
        let harness = TestGateway::build(with_headers, Vec::new()).await;
        let origin = Origin::start("a");
        harness.route_to("/", &origin, json!({})).await;
        let response = get(harness.address(), "/x", "").await;
        assert_eq!(response.header("x-kong-request-id").is_some(), to_client);
        assert_eq!(response.echoed("X-Kong-Request-Id: ").is_some(), to_upstream);
        harness.close().await;
    }
}

fn proxy_protocol_options(trusted: &str) -> GatewayOptions {
    GatewayOptions {
        listeners: vec![ListenOptions {
            proxy_protocol: true,
            ..ListenOptions::plain(any_port())
        }],
        trusted_ips: vec![trusted.parse().expect("a range")],
        real_ip: RealIp {
            source: RealIpHeader::ProxyProtocol,
            recursive: false,
        },
        ..options()
    }
}

/// Versions 1 and 2, in one and in two writes.
#[tokio::test(flavor = "multi_thread")]
async fn the_client_address_is_taken_from_the_proxy_header() {
    let (harness, origin) = (
        TestGateway::build(proxy_protocol_options("127.0.0.0/8"), Vec::new()).await,
        Origin::start("a"),
    );
    harness.route_to("/", &origin, json!({})).await;
    let mut form = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c".to_vec();
    form.extend([9, 9, 9, 9, 10, 0, 0, 1, 0x13, 0x88, 0, 80]);
    for (header, address) in [
        (&b"PROXY TCP4 9.9.9.9 10.0.0.1 5000 80\r\n"[..], "9.9.9.9"),
        (&form, "9.9.9.9"),
        (b"PROXY TCP6 2001:db8::1 ::1 5000 80\r\n", "2001:db8::1"),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
    ] {
        for cut in [0, 7] {
            let mut client = RawClient::connect(harness.address()).await;
            client.send(&header[..cut]).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
            client.send(&header[cut..]).await;
            for _ in 0..2 {
                client.send(REQUEST).await;
                let response = client.read_response().await;
                assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some(address));
                assert_eq!(response.echoed("X-Forwarded-For: ").as_deref(), Some(address));
            }
        }
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_proxy_header_closes_the_connection_and_an_untrusted_one_is_ignored() {
    let harness = TestGateway::build(proxy_protocol_options("10.0.0.0/8"), Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    for invalid in [
        REQUEST,
        b"PROXY TCP4 9.9.9.9 10.0.0.1 5000 8x\r\n",
        b"\x16\x03\x01\0\0",
    ] {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(invalid).await;
        assert!(client.is_ended().await, "{invalid:?}");
    }
    let mut untrusted = RawClient::connect(harness.address()).await;
    untrusted.send(b"PROXY TCP4 9.9.9.9 10.0.0.1 5000 80\r\n").await;
    untrusted.send(REQUEST).await;
    let response = untrusted.read_response().await;
    assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("127.0.0.1"));
    drop(untrusted);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_address_header_is_configurable() {
    let with_real_ip = GatewayOptions {
        trusted_ips: vec![
            "127.0.0.0/8".parse().expect("a range"),
            "10.0.0.0/8".parse().expect("a range"),
        ],
        real_ip: RealIp {
            source: RealIpHeader::Field(http::HeaderName::from_static("x-forwarded-for")),
            recursive: true,
        },
        ..options()
    };
    let harness = TestGateway::build(with_real_ip, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let response = get(
        harness.address(),
        "/x",
        "X-Forwarded-For: 6.6.6.6, 9.9.9.9, 10.0.0.7\r\n",
    )
    .await;
    assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("9.9.9.9"));
    assert_eq!(
        response.echoed("X-Forwarded-For: ").as_deref(),
        Some("6.6.6.6, 9.9.9.9, 10.0.0.7, 127.0.0.1")
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_uses_the_forwarded_host_of_a_trusted_proxy() {
    for (trusted, location) in [
        ("127.0.0.0/8", "https://shop.test/x?q"),
        ("10.0.0.0/8", "https://internal/x?q"),
    ] {
        let options_for_range = GatewayOptions {
            trusted_ips: vec![trusted.parse().expect("a range")],
            ..options()
        };
        let harness = TestGateway::build(options_for_range, Vec::new()).await;
        let https = json!({"protocols": ["https"], "https_redirect_status_code": 301});
        harness.route("/x", None, https).await;
        let mut client = RawClient::connect(harness.address()).await;
        let forwarded = "X-Forwarded-Proto: http\r\nX-Forwarded-Host: shop.test:80\r\n";
        client
            .send(format!("GET /x?q HTTP/1.1\r\nHost: internal:8000\r\n{forwarded}\r\n").as_bytes())
            .await;
        let response = client.read_response().await;
        assert_eq!(
            (response.status, response.header("location")),
            (301, Some(location))
        );
        drop(client);
        harness.close().await;
    }
}

/// Sends as many kilobytes as the path says, and the end of the response after `pause`.
async fn respond_in_two_parts(mut stream: TcpStream, pause: Duration) -> Option<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_buf(&mut head).await.ok().filter(|count| *count > 0)?;
    }
    let head = String::from_utf8(head).ok()?;
    let kilobytes: usize = head.split([' ', '/']).nth(2)?.parse().ok()?;
    let size = kilobytes << 10;
    let start = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{size:x}\r\n");
    stream.write_all(start.as_bytes()).await.ok()?;
    stream.write_all(&vec![b'x'; size]).await.ok()?;
    tokio::time::sleep(pause).await;
    stream.write_all(b"\r\n3\r\nend\r\n0\r\n\r\n").await.ok()
}

/// TLS can hold back the last bytes until the client reads on.
#[tokio::test(flavor = "multi_thread")]
async fn a_tls_client_that_has_read_everything_may_wait_for_more() {
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        limits: Limits {
            send_timeout: Duration::from_secs(5),
            ..Limits::default()
        },
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let listener = TcpListener::bind(any_port()).await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let service = json!({"host": "127.0.0.1", "port": port});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond_in_two_parts(stream, Duration::from_secs(7)));
        }
    });
    let address = harness.address();
    // How much the kernel accepts for a client that does not read is not known exactly.
    let clients = (500..900).step_by(40).map(|kilobytes: usize| async move {
        let connection = connect(address, "a.test", TlsClientOptions::default()).await;
        let mut client = RawClient {
            stream: connection.stream,
            buffer: Vec::new(),
        };
        let request = format!("GET /{kilobytes} HTTP/1.1\r\nHost: a\r\n\r\n");
        client.send(request.as_bytes()).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        let response = client.read_response().await;
        assert_eq!(response.body.len(), (kilobytes << 10) + "end".len());
    });
    join_all(clients).await;
    harness.close().await;
}
