//! Certificates that plugins provide, and those of clients that they ask for.

use crate::{
    harness::{TestGateway, any_port, options},
    phased_plugin::PhasedPlugin,
    proxying::trusting,
    raw_client::RawClient,
    tls_client::{TlsClientOptions, connect, expired_pair, pair},
};
use http::{HeaderName, HeaderValue};
use rcgen::PKCS_ECDSA_P256_SHA256;
use rustls::{
    HandshakeKind,
    crypto::aws_lc_rs::default_provider,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use serde_json::json;
use std::sync::Arc;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use tokio_rustls::TlsConnector;
use troop_gateway::{GatewayOptions, ListenOptions};
use troop_plugin_api::{CertificateSource, Handler, Misconfigured, Plugin, Setup};
use troop_schema::PluginSchema;

/// Has a certificate for one name, and another for an authority that checks it.
struct OneName {
    usual: Arc<CertifiedKey>,
    challenge: Arc<CertifiedKey>,
}

#[derive(Clone)]
struct TestPlugin(Arc<OneName>);

impl CertificateSource for OneName {
    fn certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        (name == "own.test").then(|| Arc::clone(&self.usual))
    }

    fn challenge(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        (name == "own.test").then(|| Arc::clone(&self.challenge))
    }
}

impl Plugin for TestPlugin {
    fn name(&self) -> &'static str {
        "test"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("test", Vec::new())
    }

    fn certificate_source(&self) -> Option<Arc<dyn CertificateSource>> {
        Some(Arc::clone(&self.0) as Arc<dyn CertificateSource>)
    }

    fn configure(&self, _setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        unreachable!("there is no instance")
    }
}

fn certified() -> Arc<CertifiedKey> {
    let pair = pair("own", &PKCS_ECDSA_P256_SHA256);
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).expect("a key");
    let key = default_provider()
        .key_provider
        .load_private_key(key)
        .expect("a key");
    Arc::new(CertifiedKey::new(vec![CertificateDer::from(pair.der)], key))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_provides_certificates_for_names_without_one() {
    let names = Arc::new(OneName {
        usual: certified(),
        challenge: certified(),
    });
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let harness = TestGateway::build(options, vec![Arc::new(TestPlugin(Arc::clone(&names)))]).await;
    let address = harness.gateway.addresses()[0]
        .address
        .ip()
        .expect("no unix socket");
    let served =
        async |name: &str, options: TlsClientOptions| connect(address, name, options).await.certificate();
    let usual = TlsClientOptions::default;
    assert!(served("own.test", usual()).await == *names.usual.cert[0]);
    assert!(served("other.test", usual()).await != *names.usual.cert[0]);
    let authority = TlsClientOptions::speaking(&["acme-tls/1"]);
    assert!(served("own.test", authority.clone()).await == *names.challenge.cert[0]);
    assert!(authority.try_connect(address, "other.test").await.is_err());

    // The configuration comes first.
    let pair = pair("own", &PKCS_ECDSA_P256_SHA256);
    let certificate = harness
        .insert("certificates", json!({"cert": pair.certificate, "key": pair.key}))
        .await;
    harness
        .insert(
            "snis",
            json!({"name": "own.test", "certificate": {"id": certificate}}),
        )
        .await;
    assert!(served("own.test", usual()).await == pair.der);

    // Once the configured certificate has expired, the plugin's certificate is served instead.
    let expired = expired_pair("own");
    let replacement = json!({"cert": expired.certificate, "key": expired.key});
    harness.update("certificates", certificate, replacement).await;
    assert!(served("own.test", usual()).await == *names.usual.cert[0]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_asks_a_client_for_its_certificate_in_each_handshake() {
    let plugin = PhasedPlugin::default()
        .certificate(|handshake| {
            if handshake.sni == Some("asked.test") {
                handshake.ask_client();
                handshake.disable_resumption();
            }
            Ok(())
        })
        .header_filter(|_, response| {
            let mut sent = 0;
            response.read_info(&mut |info| sent = info.tls.expect("a TLS connection").certificates.len());
            response.set_header(HeaderName::from_static("x-sent"), HeaderValue::from(sent));
            Ok(())
        });
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let mut config = trusting();
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified()));
    let connector = TlsConnector::from(Arc::new(config));
    for (name, is_resumed, sent) in [
        ("asked.test", false, "1"),
        ("asked.test", false, "1"),
        ("other.test", false, "0"),
        ("other.test", true, "0"),
    ] {
        let stream = TcpStream::connect(harness.address()).await.expect("a connection");
        let server = ServerName::try_from(name).expect("a name");
        let stream = connector.connect(server, stream).await.expect("a handshake");
        let kind = stream.get_ref().1.handshake_kind();
        assert_eq!(kind == Some(HandshakeKind::Resumed), is_resumed, "{name}");
        let mut client = RawClient {
            stream,
            buffer: Vec::new(),
        };
        client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let response = client.read_response().await;
        assert_eq!(response.header("x-sent"), Some(sent), "{name}");
    }
    harness.close().await;
}

/// Plugins decide by the server name, so a client must not hide it from them.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_server_name_plugins_cannot_see_is_refused() {
    let plugin = PhasedPlugin::default().certificate(|_| Ok(()));
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    // With 100 long names of protocols, the ClientHello is longer than what is read ahead.
    for (record_max_bytes, padding, is_served) in [(None, 0, true), (Some(64), 0, true), (None, 100, false)] {
        let mut config = trusting();
        config.max_fragment_size = record_max_bytes;
        config.alpn_protocols = vec![vec![b'x'; 200]; padding];
        config.alpn_protocols.push(b"http/1.1".to_vec());
        let connector = TlsConnector::from(Arc::new(config));
        let stream = TcpStream::connect(harness.address()).await.expect("a connection");
        let server = ServerName::try_from("a.test").expect("a name");
        let mut client = RawClient {
            stream: connector.connect(server, stream).await.expect("a handshake"),
            buffer: Vec::new(),
        };
        // Fails if the gateway has closed the connection already.
        _ = client
            .stream
            .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            .await;
        let response = client.read_response_or_end().await;
        assert_eq!(response.is_some(), is_served, "{record_max_bytes:?} {padding}");
    }
    harness.close().await;
}
