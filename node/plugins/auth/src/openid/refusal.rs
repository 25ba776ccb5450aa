//! The reasons for which the OpenID Connect engine refuses a request, and the responses for them.

use http::{
    HeaderName, HeaderValue,
    header::{LOCATION, WWW_AUTHENTICATE},
};
use std::fmt;
use troop_plugin_api::{Misconfigured, Reason, Refused, Reply};

/// The response header with the nonce that the client's next DPoP proof must contain (RFC 9449).
pub(crate) const DPOP_NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The request has no credential.
    Missing,
    /// The credential is not valid. The text may be shown to the client, and the reason is for operators.
    Invalid(String, Refused),
    /// The client did not prove possession of the key to which its token is bound.
    Unproven {
        /// The error code from RFC 9449.
        code: &'static str,
        reason: &'static str,
        /// The nonce that the client's next DPoP proof must contain.
        nonce: Option<String>,
    },
    /// The client is authenticated but not authorized.
    Forbidden {
        /// Whether a scope is missing.
        is_scope: bool,
        /// An explanation that may be shown to the client.
        reason: &'static str,
        refused: Refused,
    },
    /// The provider or this node failed, so the credential could not be checked.
    Failed(String),
}

impl Refusal {
    pub fn invalid(text: impl Into<String>) -> Self {
        let text = text.into();
        Refusal::Invalid(text.clone(), Refused::because(Reason::InvalidCredential, text))
    }

    /// Builds the refusal for an authenticated client that is not authorized for a reason other than a missing scope.
    pub fn forbidden(reason: Reason, text: &'static str) -> Self {
        Refusal::Forbidden {
            is_scope: false,
            reason: text,
            refused: Refused::because(reason, text),
        }
    }

    /// Converts the refusal into the reason and details that operators see.
    pub fn into_refused(self) -> Refused {
        match self {
            Refusal::Missing => Reason::MissingCredential.into(),
            Refusal::Invalid(_, refused) | Refusal::Forbidden { refused, .. } => refused,
            Refusal::Unproven { reason, .. } => Refused::because(Reason::InvalidCredential, reason),
            Refusal::Failed(reason) => Refused::because(Reason::Unavailable, reason),
        }
    }
}

/// Why a session's tokens could not be renewed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotRenewed {
    /// The session is over.
    Ended,
    /// The provider rejected the renewal, possibly only temporarily. The user is asked to log in again, but the session
    /// is not deleted.
    Rejected,
    Failed(String),
}

impl From<Refusal> for NotRenewed {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Failed(reason) => NotRenewed::Failed(reason),
            _ => NotRenewed::Ended,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Missing => f.write_str("no credential"),
            Refusal::Invalid(reason, _) | Refusal::Failed(reason) => f.write_str(reason),
            Refusal::Unproven { reason, .. } | Refusal::Forbidden { reason, .. } => f.write_str(reason),
        }
    }
}

/// The configured responses for refused requests.
#[derive(Clone, Debug)]
pub(crate) struct RefusalOptions {
    pub realm: String,
    pub unauthorized: ErrorResponse,
    pub forbidden: ErrorResponse,
    /// The response when the provider is unavailable or fails.
    pub failed: ErrorResponse,
    /// Whether the response's message includes the reason for the refusal.
    pub shows_reason: bool,
    /// Whether `WWW-Authenticate` has an error code.
    pub shows_code: bool,
}

/// A configured error response: a status and a message, or a redirect to `location`.
#[derive(Clone, Debug)]
pub(crate) struct ErrorResponse {
    pub status: u16,
    pub message: String,
    pub location: Option<HeaderValue>,
}

impl ErrorResponse {
    pub fn new(status: u16, message: &str) -> Self {
        ErrorResponse {
            status,
            message: message.to_owned(),
            location: None,
        }
    }

    /// Turns the response into a redirect to `url`, if a URL is given.
    pub fn or_redirect(mut self, url: Option<&str>, field: &'static str) -> Result<Self, Misconfigured> {
        let location = url.map(troop_stdx::header_value).transpose();
        self.location = location.map_err(|_| troop_plugins_shared::config::wrong(field, "not a URL"))?;
        Ok(self)
    }
}

impl RefusalOptions {
    pub fn new(realm: &str) -> Self {
        RefusalOptions {
            realm: realm.to_owned(),
            unauthorized: ErrorResponse::new(401, "Unauthorized"),
            forbidden: ErrorResponse::new(403, "Forbidden"),
            failed: ErrorResponse::new(500, "An unexpected error occurred"),
            shows_reason: false,
            shows_code: true,
        }
    }

    pub fn reply(&self, refusal: &Refusal) -> Reply {
        let (response, code) = match refusal {
            Refusal::Missing => (&self.unauthorized, None),
            Refusal::Invalid(..) => (&self.unauthorized, Some("invalid_token")),
            Refusal::Unproven { code, .. } => (&self.unauthorized, Some(*code)),
            Refusal::Forbidden { is_scope, .. } => {
                (&self.forbidden, is_scope.then_some("insufficient_scope"))
            }
            Refusal::Failed(_) => (&self.failed, None),
        };
        if let Some(location) = &response.location {
            return Reply::empty(302).with_header(LOCATION, location.clone());
        }
        let is_failure = matches!(refusal, Refusal::Failed(_));
        let (scheme, nonce) = match refusal {
            Refusal::Unproven { nonce, .. } => ("DPoP", nonce.as_deref()),
            _ => ("Bearer", None),
        };
        let reply = if self.shows_reason && !is_failure {
            Reply::error(response.status, format!("{} ({refusal})", response.message))
        } else {
            Reply::error(response.status, response.message.clone())
        };
        if is_failure {
            return reply;
        }
        let mut challenge = format!("{scheme} realm=\"{}\"", self.realm.replace(['"', '\\'], ""));
        if let Some(code) = code.filter(|_| self.shows_code) {
            challenge += &format!(", error=\"{code}\"");
        }
        let reply = match troop_stdx::header_value(challenge) {
            Ok(challenge) => reply.with_header(WWW_AUTHENTICATE, challenge),
            Err(_) => reply,
        };
        match nonce.map(troop_stdx::header_value) {
            Some(Ok(nonce)) => reply.with_header(DPOP_NONCE, nonce),
            _ => reply,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(refusal: Refusal, status: u16, challenge: Option<&str>) {
        let reply = RefusalOptions::new("idp.test").reply(&refusal);
        let sent = reply
            .headers
            .first()
            .map(|(_, value)| value.to_str().expect("text"));
        assert_eq!((reply.status, sent), (status, challenge), "{refusal:?}");
    }

    #[test]
    fn the_challenge_names_the_error_as_bearer_tokens_demand() {
        check(Refusal::Missing, 401, Some("Bearer realm=\"idp.test\""));
        check(
            Refusal::invalid("secret detail"),
            401,
            Some("Bearer realm=\"idp.test\", error=\"invalid_token\""),
        );
        let forbidden = |is_scope| Refusal::Forbidden {
            is_scope,
            reason: "",
            refused: Reason::InsufficientClaims.into(),
        };
        check(
            forbidden(true),
            403,
            Some("Bearer realm=\"idp.test\", error=\"insufficient_scope\""),
        );
        check(forbidden(false), 403, Some("Bearer realm=\"idp.test\""));
        check(Refusal::Failed("secret detail".to_owned()), 500, None);
    }
}
