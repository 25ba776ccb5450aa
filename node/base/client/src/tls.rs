//! The configuration of TLS clients, and the client handshake.

use crate::{
    chain::Chain,
    rejection::Remedies,
    trust_generation::ResumingConfig,
    verifier::{PROVIDER, no_verification, verifier},
};
use rustls::{
    ClientConfig, RootCertStore,
    client::{Resumption, danger::ServerCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::ServerName;
use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, LazyLock},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The TLS configuration that verifies servers against the node's CAs. All connections share it, so that TLS sessions
/// can be resumed.
static VERIFYING: LazyLock<ResumingConfig> =
    LazyLock::new(|| ResumingConfig::new(config(verifier(Chain::to_trusted()))));

static UNVERIFIED: LazyLock<ResumingConfig> =
    LazyLock::new(|| ResumingConfig::new(config(no_verification())));

#[derive(Clone, Debug)]
pub struct TlsClient {
    config: Arc<ClientConfig>,
    verifies: bool,
    remedies: Remedies,
}

impl TlsClient {
    /// Returns a client that verifies servers against the node's CAs or, if `verifies` is false, not at all. Use it for
    /// one handshake only, because its cached sessions would outlive a replacement of the CAs.
    pub fn of_node(verifies: bool) -> Self {
        let shared = if verifies { &VERIFYING } else { &UNVERIFIED };
        TlsClient {
            config: shared.current(),
            verifies,
            remedies: Remedies::NODE,
        }
    }

    /// Returns a client that verifies servers against the CAs in `roots`.
    pub fn trusting(roots: RootCertStore) -> Self {
        TlsClient {
            config: Arc::new(config(verifier(Chain::to(roots)))),
            verifies: true,
            remedies: Remedies::default(),
        }
    }

    /// Names these remedies in the error for a rejected certificate.
    pub fn advising(self, remedies: Remedies) -> Self {
        TlsClient { remedies, ..self }
    }

    /// Presents this client certificate to servers that request one.
    pub fn identified_by(mut self, certificate: Arc<CertifiedKey>) -> Self {
        let config = Arc::make_mut(&mut self.config);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
        // Session resumption is disabled, because a resumed session would keep the client certificate of the first
        // connection.
        config.resumption = Resumption::disabled();
        self
    }

    /// Offers this protocol by ALPN.
    pub(crate) fn offering(mut self, protocol: &[u8]) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    /// Performs the TLS client handshake on `stream`. `name` is the host name or IP address that is sent as SNI and
    /// checked against the certificate.
    ///
    /// # Errors
    /// [`tls_error`](crate::tls_error) finds the TLS error in the returned error, if there is one.
    pub async fn handshake<S>(&self, stream: S, name: &str) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(name, self.verifies)?;
        TlsConnector::from(Arc::clone(&self.config))
            .connect(name, stream)
            .await
            .map_err(|error| self.remedies.explain(error))
    }
}

fn config(verifier: Arc<dyn ServerCertVerifier>) -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_safe_default_protocol_versions()
        .expect("invariant: the provider supports the default versions of TLS")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth()
}

/// Parses the TLS server name. An invalid name is an error if the certificate is verified, because no certificate could
/// match it. Without verification it is tolerated, as in nginx.
fn server_name(name: &str, verifies: bool) -> io::Result<ServerName<'static>> {
    match ServerName::try_from(name.trim_matches(['[', ']']).to_owned()) {
        Ok(name) => Ok(name),
        Err(error) if verifies => Err(io::Error::other(error)),
        // Substitute an IP address, for which no SNI is sent.
        Err(_) => Ok(IpAddr::from(Ipv4Addr::LOCALHOST).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_server_name_is_an_error_only_with_verification() {
        let name = |name, verifies| server_name(name, verifies).ok();
        assert_eq!(name("a.test", true), ServerName::try_from("a.test").ok());
        assert_eq!(name("[::1]", true), ServerName::try_from("::1").ok());
        assert!(matches!(name("a..test", false), Some(ServerName::IpAddress(_))));
        assert_eq!(name("a..test", true), None);
    }
}
