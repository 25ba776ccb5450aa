//! Curves, and the algorithms that belong to a digest.

use aws_lc_rs::{
    digest,
    signature::{self as s, EcdsaSigningAlgorithm, RsaEncoding, VerificationAlgorithm},
};

pub(super) const ED25519_OID: &str = "1.3.101.112";

/// A curve with the digest that belongs to it. Others with the same curve are not used for signatures.
pub(in crate::modules::crypto) struct Curve {
    /// OpenSSL's name.
    pub name: &'static str,
    /// The name in a JWK.
    pub jwk: &'static str,
    pub oid: &'static str,
    pub digest: &'static str,
    /// Bytes of a coordinate.
    pub bytes: usize,
    pub signing_asn1: &'static EcdsaSigningAlgorithm,
    pub signing_fixed: &'static EcdsaSigningAlgorithm,
    pub verify_asn1: &'static dyn VerificationAlgorithm,
    pub verify_fixed: &'static dyn VerificationAlgorithm,
}

impl PartialEq for Curve {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Curve {}

impl std::fmt::Debug for Curve {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

static P256: Curve = Curve {
    name: "prime256v1",
    jwk: "P-256",
    oid: "1.2.840.10045.3.1.7",
    digest: "sha256",
    bytes: 32,
    signing_asn1: &s::ECDSA_P256_SHA256_ASN1_SIGNING,
    signing_fixed: &s::ECDSA_P256_SHA256_FIXED_SIGNING,
    verify_asn1: &s::ECDSA_P256_SHA256_ASN1,
    verify_fixed: &s::ECDSA_P256_SHA256_FIXED,
};

static P384: Curve = Curve {
    name: "secp384r1",
    jwk: "P-384",
    oid: "1.3.132.0.34",
    digest: "sha384",
    bytes: 48,
    signing_asn1: &s::ECDSA_P384_SHA384_ASN1_SIGNING,
    signing_fixed: &s::ECDSA_P384_SHA384_FIXED_SIGNING,
    verify_asn1: &s::ECDSA_P384_SHA384_ASN1,
    verify_fixed: &s::ECDSA_P384_SHA384_FIXED,
};

static P521: Curve = Curve {
    name: "secp521r1",
    jwk: "P-521",
    oid: "1.3.132.0.35",
    digest: "sha512",
    bytes: 66,
    signing_asn1: &s::ECDSA_P521_SHA512_ASN1_SIGNING,
    signing_fixed: &s::ECDSA_P521_SHA512_FIXED_SIGNING,
    verify_asn1: &s::ECDSA_P521_SHA512_ASN1,
    verify_fixed: &s::ECDSA_P521_SHA512_FIXED,
};

pub(in crate::modules::crypto) const CURVES: [&Curve; 3] = [&P256, &P384, &P521];

/// OpenSSL's numbers.
pub(in crate::modules::crypto) const PADDINGS: [(&str, u8); 4] = [
    ("RSA_PKCS1_PADDING", 1),
    ("RSA_NO_PADDING", 3),
    ("RSA_PKCS1_OAEP_PADDING", 4),
    ("RSA_PKCS1_PSS_PADDING", 6),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::modules::crypto) enum Padding {
    Pkcs1,
    Pss,
}

impl From<Option<u8>> for Padding {
    fn from(number: Option<u8>) -> Self {
        if number == Some(6) {
            Padding::Pss
        } else {
            Padding::Pkcs1
        }
    }
}

impl Padding {
    pub fn signing(self, digest: &digest::Algorithm) -> Option<&'static dyn RsaEncoding> {
        Some(match (self, size_of_sha2(digest)?) {
            (Padding::Pkcs1, 256) => &s::RSA_PKCS1_SHA256,
            (Padding::Pkcs1, 384) => &s::RSA_PKCS1_SHA384,
            (Padding::Pkcs1, _) => &s::RSA_PKCS1_SHA512,
            (Padding::Pss, 256) => &s::RSA_PSS_SHA256,
            (Padding::Pss, 384) => &s::RSA_PSS_SHA384,
            (Padding::Pss, _) => &s::RSA_PSS_SHA512,
        })
    }

    pub fn verification(self, digest: &digest::Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
        if *digest == digest::SHA1_FOR_LEGACY_USE_ONLY && self == Padding::Pkcs1 {
            return Some(&s::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY);
        }
        Some(match (self, size_of_sha2(digest)?) {
            (Padding::Pkcs1, 256) => &s::RSA_PKCS1_2048_8192_SHA256,
            (Padding::Pkcs1, 384) => &s::RSA_PKCS1_2048_8192_SHA384,
            (Padding::Pkcs1, _) => &s::RSA_PKCS1_2048_8192_SHA512,
            (Padding::Pss, 256) => &s::RSA_PSS_2048_8192_SHA256,
            (Padding::Pss, 384) => &s::RSA_PSS_2048_8192_SHA384,
            (Padding::Pss, _) => &s::RSA_PSS_2048_8192_SHA512,
        })
    }
}

fn size_of_sha2(algorithm: &digest::Algorithm) -> Option<usize> {
    let sizes = [
        (256, &digest::SHA256),
        (384, &digest::SHA384),
        (512, &digest::SHA512),
    ];
    sizes
        .into_iter()
        .find(|(_, known)| *known == algorithm)
        .map(|(size, _)| size)
}
