//! The node's default certificates. As in Kong, they are read from files or self-signed at startup. Clients that verify
//! certificates reject a self-signed one.

use crate::options::KeyFiles;
use arc_swap::ArcSwap;
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::{
    SignatureScheme,
    crypto::{CryptoProvider, aws_lc_rs},
    sign::CertifiedKey,
};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use thiserror::Error;
use troop_backends::{
    CertifiedKeyError, CertifiedKeys, CurrentKeys, ServedCertificate, certified_keys::certified_key,
};
use troop_client::TrustGeneration;
use troop_stdx::PemSource;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How far a self-signed certificate is backdated, because a client's clock may be behind the node's.
const CLOCK_LEEWAY: Duration = DAY;

/// The lifetime of a self-signed certificate. It is longer than a process runs, but below the ten years at which some
/// validators reject a certificate.
const SELF_SIGNED_LIFETIME: Duration = DAY.saturating_mul(5 * 365);

/// Certificates that belong to the node and not to the cluster's configuration. They serve either as the default for
/// clients whose SNI has no certificate, or as the client certificate for upstreams.
pub struct NodeCertificates {
    files: Vec<KeyFiles>,
    provider: Arc<CryptoProvider>,
    current: CurrentKeys,
    /// Whether the certificates are presented to upstreams instead of clients.
    is_for_upstreams: bool,
    /// The fingerprint of the files at the time they were last loaded.
    read: AtomicU64,
    /// The fingerprint of the files at the last check for changes.
    seen: AtomicU64,
}

impl NodeCertificates {
    pub(super) fn read(
        files: &[KeyFiles],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<Self>, CertificateError> {
        NodeCertificates::new(files, provider, false)
    }

    fn new(
        files: &[KeyFiles],
        provider: &Arc<CryptoProvider>,
        is_for_upstreams: bool,
    ) -> Result<Arc<Self>, CertificateError> {
        // Take the fingerprint before reading the files, so that a change in between is detected by a later check.
        let found = fingerprint(files);
        Ok(Arc::new(NodeCertificates {
            files: files.to_vec(),
            provider: Arc::clone(provider),
            current: Arc::new(ArcSwap::from_pointee(default_certified_keys(files, provider)?)),
            is_for_upstreams,
            read: found.into(),
            seen: found.into(),
        }))
    }

    pub(crate) fn keys(&self) -> CurrentKeys {
        Arc::clone(&self.current)
    }

    pub(super) fn key_for(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.current.load().key_for(schemes).cloned()
    }

    /// Works like [`Self::key_for`], if the certificate is valid for `name` at `now_s`.
    pub(super) fn valid_key_for(
        &self,
        name: &str,
        schemes: &[SignatureScheme],
        now_s: u64,
    ) -> Option<Arc<CertifiedKey>> {
        let keys = self.current.load();
        let key = keys.key_for(schemes).filter(|_| !keys.is_out_of_date(now_s))?;
        let certificate = rustls::server::ParsedCertificate::try_from(key.cert.first()?).ok()?;
        rustls::client::verify_server_name(&certificate, &name.try_into().ok()?).ok()?;
        Some(Arc::clone(key))
    }

    /// Returns the file names and the validity period of the certificate that expires first. Returns `None` for a
    /// self-signed certificate.
    pub fn expiry(&self) -> Option<ServedCertificate> {
        let names = self.files.iter().map(|files| match &files.certificate {
            PemSource::File(path) => path.display().to_string(),
            PemSource::Text(_) => "a certificate in the settings".to_owned(),
        });
        let names: Vec<String> = names.collect();
        let validity_s = self.current.load().validity_s()?;
        (!names.is_empty()).then(|| ServedCertificate {
            name: names.join(", "),
            validity_s,
            is_renewed: false,
        })
    }

    /// Reloads the files, so that the next handshake uses the new certificates. If a file is unusable, the reason is
    /// logged and the current certificates stay in use.
    pub fn read_again(&self) {
        // A self-signed certificate has no files.
        if self.files.is_empty() {
            return;
        }
        self.read.store(fingerprint(&self.files), Relaxed);
        let what = format!(
            "the certificate in {} cannot be read again",
            self.files[0].certificate
        );
        match default_certified_keys(&self.files, &self.provider) {
            Ok(certified_keys) => {
                let certified_keys = Arc::new(certified_keys);
                let before = self.current.swap(Arc::clone(&certified_keys));
                if self.is_for_upstreams && !before.has_same_certificates(&certified_keys) {
                    TrustGeneration::advance();
                }
                troop_telemetry::background::succeeded(&what);
                tracing::info!("certificates in files were read again");
            }
            Err(error) => {
                troop_telemetry::background::failed(&what, &error);
                tracing::error!(%error, "certificates not read again; keeping those in use");
            }
        }
    }

    /// Reloads the files if they have changed since they were loaded. A change counts only once two consecutive calls
    /// see the same content, because a file may still be being written.
    pub fn read_if_replaced(&self) {
        let found = fingerprint(&self.files);
        let is_complete = self.seen.swap(found, Relaxed) == found;
        if is_complete && self.read.load(Relaxed) != found {
            self.read_again();
        }
    }
}

/// Returns a hash of the contents of the files. A file that cannot be read counts as changed, so that it gets named.
fn fingerprint(files: &[KeyFiles]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for source in files.iter().flat_map(|pair| [&pair.certificate, &pair.key]) {
        read(source).ok().hash(&mut hasher);
    }
    hasher.finish()
}

fn default_certified_keys(
    certificates: &[KeyFiles],
    provider: &CryptoProvider,
) -> Result<CertifiedKeys, CertificateError> {
    let mut keys = Vec::new();
    for files in certificates {
        keys.push(read_certified_key(files, provider)?);
    }
    match CertifiedKeys::from_keys(keys) {
        Some(certified_keys) => Ok(certified_keys),
        None => self_signed(provider),
    }
}

/// The client certificate for upstreams that request one.
pub(crate) fn upstream_client_certificate(
    files: &KeyFiles,
) -> Result<Arc<NodeCertificates>, CertificateError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    NodeCertificates::new(std::slice::from_ref(files), &provider, true)
}

fn read_certified_key(files: &KeyFiles, provider: &CryptoProvider) -> Result<CertifiedKey, CertificateError> {
    let KeyFiles { certificate, key } = files;
    let certified = certified_key(&read(certificate)?, &read(key)?, provider);
    certified.map_err(|source| CertificateError::Unusable {
        certificate: certificate.clone(),
        source,
    })
}

fn read(source: &PemSource) -> Result<String, CertificateError> {
    match source {
        PemSource::Text(text) => Ok(text.as_ref().to_owned()),
        PemSource::File(path) => troop_text::read(path).map_err(|source| CertificateError::Read {
            path: path.clone(),
            source,
        }),
    }
}

fn self_signed(provider: &CryptoProvider) -> Result<CertifiedKeys, CertificateError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
    let now = troop_stdx::clock::now();
    params.not_before = (now - CLOCK_LEEWAY).into();
    params.not_after = (now + SELF_SIGNED_LIFETIME).into();
    params.distinguished_name.push(DnType::CommonName, "localhost");
    let certificate = params.self_signed(&key)?;
    let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let certified = CertifiedKey::from_der(vec![certificate.der().clone()], private, provider)?;
    Ok(CertifiedKeys::new(certified))
}

#[derive(Debug, Error)]
pub enum CertificateError {
    #[error("cannot create the self-signed certificate: {0}")]
    Make(#[from] rcgen::Error),
    #[error("invalid TLS settings for clients: {0}")]
    Use(#[from] rustls::Error),
    #[error("cannot read {path}: {source}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("invalid certificate or key {certificate}: {source}")]
    Unusable {
        certificate: PemSource,
        #[source]
        source: CertifiedKeyError,
    },
}
