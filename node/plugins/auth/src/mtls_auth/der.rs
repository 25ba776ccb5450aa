//! Certificates and signatures in DER.

use rustls::crypto::aws_lc_rs::default_provider;
use rustls_pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use std::sync::LazyLock;
use webpki::RawPublicKeyEntity;
use x509_cert::der::{
    Decode as _, Encode as _,
    asn1::{AnyRef, BitStringRef},
};
use x509_parser::certificate::X509Certificate;

/// Those of TLS. None has SHA-1.
pub(super) static ALGORITHMS: LazyLock<&'static [&'static dyn SignatureVerificationAlgorithm]> =
    LazyLock::new(|| default_provider().signature_verification_algorithms.all);

pub(super) fn certificate(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(parsed)
}

pub(super) fn is_valid_at(certificate: &X509Certificate<'_>, now_s: i64) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now_s)
}

/// For certificates, revocation lists and OCSP responses, which all begin with data, algorithm and signature.
pub(super) fn is_signed_by(signed: &[u8], signer: &X509Certificate<'_>) -> bool {
    let verified = || {
        let parts = Vec::<AnyRef<'_>>::from_der(signed).ok()?;
        let &[data, algorithm, signature] = parts.first_chunk::<3>()?;
        let data = data.to_der().ok()?;
        let signature = signature.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;
        let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
        let key = RawPublicKeyEntity::try_from(&key).ok()?;
        let mut fitting = ALGORITHMS
            .iter()
            .filter(|own| own.signature_alg_id().as_ref() == algorithm.value());
        Some(fitting.any(|own| key.verify_signature(*own, &data, signature).is_ok()))
    };
    verified() == Some(true)
}
