//! A per-worker cache of tokens whose signatures have been verified. A client sends the same token many times, and
//! parsing and verifying it costs more than the rest of the plugin. An entry is valid only for the credential that
//! verified it, and `exp` and `nbf` are checked on every request. When the cache is full, the least used tokens are
//! evicted.

use crate::time_claim::TimeClaim;
use http::HeaderValue;
use quick_cache::{Weighter, unsync::Cache};
use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};
use troop_plugin_api::{Credential, Exchange, Subject, keys};
use troop_stdx::memory::{self, Part, Usage};

/// The estimated size of a cache entry, not counting its strings.
const ENTRY_BYTES: usize = 1 << 10;

pub(super) struct VerifiedToken {
    pub text: Arc<String>,
    /// `claim` and `secret_is_base64` are the plugin settings with which the token was verified.
    pub claim: String,
    pub secret_is_base64: bool,
    pub issuer: String,
    /// The user that the claims identify. `None` if the token has no user claims and identifies only its credential.
    pub user: Option<Arc<Subject>>,
    pub exp: TimeClaim,
    pub nbf: TimeClaim,
    /// The `key` of the credential, or `None` if it is not a valid header value.
    pub identifier: Option<HeaderValue>,
    /// The credential that verified the token. A changed credential is loaded into a new allocation, so this pointer
    /// does not match it.
    pub credential: Weak<Credential>,
}

impl VerifiedToken {
    /// Makes the token and its user available to later plugins.
    pub fn publish(&self, exchange: &mut Exchange<'_>) {
        let text = Arc::clone(&self.text);
        exchange.shared.set_arc(keys::AUTHENTICATED_JWT, text);
        if let Some(user) = &self.user {
            exchange.vouch_for(Arc::clone(user));
        }
    }

    /// Whether the token was verified with this same credential object, compared by pointer.
    pub fn was_verified_by(&self, credential: &Arc<Credential>) -> bool {
        Arc::as_ptr(credential) == self.credential.as_ptr()
    }
}

#[derive(Clone)]
struct Bytes;

impl Weighter<u128, Arc<VerifiedToken>> for Bytes {
    fn weight(&self, _: &u128, token: &Arc<VerifiedToken>) -> u64 {
        (token.text.len() + 2 * token.issuer.len() + ENTRY_BYTES) as u64
    }
}

thread_local! {
    static TOKENS: RefCell<Cache<u128, Arc<VerifiedToken>, Bytes>> =
        RefCell::new(Cache::with_weighter(max_bytes(), Bytes));
    static USAGE: Usage = Usage::new(Part::VerifiedTokens);
}

pub(super) fn get(text: &str) -> Option<Arc<VerifiedToken>> {
    let found = TOKENS.with_borrow(|tokens| tokens.get(&key_of(text)).cloned());
    found.filter(|token| token.text.as_str() == text)
}

pub(super) fn insert(token: &Arc<VerifiedToken>) {
    TOKENS.with_borrow_mut(|tokens| {
        let max_bytes = max_bytes();
        if tokens.capacity() != max_bytes {
            tokens.set_capacity(max_bytes);
        }
        tokens.insert(key_of(&token.text), Arc::clone(token));
        USAGE.with(|usage| usage.set(tokens.weight() as usize));
    });
}

fn max_bytes() -> u64 {
    memory::max_bytes(Part::VerifiedTokens) as u64
}

/// The cache key is the last 16 bytes of the signature, which avoids hashing a long token in full. Tokens with the same
/// key replace each other.
fn key_of(text: &str) -> u128 {
    let end: Option<&[u8; 16]> = text.as_bytes().last_chunk();
    end.map_or(0, |end| u128::from_le_bytes(*end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_of_a_verified_token_does_not_vouch_for_other_claims() {
        let text = "header.claims.a-signature-of-some-length";
        insert(&Arc::new(VerifiedToken {
            user: None,
            text: Arc::new(text.to_owned()),
            claim: "iss".to_owned(),
            secret_is_base64: false,
            issuer: "k".to_owned(),
            exp: TimeClaim::Absent,
            nbf: TimeClaim::Absent,
            identifier: None,
            credential: Weak::new(),
        }));
        assert!(get(text).is_some());
        assert!(get(&text.replace("claims", "others")).is_none());
    }
}
