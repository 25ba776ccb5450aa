//! Settings of TLS clients, and the handshake.

use crate::{
    chain::Chain,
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

/// Shared by all connections, so that TLS sessions are resumed.
static VERIFYING: LazyLock<ResumingConfig> =
    LazyLock::new(|| ResumingConfig::new(config(verifier(Chain::to_trusted()))));

static UNVERIFIED: LazyLock<ResumingConfig> =
    LazyLock::new(|| ResumingConfig::new(config(no_verification())));

#[derive(Clone, Debug)]
pub struct TlsClient {
    config: Arc<ClientConfig>,
    verifies: bool,
}

impl TlsClient {
    /// Verifies servers with the authorities that the node trusts, or not at all. It is meant for one handshake: its
    /// sessions would outlive these authorities.
    pub fn of_node(verifies: bool) -> Self {
        let shared = if verifies { &VERIFYING } else { &UNVERIFIED };
        TlsClient {
            config: shared.current(),
            verifies,
        }
    }

    /// Verifies servers with these authorities.
    pub fn trusting(roots: RootCertStore) -> Self {
        TlsClient {
            config: Arc::new(config(verifier(Chain::to(roots)))),
            verifies: true,
        }
    }

    /// Shows this certificate to servers that ask for one.
    pub fn identified_by(mut self, certificate: Arc<CertifiedKey>) -> Self {
        let config = Arc::make_mut(&mut self.config);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
        // A resumed session would keep the certificate of the first connection.
        config.resumption = Resumption::disabled();
        self
    }

    /// Offers this protocol by ALPN.
    pub(crate) fn offering(mut self, protocol: &[u8]) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    /// Begins TLS on a connection. `name` is a host name or an IP address, for SNI and for the certificate.
    ///
    /// # Errors
    /// If TLS is the cause, the error contains that of rustls.
    pub async fn handshake<S>(&self, stream: S, name: &str) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(name, self.verifies)?;
        TlsConnector::from(Arc::clone(&self.config))
            .connect(name, stream)
            .await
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

/// No certificate is valid for what is no name. Without verification any name will do, as with nginx.
fn server_name(name: &str, verifies: bool) -> io::Result<ServerName<'static>> {
    match ServerName::try_from(name.trim_matches(['[', ']']).to_owned()) {
        Ok(name) => Ok(name),
        Err(error) if verifies => Err(io::Error::other(error)),
        // An address sends no SNI.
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
