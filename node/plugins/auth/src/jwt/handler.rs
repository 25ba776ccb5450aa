//! Finds the token and its credential, then checks signature and claims.

use super::{
    credentials::{Found, TokenSources},
    key,
    verified_tokens::{self, VerifiedToken},
};
use crate::{
    authentication::{AuthError, admit_cached, admit_owner, find_credential, header_value},
    claim_details::{any_of, mismatch, wrong_time},
    credential_check::{CredentialCheck, challenge},
    time_claim::TimeClaim,
    users,
};
use http::{HeaderValue, header::WWW_AUTHENTICATE};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use troop_jose::Token;
use troop_plugin_api::{Credential, Exchange, Misconfigured, Reason, Refused, Reply, keys};
use troop_stdx::clock::now_s;

const CREDENTIALS: &str = "jwt_secrets";
const UNKNOWN_ISSUER: &str = "No credentials found for given";

type Verified = (Arc<VerifiedToken>, Arc<Credential>);

#[derive(Deserialize)]
pub(super) struct Config {
    key_claim_name: Option<String>,
    realm: Option<String>,
    secret_is_base64: bool,
    claims_to_verify: Vec<String>,
    maximum_expiration: Option<f64>,
}

pub(super) struct TokenCheck {
    sources: TokenSources,
    /// The claim that names the `key` of the credential.
    claim: String,
    secret_is_base64: bool,
    requires_exp: bool,
    requires_nbf: bool,
    lifetime_max_s: Option<f64>,
    /// The `WWW-Authenticate` values for a request without a token (`challenge`) and with an invalid token
    /// (`challenge_invalid`).
    challenge: HeaderValue,
    challenge_invalid: HeaderValue,
}

impl CredentialCheck for TokenCheck {
    fn scheme(&self) -> Option<&str> {
        None
    }

    fn secrets(&self) -> Vec<String> {
        self.sources.names()
    }

    /// The fast path: admits the client if its token was verified before and is still valid, and both its credential
    /// and its consumer are cached.
    fn admit_cached(&self, exchange: &mut Exchange<'_>) -> bool {
        let token = match self.sources.find(&exchange.request) {
            Found::One(text) => self.verified(&text),
            Found::None | Found::Several => None,
        };
        let Some(token) = token else { return false };
        let credential = exchange
            .lookup()
            .credential(CREDENTIALS, "key", &token.issuer)
            .cached();
        let credential = credential.filter(|credential| token.was_verified_by(credential));
        let (Some(credential), Some(identifier)) = (credential, &token.identifier) else {
            return false;
        };
        let is_admitted = self.check_claims(&token, now_s() as f64).is_ok()
            && admit_cached(exchange, credential, Some(identifier));
        if is_admitted {
            token.publish(exchange);
        }
        is_admitted
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let text = match self.sources.find(&exchange.request) {
            Found::None => {
                let reply = Reply::json(401, &json!({ "message": "Unauthorized" }));
                let reply = reply.with_header(WWW_AUTHENTICATE, self.challenge.clone());
                return Err(AuthError::refusal(reply, Reason::MissingCredential));
            }
            Found::One(text) => text.into_owned(),
            Found::Several => {
                let reason = Refused::because(Reason::MalformedCredential, "the request has several tokens");
                return Err(self.invalid("Multiple tokens provided", reason));
            }
        };
        let (token, credential) = match self.known(exchange, &text).await? {
            Some(known) => known,
            None => self.verify(exchange, &text).await?,
        };
        if let Err(refusal) = self.check_claims(&token, now_s() as f64) {
            exchange.shared.set(keys::REFUSED_CONSUMER, credential.consumer);
            return Err(refusal);
        }
        let identifier = header_value(&credential, "key")?;
        if admit_owner(exchange, credential, identifier).await? {
            token.publish(exchange);
            return Ok(());
        }
        let message = format!("Could not find consumer for '{}={}'", self.claim, token.issuer);
        Err(AuthError::refusal(
            Reply::json(401, &json!({ "message": message })),
            Reason::UnknownConsumer,
        ))
    }
}

impl TokenCheck {
    pub fn configure(config: Config, sources: TokenSources) -> Result<Self, Misconfigured> {
        let requires = |claim: &str| config.claims_to_verify.iter().any(|listed| listed == claim);
        Ok(TokenCheck {
            sources,
            requires_exp: requires("exp"),
            requires_nbf: requires("nbf"),
            claim: config.key_claim_name.unwrap_or_else(|| "iss".to_owned()),
            secret_is_base64: config.secret_is_base64,
            lifetime_max_s: config.maximum_expiration.filter(|max| *max > 0.0),
            challenge: challenge("Bearer", config.realm.as_deref(), &[])?,
            challenge_invalid: challenge("Bearer", config.realm.as_deref(), &[("error", "invalid_token")])?,
        })
    }

    /// Returns the token from the cache of verified tokens, if it was verified with the same settings that this plugin
    /// instance has.
    fn verified(&self, text: &str) -> Option<Arc<VerifiedToken>> {
        verified_tokens::get(text)
            .filter(|token| token.claim == self.claim && token.secret_is_base64 == self.secret_is_base64)
    }

    /// Returns the cached token and its credential, if the token was verified before with the current version of that
    /// credential.
    async fn known(&self, exchange: &Exchange<'_>, text: &str) -> Result<Option<Verified>, AuthError> {
        let Some(token) = self.verified(text) else {
            return Ok(None);
        };
        let credential = find_credential(exchange, CREDENTIALS, "key", &token.issuer).await?;
        let same = credential.filter(|credential| token.was_verified_by(credential));
        Ok(same.map(|credential| (token, credential)))
    }

    async fn verify(&self, exchange: &Exchange<'_>, text: &str) -> Result<Verified, AuthError> {
        let token = Token::read(text)
            .map_err(|why| self.invalid(&format!("Bad token; {why}"), Reason::MalformedCredential))?;
        let issuer = self.issuer(&token)?;
        let credential = find_credential(exchange, CREDENTIALS, "key", &issuer).await?;
        let claim = &self.claim;
        let credential = credential.ok_or_else(|| self.wrong_issuer(UNKNOWN_ISSUER, "", &token))?;
        self.check_signature(&token, &credential)?;
        // An identity provider signs the tokens of all its users with one credential, so the user is identified by the
        // claims.
        let mut names = token.claims.keys();
        let has_user = names.any(|name| name != claim && users::is_about_user(name));
        let name = token.claims.get("sub").and_then(Value::as_str);
        let verified = Arc::new(VerifiedToken {
            user: has_user.then(|| users::of_claims("jwt", name.unwrap_or_default(), &[&token.claims])),
            text: Arc::new(text.to_owned()),
            claim: claim.clone(),
            secret_is_base64: self.secret_is_base64,
            issuer,
            exp: TimeClaim::read(&token.claims, "exp"),
            nbf: TimeClaim::read(&token.claims, "nbf"),
            identifier: header_value(&credential, "key").ok(),
            credential: Arc::downgrade(&credential),
        });
        verified_tokens::insert(&verified);
        Ok((verified, credential))
    }

    fn issuer(&self, token: &Token<'_>) -> Result<String, AuthError> {
        match token.issuer(&self.claim) {
            None => Err(self.wrong_issuer("No mandatory", " in claims", token)),
            Some(Value::String(text)) if text.is_empty() => {
                Err(self.wrong_issuer("Invalid", " in claims", token))
            }
            Some(Value::String(text)) => Ok(text.clone()),
            // The `key` of a credential is a string, so a claim of another type matches no credential.
            Some(_) => Err(self.wrong_issuer(UNKNOWN_ISSUER, "", token)),
        }
    }

    /// Builds the refusal for a missing or unknown key claim. The message for the client is `before`, the name of the
    /// claim, and `after`.
    fn wrong_issuer(&self, before: &str, after: &str, token: &Token<'_>) -> AuthError {
        let claim = &self.claim;
        let detail = mismatch(claim, token.issuer(claim), "the key of a JWT credential");
        self.invalid(
            &format!("{before} '{claim}'{after}"),
            Refused::because(Reason::WrongIssuer, detail),
        )
    }

    fn check_signature(&self, token: &Token<'_>, credential: &Credential) -> Result<(), AuthError> {
        let algorithm = credential.text("algorithm").unwrap_or("HS256");
        if token.algorithm != algorithm {
            let detail = format!(
                "the algorithm is {}, expected {}",
                any_of([token.algorithm]),
                any_of([algorithm])
            );
            return Err(self.invalid(
                "Invalid algorithm",
                Refused::because(Reason::InvalidSignature, detail),
            ));
        }
        let shared = key::shared(credential, algorithm, self.secret_is_base64);
        // Parsing a public key takes longer than checking a signature with it, so the parsed key is kept with
        // the credential.
        let key = match &shared {
            Some(key) => Some(key),
            None => credential
                .derived(|credential| key::public(credential, algorithm))
                .and_then(Option::as_ref),
        };
        let unusable = || Refused::because(Reason::InvalidSignature, "the credential has no usable key");
        let key = key.ok_or_else(|| self.invalid("Invalid key/secret", unusable()))?;
        if key.verifies(token.signed, &token.signature) {
            Ok(())
        } else {
            Err(self.invalid("Invalid signature", Reason::InvalidSignature))
        }
    }

    fn check_claims(&self, token: &VerifiedToken, now_s: f64) -> Result<(), AuthError> {
        let mut errors = Map::new();
        if let Some(error) = time_error(token.exp, self.requires_exp, |exp| exp <= now_s, "token expired") {
            errors.insert("exp".to_owned(), error.into());
        }
        // `now_s` has no fraction, so a token that was issued within this second must not count as early.
        let is_early = |nbf: f64| nbf.floor() > now_s;
        if let Some(error) = time_error(token.nbf, self.requires_nbf, is_early, "token not valid yet") {
            errors.insert("nbf".to_owned(), error.into());
        }
        if errors.is_empty()
            && let Some(max) = self.lifetime_max_s
            && token.exp.seconds().is_none_or(|exp| exp - now_s > max)
        {
            errors.insert("exp".to_owned(), "exceeds maximum allowed expiration".into());
        }
        if errors.is_empty() {
            return Ok(());
        }
        let refused = wrong_times(token, errors.contains_key("exp"), now_s);
        Err(self.with_challenge(&Value::Object(errors), refused))
    }

    fn invalid(&self, message: &str, reason: impl Into<Refused>) -> AuthError {
        self.with_challenge(&json!({ "message": message }), reason.into())
    }

    fn with_challenge(&self, document: &Value, refused: Refused) -> AuthError {
        let reply = Reply::json(401, document).with_header(WWW_AUTHENTICATE, self.challenge_invalid.clone());
        AuthError::refusal(reply, refused)
    }
}

/// Returns what the client is told about a time claim that is not accepted. `message` is for a time that `is_wrong`.
fn time_error(
    claim: TimeClaim,
    is_required: bool,
    is_wrong: impl Fn(f64) -> bool,
    message: &'static str,
) -> Option<&'static str> {
    match claim {
        TimeClaim::Absent if !is_required => None,
        TimeClaim::Absent | TimeClaim::NotANumber => Some("must be a number"),
        TimeClaim::At(at_s) => is_wrong(at_s).then_some(message),
    }
}

/// Returns the refusal reason for a token whose `exp` claim (if `is_expiry`) or `nbf` claim is not accepted.
fn wrong_times(token: &VerifiedToken, is_expiry: bool, now_s: f64) -> Refused {
    let (claim, stated) = if is_expiry {
        ("exp", token.exp)
    } else {
        ("nbf", token.nbf)
    };
    let at_s = match stated {
        TimeClaim::At(at_s) => at_s,
        TimeClaim::Absent => {
            return Refused::because(Reason::InvalidClaim, mismatch(claim, None, "a number"));
        }
        TimeClaim::NotANumber => {
            return Refused::because(Reason::InvalidClaim, format!("the claim {claim} is not a number"));
        }
    };
    let detail = wrong_time(claim, at_s as u64, now_s as u64);
    match (is_expiry, at_s <= now_s) {
        (true, true) => Refused::because(Reason::Expired, detail),
        (true, false) => Refused::because(Reason::InvalidClaim, detail + ", and beyond maximum_expiration"),
        (false, _) => Refused::because(Reason::NotYetValid, detail),
    }
}

#[cfg(test)]
mod tests;
