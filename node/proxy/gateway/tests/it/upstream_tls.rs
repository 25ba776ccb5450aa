//! Verification of upstream certificates, and client certificates towards upstreams.

use crate::{
    harness::{TestGateway, any_port, options},
    phased_plugin::PhasedPlugin,
    raw_client::{get, until},
    tls_client::{TlsClientOptions, connect},
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{RootCertStore, ServerConfig, crypto::aws_lc_rs, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use serde_json::{Value, json};
use std::{net::SocketAddr, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;
use troop_gateway::{GatewayOptions, KeyFiles, ListenOptions};
use troop_plugin_api::Action;
use troop_stdx::PemSource;
use uuid::Uuid;

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    pem: String,
}

struct SignedCertificate {
    certificate: CertificateDer<'static>,
    key: KeyPair,
    pem: String,
}

impl Authority {
    fn new(name: &str) -> Self {
        let (params, key) = Authority::params(name);
        let certificate = params.self_signed(&key).expect("a certificate");
        Authority {
            certificate: certificate.der().clone(),
            pem: certificate.pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn params(name: &str) -> (CertificateParams, KeyPair) {
        let mut params = CertificateParams::new(Vec::new()).expect("params");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
        )
    }

    /// An intermediate authority signed by this one.
    fn intermediate(&self, name: &str) -> Self {
        let (params, key) = Authority::params(name);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        Authority {
            certificate: certificate.der().clone(),
            pem: certificate.pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn sign(&self, name: &str) -> SignedCertificate {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        SignedCertificate {
            certificate: certificate.der().clone(),
            pem: certificate.pem(),
            key,
        }
    }

    async fn insert(&self, harness: &TestGateway) -> Uuid {
        harness.insert("ca_certificates", json!({"cert": self.pem})).await
    }
}

impl SignedCertificate {
    async fn insert(&self, harness: &TestGateway) -> Uuid {
        let record = json!({"cert": self.pem, "key": self.key.serialize_pem()});
        harness.insert("certificates", record).await
    }
}

/// A TLS server that responds with the common name of the client certificate, or `nobody`. `clients` is the
/// authority that it trusts; with `None` it requests no certificate.
async fn backend(
    own: &SignedCertificate,
    intermediates: &[&Authority],
    clients: Option<&Authority>,
) -> SocketAddr {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("versions");
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(authority) => {
            let mut roots = RootCertStore::empty();
            roots.add(authority.certificate.clone()).expect("a root");
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .allow_unauthenticated()
                .build();
            builder.with_client_cert_verifier(verifier.expect("a verifier"))
        }
    };
    let mut chain = vec![own.certificate.clone()];
    chain.extend(
        intermediates
            .iter()
            .map(|authority| authority.certificate.clone()),
    );
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(own.key.serialize_der()));
    let config = builder.with_single_cert(chain, key).expect("a configuration");
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(acceptor.clone(), stream));
        }
    });
    address
}

/// A TLS server whose certificate nobody trusts.
pub async fn tls_backend() -> SocketAddr {
    backend(&Authority::new("unknown").sign("localhost"), &[], None).await
}

async fn serve(acceptor: TlsAcceptor, stream: TcpStream) -> Option<()> {
    let mut stream = acceptor.accept(stream).await.ok()?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let name = certificate.map_or_else(|| "nobody".to_owned(), common_name);
    let mut head = Vec::new();
    loop {
        let mut byte = [0; 512];
        let count = stream.read(&mut byte).await.ok().filter(|count| *count > 0)?;
        head.extend_from_slice(&byte[..count]);
        if head.ends_with(b"\r\n\r\n") {
            head.clear();
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
            stream.write_all(response.as_bytes()).await.ok()?;
        }
    }
}

/// Client names end with `.client`, which occurs in no other field of the certificate.
fn common_name(certificate: &CertificateDer<'_>) -> String {
    let text = String::from_utf8_lossy(certificate);
    let end = text.rfind(".client").expect("a client's certificate");
    let letters = |c: &char| c.is_ascii_lowercase();
    let mut name: Vec<char> = text[..end].chars().rev().take_while(letters).collect();
    name.reverse();
    name.into_iter().collect()
}

/// A certificate of version 1, as `openssl x509 -req` makes them, for `v1.test`.
const OLD: (&str, &str) = (include_str!("old.crt"), include_str!("old.key"));

/// Creates a service for the backend with a route `/x`.
async fn service(harness: &TestGateway, backend: SocketAddr, more: Value) -> Uuid {
    let mut body = json!({"host": "localhost", "port": backend.port(), "protocol": "https", "retries": 0});
    let members = more.as_object().cloned().expect("an object");
    body.as_object_mut().expect("an object").extend(members);
    let id = harness.insert("services", body).await;
    harness.route("/x", Some(id), json!({})).await;
    id
}

/// Returns the status of a request with this `Host` header.
async fn status_for(harness: &TestGateway, host: &str, path: &str) -> u16 {
    let mut stream = TcpStream::connect(harness.address()).await.expect("a connection");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a request");
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.expect("a status line");
    String::from_utf8_lossy(&start[9..]).parse().expect("a status")
}

async fn status(harness: &TestGateway) -> u16 {
    get(harness.address(), "/x", "").await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_certificate_must_be_signed_by_an_authority_of_the_service() {
    let harness = TestGateway::plain().await;
    let (right, wrong) = (Authority::new("right"), Authority::new("wrong"));
    let (right_id, wrong_id) = (right.insert(&harness).await, wrong.insert(&harness).await);
    let backend = backend(&right.sign("localhost"), &[], None).await;
    let id = service(
        &harness,
        backend,
        json!({"tls_verify": true, "ca_certificates": [right_id]}),
    )
    .await;
    assert_eq!(status(&harness).await, 200);
    harness
        .update("services", id, json!({"ca_certificates": [wrong_id]}))
        .await;
    assert_eq!(status(&harness).await, 502, "the pooled connection is not reused");
    harness
        .update("services", id, json!({"ca_certificates": [wrong_id, right_id]}))
        .await;
    assert_eq!(status(&harness).await, 200);
    harness
        .update(
            "ca_certificates",
            right_id,
            json!({"cert": Authority::new("new").pem}),
        )
        .await;
    assert_eq!(status(&harness).await, 502);
    harness.update("services", id, json!({"tls_verify": false})).await;
    assert_eq!(status(&harness).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_certificate_must_match_the_host_name() {
    let harness = TestGateway::plain().await;
    let authority = Authority::new("right");
    let authority_id = authority.insert(&harness).await;
    let backend = backend(&authority.sign("other.test"), &[], None).await;
    let verify = json!({"tls_verify": true, "ca_certificates": [authority_id]});
    let id = service(&harness, backend, verify).await;
    assert_eq!(status(&harness).await, 502);
    let target = format!("127.0.0.1:{}", backend.port());
    let upstream = harness
        .insert("upstreams", json!({"name": "u", "host_header": "other.test"}))
        .await;
    let target = json!({"upstream": {"id": upstream}, "target": target});
    harness.insert("targets", target).await;
    harness.update("services", id, json!({"host": "u"})).await;
    assert_eq!(status(&harness).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_chain_is_limited_by_tls_verify_depth() {
    let harness = TestGateway::plain().await;
    let root = Authority::new("root");
    let upper = root.intermediate("upper");
    let lower = upper.intermediate("lower");
    let root_id = root.insert(&harness).await;
    let backend = backend(&lower.sign("localhost"), &[&lower, &upper], None).await;
    let verify = json!({"tls_verify": true, "ca_certificates": [root_id]});
    let id = service(&harness, backend, verify).await;
    for (depth, wanted) in [
        (json!(2), 200),
        (json!(1), 502),
        (json!(3), 200),
        (Value::Null, 200),
    ] {
        harness
            .update("services", id, json!({"tls_verify_depth": depth}))
            .await;
        assert_eq!(status(&harness).await, wanted, "{depth}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_raise_the_depth_of_verification() {
    let plugin = PhasedPlugin::default().access(|exchange| {
        exchange.request.edits_mut().upstream_mut().tls_verify_depth = Some(2);
        Action::Continue
    });
    let (harness, _) = plugin.serve(options()).await;
    let root = Authority::new("root");
    let upper = root.intermediate("upper");
    let lower = upper.intermediate("lower");
    let root_id = root.insert(&harness).await;
    let backend = backend(&lower.sign("localhost"), &[&lower, &upper], None).await;
    let verify = json!({"tls_verify": true, "tls_verify_depth": 1, "ca_certificates": [root_id]});
    service(&harness, backend, verify).await;
    assert_eq!(status(&harness).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_certificate_is_that_of_the_service_or_else_of_the_upstream() {
    let harness = TestGateway::plain().await;
    let authority = Authority::new("right");
    let backend = backend(&authority.sign("localhost"), &[], Some(&authority)).await;
    let own = authority.sign("own.client").insert(&harness).await;
    let shared = authority.sign("shared.client").insert(&harness).await;
    let client_name = async || get(harness.address(), "/x", "").await.text();
    let id = service(&harness, backend, json!({"tls_verify": false})).await;
    assert_eq!(client_name().await, "nobody");
    harness
        .update("services", id, json!({"client_certificate": {"id": own}}))
        .await;
    assert_eq!(client_name().await, "own");
    let upstream = json!({"name": "localhost", "client_certificate": {"id": shared}});
    let upstream = harness.insert("upstreams", upstream).await;
    let target = json!({"upstream": {"id": upstream}, "target": format!("127.0.0.1:{}", backend.port())});
    harness.insert("targets", target).await;
    assert_eq!(client_name().await, "own");
    harness
        .update("services", id, json!({"client_certificate": null}))
        .await;
    assert_eq!(client_name().await, "shared");
    let next = authority.sign("next.client");
    let next = json!({"cert": next.pem, "key": next.key.serialize_pem()});
    harness.update("certificates", shared, next).await;
    assert_eq!(client_name().await, "next", "the pooled connection is not reused");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_self_signed_certificate_is_verified_if_it_is_an_authority_of_the_service() {
    let harness = TestGateway::plain().await;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    let own = SignedCertificate {
        certificate: certificate.der().clone(),
        pem: certificate.pem(),
        key,
    };
    let own_id = harness.insert("ca_certificates", json!({"cert": own.pem})).await;
    let other_id = Authority::new("other").insert(&harness).await;
    let backend = backend(&own, &[], None).await;
    let verified = |authority: Uuid| json!({"tls_verify": true, "ca_certificates": [authority]});
    let id = service(&harness, backend, verified(own_id)).await;
    assert_eq!(status(&harness).await, 200);
    harness.update("services", id, verified(other_id)).await;
    assert_eq!(status(&harness).await, 502);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_client_certificate_is_that_of_the_node() {
    let home = tempfile::tempdir().expect("a directory");
    let authority = Authority::new("right");
    let node = authority.sign("node.client");
    let certificate = home.path().join("node.crt");
    std::fs::write(&certificate, &node.pem).expect("a file");
    let files = KeyFiles {
        certificate: certificate.into(),
        key: PemSource::Text(node.key.serialize_pem().into()),
    };
    let options = GatewayOptions {
        upstream_client_certificate: Some(files),
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let backend = backend(&authority.sign("localhost"), &[], Some(&authority)).await;
    let client_name = async || get(harness.address(), "/x", "").await.text();
    let id = service(&harness, backend, json!({"tls_verify": false})).await;
    assert_eq!(client_name().await, "node");
    let shared = authority.sign("shared.client").insert(&harness).await;
    let upstream = json!({"name": "localhost", "client_certificate": {"id": shared}});
    let upstream = harness.insert("upstreams", upstream).await;
    let target = json!({"upstream": {"id": upstream}, "target": format!("127.0.0.1:{}", backend.port())});
    harness.insert("targets", target).await;
    assert_eq!(client_name().await, "shared");
    let own = authority.sign("own.client").insert(&harness).await;
    harness
        .update("services", id, json!({"client_certificate": {"id": own}}))
        .await;
    assert_eq!(client_name().await, "own");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_client_certificate_of_the_node_is_used() {
    let home = tempfile::tempdir().expect("a directory");
    let authority = Authority::new("right");
    let [certificate, key] = ["node.crt", "node.key"].map(|name| home.path().join(name));
    let replace = |name: &str| {
        let node = authority.sign(name);
        std::fs::write(&certificate, &node.pem).expect("a file");
        std::fs::write(&key, node.key.serialize_pem()).expect("a file");
    };
    replace("old.client");
    let files = KeyFiles {
        certificate: certificate.clone().into(),
        key: key.clone().into(),
    };
    let options = GatewayOptions {
        upstream_client_certificate: Some(files),
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    replace("new.client");
    harness.gateway.node_certificates[0].read_again();
    let backend = backend(&authority.sign("localhost"), &[], Some(&authority)).await;
    service(&harness, backend, json!({"tls_verify": false})).await;
    assert_eq!(get(harness.address(), "/x", "").await.text(), "new");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_use_the_client_certificate_of_the_upstream() {
    let harness = TestGateway::plain().await;
    let authority = Authority::new("right");
    let backend = backend(&authority.sign("localhost"), &[], Some(&authority)).await;
    let trusted = authority.sign("own.client").insert(&harness).await;
    // The health check does not read the response, so the handshake itself must fail: the certificate is from
    // an unknown authority.
    let untrusted = Authority::new("untrusted")
        .sign("own.client")
        .insert(&harness)
        .await;
    let checks = json!({"active": {
        "type": "https", "https_verify_certificate": false,
        "healthy": {"interval": 0.1, "successes": 1},
        "unhealthy": {"interval": 0.1, "http_failures": 1, "tcp_failures": 1},
    }});
    let more = json!({"healthchecks": checks, "client_certificate": {"id": untrusted}});
    let upstream = harness.upstream(&[backend.to_string()], more).await;
    until("the backend down", async || {
        !harness.up(upstream)[&backend.port()]
    })
    .await;
    harness
        .update(
            "upstreams",
            upstream,
            json!({"client_certificate": {"id": trusted}}),
        )
        .await;
    until("the backend up", async || harness.up(upstream)[&backend.port()]).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_1_certificates_are_accepted_without_verification() {
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, old) = (
        TestGateway::plain().await,
        TestGateway::build(options, Vec::new()).await,
    );
    let id = old
        .insert("certificates", json!({"cert": OLD.0, "key": OLD.1}))
        .await;
    old.insert("snis", json!({"name": "*", "certificate": {"id": id}}))
        .await;
    let served = connect(old.address(), "a.test", TlsClientOptions::default())
        .await
        .certificate();
    let certificate = CertificateDer::from_pem_slice(OLD.0.as_bytes()).expect("a certificate");
    assert!(served == certificate.to_vec());
    // The other gateway is the backend. It has no route, so it responds with 404.
    let id = service(&harness, old.address(), json!({"tls_verify": false})).await;
    assert_eq!(status(&harness).await, 404);
    harness.update("services", id, json!({"tls_verify": true})).await;
    assert_eq!(status(&harness).await, 502);
    harness.close().await;
    old.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_can_choose_the_server_name_and_the_names_that_it_accepts() {
    let harness = TestGateway::plain().await;
    let authority = Authority::new("right");
    let backend = backend(&authority.sign("a.test"), &[], None).await;
    let verified = json!({"tls_verify": true, "ca_certificates": [authority.insert(&harness).await]});
    let id = service(&harness, backend, verified).await;
    let names = |name: &str, exclusive: bool| json!({"dnsnames": [name], "exclusive": exclusive});
    for (server_name, sans, expected) in [
        (None, Value::Null, 502),
        (Some("a.test"), Value::Null, 200),
        (Some("b.test"), Value::Null, 502),
        (Some("a.test"), names("b.test", false), 200),
        (Some("a.test"), names("b.test", true), 502),
        (Some("b.test"), names("a.test", true), 200),
    ] {
        let fields = json!({"tls_server_name": server_name, "tls_sans": sans});
        harness.update("services", id, fields.clone()).await;
        assert_eq!(status(&harness).await, expected, "{fields}");
    }
    harness.close().await;
}

/// A request is served exactly if the certificate has a name that the service or the route states. The client's `Host`
/// adds none, although all routes share the service's pooled connections and TLS sessions.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_cannot_choose_the_name_that_is_verified() {
    let requests = [
        ("/exact", "www.shop.test"),
        ("/any", "www.shop.test"),
        ("/wildcard", "www.shop.test"),
        ("/any", "evil.test"),
        ("/prefix", "evil.test"),
        ("/wildcard", "evil.shop.test"),
        ("/any", "a..test"),
    ];
    let authority = Authority::new("public");
    for (shown, served) in [
        ("localhost", &["/exact", "/any", "/wildcard", "/prefix"][..]),
        ("www.shop.test", &["/exact"]),
        ("*.shop.test", &["/exact", "/wildcard"]),
        ("evil.shop.test", &[]),
        ("evil.test", &[]),
    ] {
        let harness = TestGateway::plain().await;
        let backend = backend(&authority.sign(shown), &[], None).await;
        let trusted = json!({"ca_certificates": [authority.insert(&harness).await]});
        let id = service(&harness, backend, trusted).await;
        for (path, hosts) in [
            ("/exact", json!(["www.shop.test"])),
            ("/wildcard", json!(["*.shop.test"])),
            ("/prefix", json!(["evil.*"])),
            ("/any", Value::Null),
        ] {
            let fields = json!({"hosts": hosts, "preserve_host": true});
            harness.route(path, Some(id), fields).await;
        }
        for (path, host) in requests.into_iter().chain(requests) {
            let status = status_for(&harness, host, path).await;
            // The gateway may refuse an invalid host itself.
            if status != 400 {
                let expected = if served.contains(&path) { 200 } else { 502 };
                assert_eq!(status, expected, "{shown}: {host}{path}");
            }
        }
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_may_have_any_name_that_its_upstream_states() {
    let authority = Authority::new("right");
    for (shown, target, host_header, expected) in [
        ("pool.test", "127.0.0.1", None, 200),
        ("127.0.0.1", "127.0.0.1", None, 200),
        ("localhost", "localhost", Some("www.test"), 200),
        ("www.test", "localhost", Some("www.test"), 200),
        ("other.test", "localhost", Some("www.test"), 502),
    ] {
        let harness = TestGateway::plain().await;
        let backend = backend(&authority.sign(shown), &[], None).await;
        let upstream = json!({"name": "pool.test", "host_header": host_header});
        let upstream = harness.insert("upstreams", upstream).await;
        let target = json!({"upstream": {"id": upstream}, "target": format!("{target}:{}", backend.port())});
        harness.insert("targets", target).await;
        let fields = json!({"host": "pool.test", "ca_certificates": [authority.insert(&harness).await]});
        service(&harness, backend, fields).await;
        assert_eq!(status(&harness).await, expected, "{shown}");
        harness.close().await;
    }
}
