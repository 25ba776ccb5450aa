//! Checks that a token which a client sends was issued for this application. A provider signs and confirms the tokens
//! of all its applications alike, so only the token's audience and authorized party tell them apart.

use super::signature::{ClaimMap, TokenError};
use crate::claim_details::{any_of, mismatch};
use serde_json::Value;

/// The claims that name the client to which a token was issued: `azp` (OpenID Connect), `client_id` (RFC 7662 and
/// RFC 9068), `cid` (Okta) and `appid` (Entra ID). The first one that a token has counts.
const PARTY_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// Entra ID puts this before a client's id to make the audience of that client's API.
const ENTRA_PREFIX: &str = "api://";

/// For whom a token must have been issued.
#[derive(Clone, Debug)]
pub(crate) enum Recipients {
    Any,
    /// The audience or the authorized party is one of these clients.
    Clients(Vec<String>),
    /// The audience is one of these.
    Audiences(Vec<String>),
}

#[derive(Clone, Debug)]
pub(crate) struct AudienceRules {
    /// The rule for tokens whose signature the node verifies.
    pub signed: Recipients,
    /// The rule for tokens that the provider confirms, by introspection or at its user info endpoint.
    pub confirmed: Recipients,
    /// Whether a token that names no recipient is accepted if the user info endpoint accepts it. That endpoint accepts
    /// the tokens of every application, and does not say whose they are.
    pub trusts_user_info: bool,
    /// The plugin's field that lists audiences, which a refusal names.
    pub field: &'static str,
}

impl AudienceRules {
    pub fn new(recipients: Recipients, field: &'static str) -> Self {
        AudienceRules {
            signed: recipients.clone(),
            confirmed: recipients,
            trusts_user_info: false,
            field,
        }
    }

    pub fn check_signed(&self, claims: &ClaimMap) -> Result<(), TokenError> {
        self.check(&self.signed, &[claims])
    }

    /// Checks a token that the provider has confirmed. `statements` are its response and the token's own claims.
    pub fn check_confirmed(&self, statements: &[&ClaimMap], is_user_info: bool) -> Result<(), TokenError> {
        let names_recipient = |claims: &&ClaimMap| party(claims).is_some() || !audiences(claims).is_empty();
        if is_user_info && self.trusts_user_info && !statements.iter().any(names_recipient) {
            return Ok(());
        }
        self.check(&self.confirmed, statements)
    }

    fn check(&self, recipients: &Recipients, statements: &[&ClaimMap]) -> Result<(), TokenError> {
        if statements.iter().any(|claims| recipients.are_named_in(claims)) {
            return Ok(());
        }
        let field = self.field;
        let received = statements.iter().find_map(|claims| claims.get("aud"));
        let detail = match recipients {
            Recipients::Any => return Ok(()),
            Recipients::Clients(ids) if ids.is_empty() => {
                format!("neither {field} nor client_id is set, so no token is for this application")
            }
            Recipients::Clients(ids) => {
                let expected = any_of(ids.iter().map(String::as_str));
                let mismatch = mismatch("aud", received, &format!("{expected} in aud or azp"));
                format!("{field} does not allow the token: {mismatch}")
            }
            Recipients::Audiences(listed) => {
                let expected = any_of(listed.iter().map(String::as_str));
                mismatch("aud", received, &format!("{expected} ({field})"))
            }
        };
        Err(TokenError::claim("aud", detail))
    }
}

impl Recipients {
    fn are_named_in(&self, claims: &ClaimMap) -> bool {
        let audiences = audiences(claims);
        match self {
            Recipients::Any => true,
            Recipients::Audiences(listed) => listed.iter().any(|one| audiences.contains(&one.as_str())),
            Recipients::Clients(ids) => ids.iter().map(String::as_str).any(|id| {
                let is_client =
                    |audience: &&str| *audience == id || audience.strip_prefix(ENTRA_PREFIX) == Some(id);
                party(claims) == Some(id) || audiences.iter().any(is_client)
            }),
        }
    }
}

fn party(claims: &ClaimMap) -> Option<&str> {
    PARTY_CLAIMS.iter().find_map(|name| claims.get(*name)?.as_str())
}

fn audiences(claims: &ClaimMap) -> Vec<&str> {
    match claims.get("aud") {
        Some(Value::String(one)) => vec![one.as_str()],
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}
