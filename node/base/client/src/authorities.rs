//! How a TLS client verifies servers: with the CA certificates that the machine trusts, or not at all.
//! Without verification the connection is encrypted, but the server is not authenticated. Kong's defaults ask
//! for that, towards upstreams and towards log collectors.

use crate::trust_generation::TrustGeneration;
use arc_swap::ArcSwapOption;
use rustls::{
    CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use std::{
    fs, io,
    sync::{Arc, LazyLock},
};
use troop_stdx::PemSource;

/// The paths on Debian, Red Hat and Alpine.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

static TRUSTED: ArcSwapOption<RootCertStore> = ArcSwapOption::const_empty();

static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(system_roots()));

/// Sets the authorities with which plugins verify servers from now on, as PEM text. Without it these are the machine's.
pub fn trust_authorities(pem: &[u8]) {
    let roots = Arc::new(roots(pem));
    let before = TRUSTED.swap(Some(Arc::clone(&roots)));
    // SIGHUP reads the files again, and most often means that logs were rotated.
    if before.is_none_or(|before| before.roots != roots.roots) {
        TrustGeneration::advance();
    }
}

/// The authorities with which plugins verify servers now.
pub fn trusted_roots() -> Arc<RootCertStore> {
    TRUSTED.load_full().unwrap_or_else(|| Arc::clone(&SYSTEM))
}

/// Empty if none of the files exists.
pub fn system_roots() -> RootCertStore {
    roots(&system_authorities())
}

fn roots(pem: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    roots
}

fn system_authorities() -> Vec<u8> {
    let mut found = SYSTEM_ROOTS.iter().filter_map(|path| fs::read(path).ok());
    found.next().unwrap_or_default()
}

/// The certificate authorities in `sources` as one PEM text, with `system` also those that the machine trusts.
///
/// # Errors
/// A source cannot be read or has no certificate. The error names it.
pub fn read_authorities(system: bool, sources: &[PemSource]) -> io::Result<Vec<u8>> {
    let mut all = if system { system_authorities() } else { Vec::new() };
    for source in sources {
        let pem = match source {
            PemSource::File(path) => fs::read(path),
            PemSource::Text(text) => Ok(text.as_bytes().to_vec()),
        };
        let pem = pem.and_then(|pem| match CertificateDer::from_pem_slice(&pem) {
            Ok(_) => Ok(pem),
            Err(_) => Err(io::Error::other("no PEM certificate found")),
        });
        let pem = pem.map_err(|error| io::Error::new(error.kind(), format!("{source}: {error}")))?;
        // The text before may end without a line break.
        all.push(b'\n');
        all.extend(pem);
    }
    Ok(all)
}

/// Verifies servers with the authorities that are trusted at the time of the handshake, see [`trusted_roots`].
#[derive(Debug)]
pub struct TrustedAuthorities(pub Arc<CryptoProvider>);

impl ServerCertVerifier for TrustedAuthorities {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verifier = WebPkiServerVerifier::builder_with_provider(trusted_roots(), Arc::clone(&self.0));
        // It cannot be built without any authority.
        let verifier = verifier.build().map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Signature schemes that are no longer secure. Old servers may support no others.
const WEAK: [SignatureScheme; 2] = [
    SignatureScheme::RSA_PKCS1_SHA1,
    SignatureScheme::ECDSA_SHA1_Legacy,
];

/// Accepts any certificate without checking that the server holds its key: a server that may show any
/// certificate could show one of its own. So weak keys, old formats and errors in the certificate do not
/// matter, as with nginx.
#[derive(Debug)]
pub struct NoVerification(pub Arc<CryptoProvider>);

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.0.signature_verification_algorithms.supported_schemes();
        schemes.extend(WEAK);
        schemes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_without_a_certificate_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("empty.pem");
        fs::write(&path, "").unwrap();
        for (source, reason) in [
            (PemSource::File(path), "empty.pem: no PEM certificate found"),
            (
                PemSource::File("/no/such.pem".into()),
                "/no/such.pem: No such file",
            ),
            (PemSource::Text("secret".into()), "******: no PEM"),
        ] {
            let error = read_authorities(true, &[source]).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn texts_without_a_line_break_at_their_end_are_joined() {
        let text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let source = PemSource::Text(text.into());
        let joined = read_authorities(false, &[source.clone(), source]).unwrap();
        assert_eq!(
            CertificateDer::pem_slice_iter(&joined)
                .filter_map(Result::ok)
                .count(),
            2
        );
    }
}
