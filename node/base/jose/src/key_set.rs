//! The public keys of a provider, from its JWK set (RFC 7517). A key verifies only algorithms of its own type,
//! and keys for encryption are left out.

use crate::{
    jwk::{self, ShortCoordinates},
    verifying_key::{RsaSizes, VerifyingKey},
};
use serde_json::Value;

/// The maximum number of keys that are kept. Identity providers normally have two to ten keys.
const KEYS_MAX: usize = 64;

#[derive(Default)]
pub struct KeySet(Vec<ProviderKey>);

struct ProviderKey {
    id: Option<String>,
    /// The key, parsed for each algorithm that it can verify.
    algorithms: Vec<(&'static str, VerifyingKey)>,
}

impl KeySet {
    /// Adds the keys of a JWK set, skipping unusable keys.
    ///
    /// # Errors
    /// Fails if the document is not a JWK set.
    pub fn add(&mut self, document: &Value) -> Result<(), &'static str> {
        let keys = document.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or("not a JWK set")?;
        let free = KEYS_MAX.saturating_sub(self.0.len());
        self.0
            .extend(keys.iter().filter_map(ProviderKey::read).take(free));
        Ok(())
    }

    /// Returns whether the set has no key with which a signature can be verified.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|key| key.algorithms.is_empty())
    }

    /// The keys that may have signed a token with this key id and algorithm.
    pub fn candidates<'a>(
        &'a self,
        id: Option<&'a str>,
        algorithm: &'a str,
    ) -> impl Iterator<Item = &'a VerifyingKey> {
        let named = move |key: &&ProviderKey| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        self.0.iter().filter(named).filter_map(move |key| {
            let fitting = key.algorithms.iter().find(|(declared, _)| *declared == algorithm);
            fitting.map(|(_, key)| key)
        })
    }
}

impl ProviderKey {
    fn read(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let operations = jwk.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|use_| use_ != "sig")
            || operations.is_some_and(|all| !all.iter().any(|operation| operation == "verify"))
        {
            return None;
        }
        let kind = jwk::key_type(jwk).ok()?;
        let key = jwk::public_bytes(jwk, kind, ShortCoordinates::Refused).ok()?;
        let wanted = kind
            .algorithms()
            .iter()
            .filter(|algorithm| text("alg").is_none_or(|declared| declared == **algorithm));
        let parsed = wanted.filter_map(|algorithm| {
            Some((
                *algorithm,
                VerifyingKey::of_public(&key, algorithm, RsaSizes::From2048)?,
            ))
        });
        Some(ProviderKey {
            id: text("kid").map(str::to_owned),
            algorithms: parsed.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jwk::thumbprint;
    use serde_json::json;

    /// The Ed25519 public key from RFC 8037, appendix A.2.
    const X: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";

    fn count(jwk: Value, id: Option<&str>, algorithm: &str) -> usize {
        let mut keys = KeySet::default();
        keys.add(&json!({ "keys": [jwk] })).expect("a JWK set");
        keys.candidates(id, algorithm).count()
    }

    #[test]
    fn a_key_is_used_only_for_its_own_algorithm_purpose_and_id() {
        let key = |more: Value| {
            let mut key = json!({"kty": "OKP", "crv": "Ed25519", "x": X, "kid": "a"});
            let more = more.as_object().cloned().expect("an object");
            key.as_object_mut().expect("an object").extend(more);
            key
        };
        assert_eq!(count(key(json!({})), Some("a"), "EdDSA"), 1);
        assert_eq!(count(key(json!({"use": "sig"})), None, "EdDSA"), 1);
        assert_eq!(count(key(json!({})), Some("b"), "EdDSA"), 0);
        assert_eq!(count(key(json!({})), Some("a"), "ES256"), 0);
        assert_eq!(count(key(json!({})), Some("a"), "HS256"), 0);
        assert_eq!(count(key(json!({"use": "enc"})), Some("a"), "EdDSA"), 0);
        assert_eq!(count(key(json!({"key_ops": ["sign"]})), Some("a"), "EdDSA"), 0);
        assert_eq!(count(key(json!({"alg": "ES256"})), Some("a"), "EdDSA"), 0);
        assert_eq!(count(key(json!({"kty": "oct", "k": X})), Some("a"), "HS256"), 0);
    }

    #[test]
    fn a_thumbprint_is_that_of_the_standard() {
        // The expected thumbprint is from RFC 8037, appendix A.3.
        let key = json!({"crv": "Ed25519", "kty": "OKP", "x": X, "kid": "has no effect"});
        let expected = "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k";
        assert_eq!(thumbprint(&key).as_deref(), Some(expected));
        assert_eq!(thumbprint(&json!({"kty": "OKP", "crv": "Ed25519", "x": 1})), None);
        assert_eq!(thumbprint(&json!({"kty": "oct", "k": "x"})), None);
    }

    #[test]
    fn a_set_keeps_a_limited_number_of_keys() {
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": X});
        let mut keys = KeySet::default();
        keys.add(&json!({ "keys": vec![key; 1_000] })).expect("a JWK set");
        assert_eq!(keys.candidates(None, "EdDSA").count(), KEYS_MAX);
        assert!(keys.add(&json!({})).is_err());
    }
}
