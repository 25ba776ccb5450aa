//! Connections to servers that plugins depend on, with or without TLS.
//! Certificates are verified with the authorities that the node trusts, with those of the caller, or not at all.

use crate::{
    authorities::{NoVerification, TrustedAuthorities},
    trust_generation::ResumingConfig,
};
use rustls::{
    ClientConfig, RootCertStore,
    client::{Resumption, danger::ServerCertVerifier},
    crypto::aws_lc_rs,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::ServerName;
use std::{
    io,
    sync::{Arc, LazyLock},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

pub trait ServerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ServerStream for S {}

/// How a server proves its identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// A host name or an IP address, for SNI and for the certificate.
    pub name: String,
    pub verify: bool,
}

/// The caller limits the time.
pub async fn connect(host: &str, port: u16, tls: Option<&ServerTls>) -> io::Result<Box<dyn ServerStream>> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => secure(Box::new(stream), tls).await,
    }
}

/// Begins TLS on a connection.
pub async fn secure(stream: Box<dyn ServerStream>, tls: &ServerTls) -> io::Result<Box<dyn ServerStream>> {
    secure_with(stream, &tls.name, &shared_config(tls.verify)).await
}

/// Begins TLS with other settings.
pub async fn secure_with(
    stream: Box<dyn ServerStream>,
    name: &str,
    config: &Arc<ClientConfig>,
) -> io::Result<Box<dyn ServerStream>> {
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let stream = TlsConnector::from(Arc::clone(config)).connect(name, stream);
    Ok(Box::new(stream.await?))
}

/// Shared by all connections, so that TLS sessions are resumed.
static VERIFYING: LazyLock<ResumingConfig> =
    LazyLock::new(|| verified_by(TrustedAuthorities(Arc::new(aws_lc_rs::default_provider()))));

static UNVERIFIED: LazyLock<ResumingConfig> =
    LazyLock::new(|| verified_by(NoVerification(Arc::new(aws_lc_rs::default_provider()))));

fn verified_by(verifier: impl ServerCertVerifier + 'static) -> ResumingConfig {
    let mut config = ClientConfig::clone(&client_config(RootCertStore::empty()));
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    ResumingConfig::new(config)
}

/// Settings that verify servers with the authorities that the node trusts, or not at all.
pub fn shared_config(verify: bool) -> Arc<ClientConfig> {
    if verify {
        VERIFYING.current()
    } else {
        UNVERIFIED.current()
    }
}

/// Settings that verify servers with these authorities.
pub fn client_config(roots: RootCertStore) -> Arc<ClientConfig> {
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("invariant: the provider supports the default versions of TLS")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}

/// The same settings with a certificate for the client.
pub fn with_certificate(config: &ClientConfig, certificate: CertifiedKey) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
    // A resumed session would keep the certificate of the first connection.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}
