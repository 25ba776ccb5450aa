//! Clients that connect over a unix socket.

use crate::{
    harness::{TestGateway, any_port, options},
    origin::Origin,
    raw_client::RawClient,
};
use serde_json::json;
use std::{num::NonZeroUsize, os::unix::fs::PermissionsExt, path::Path};
use tempfile::TempDir;
use tokio::net::UnixStream;
use troop_gateway::{GatewayOptions, ListenOptions, RealIp, RealIpHeader};
use troop_stdx::ListenAddr;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a.test\r\nX-Real-IP: 9.9.9.9\r\nX-Forwarded-Port: 1\r\n\r\n";

fn here() -> (TempDir, ListenOptions) {
    let home = tempfile::tempdir().expect("a directory");
    let address = ListenAddr::Unix(home.path().join("proxy.sock"));
    (home, ListenOptions::plain(address))
}

async fn connect(home: &TempDir) -> RawClient<UnixStream> {
    let stream = UnixStream::connect(home.path().join("proxy.sock")).await;
    RawClient {
        stream: stream.expect("a connection"),
        buffer: Vec::new(),
    }
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

#[tokio::test(flavor = "multi_thread")]
async fn unix_socket_clients_have_no_address_and_the_file_is_removed() {
    let (home, listener) = here();
    let listeners = vec![ListenOptions::plain(any_port()), listener];
    let workers = NonZeroUsize::new(2).expect("two");
    let options = GatewayOptions {
        listeners,
        workers,
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let path = home.path().join("proxy.sock");
    assert_eq!(mode(&path), 0o666);
    for _ in 0..8 {
        let mut client = connect(&home).await;
        for _ in 0..2 {
            client.send(REQUEST).await;
            let response = client.read_response().await;
            assert_eq!(response.status, 200);
            // Kong: the same, and no port.
            assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("unix:"));
            assert_eq!(response.echoed("X-Forwarded-For: ").as_deref(), Some("unix:"));
            assert_eq!(response.echoed("X-Forwarded-Port: "), None);
        }
    }
    harness.close().await;
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_unix_socket_can_set_the_client_address() {
    let (home, listener) = here();
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            file_mode: 0o600,
            ..listener
        }],
        trusts_unix: true,
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    assert_eq!(mode(&home.path().join("proxy.sock")), 0o600);
    let mut client = connect(&home).await;
    client.send(REQUEST).await;
    let response = client.read_response().await;
    assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("9.9.9.9"));
    assert_eq!(response.echoed("X-Forwarded-Port: ").as_deref(), Some("1"));
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_header_works_over_a_unix_socket() {
    let (home, listener) = here();
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            proxy_protocol: true,
            ..listener
        }],
        trusts_unix: true,
        real_ip: RealIp {
            source: RealIpHeader::ProxyProtocol,
            recursive: false,
        },
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let mut client = connect(&home).await;
    client.send(b"PROXY TCP4 8.8.8.8 ").await;
    client.send(b"10.0.0.1 5000 80\r\n").await;
    client.send(REQUEST).await;
    let response = client.read_response().await;
    assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("8.8.8.8"));
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_proxying_works_over_a_unix_socket() {
    let (home, listener) = here();
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            raw: true,
            ..listener
        }],
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({"protocol": "tcp"})).await;
    // In routes by address, clients without an address count as 0.0.0.0.
    let route = json!({
        "protocols": ["tcp"],
        "sources": [{"ip": "0.0.0.0/32"}],
        "service": {"id": service},
    });
    harness.insert("routes", route).await;
    let mut client = connect(&home).await;
    client.send(REQUEST).await;
    let response = client.read_response().await;
    assert_eq!(response.status, 200);
    assert_eq!(response.echoed("X-Real-IP: ").as_deref(), Some("9.9.9.9"));
    drop(client);
    harness.close().await;
}
