//! Compares a body with the digests that a client states in a header. All digests with a known algorithm must match,
//! and there must be at least one, because the client relies on the check.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512, digest};
use base64::Engine as _;
use md5::{Digest as _, Md5};
use std::collections::BTreeMap;
use thiserror::Error;
use troop_plugins_shared::base64_engines::BASE64;

/// The headers that state digests of a body: those of RFC 3230, RFC 9530 and RFC 1864.
pub(super) const HEADERS: [&str; 3] = ["digest", "content-digest", CONTENT_MD5];

const CONTENT_MD5: &str = "content-md5";
const MD5_BYTES: usize = 16;

#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum DigestError {
    #[error("the body does not match the signed header {0}")]
    Mismatch(&'static str),
    #[error("the signed header {0} has no digest of sha-256, sha-384, sha-512, sha or md5")]
    UnknownAlgorithm(&'static str),
}

/// Checks `body` against the value of one of the [`HEADERS`].
pub(super) fn verify(header: &'static str, value: &str, body: &[u8]) -> Result<(), DigestError> {
    let stated = if header == CONTENT_MD5 {
        // Kong: clients sign placeholders such as `md5` in this header, which state nothing about the body.
        if !BASE64.decode(value).is_ok_and(|digest| digest.len() == MD5_BYTES) {
            return Ok(());
        }
        vec![("md5", value)]
    } else {
        value
            .split(',')
            .filter_map(|member| member.split_once('='))
            .collect()
    };
    // Each digest is computed once, however often the client lists its algorithm.
    let mut computed = BTreeMap::new();
    for (algorithm, coded) in stated {
        let algorithm = algorithm.trim().to_ascii_lowercase();
        let actual = computed
            .entry(algorithm)
            .or_insert_with_key(|algorithm| compute(algorithm, body));
        // `Content-Digest` puts a value between colons, and may add parameters after a semicolon.
        let coded = coded
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .trim_matches(':');
        if actual.is_some() && BASE64.decode(coded).ok() != *actual {
            return Err(DigestError::Mismatch(header));
        }
    }
    if computed.values().any(Option::is_some) {
        Ok(())
    } else {
        Err(DigestError::UnknownAlgorithm(header))
    }
}

fn compute(algorithm: &str, body: &[u8]) -> Option<Vec<u8>> {
    let algorithm = match algorithm {
        "sha-256" => &SHA256,
        "sha-384" => &SHA384,
        "sha-512" => &SHA512,
        "sha" => &SHA1_FOR_LEGACY_USE_ONLY,
        "md5" => return Some(Md5::digest(body).to_vec()),
        _ => return None,
    };
    Some(digest(algorithm, body).as_ref().to_vec())
}
