//! Certificates of an authority of the test's own, as files.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::danger::ClientCertVerifier,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

#[derive(Debug)]
pub struct TlsFiles {
    home: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl TlsFiles {
    /// Makes the authority, with its certificate in `authorities.pem`.
    pub fn make() -> Self {
        let home = TempDir::with_prefix("troop-tls-").expect("a directory");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = authority.self_signed(&key).expect("a certificate");
        fs::write(home.path().join("authorities.pem"), certificate.pem()).expect("a file");
        TlsFiles {
            home,
            issuer: Issuer::new(authority, key),
        }
    }

    pub fn directory(&self) -> &Path {
        self.home.path()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a file")
    }

    pub fn certificate(&self, file: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.path(&format!("{file}.pem"))).expect("a certificate")
    }

    /// The settings of a client that trusts the authority of these files.
    pub fn client_config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate("authorities")).expect("an authority");
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth()
    }

    /// For a server with the certificate that was added as `file`.
    pub fn server_config(&self, file: &str, clients: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
        let key = PrivateKeyDer::from_pem_file(self.path(&format!("{file}.key"))).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(clients)
            .with_single_cert(vec![self.certificate(file)], key);
        Arc::new(config.expect("a certificate with its key"))
    }

    /// Makes `file.pem` and `file.key`: a certificate for a host name, an address or a URI.
    pub fn add(&self, file: &str, name: &str) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut names = CertificateParams::new([name.to_owned()]).expect("a name");
        if name.contains("://") {
            names.subject_alt_names = vec![SanType::URI(name.try_into().expect("a URI"))];
        }
        // OpenSSL takes a certificate with the name of its issuer for self-signed.
        names.distinguished_name.push(DnType::CommonName, name);
        let certificate = names.signed_by(&key, &self.issuer).expect("a certificate");
        fs::write(self.path(&format!("{file}.pem")), certificate.pem()).expect("a file");
        fs::write(self.path(&format!("{file}.key")), key.serialize_pem()).expect("a file");
    }
}
