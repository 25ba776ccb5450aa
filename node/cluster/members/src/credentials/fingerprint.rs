//! The fingerprint of a certificate authority. Join tokens contain it, so that a joining node can verify the cluster it
//! connects to.
//!
//! The fingerprint is the SHA-256 of the whole certificate, not of its public key, so two clusters created from one
//! stolen key would still differ.

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use thiserror::Error;

/// SHA-256 of a certificate in DER.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint([u8; 32]);

#[derive(Debug, Error, PartialEq, Eq)]
#[error("a fingerprint is 43 characters of base64url")]
pub struct NotAFingerprint;

impl Fingerprint {
    pub fn of_certificate(der: &[u8]) -> Self {
        Fingerprint::from_bytes(digest(&SHA256, der).as_ref()).expect("invariant: a digest has 32 bytes")
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().map(Fingerprint).ok()
    }

    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

impl FromStr for Fingerprint {
    type Err = NotAFingerprint;

    fn from_str(text: &str) -> Result<Self, NotAFingerprint> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| NotAFingerprint)?;
        bytes.try_into().map(Fingerprint).map_err(|_| NotAFingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_read_back_from_its_text() {
        let print = Fingerprint::of_certificate(b"certificate");
        assert_eq!(print.to_string().parse(), Ok(print));
        assert_eq!(print.to_string().len(), 43);
    }

    #[test]
    fn invalid_text_is_refused() {
        for text in ["", "abc", "%", &"A".repeat(44), &"A".repeat(42)] {
            assert_eq!(text.parse::<Fingerprint>(), Err(NotAFingerprint), "{text}");
        }
    }
}
