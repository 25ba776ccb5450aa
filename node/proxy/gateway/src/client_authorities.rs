//! Verifies client certificates on the node's management APIs, against a set of CA certificates that can be replaced
//! while the APIs are in use.

use arc_swap::ArcSwap;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use thiserror::Error as ThisError;

/// The PEM text contains no usable CA certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error("no usable CA certificates")]
pub struct NoAuthority;

/// A client certificate verifier with replaceable CA certificates. It rejects all clients until CA certificates have
/// been set.
#[derive(Debug)]
pub struct ClientAuthorities {
    provider: Arc<CryptoProvider>,
    roots: ArcSwap<RootCertStore>,
    /// The subject names of the CAs that were set first. They are sent as a hint in the handshake, so that browsers
    /// offer the certificates that these CAs issued.
    names: OnceLock<Vec<DistinguishedName>>,
    /// Whether the subject names of the current CAs differ from `names`. If they do, no hint is sent, and browsers
    /// offer all their certificates.
    has_other_names: AtomicBool,
}

impl Default for ClientAuthorities {
    fn default() -> Self {
        ClientAuthorities {
            provider: Arc::new(aws_lc_rs::default_provider()),
            roots: ArcSwap::from_pointee(RootCertStore::empty()),
            names: OnceLock::new(),
            has_other_names: AtomicBool::new(false),
        }
    }
}

impl ClientAuthorities {
    /// Replaces the trusted CAs with the certificates in `pem`.
    ///
    /// # Errors
    /// Fails if `pem` contains no usable CA certificate. The previous CAs then stay in use.
    pub fn replace(&self, pem: &[u8]) -> Result<(), NoAuthority> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let mut roots = RootCertStore::empty();
        let (added, _) = roots.add_parsable_certificates(certificates.map_err(|_| NoAuthority)?);
        if added == 0 {
            return Err(NoAuthority);
        }
        let names = roots.subjects();
        let first = self.names.get_or_init(|| names.clone());
        self.has_other_names
            .store(encoded(first) != encoded(&names), Relaxed);
        self.roots.store(Arc::new(roots));
        Ok(())
    }
}

fn encoded(names: &[DistinguishedName]) -> Vec<&[u8]> {
    names.iter().map(AsRef::as_ref).collect()
}

impl ClientCertVerifier for ClientAuthorities {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match self.names.get() {
            Some(names) if !self.has_other_names.load(Relaxed) => names,
            _ => &[],
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let roots = self.roots.load_full();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&self.provider)).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_client_cert(leaf, others, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, leaf, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, leaf, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    /// Returns a CA certificate in PEM, and a certificate that this CA issued.
    fn authority(name: &str) -> (String, CertificateDer<'static>) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let issuer = Issuer::new(params, key);
        let params = CertificateParams::new(vec!["client.test".to_owned()]).expect("a name");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let client = params.signed_by(&key, &issuer).expect("a certificate");
        (pem, client.der().clone())
    }

    #[test]
    fn only_certificates_of_the_present_authorities_are_accepted() {
        let ((first, first_client), (second, second_client)) = (authority("first"), authority("second"));
        let authorities = ClientAuthorities::default();
        let accepts = |client: &CertificateDer<'_>| {
            let verified = authorities.verify_client_cert(client, &[], UnixTime::now());
            verified.is_ok()
        };
        assert!(!accepts(&first_client));
        authorities.replace(first.as_bytes()).expect("an authority");
        assert_eq!(authorities.root_hint_subjects().len(), 1);
        assert!(accepts(&first_client) && !accepts(&second_client));
        authorities.replace(second.as_bytes()).expect("an authority");
        assert!(authorities.root_hint_subjects().is_empty());
        assert!(!accepts(&first_client) && accepts(&second_client));
        assert_eq!(authorities.replace(b""), Err(NoAuthority));
        assert!(accepts(&second_client));
    }
}
