//! Verifies the signature, issuer and times of tokens.
//! The allowed algorithms come from the configuration, never from the token. Shared secrets and public keys have
//! separate algorithms, so a public key can never be used as an HMAC secret.

use super::provider::{Provider, ProviderError};
use crate::{
    claim_details::{any_of, mismatch, wrong_time},
    time_claim::TimeClaim,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde_json::{Map, Value};
use thiserror::Error;
use troop_jose::{KeySet, PUBLIC_KEY_ALGORITHMS, SECRET_ALGORITHMS, Token, VerifyingKey};
use troop_plugin_api::{Reason, Refused};
use troop_stdx::clock::now_s;

/// The accepted `typ` headers of access tokens and ID tokens. Other tokens, such as logout tokens, have different types
/// and are refused.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];

/// How far `nbf` and `iat` may be in the future even without a configured leeway. Clients use new tokens immediately,
/// and clocks rarely differ by more than this.
const FUTURE_LEEWAY_MIN_S: u64 = 10;

#[derive(Clone, Debug)]
pub(crate) struct TokenRules {
    /// The allowed public-key signature algorithms.
    pub algorithms: Vec<String>,
    /// Whether tokens may be signed with the secret of the client.
    pub allows_secrets: bool,
    pub verifies_signature: bool,
    pub times: TimeRules,
    /// The allowed clock skew, in seconds.
    pub leeway_s: u64,
    /// The maximum remaining lifetime of an accepted token, in seconds.
    pub lifetime_max_s: Option<u64>,
    /// Whether the token was just returned by the provider, rather than sent by a client.
    pub is_returned: bool,
}

impl Default for TokenRules {
    fn default() -> Self {
        TokenRules {
            algorithms: PUBLIC_KEY_ALGORITHMS.map(str::to_owned).to_vec(),
            allows_secrets: false,
            verifies_signature: true,
            times: TimeRules::default(),
            leeway_s: 0,
            lifetime_max_s: None,
            is_returned: false,
        }
    }
}

/// Which of the times in a token are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeRules {
    /// The rule for the expiry time.
    pub exp: TimeRule,
    /// The rule for the "not before" time.
    pub nbf: TimeRule,
    /// The rule for the "issued at" time.
    pub iat: TimeRule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeRule {
    Required,
    /// The claim is checked if it is present, but may be missing.
    Checked,
    Ignored,
}

impl TimeRules {
    pub const NONE: TimeRules = TimeRules {
        exp: TimeRule::Ignored,
        nbf: TimeRule::Ignored,
        iat: TimeRule::Ignored,
    };
}

impl Default for TimeRules {
    fn default() -> Self {
        TimeRules {
            exp: TimeRule::Required,
            nbf: TimeRule::Checked,
            iat: TimeRule::Checked,
        }
    }
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub(crate) enum TokenError {
    #[error("malformed token")]
    Malformed,
    #[error("signature algorithm is not allowed")]
    Algorithm,
    #[error("unknown key")]
    UnknownKey,
    #[error("invalid signature")]
    Signature,
    /// The named claim is invalid. The `Refused` is for operators only, because it contains values that the client must
    /// not see.
    #[error("invalid claim {0}")]
    Claim(&'static str, Refused),
    #[error("token expired")]
    Expired(Refused),
    /// The provider's metadata is unavailable, so the token could not be checked.
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

pub(crate) type ClaimMap = Map<String, Value>;

impl TokenError {
    pub fn claim(claim: &'static str, detail: impl Into<String>) -> Self {
        let reason = match claim {
            "iss" => Reason::WrongIssuer,
            "aud" | "azp" => Reason::WrongAudience,
            "nbf" | "iat" => Reason::NotYetValid,
            _ => Reason::InvalidClaim,
        };
        TokenError::Claim(claim, Refused::because(reason, detail.into()))
    }

    /// Builds the error for a wrong `iss` claim. `expected` lists the configured issuers.
    pub fn issuer<'a>(received: Option<&str>, expected: impl IntoIterator<Item = &'a str>) -> Self {
        let received = received.filter(|issuer| !issuer.is_empty()).map(Value::from);
        TokenError::claim("iss", mismatch("iss", received.as_ref(), &any_of(expected)))
    }

    /// Returns the reason and details that operators see for this error.
    pub fn refused(&self) -> Refused {
        match self {
            TokenError::Malformed => Reason::MalformedCredential.into(),
            TokenError::Algorithm => {
                Refused::because(Reason::InvalidSignature, "its algorithm is not allowed")
            }
            TokenError::UnknownKey => {
                Refused::because(Reason::InvalidSignature, "the provider has no such key")
            }
            TokenError::Signature => Reason::InvalidSignature.into(),
            TokenError::Claim(_, refused) | TokenError::Expired(refused) => refused.clone(),
            TokenError::Provider(error) => Refused::because(Reason::Unavailable, error.to_string()),
        }
    }
}

impl TokenRules {
    /// The rules for tokens that the provider itself has returned. The configured algorithms are only for tokens
    /// that clients send.
    pub fn of_returned(&self) -> Self {
        TokenRules {
            algorithms: TokenRules::default().algorithms,
            is_returned: true,
            ..self.clone()
        }
    }

    /// The rules for the provider's response about a token, which need not say when the token expires.
    pub fn for_response(&self) -> Self {
        let mut rules = self.clone();
        if rules.times.exp == TimeRule::Required {
            rules.times.exp = TimeRule::Checked;
        }
        rules
    }

    /// Verifies a token from this provider and returns its claims. If the token's key is unknown, the provider's keys
    /// are fetched again.
    pub async fn verify(
        &self,
        text: &str,
        provider: &Provider,
        secrets: &[&str],
    ) -> Result<ClaimMap, TokenError> {
        let token = Token::of_type(text, &TYPES).map_err(|_| TokenError::Malformed)?;
        let issuer = token
            .claims
            .get("iss")
            .and_then(Value::as_str)
            .unwrap_or_default();
        // An issuer that is listed in the configuration does not need discovery, so its tokens can be verified with
        // additional key sets even while the provider is down.
        if !provider.is_configured_with(issuer) {
            provider.metadata().await?;
        }
        let check_issuer = || match provider.known() {
            Some(metadata) if !provider.issues(&metadata, issuer) => {
                Err(TokenError::issuer(Some(issuer), [&*metadata.issuer]))
            }
            _ => Ok(()),
        };
        check_issuer()?;
        // Try without keys first: HMAC tokens and disallowed algorithms can be decided without fetching any.
        match self.check_signature(&token, &KeySet::default(), secrets) {
            Err(TokenError::UnknownKey) => self.check_with_keys(&token, provider).await?,
            result => result?,
        }
        // Check again, because the discovery document may have been fetched only during the signature check.
        check_issuer()?;
        self.check_times(&token.claims, now_s())?;
        Ok(token.claims)
    }

    /// Verifies the signature against the provider's JWK sets, which are fetched concurrently if the key is unknown.
    /// Returns as soon as one set verifies the token.
    async fn check_with_keys(&self, token: &Token<'_>, provider: &Provider) -> Result<(), TokenError> {
        let mut failure = TokenError::UnknownKey;
        let mut reads = FuturesUnordered::new();
        for at in 0..=provider.more_keys().len() {
            let set: &Provider = if at == 0 {
                provider
            } else {
                &provider.more_keys()[at - 1]
            };
            let known = set.known();
            match known
                .as_ref()
                .map(|metadata| self.check_signature(token, &metadata.keys, &[]))
            {
                Some(Ok(())) => return Ok(()),
                Some(Err(TokenError::UnknownKey)) | None => {}
                Some(Err(error)) => failure = error,
            }
            reads.push(async move {
                match known {
                    Some(known) => Ok(set.newer(&known, self.is_returned).await),
                    None if at == 0 => set.metadata().await.map(Some),
                    None => Ok(set.metadata().await.ok()),
                }
            });
        }
        if failure != TokenError::UnknownKey {
            return Err(failure);
        }
        while let Some(read) = reads.next().await {
            match read
                .map(|metadata| metadata.map(|metadata| self.check_signature(token, &metadata.keys, &[])))
            {
                Ok(Some(Ok(()))) => return Ok(()),
                Ok(Some(Err(TokenError::UnknownKey)) | None) => {}
                Ok(Some(Err(error))) => failure = error,
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    fn check_signature(&self, token: &Token<'_>, keys: &KeySet, secrets: &[&str]) -> Result<(), TokenError> {
        if !self.verifies_signature {
            return Ok(());
        }
        if token.has_extensions() {
            return Err(TokenError::Malformed);
        }
        let algorithm = token.algorithm;
        let verifies = |key: &VerifyingKey| key.verifies(token.signed, &token.signature);
        if SECRET_ALGORITHMS.contains(&algorithm) {
            if !self.allows_secrets {
                return Err(TokenError::Algorithm);
            }
            let keys = secrets.iter().filter(|secret| !secret.trim().is_empty());
            let mut keys = keys.filter_map(|secret| VerifyingKey::of_secret(secret.as_bytes(), algorithm));
            return if keys.any(|key| verifies(&key)) {
                Ok(())
            } else {
                Err(TokenError::Signature)
            };
        }
        if !self.algorithms.iter().any(|allowed| allowed == algorithm) {
            return Err(TokenError::Algorithm);
        }
        let mut candidates = keys.candidates(token.header("kid"), algorithm).peekable();
        if candidates.peek().is_none() {
            return Err(TokenError::UnknownKey);
        }
        if candidates.any(verifies) {
            return Ok(());
        }
        // Without a key id, a failed signature is the only sign of a rotated key, so it counts as an unknown key.
        Err(match token.header("kid") {
            Some(_) => TokenError::Signature,
            None => TokenError::UnknownKey,
        })
    }

    pub fn check_times(&self, claims: &ClaimMap, now_s: u64) -> Result<(), TokenError> {
        let no_time = |claim| {
            let detail = mismatch(claim, claims.get(claim), "a number");
            TokenError::Claim(claim, Refused::because(Reason::InvalidClaim, detail))
        };
        let find = |claim: &'static str, rule: TimeRule| match (rule, TimeClaim::read(claims, claim)) {
            (TimeRule::Ignored, _) | (TimeRule::Checked, TimeClaim::Absent) => Ok(None),
            (_, TimeClaim::At(at_s)) => Ok(Some(at_s as u64)),
            // `iat` sets no limit, so a value that cannot be read hides none.
            (TimeRule::Checked, TimeClaim::NotANumber) if claim == "iat" => Ok(None),
            (_, TimeClaim::Absent | TimeClaim::NotANumber) => Err(no_time(claim)),
        };
        if let Some(ends) = find("exp", self.times.exp)? {
            if ends.saturating_add(self.leeway_s) <= now_s {
                return Err(TokenError::Expired(Refused::because(
                    Reason::Expired,
                    wrong_time("exp", ends, now_s),
                )));
            }
            let is_long = |max: u64| ends.saturating_sub(now_s) > max;
            if self.lifetime_max_s.is_some_and(is_long) {
                let detail = wrong_time("exp", ends, now_s) + ", and later than is allowed";
                return Err(TokenError::claim("exp", detail));
            }
        }
        let latest = now_s.saturating_add(self.leeway_s.max(FUTURE_LEEWAY_MIN_S));
        for (claim, rule) in [("nbf", self.times.nbf), ("iat", self.times.iat)] {
            if let Some(time) = find(claim, rule)?.filter(|time| *time > latest) {
                return Err(TokenError::claim(claim, wrong_time(claim, time, now_s)));
            }
        }
        Ok(())
    }
}

/// Reads a time claim, in seconds since 1970.
pub(crate) fn time(claims: &ClaimMap, claim: &str) -> Option<u64> {
    // The cast turns a time before 1970 into 0.
    TimeClaim::read(claims, claim).seconds().map(|at_s| at_s as u64)
}

/// Checks with `aud` and `azp` that an ID token was issued to this client.
pub(crate) fn check_recipient(claims: &ClaimMap, client_id: &str) -> Result<(), TokenError> {
    let (is_named, is_only) = match claims.get("aud") {
        Some(Value::String(one)) => (one == client_id, true),
        Some(Value::Array(all)) => (all.iter().any(|one| one == client_id), all.len() == 1),
        _ => (false, false),
    };
    let party = claims.get("azp").and_then(Value::as_str);
    let wrong = |claim| TokenError::claim(claim, mismatch(claim, claims.get(claim), "the id of the client"));
    if !is_named {
        return Err(wrong("aud"));
    }
    if (party.is_none() && !is_only) || party.is_some_and(|party| party != client_id) {
        return Err(wrong("azp"));
    }
    Ok(())
}
