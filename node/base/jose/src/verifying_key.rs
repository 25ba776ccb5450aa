//! Verification of signatures. A key is made for one algorithm, which must not be taken from the token alone:
//! a client could sign with a public key as if it were a shared secret.

use crate::algorithm::Scheme;
use aws_lc_rs::{
    hmac,
    signature::{
        ED25519, ParsedPublicKey, RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
        RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY, VerificationAlgorithm,
    },
};

/// The RSA keys whose signatures count, by their bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RsaSizes {
    /// As RFC 7518 demands.
    From2048,
    /// Kong: old credentials may have such keys. Our library verifies only `RS256` and `RS512` with them.
    From1024,
}

pub struct VerifyingKey(Verifier);

enum Verifier {
    Secret(hmac::Key),
    Public(ParsedPublicKey),
}

impl VerifyingKey {
    /// `None` if the algorithm has no shared secret.
    pub fn of_secret(secret: &[u8], algorithm: &str) -> Option<Self> {
        match Scheme::of(algorithm)? {
            Scheme::Hmac(hash) => Some(VerifyingKey(Verifier::Secret(hmac::Key::new(hash, secret)))),
            _ => None,
        }
    }

    /// From DER or a point. `None` if the key does not fit the algorithm.
    pub fn of_public(key: &[u8], algorithm: &str, sizes: RsaSizes) -> Option<Self> {
        let verification: &'static dyn VerificationAlgorithm =
            match (Scheme::of(algorithm)?, algorithm, sizes) {
                (_, "RS256", RsaSizes::From1024) => &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
                (_, "RS512", RsaSizes::From1024) => &RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
                (Scheme::Rsa(_, verification), ..) => verification,
                (Scheme::Ecdsa(curve), ..) => curve.verify_fixed,
                (Scheme::Ed25519, ..) => &ED25519,
                (Scheme::Hmac(_), ..) => return None,
            };
        let key = ParsedPublicKey::new(verification, key).ok()?;
        Some(VerifyingKey(Verifier::Public(key)))
    }

    pub fn verifies(&self, signed: &[u8], signature: &[u8]) -> bool {
        match &self.0 {
            Verifier::Secret(key) => hmac::verify(key, signed, signature).is_ok(),
            Verifier::Public(key) => key.verify_sig(signed, signature).is_ok(),
        }
    }
}
