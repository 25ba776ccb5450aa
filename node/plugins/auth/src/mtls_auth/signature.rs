//! Checks the signatures of certificates, CRLs and OCSP responses. All three begin with the signed data, the algorithm
//! and the signature.
//!
//! A client's chain must be signed with algorithms that the TLS library supports. CRLs and OCSP responses may also use
//! SHA-1, or RSA-PSS with any length of salt, because ignoring them would admit revoked clients.

use super::rsa_pss;
use aws_lc_rs::{
    digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest},
    signature::{
        ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA256_ASN1, ECDSA_P521_SHA256_ASN1, EcdsaVerificationAlgorithm,
        RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey, VerificationAlgorithm as _,
    },
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls_pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use std::sync::LazyLock;
use webpki::RawPublicKeyEntity;
use x509_cert::der::{
    Decode as _, Encode as _,
    asn1::{AnyRef, BitStringRef},
};
use x509_parser::{
    asn1_rs::FromDer as _,
    certificate::X509Certificate,
    oid_registry::{OID_PKCS1_RSASSAPSS, OID_PKCS1_SHA1WITHRSA},
    public_key::RSAPublicKey,
    x509::AlgorithmIdentifier,
};

/// The signature algorithms that the TLS library supports. None of them uses SHA-1.
pub(super) static ALGORITHMS: LazyLock<&'static [&'static dyn SignatureVerificationAlgorithm]> =
    LazyLock::new(|| default_provider().signature_verification_algorithms.all);

/// The object identifier of ecdsa-with-SHA1.
const ECDSA_WITH_SHA_1: &str = "1.2.840.10045.4.1";
/// The minimum size of an RSA key. The crypto library does not verify signatures with shorter keys.
const RSA_MIN_BYTES: usize = 256;

/// The result of a signature check. The variants are ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signature {
    Wrong,
    /// The algorithm or the signer's key is not supported, so the signature may be right or wrong.
    Unsupported,
    ValidWithSha1,
    Valid,
}

struct Signed<'a> {
    data: Vec<u8>,
    algorithm: AnyRef<'a>,
    signature: &'a [u8],
}

/// Whether `signer` has signed the DER structure `signed` with an algorithm that the TLS library supports.
pub(super) fn is_signed_by(signed: &[u8], signer: &X509Certificate<'_>) -> bool {
    Signed::parse(signed).is_some_and(|signed| signed.is_valid_for_tls(signer))
}

/// Checks the signature with any algorithm that is supported.
pub(super) fn check(signed: &[u8], signer: &X509Certificate<'_>) -> Signature {
    let Some(signed) = Signed::parse(signed) else {
        return Signature::Wrong;
    };
    if signed.is_valid_for_tls(signer) {
        return Signature::Valid;
    }
    match signed.check_other_algorithm(signer) {
        Some(Signature::Wrong) | None if !has_supported_key(signer) => Signature::Unsupported,
        Some(result) => result,
        None if signed.tls_algorithms().next().is_some() => Signature::Wrong,
        None => Signature::Unsupported,
    }
}

impl<'a> Signed<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let parts = Vec::<AnyRef<'_>>::from_der(der).ok()?;
        let &[data, algorithm, signature] = parts.first_chunk::<3>()?;
        Some(Signed {
            data: data.to_der().ok()?,
            algorithm,
            signature: signature.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?,
        })
    }

    fn tls_algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = ALGORITHMS.iter().copied();
        all.filter(|supported| supported.signature_alg_id().as_ref() == self.algorithm.value())
    }

    fn is_valid_for_tls(&self, signer: &X509Certificate<'_>) -> bool {
        let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
        RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
            let is_valid = |algorithm| {
                key.verify_signature(algorithm, &self.data, self.signature)
                    .is_ok()
            };
            self.tls_algorithms().any(is_valid)
        })
    }

    /// Checks a signature whose algorithm is RSA-PSS, or RSA or ECDSA with SHA-1. Returns `None` for any other
    /// algorithm.
    fn check_other_algorithm(&self, signer: &X509Certificate<'_>) -> Option<Signature> {
        let (algorithm, key) = (
            self.algorithm.to_der().ok()?,
            &*signer.public_key().subject_public_key.data,
        );
        let (_, algorithm) = AlgorithmIdentifier::from_der(&algorithm).ok()?;
        let (is_valid, uses_sha_1) = if algorithm.algorithm == OID_PKCS1_RSASSAPSS {
            let verifier = rsa_pss::verifier(&algorithm)?;
            (
                verifier.verify_sig(key, &self.data, self.signature).is_ok(),
                false,
            )
        } else if algorithm.algorithm == OID_PKCS1_SHA1WITHRSA {
            let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
            (key.verify(&self.data, self.signature).is_ok(), true)
        } else if algorithm.algorithm.to_id_string() == ECDSA_WITH_SHA_1 {
            (self.is_valid_ecdsa_with_sha_1(key), true)
        } else {
            return None;
        };
        Some(match (is_valid, uses_sha_1) {
            (true, false) => Signature::Valid,
            (true, true) => Signature::ValidWithSha1,
            (false, _) => Signature::Wrong,
        })
    }

    /// The crypto library does not support SHA-1 with the curve P-384. ECDSA treats a hash as a number, so the SHA-1
    /// hash is padded with leading zeros and passed as a SHA-256 hash.
    fn is_valid_ecdsa_with_sha_1(&self, key: &[u8]) -> bool {
        let padded = [&[0; 12], digest(&SHA1_FOR_LEGACY_USE_ONLY, &self.data).as_ref()].concat();
        Digest::import_less_safe(&padded, &SHA256).is_ok_and(|hash| {
            let curves = [
                &ECDSA_P256_SHA256_ASN1,
                &ECDSA_P384_SHA256_ASN1,
                &ECDSA_P521_SHA256_ASN1,
            ];
            let is_valid = |curve: &'static EcdsaVerificationAlgorithm| {
                UnparsedPublicKey::new(curve, key)
                    .verify_digest(&hash, self.signature)
                    .is_ok()
            };
            curves.into_iter().any(is_valid)
        })
    }
}

fn has_supported_key(signer: &X509Certificate<'_>) -> bool {
    let info = signer.public_key();
    if let Ok((_, key)) = RSAPublicKey::from_der(&info.subject_public_key.data) {
        return key.modulus.len() >= RSA_MIN_BYTES;
    }
    let parts = Vec::<AnyRef<'_>>::from_der(info.raw).unwrap_or_default();
    let is_known = |kind: &AnyRef<'_>| {
        ALGORITHMS
            .iter()
            .any(|supported| supported.public_key_alg_id().as_ref() == kind.value())
    };
    parts.first().is_some_and(is_known)
}
