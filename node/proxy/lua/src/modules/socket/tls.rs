//! TLS towards the servers that scripts talk to. Sessions are resumed over all workers.

use rustls::{
    CertificateError, ClientConfig,
    client::Resumption,
    crypto::aws_lc_rs,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::ServerName;
use std::{
    io,
    net::IpAddr,
    str::FromStr,
    sync::{Arc, LazyLock},
};
use troop_client::{NoVerification, ResumingConfig, TrustedAuthorities};

static VERIFIED: LazyLock<ResumingConfig> = LazyLock::new(|| {
    let verifier = TrustedAuthorities(Arc::new(aws_lc_rs::default_provider()));
    let config = builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    ResumingConfig::new(config)
});

static UNVERIFIED: LazyLock<ResumingConfig> = LazyLock::new(|| {
    let verifier = NoVerification(Arc::new(aws_lc_rs::default_provider()));
    let config = builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    ResumingConfig::new(config)
});

fn builder() -> rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("invariant: the provider supports the default versions of TLS")
}

pub(super) fn client_config(verify: bool, certificate: Option<Arc<CertifiedKey>>) -> Arc<ClientConfig> {
    let config = if verify {
        VERIFIED.current()
    } else {
        UNVERIFIED.current()
    };
    let Some(certificate) = certificate else {
        return config;
    };
    let mut config = ClientConfig::clone(&config);
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
    // A resumed session would keep the client certificate of the first connection.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

pub(super) fn server_name(name: &str) -> Option<ServerName<'static>> {
    // As addresses of IPv6 are in URLs.
    let name = name.trim_start_matches('[').trim_end_matches(']');
    if let Ok(address) = IpAddr::from_str(name) {
        return Some(address.into());
    }
    ServerName::try_from(name.to_owned()).ok()
}

/// The words of OpenSSL and nginx where scripts are known to look for them.
pub(super) fn error_text(error: &io::Error) -> String {
    let tls = error
        .get_ref()
        .and_then(|error| error.downcast_ref::<rustls::Error>());
    let text = match tls {
        Some(rustls::Error::InvalidCertificate(problem)) => match problem {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "certificate host mismatch"
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "10: certificate has expired"
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "9: certificate is not yet valid"
            }
            CertificateError::UnknownIssuer => "20: unable to get local issuer certificate",
            CertificateError::Revoked => "23: certificate revoked",
            _ => "certificate verify failed",
        },
        Some(other) => return format!("handshake failed: {other}"),
        None => return super::stream::error_text(error),
    };
    text.to_owned()
}
