//! Types, schema fields and validators that the configurations of several plugins share.

use http::HeaderName;
use ipnet::IpNet;
use serde::Deserialize;
use std::net::IpAddr;
use std::time::{Duration, TryFromFloatSecsError};
use troop_plugin_api::Misconfigured;
use troop_schema::{Access, Field, FieldError, Message};

pub use troop_plugin_api::plugin::{read_part, refuse_foreign};

/// A duration that is configured in milliseconds.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "f64")]
pub struct Milliseconds(pub Duration);

impl TryFrom<f64> for Milliseconds {
    type Error = TryFromFloatSecsError;

    fn try_from(milliseconds: f64) -> Result<Self, Self::Error> {
        Duration::try_from_secs_f64(milliseconds / 1_000.0).map(Milliseconds)
    }
}

impl Milliseconds {
    /// Returns the configured duration, or `default_ms` if the field is null.
    pub fn or(configured: Option<Self>, default_ms: u64) -> Duration {
        configured.map_or(Duration::from_millis(default_ms), |configured| configured.0)
    }
}

/// Validates an optional secret from which a key is derived. A blank secret is refused, because anyone could derive its
/// key.
pub fn secret<'a>(field: &'static str, secret: Option<&'a str>) -> Result<Option<&'a str>, Misconfigured> {
    match secret {
        Some(secret) if secret.trim().is_empty() => Err(wrong(field, "is blank")),
        secret => Ok(secret),
    }
}

/// Parses the header name in a configuration field. An error is attributed to `field`.
pub fn named_header(field: &'static str, name: &str) -> Result<HeaderName, Misconfigured> {
    HeaderName::try_from(name).map_err(|_| wrong(field, "not a header name"))
}

pub fn wrong(field: &'static str, reason: &str) -> Misconfigured {
    Misconfigured {
        field,
        reason: reason.to_owned(),
    }
}

/// A boolean field with a default.
pub fn flag(default: bool) -> Field {
    Field::boolean().required().default(default)
}

/// The `ssl_verify` field, which Kong added in 3.13 to plugins that did not verify certificates before. Read it as an
/// `Option<bool>`, so that only an explicit false turns verification off.
pub fn ssl_verify() -> Field {
    let about = "Whether the server's certificate is verified against the CAs in the node setting \
                 `trusted_certificates`.";
    Field::boolean()
        .default(true)
        .unlisted()
        .describe(about)
        .protects_when(true)
}

/// The field `anonymous` of authentication plugins.
pub fn anonymous() -> Field {
    Field::string().access(Access::Anonymous).describe(
        "Id or `username` of the consumer that is used when authentication fails. If null, such requests are \
         rejected.",
    )
}

/// The field `realm` of authentication plugins.
pub fn realm() -> Field {
    Field::string()
        .access(Access::Neutral)
        .describe("Realm in the header `WWW-Authenticate` of 401 responses.")
}

/// The field `run_on_preflight`. Browsers never send credentials with a preflight request.
pub fn run_on_preflight() -> Field {
    flag(true)
        .access(Access::CHECKS)
        .describe("Whether `OPTIONS` requests, such as CORS preflights, must be authenticated.")
}

/// Validates a header name. Kong: the error message is the same as Kong's.
pub fn is_header_name(name: &str) -> Result<(), FieldError> {
    match HeaderName::try_from(name) {
        Ok(_) => Ok(()),
        Err(_) => Err(Message::quoting("'", name, "' is not a valid header").into()),
    }
}

/// Parses the IP addresses and networks in `field`.
///
/// # Errors
/// An entry is neither.
pub fn ranges(list: &[String], field: &'static str) -> Result<Vec<IpNet>, Misconfigured> {
    let read = |text: &String| {
        let net = text.parse::<IpNet>().ok();
        net.or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
            .ok_or_else(|| wrong(field, "neither an address nor a range"))
    };
    list.iter().map(read).collect()
}
