//! Keys of credentials and verification of signatures.
//! The algorithm is always the one stored with the key, never the one in the token. Otherwise a client could
//! sign a token with a public key as if it were a shared secret.

use crate::shared::base64_engines::BASE64;
use aws_lc_rs::{
    hmac,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519, ParsedPublicKey,
        RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
        RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
        RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, VerificationAlgorithm,
    },
};
use base64::Engine as _;
use troop_plugin_api::Credential;
use troop_schema::pki::PublicKey;

/// Kong's algorithms.
pub(super) const ALGORITHMS: [&str; 13] = [
    "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384",
    "PS512", "EdDSA",
];

pub(crate) enum Key {
    /// An HMAC secret.
    Shared(hmac::Key),
    Public(ParsedPublicKey),
}

impl Key {
    /// The secret, if the algorithm is an HMAC.
    pub fn shared(credential: &Credential, algorithm: &str, secret_is_base64: bool) -> Option<Key> {
        let algorithm = match algorithm {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return None,
        };
        let secret = credential.text("secret")?.as_bytes();
        let secret = if secret_is_base64 {
            BASE64.decode(secret).ok()?
        } else {
            secret.to_vec()
        };
        // Everybody could sign with a blank one.
        (!secret.trim_ascii().is_empty()).then(|| Key::Shared(hmac::Key::new(algorithm, &secret)))
    }

    /// The public key, if there is one and it fits the algorithm.
    pub fn public(credential: &Credential, algorithm: &str) -> Option<Key> {
        let der = PublicKey::der(credential.text("rsa_public_key")?).ok()?;
        // Kong: old credentials may have keys of 1,024 bits.
        let verification: &'static dyn VerificationAlgorithm = match algorithm {
            "RS256" => &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
            "RS512" => &RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
            _ => verification(algorithm)?,
        };
        ParsedPublicKey::new(verification, der).ok().map(Key::Public)
    }

    pub fn verifies(&self, signed: &[u8], signature: &[u8]) -> bool {
        match self {
            Key::Shared(key) => hmac::verify(key, signed, signature).is_ok(),
            Key::Public(key) => key.verify_sig(signed, signature).is_ok(),
        }
    }
}

/// How signatures of an algorithm with public keys are verified.
pub(crate) fn verification(algorithm: &str) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &RSA_PSS_2048_8192_SHA256,
        "PS384" => &RSA_PSS_2048_8192_SHA384,
        "PS512" => &RSA_PSS_2048_8192_SHA512,
        "ES256" => &ECDSA_P256_SHA256_FIXED,
        "ES384" => &ECDSA_P384_SHA384_FIXED,
        "ES512" => &ECDSA_P521_SHA512_FIXED,
        // Kong also supports Ed448, which is hardly used and which our library does not have.
        "EdDSA" => &ED25519,
        _ => return None,
    })
}
