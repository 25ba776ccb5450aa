//! Tokens whose signatures this worker has verified. A client sends one token many times, and parsing and verifying it
//! costs more than the rest of the plugin. An entry holds only for the very credential that verified it, and its times
//! are checked for each request. When the cache is full, the tokens that are used least are dropped.

use http::HeaderValue;
use quick_cache::{Weighter, unsync::Cache};
use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};
use troop_plugin_api::{Credential, Exchange, Subject, keys};

/// For each worker: two thousand usual tokens.
const CACHE_MAX_BYTES: u64 = 4 << 20;
/// What an entry takes besides its texts.
const ENTRY_BYTES: usize = 1 << 10;

pub(super) struct VerifiedToken {
    pub text: Arc<String>,
    /// The settings with which it was verified.
    pub claim: String,
    pub secret_is_base64: bool,
    pub issuer: String,
    /// `None` if the token names nothing but its credential.
    pub user: Option<Arc<Subject>>,
    /// The claims `exp` and `nbf`, if they are numbers.
    pub expires_s: Option<f64>,
    pub starts_s: Option<f64>,
    /// The `key` of the credential; `None` if no header can have it.
    pub identifier: Option<HeaderValue>,
    /// A credential that changes is loaded anew.
    pub credential: Weak<Credential>,
}

impl VerifiedToken {
    /// Tells later plugins about the token and its user.
    pub fn publish(&self, exchange: &mut Exchange<'_>) {
        let text = Arc::clone(&self.text);
        exchange.shared.set_arc(keys::AUTHENTICATED_JWT, text);
        if let Some(user) = &self.user {
            exchange.vouch_for(Arc::clone(user));
        }
    }

    /// Whether this very credential verified it.
    pub fn is_of(&self, credential: &Arc<Credential>) -> bool {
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
        RefCell::new(Cache::with_weighter(CACHE_MAX_BYTES, Bytes));
}

pub(super) fn get(text: &str) -> Option<Arc<VerifiedToken>> {
    let found = TOKENS.with_borrow(|tokens| tokens.get(&key_of(text)).cloned());
    found.filter(|token| token.text.as_str() == text)
}

pub(super) fn insert(token: &Arc<VerifiedToken>) {
    TOKENS.with_borrow_mut(|tokens| tokens.insert(key_of(&token.text), Arc::clone(token)));
}

/// The end of the signature, so that long tokens are not hashed whole. Tokens with the same key replace each other.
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
            expires_s: None,
            starts_s: None,
            identifier: None,
            credential: Weak::new(),
        }));
        assert!(get(text).is_some());
        assert!(get(&text.replace("claims", "others")).is_none());
    }
}
