//! The verifier of server certificates. A [`ServerCheck`] decides whether a certificate is acceptable. The handshake
//! signature, which proves that the server holds the key, is verified in the same way for all checks.

use crate::provider::tls_provider;
use rustls::{
    DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::{
    fmt::Debug,
    sync::{Arc, LazyLock},
};

pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(tls_provider()));

/// Insecure signature schemes, which are offered only if verification is off. Old servers may support no others.
const WEAK: [SignatureScheme; 2] = [
    SignatureScheme::RSA_PKCS1_SHA1,
    SignatureScheme::ECDSA_SHA1_Legacy,
];

/// Decides whether a server's certificate is accepted.
pub trait ServerCheck: Debug + Send + Sync {
    /// Checks the server's certificate `leaf`. `others` are the intermediate certificates that the server sent.
    ///
    /// # Errors
    /// Returns the reason why the certificate is rejected.
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error>;
}

/// Accepts servers that pass `check` and hold the key of their certificate.
pub fn verifier(check: impl ServerCheck + 'static) -> Arc<dyn ServerCertVerifier> {
    Arc::new(Verifier(Some(Box::new(check))))
}

/// Returns a verifier that accepts any server, so the connection is encrypted but not authenticated. Use it only
/// where a user has turned verification off.
///
/// Even the handshake signature is not checked, because an attacker could simply present a certificate for their own
/// key. As in nginx, weak keys, old formats and malformed certificates are therefore accepted.
pub fn no_verification() -> Arc<dyn ServerCertVerifier> {
    Arc::new(Verifier(None))
}

#[derive(Debug)]
struct Verifier(Option<Box<dyn ServerCheck>>);

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(check) = &self.0 {
            check.check(leaf, others, name, now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.0.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, leaf, signed, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.0.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, leaf, signed, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = PROVIDER.signature_verification_algorithms.supported_schemes();
        if self.0.is_none() {
            schemes.extend(WEAK);
        }
        schemes
    }
}
