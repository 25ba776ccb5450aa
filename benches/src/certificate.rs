//! A certificate for the measured proxies: ECDSA on P-256, the default of public authorities.

use anyhow::Result;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::CertificateDer;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        client::Resumption,
        crypto::aws_lc_rs::{default_provider, kx_group::X25519},
        version::TLS13,
    },
};

/// Its DNS name.
pub const NAME: &str = "bench.test";

#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// Path of the PEM file.
    pub certificate: PathBuf,
    /// Path of the PEM file.
    pub key: PathBuf,
    /// For the clients' trust store.
    pub der: CertificateDer<'static>,
}

impl CertificateFiles {
    pub fn make(dir: &Path) -> Result<Self> {
        CertificateFiles::named(NAME, dir)
    }

    /// For a DNS name or an address.
    pub fn named(name: &str, dir: &Path) -> Result<Self> {
        let signing_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let cert = CertificateParams::new([name.to_owned()])?.self_signed(&signing_key)?;
        let files = CertificateFiles {
            certificate: dir.join("bench.crt"),
            // HAProxy looks for it under this name.
            key: dir.join("bench.crt.key"),
            der: cert.der().clone(),
        };
        fs::write(&files.certificate, cert.pem())?;
        fs::write(&files.key, signing_key.serialize_pem())?;
        Ok(files)
    }

    /// A client that trusts it and offers these protocols: TLS 1.3 with X25519, without session resumption.
    pub fn client(&self, protocols: &[&[u8]]) -> Result<TlsConnector> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone())?;
        let mut provider = default_provider();
        provider.kx_groups = vec![X25519];
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(TlsConnector::from(Arc::new(config)))
    }
}
