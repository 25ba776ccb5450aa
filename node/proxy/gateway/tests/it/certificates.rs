//! Server certificates, TLS versions, cipher suites and session resumption.

use crate::{
    harness::{TestGateway, any_port, options},
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::{RawClient, get, until},
    tls_client::{TlsClientOptions, connect, expired_pair, pair},
};
use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256};
use rustls::{ProtocolVersion, SignatureScheme};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    sync::{Arc, Mutex},
};
use troop_gateway::{GatewayOptions, KeyFiles, ListenOptions, TlsOptions};
use troop_stdx::PemSource;
use uuid::Uuid;

async fn harness(tls: TlsOptions) -> (TestGateway, SocketAddr) {
    let options = GatewayOptions {
        listeners: vec![ListenOptions::plain(any_port()), ListenOptions::tls(any_port())],
        tls,
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let address = harness.gateway.addresses()[1]
        .address
        .ip()
        .expect("no unix socket");
    (harness, address)
}

/// Creates a certificate for these SNIs.
async fn certificate(harness: &TestGateway, name: &str, snis: &[&str]) -> (Uuid, Vec<u8>) {
    let pair = pair(name, &PKCS_ECDSA_P256_SHA256);
    let id = harness
        .insert("certificates", json!({"cert": pair.certificate, "key": pair.key}))
        .await;
    for sni in snis {
        sni_for(harness, sni, id).await;
    }
    (id, pair.der)
}

async fn sni_for(harness: &TestGateway, name: &str, certificate: Uuid) -> Uuid {
    let sni: Value = json!({"name": name, "certificate": {"id": certificate}});
    harness.insert("snis", sni).await
}

async fn served_certificate(address: SocketAddr, name: &str) -> Vec<u8> {
    connect(address, name, TlsClientOptions::default())
        .await
        .certificate()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_is_selected_by_sni() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let default = served_certificate(address, "a.test").await;
    let (_, a) = certificate(&harness, "a", &["a.test"]).await;
    let (_, b) = certificate(&harness, "b", &["*.w.test", "p.*"]).await;
    for (name, wanted) in [
        ("a.test", &a),
        ("x.w.test", &b),
        ("p.com", &b),
        ("y.x.w.test", &default),
        ("w.test", &default),
        ("other.test", &default),
    ] {
        assert!(served_certificate(address, name).await == *wanted, "{name}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_gives_way_only_to_a_valid_one_that_covers_the_name() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let expired = expired_pair("a.w");
    let fields = json!({"cert": expired.certificate, "key": expired.key});
    sni_for(&harness, "a.w.test", harness.insert("certificates", fields).await).await;
    certificate(&harness, "default", &["*"]).await;
    assert!(served_certificate(address, "a.w.test").await == expired.der);
    let (_, wildcard) = certificate(&harness, "w", &["*.w.test"]).await;
    assert!(served_certificate(address, "a.w.test").await == wildcard);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_gives_way_to_the_default_one_if_that_covers_the_name() {
    let (folder, valid) = (
        tempfile::tempdir().expect("a folder"),
        pair("a", &PKCS_ECDSA_P256_SHA256),
    );
    let source = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).expect("a file");
        PemSource::File(folder.path().join(name))
    };
    let certificates = vec![KeyFiles {
        certificate: source("cert", &valid.certificate),
        key: source("key", &valid.key),
    }];
    let (harness, address) = harness(TlsOptions {
        certificates,
        ..TlsOptions::default()
    })
    .await;
    for name in ["a", "b"] {
        let (expired, host) = (expired_pair(name), format!("{name}.test"));
        let fields = json!({"cert": expired.certificate, "key": expired.key});
        sni_for(&harness, &host, harness.insert("certificates", fields).await).await;
        let expected = if name == "a" { &valid.der } else { &expired.der };
        assert!(served_certificate(address, &host).await == *expected, "{host}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_certificate_applies_to_new_connections() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let (id, first) = certificate(&harness, "one", &["a.test", "*"]).await;
    let open = connect(address, "a.test", TlsClientOptions::default()).await;
    assert!(open.certificate() == first);
    let next = pair("two", &PKCS_ECDSA_P256_SHA256);
    harness
        .update(
            "certificates",
            id,
            json!({"cert": next.certificate, "key": next.key}),
        )
        .await;
    assert!(served_certificate(address, "a.test").await == next.der);
    assert!(served_certificate(address, "else.test").await == next.der);
    let mut client = RawClient {
        stream: open.stream,
        buffer: Vec::new(),
    };
    client.send(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n").await;
    assert_eq!(client.read_response().await.status, 200);
    harness.delete("certificates", id).await;
    assert!(served_certificate(address, "a.test").await != next.der);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_files_of_the_nodes_own_certificate_are_read_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let (certificate, key) = (directory.path().join("a.crt"), directory.path().join("a.key"));
    let replace = |name| {
        let pair = pair(name, &PKCS_ECDSA_P256_SHA256);
        fs::write(&certificate, &pair.certificate).expect("a file");
        fs::write(&key, &pair.key).expect("a file");
        pair.der
    };
    let first = replace("one");
    let files = KeyFiles {
        certificate: PemSource::File(certificate.clone()),
        key: PemSource::File(key.clone()),
    };
    let (harness, address) = harness(TlsOptions {
        certificates: vec![files],
        ..TlsOptions::default()
    })
    .await;
    assert!(served_certificate(address, "a.test").await == first);
    let own = harness.gateway.node_certificates[0].clone();
    let second = replace("two");
    own.read_again();
    assert!(served_certificate(address, "a.test").await == second);
    // Files that cannot be used change nothing.
    replace("three");
    fs::write(&key, "no key").expect("a file");
    own.read_again();
    assert!(served_certificate(address, "a.test").await == second);
    // At the first look, they may still be written.
    let last = replace("four");
    for wanted in [&second, &last] {
        own.read_if_replaced();
        assert!(served_certificate(address, "a.test").await == *wanted);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_gets_the_key_type_it_can_verify() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let (rsa, ecdsa) = (pair("a", &PKCS_RSA_SHA256), pair("a", &PKCS_ECDSA_P256_SHA256));
    let both = json!({
        "cert": rsa.certificate, "key": rsa.key, "cert_alt": ecdsa.certificate, "key_alt": ecdsa.key,
    });
    let id = harness.insert("certificates", both).await;
    sni_for(&harness, "a.test", id).await;
    for (scheme, wanted) in [
        (SignatureScheme::RSA_PSS_SHA256, &rsa.der),
        (SignatureScheme::ECDSA_NISTP256_SHA256, &ecdsa.der),
    ] {
        let only = TlsClientOptions::verifying(scheme);
        assert!(
            connect(address, "a.test", only).await.certificate() == *wanted,
            "{scheme:?}"
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_resumed_only_with_the_same_sni() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let options = TlsClientOptions::default();
    assert!(!is_resumed(address, "a.test", &options).await);
    assert!(is_resumed(address, "a.test", &options).await);
    options.forget_names();
    let resumed = is_resumed(address, "b.test", &options).await;
    assert!(!resumed, "a ticket of another name is rejected");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_resumed_only_while_its_certificate_is_served() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let origin = Origin::start("a");
    harness.route_to("/", &origin, json!({})).await;
    let record = || {
        let pair = pair("a", &PKCS_ECDSA_P256_SHA256);
        json!({"cert": pair.certificate, "key": pair.key})
    };
    let id = harness.insert("certificates", record()).await;
    sni_for(&harness, "a.test", id).await;
    for options in [TlsClientOptions::default(), TlsClientOptions::older()] {
        assert!(!is_resumed(address, "a.test", &options).await);
        harness.insert("certificates", record()).await;
        assert!(is_resumed(address, "a.test", &options).await);
        harness.update("certificates", id, record()).await;
        assert!(!is_resumed(address, "a.test", &options).await);
        assert!(is_resumed(address, "a.test", &options).await);
    }
    harness.close().await;
}

/// Whether the session was resumed. Sends a request, so that the client receives new tickets.
async fn is_resumed(address: SocketAddr, name: &str, options: &TlsClientOptions) -> bool {
    let connection = connect(address, name, options.clone()).await;
    let resumed = connection.resumed();
    let mut client = RawClient {
        stream: connection.stream,
        buffer: Vec::new(),
    };
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_response().await.status, 200);
    resumed
}

#[tokio::test(flavor = "multi_thread")]
async fn without_tickets_no_session_is_resumed_in_either_version() {
    for (tickets, resumed) in [(true, true), (false, false)] {
        let tls = TlsOptions {
            tickets,
            ..TlsOptions::default()
        };
        let (harness, address) = harness(tls).await;
        let origin = Origin::start("a");
        harness.route_to("/", &origin, json!({})).await;
        for options in [TlsClientOptions::default(), TlsClientOptions::older()] {
            assert!(!is_resumed(address, "a.test", &options).await);
            assert_eq!(is_resumed(address, "a.test", &options).await, resumed);
        }
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cipher_suites_and_their_order_follow_the_settings() {
    const CHACHA: u16 = 0xcca9;
    const AES_128: u16 = 0xc02b;
    const AES_128_OF_13: u16 = 0x1301;
    // The client prefers AES.
    for (own_order, older) in [(true, CHACHA), (false, AES_128)] {
        let tls = TlsOptions {
            cipher_suites: vec![CHACHA, AES_128, AES_128_OF_13],
            prefer_server_ciphers: own_order,
            ..TlsOptions::default()
        };
        let (harness, address) = harness(tls).await;
        let suite = async |options: TlsClientOptions| connect(address, "a.test", options).await.suite();
        assert_eq!(suite(TlsClientOptions::older()).await, older);
        assert_eq!(suite(TlsClientOptions::default()).await, AES_128_OF_13);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_configured_tls_versions_are_offered() {
    let only_13 = TlsOptions {
        tls_12: false,
        ..TlsOptions::default()
    };
    let (harness, address) = harness(only_13).await;
    let version = connect(address, "a.test", TlsClientOptions::default())
        .await
        .version();
    assert_eq!(version, ProtocolVersion::TLSv1_3);
    assert!(
        TlsClientOptions::older()
            .try_connect(address, "a.test")
            .await
            .is_err()
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_key_can_be_a_vault_reference() {
    let (harness, address) = harness(TlsOptions::default()).await;
    let pair = pair("a", &PKCS_ECDSA_P256_SHA256);
    // Cargo sets this variable for every test. Its value is not a valid key.
    let reference = "{vault://env/cargo-manifest-dir}";
    let broken = json!({"cert": pair.certificate, "key": reference});
    let id = harness.insert("certificates", broken).await;
    sni_for(&harness, "a.test", id).await;
    let refused = TlsClientOptions::default().try_connect(address, "a.test").await;
    assert!(refused.is_err(), "no other certificate takes its place");
    let warnings = harness.gateway.status().warnings();
    assert!(
        warnings[0].contains(&format!("(with key = {reference})")),
        "{warnings:?}"
    );
    harness.update("certificates", id, json!({"key": pair.key})).await;
    assert_eq!(harness.gateway.status().warnings(), Vec::<String>::new());
    assert!(served_certificate(address, "a.test").await == pair.der);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_plugins_see_the_tls_connection_of_a_request() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&seen);
    let plugin = PhasedPlugin::default().log(move |record| {
        let tls = record
            .tls
            .map(|tls| (tls.protocol.to_owned(), tls.client_verify()));
        list.lock().expect("a list").push(tls);
    });
    let options = GatewayOptions {
        listeners: vec![ListenOptions::plain(any_port()), ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    get(harness.address(), "/x", "").await;
    let address = harness.gateway.addresses()[1]
        .address
        .ip()
        .expect("no unix socket");
    let open = connect(address, "a.test", TlsClientOptions::default()).await;
    let mut client = RawClient {
        stream: open.stream,
        buffer: Vec::new(),
    };
    client.send(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n").await;
    assert_eq!(client.read_response().await.status, 404);
    until("two records", async || seen.lock().expect("a list").len() == 2).await;
    let seen = seen.lock().expect("a list").clone();
    assert!(seen.contains(&None), "{seen:?}");
    assert!(seen.contains(&Some(("TLSv1.3".to_owned(), "NONE"))), "{seen:?}");
    harness.close().await;
}
