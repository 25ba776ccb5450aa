//! The node's own certificates: from files, or self-signed at start, as in Kong. Clients that verify
//! certificates refuse a self-signed one.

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
    time::{Duration, SystemTime},
};
use thiserror::Error;
use troop_backends::{
    CertifiedKeyError, CertifiedKeys, CurrentKeys, ServedCertificate, certified_keys::certified_key,
};
use troop_client::TrustGeneration;
use troop_stdx::PemSource;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A client's clock may be behind ours.
const CLOCK_LEEWAY: Duration = DAY;

/// Longer than a process lives; some validators refuse ten years and more.
const SELF_SIGNED_LIFETIME: Duration = DAY.saturating_mul(5 * 365);

/// The node's own certificates: for clients, where no other is configured for the name, or for upstreams.
pub struct OwnCertificates {
    files: Vec<KeyFiles>,
    provider: Arc<CryptoProvider>,
    current: CurrentKeys,
    /// Whether services get them, and not clients.
    is_for_upstreams: bool,
    /// Fingerprint of the files when they were read.
    read: AtomicU64,
    /// Fingerprint at the last look.
    seen: AtomicU64,
}

impl OwnCertificates {
    pub(super) fn read(
        files: &[KeyFiles],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<Self>, CertificateError> {
        OwnCertificates::new(files, provider, false)
    }

    fn new(
        files: &[KeyFiles],
        provider: &Arc<CryptoProvider>,
        is_for_upstreams: bool,
    ) -> Result<Arc<Self>, CertificateError> {
        // Before the files are read: a change between the two is seen later.
        let found = fingerprint(files).unwrap_or_default();
        Ok(Arc::new(OwnCertificates {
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

    /// Its files, and when the first of their certificates expires. `None` for a self-signed one.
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

    /// Uses files that were replaced from the next handshake on. If one of them cannot be used, the log says why, and
    /// nothing changes.
    pub fn read_again(&self) {
        // A self-signed certificate has no files.
        if self.files.is_empty() {
            return;
        }
        if let Some(found) = fingerprint(&self.files) {
            self.read.store(found, Relaxed);
        }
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

    /// The same, but only if the files changed since they were read. One that changed since the last call may still be
    /// written, so it counts from the next call on.
    pub fn read_if_replaced(&self) {
        let Some(found) = fingerprint(&self.files) else {
            return;
        };
        let is_complete = self.seen.swap(found, Relaxed) == found;
        if is_complete && self.read.load(Relaxed) != found {
            self.read_again();
        }
    }
}

/// `None` if a file cannot be read, as while it is replaced.
fn fingerprint(files: &[KeyFiles]) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    for source in files.iter().flat_map(|pair| [&pair.certificate, &pair.key]) {
        read(source).ok()?.hash(&mut hasher);
    }
    Some(hasher.finish())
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
) -> Result<Arc<OwnCertificates>, CertificateError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    OwnCertificates::new(std::slice::from_ref(files), &provider, true)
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
        PemSource::File(path) => {
            troop_text::read(path, troop_text::Syntax::Pem).map_err(|source| CertificateError::Read {
                path: path.clone(),
                source,
            })
        }
    }
}

fn self_signed(provider: &CryptoProvider) -> Result<CertifiedKeys, CertificateError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
    let now = SystemTime::now();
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
