//! Why a plugin refuses a request. The list is fixed, so that refusals can be counted and compared.
//!
//! Plugins and the Admin API both name these reasons. They are a crate of their own, so that no plugin depends on the types
//! of the Admin API.

use serde::{Deserialize, Serialize};

macro_rules! reasons {
    ($($variant:ident = $word:literal: $text:literal,)+) => {
        /// Why a plugin refuses a request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Reason {
            $(#[doc = $text] #[serde(rename = $word)] $variant,)+
            /// A reason that this release does not know, sent by a newer node.
            #[serde(rename = "other", other)]
            Other,
        }

        impl Reason {
            pub const ALL: &[Reason] = &[$(Reason::$variant,)+];

            /// Returns the machine-readable code, such as `wrong_audience`.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Reason::$variant => $word,)+
                    Reason::Other => "other",
                }
            }

            /// Returns a human-readable description, as a clause that can follow a colon.
            pub fn text(self) -> &'static str {
                match self {
                    $(Reason::$variant => $text,)+
                    Reason::Other => "this release does not know the reason",
                }
            }
        }
    };
}

reasons! {
    MissingCredential = "missing_credential": "the request has no credential",
    MalformedCredential = "malformed_credential": "the credential cannot be read",
    InvalidCredential = "invalid_credential": "the credential is unknown or wrong",
    InvalidSignature = "invalid_signature": "the signature cannot be verified",
    Expired = "expired": "the credential has expired",
    NotYetValid = "not_yet_valid": "the credential is not valid yet",
    WrongIssuer = "wrong_issuer": "the token is from another issuer",
    WrongAudience = "wrong_audience": "the token is for another audience",
    InvalidClaim = "invalid_claim": "a claim of the token is not valid",
    InsufficientClaims = "insufficient_claims": "the token lacks a required scope, role or group",
    UntrustedCertificate = "untrusted_certificate": "the client certificate is not trusted",
    UnknownConsumer = "unknown_consumer": "no consumer belongs to the credential",
    GroupDenied = "group_denied": "the groups of the caller are not allowed",
    AddressDenied = "address_denied": "the address of the client is not allowed",
    UserAgentDenied = "user_agent_denied": "the user agent is not allowed",
    AuthorizerDenied = "authorizer_denied": "the external authorizer denies the request",
    ContentDenied = "content_denied": "the content of the request is not allowed",
    InvalidRequest = "invalid_request": "the request is not valid",
    TooLarge = "too_large": "the request is too large",
    RateLimited = "rate_limited": "a rate limit is exceeded",
    BudgetSpent = "budget_spent": "a budget is used up",
    Unavailable = "unavailable": "the request cannot be checked now",
    TooManyInFlight = "too_many_in_flight": "the caller has too many requests in flight",
}
