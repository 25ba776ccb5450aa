//! A TLS client without certificate verification, which gives access to the details of the handshake.

use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};
use rustls::{
    ClientConfig, DigitallySignedStruct, HandshakeKind, ProtocolVersion, SignatureScheme,
    client::{
        ClientSessionMemoryCache, ClientSessionStore, Resumption, Tls12ClientSessionValue,
        Tls13ClientSessionValue,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::aws_lc_rs,
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};
use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use troop_test_kit::tls_files::TlsFiles;

/// A certificate with its key.
pub struct Pair {
    pub certificate: String,
    pub key: String,
    pub der: Vec<u8>,
}

/// A self-signed certificate for `{name}.test`.
pub fn pair(name: &str, kind: &'static SignatureAlgorithm) -> Pair {
    pair_until(4096, name, kind)
}

pub fn expired_pair(name: &str) -> Pair {
    pair_until(2020, name, &rcgen::PKCS_ECDSA_P256_SHA256)
}

fn pair_until(year: i32, name: &str, kind: &'static SignatureAlgorithm) -> Pair {
    let key = KeyPair::generate_for(kind).expect("a key");
    let mut params = CertificateParams::new(vec![format!("{name}.test")]).expect("a name");
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let certificate = params.self_signed(&key).expect("a certificate");
    Pair {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
        der: certificate.der().to_vec(),
    }
}

#[derive(Clone)]
pub struct TlsClientOptions {
    /// Signature schemes that the client supports; `None` means all.
    schemes: Option<Vec<SignatureScheme>>,
    only_tls_12: bool,
    /// ALPN protocols in order of preference.
    protocols: Vec<Vec<u8>>,
    /// The client's own, with its key in PEM.
    certificate: Option<(CertificateDer<'static>, String)>,
    memory: Arc<Memory>,
    /// Built at the first connect, because it holds the session cache.
    config: Arc<OnceLock<Arc<ClientConfig>>>,
}

impl Default for TlsClientOptions {
    fn default() -> Self {
        TlsClientOptions {
            schemes: None,
            only_tls_12: false,
            protocols: Vec::new(),
            certificate: None,
            memory: Arc::new(Memory {
                sessions: ClientSessionMemoryCache::new(8),
                nameless: AtomicBool::new(false),
            }),
            config: Arc::default(),
        }
    }
}

pub struct TlsConnection {
    pub stream: TlsStream<TcpStream>,
}

impl TlsConnection {
    pub fn certificate(&self) -> Vec<u8> {
        let chain = self.stream.get_ref().1.peer_certificates();
        chain.and_then(<[_]>::first).expect("a certificate").to_vec()
    }

    pub fn version(&self) -> ProtocolVersion {
        self.stream.get_ref().1.protocol_version().expect("a version")
    }

    pub fn protocol(&self) -> Option<&[u8]> {
        self.stream.get_ref().1.alpn_protocol()
    }

    /// The IANA number of the cipher suite.
    pub fn suite(&self) -> u16 {
        let suite = self.stream.get_ref().1.negotiated_cipher_suite();
        suite.expect("a suite").suite().into()
    }

    pub fn resumed(&self) -> bool {
        self.stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
    }
}

pub async fn connect(address: SocketAddr, name: &str, how: TlsClientOptions) -> TlsConnection {
    how.try_connect(address, name).await.expect("a handshake")
}

impl TlsClientOptions {
    /// Supports only this signature scheme.
    pub fn verifying(scheme: SignatureScheme) -> Self {
        TlsClientOptions {
            schemes: Some(vec![scheme]),
            ..TlsClientOptions::default()
        }
    }

    /// Offers these ALPN protocols.
    pub fn speaking(protocols: &[&str]) -> Self {
        TlsClientOptions {
            protocols: protocols.iter().map(|name| name.as_bytes().to_vec()).collect(),
            ..TlsClientOptions::default()
        }
    }

    /// Has a new certificate of this authority.
    pub fn with_certificate_of(authority: &TlsFiles) -> Self {
        authority.add("client", "client.test");
        TlsClientOptions {
            certificate: Some((authority.certificate("client"), authority.read("client.key"))),
            ..TlsClientOptions::default()
        }
    }

    /// TLS 1.2 only.
    pub fn older() -> Self {
        TlsClientOptions {
            only_tls_12: true,
            ..TlsClientOptions::default()
        }
    }

    /// From now on, a session of one server name is offered to any other.
    pub fn forget_names(&self) {
        self.memory.nameless.store(true, SeqCst);
    }

    pub fn make_config(&self) -> Arc<ClientConfig> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let versions = if self.only_tls_12 {
            vec![&TLS12]
        } else {
            vec![&TLS12, &TLS13]
        };
        let schemes = self.schemes.clone();
        let schemes =
            schemes.unwrap_or_else(|| provider.signature_verification_algorithms.supported_schemes());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .expect("versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Believer(schemes)));
        let mut config = match &self.certificate {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
                let config = builder.with_client_auth_cert(vec![certificate.clone()], key);
                config.expect("a certificate with its key")
            }
        };
        config.alpn_protocols = self.protocols.clone();
        config.resumption = Resumption::store(Arc::clone(&self.memory) as Arc<dyn ClientSessionStore>);
        Arc::new(config)
    }

    pub async fn try_connect(&self, address: SocketAddr, name: &str) -> io::Result<TlsConnection> {
        let config = self.config.get_or_init(|| self.make_config());
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from(name.to_owned()).expect("a name");
        let stream = TlsConnector::from(Arc::clone(config))
            .connect(name, stream)
            .await?;
        Ok(TlsConnection { stream })
    }
}

/// Sessions by server name, or all under one name.
#[derive(Debug)]
struct Memory {
    sessions: ClientSessionMemoryCache,
    nameless: AtomicBool,
}

impl Memory {
    fn name(&self, name: ServerName<'static>) -> ServerName<'static> {
        if self.nameless.load(SeqCst) {
            "a.test".try_into().expect("a name")
        } else {
            name
        }
    }
}

impl ClientSessionStore for Memory {
    fn set_kx_hint(&self, name: ServerName<'static>, group: rustls::NamedGroup) {
        self.sessions.set_kx_hint(name, group);
    }

    fn kx_hint(&self, name: &ServerName<'_>) -> Option<rustls::NamedGroup> {
        self.sessions.kx_hint(name)
    }

    fn set_tls12_session(&self, name: ServerName<'static>, value: Tls12ClientSessionValue) {
        self.sessions.set_tls12_session(self.name(name), value);
    }

    fn tls12_session(&self, name: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.sessions.tls12_session(&self.name(name.to_owned()))
    }

    fn remove_tls12_session(&self, name: &ServerName<'static>) {
        self.sessions.remove_tls12_session(&self.name(name.clone()));
    }

    fn insert_tls13_ticket(&self, name: ServerName<'static>, value: Tls13ClientSessionValue) {
        self.sessions.insert_tls13_ticket(self.name(name), value);
    }

    fn take_tls13_ticket(&self, name: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.sessions.take_tls13_ticket(&self.name(name.clone()))
    }
}

/// Accepts every certificate.
#[derive(Debug)]
struct Believer(Vec<SignatureScheme>);

impl ServerCertVerifier for Believer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
