//! A TLS server or client identity, consisting of up to two certificates (ECDSA and RSA) with their private keys.
//!
//! The certificate is chosen by the signature schemes of the other side, and the cheaper ECDSA is preferred. Private
//! keys are never printed, and error messages never quote them.

use arc_swap::ArcSwap;
use rustls::{
    InconsistentKeys, SignatureAlgorithm, SignatureScheme, crypto::CryptoProvider, sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{ops::Range, sync::Arc};
use thiserror::Error;
use troop_schema::pki::Certificate;

/// Why a certificate cannot be used.
#[derive(Debug, Error)]
pub enum CertifiedKeyError {
    /// The text has no valid PEM certificate.
    #[error("not a valid PEM certificate")]
    Certificate,
    /// The text has no valid PEM private key.
    #[error("not a valid PEM private key")]
    Key,
    /// The private key is encrypted, and there is no way to configure a passphrase.
    #[error("the private key is encrypted; `openssl pkey -in OLD -out NEW` writes it without a passphrase")]
    EncryptedKey,
    #[error(
        "the private key does not belong to the first certificate; in a file with a chain, the server's own certificate \
         comes first"
    )]
    Mismatch,
    /// The key is damaged or of an unsupported type, which rustls does not distinguish. Unsupported types have no TLS
    /// signature scheme, or only weak ones.
    #[error(
        "the private key cannot be used: it is damaged, or neither RSA with 2048 to 8192 bits, nor ECDSA with P-256, \
         P-384 or P-521, nor Ed25519"
    )]
    UnsupportedKey,
}

/// A certificate with its private key for each of up to two key types.
pub struct CertifiedKeys {
    /// The preferred certificate, or `None` if the certificate is unusable.
    first: Option<Arc<CertifiedKey>>,
    second: Option<Arc<CertifiedKey>>,
    /// The validity period of the certificate that expires first, in seconds since the Unix epoch.
    validity_s: Option<Range<u64>>,
}

/// The name and validity period of a certificate that this node presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedCertificate {
    /// The SNI for which the certificate is served, or the names of its files.
    pub name: String,
    /// The validity period, in seconds since the Unix epoch.
    pub validity_s: Range<u64>,
    /// Whether a plugin renews the certificate automatically.
    pub is_renewed: bool,
}

/// Certificates that were loaded from files and can be replaced while connections use them.
pub type CurrentKeys = Arc<ArcSwap<CertifiedKeys>>;

impl CertifiedKeys {
    /// A placeholder for a certificate that cannot be read. It prevents another certificate from being sent instead.
    pub const UNUSABLE: CertifiedKeys = CertifiedKeys {
        first: None,
        second: None,
        validity_s: None,
    };

    pub fn new(certified: CertifiedKey) -> Self {
        CertifiedKeys::of(Arc::new(certified), None)
    }

    /// Creates the set from one or two certificates. Returns `None` if `keys` is empty.
    pub fn from_keys(keys: impl IntoIterator<Item = CertifiedKey>) -> Option<Self> {
        let mut keys: Vec<_> = keys.into_iter().map(Arc::new).collect();
        keys.sort_by_key(|certified| certified.key.algorithm() == SignatureAlgorithm::RSA);
        let mut keys = keys.into_iter();
        Some(CertifiedKeys::of(keys.next()?, keys.next()))
    }

    fn of(first: Arc<CertifiedKey>, second: Option<Arc<CertifiedKey>>) -> Self {
        let all = std::iter::once(&first).chain(&second);
        let validities = all.filter_map(|certified| Certificate::validity_s(certified.cert.first()?));
        CertifiedKeys {
            validity_s: validities.min_by_key(|validity_s| validity_s.end),
            first: Some(first),
            second,
        }
    }

    pub fn validity_s(&self) -> Option<Range<u64>> {
        self.validity_s.clone()
    }

    /// Whether a certificate has expired at `now_s`, or is not yet valid.
    pub fn is_out_of_date(&self, now_s: u64) -> bool {
        self.validity_s
            .as_ref()
            .is_some_and(|validity_s| !validity_s.contains(&now_s))
    }

    pub fn is_usable(&self) -> bool {
        self.first.is_some()
    }

    /// Returns the certificate that supports one of these signature schemes, or the first certificate if none does.
    pub fn key_for(&self, schemes: &[SignatureScheme]) -> Option<&Arc<CertifiedKey>> {
        let readable = |certified: &&Arc<CertifiedKey>| certified.key.choose_scheme(schemes).is_some();
        self.keys().find(readable).or(self.first.as_ref())
    }

    pub fn has_same_certificates(&self, other: &CertifiedKeys) -> bool {
        let certificates = self.keys().map(|certified| &certified.cert);
        certificates.eq(other.keys().map(|certified| &certified.cert))
    }

    fn keys(&self) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.first.iter().chain(&self.second)
    }
}

/// Reads a certificate, optionally with its chain, and its key.
pub fn certified_key(
    certificate: &str,
    key: &str,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, CertifiedKeyError> {
    let chain = Certificate::all_der(certificate).map_err(|_| CertifiedKeyError::Certificate)?;
    let chain = chain.into_iter().map(CertificateDer::from).collect();
    // The PEM parser's error is dropped, because it would quote the private key.
    let key = PrivateKeyDer::from_pem_slice(troop_text::with_line_feeds(key).as_bytes())
        .map_err(|_| unusable(key))?;
    let key = provider.key_provider.load_private_key(key);
    let certified = CertifiedKey::new(chain, key.map_err(|_| CertifiedKeyError::UnsupportedKey)?);
    match certified.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(CertifiedKeyError::Mismatch)
        }
        // Other errors are ignored. rustls cannot parse X.509 version 1 certificates, but clients may still accept
        // them.
        _ => Ok(certified),
    }
}

/// Returns the error for a key that could not be parsed. An encrypted key has the word `ENCRYPTED` in its label (PKCS
/// #8) or in a header (older formats).
fn unusable(key: &str) -> CertifiedKeyError {
    if key.contains("ENCRYPTED") {
        CertifiedKeyError::EncryptedKey
    } else {
        CertifiedKeyError::Key
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SignatureAlgorithm as Kind};

    fn provider() -> CryptoProvider {
        rustls::crypto::aws_lc_rs::default_provider()
    }

    /// A certificate for `name` and its key, in PEM.
    fn pem(name: &str, kind: &'static Kind) -> (String, String) {
        let key = KeyPair::generate_for(kind).expect("a key");
        let params = rcgen::CertificateParams::new(vec![name.to_owned()]).expect("a name");
        let certificate = params.self_signed(&key).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    fn new_key(kind: &'static Kind) -> CertifiedKey {
        let (certificate, key) = pem("a.test", kind);
        certified_key(&certificate, &key, &provider()).expect("a side")
    }

    #[test]
    fn the_certificate_matches_the_signature_schemes_of_the_client() {
        let certified_keys =
            CertifiedKeys::from_keys([new_key(&PKCS_RSA_SHA256), new_key(&PKCS_ECDSA_P256_SHA256)])
                .expect("two sides");
        let algorithm_for =
            |schemes: &[SignatureScheme]| certified_keys.key_for(schemes).expect("a key").key.algorithm();
        let (rsa, ecdsa) = (
            SignatureScheme::RSA_PSS_SHA256,
            SignatureScheme::ECDSA_NISTP256_SHA256,
        );
        assert_eq!(algorithm_for(&[rsa]), SignatureAlgorithm::RSA);
        assert_eq!(algorithm_for(&[ecdsa]), SignatureAlgorithm::ECDSA);
        assert_eq!(algorithm_for(&[rsa, ecdsa]), SignatureAlgorithm::ECDSA);
        assert_eq!(algorithm_for(&[]), SignatureAlgorithm::ECDSA);
    }

    #[test]
    fn a_certificate_is_refused_with_the_key_of_another() {
        let (certificate, _) = pem("a.test", &PKCS_ECDSA_P256_SHA256);
        let (_, key) = pem("a.test", &PKCS_ECDSA_P256_SHA256);
        let refused = certified_key(&certificate, &key, &provider());
        assert!(matches!(refused, Err(CertifiedKeyError::Mismatch)));
    }

    #[test]
    fn an_encrypted_key_is_called_so() {
        let (certificate, key) = pem("a.test", &PKCS_ECDSA_P256_SHA256);
        let newer = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        let older = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        for key in [newer.as_str(), older] {
            let refused = certified_key(&certificate, key, &provider());
            assert!(matches!(refused, Err(CertifiedKeyError::EncryptedKey)), "{key}");
        }
    }

    /// A key on the unsupported curve secp256k1, generated for this test.
    const OTHER_CURVE: &str = "\
-----BEGIN PRIVATE KEY-----
MIGEAgEAMBAGByqGSM49AgEGBSuBBAAKBG0wawIBAQQgo7mXXNhndfMqQ7Httrc1
/UyRDwx4B4AStDZWpVRjq1ehRANCAARi8vh8zkr6yOrF89aYpRc496nY5cwMhdFA
oXEuQxk08O3c2BV48sPsiR9cSeoejjBso3rCM33/i9112mk1PuU3
-----END PRIVATE KEY-----
";

    #[test]
    fn an_error_names_the_kinds_of_keys_that_can_be_used() {
        let (certificate, _) = pem("a.test", &PKCS_ECDSA_P256_SHA256);
        let refused = certified_key(&certificate, OTHER_CURVE, &provider()).expect_err("refused");
        assert!(refused.to_string().contains("RSA with 2048"), "{refused}");
    }

    #[test]
    fn an_error_about_a_key_does_not_quote_it() {
        let (certificate, key) = pem("a.test", &PKCS_ECDSA_P256_SHA256);
        let damaged = key.replace("-----BEGIN PRIVATE KEY-----\n", "-----BEGIN secret");
        for key in ["secret", &damaged] {
            let refused = certified_key(&certificate, key, &provider()).expect_err("refused");
            assert!(
                !format!("{refused} {refused:?}").contains("secret"),
                "{refused:?}"
            );
        }
        assert!(matches!(
            certified_key("", &key, &provider()),
            Err(CertifiedKeyError::Certificate)
        ));
    }
}
