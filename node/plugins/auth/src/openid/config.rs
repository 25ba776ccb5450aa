//! The configuration fields and parsing helpers that the OpenID Connect plugins share.

use super::{presented::Places, subject::HeaderSource};
use http::HeaderName;
use serde::Deserialize;
use std::time::Duration;
use troop_client::{HttpClient, Remedies, Trust};
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{named_header, wrong};
use troop_schema::Field;

/// The size limit for a response from a provider or an external authorizer. Discovery documents and key sets take only
/// a few KiB, but an authorizer's refusal may be a whole login page.
pub(crate) const RESPONSE_MAX_BYTES: usize = 1024 * 1024;

/// A configured duration, truncated to whole seconds. Null and negative numbers become 0.
#[derive(Clone, Copy, Deserialize)]
#[serde(from = "Option<f64>")]
pub(crate) struct Seconds(pub u64);

impl From<Option<f64>> for Seconds {
    fn from(seconds: Option<f64>) -> Self {
        Seconds(seconds.unwrap_or(0.0) as u64)
    }
}

/// Returns a schema field for a list of strings that also accepts a single string.
pub(crate) fn texts() -> Field {
    Field::array(Field::string()).or_single()
}

pub(crate) fn trusted_certificate() -> Field {
    Field::string().describe(
        "CA certificates for verifying the provider, in PEM. If null, the CAs in the node setting \
         `trusted_certificates` are used. For a private CA, set this field instead of turning verification \
         off.",
    )
}

/// Builds the HTTP client for calls to an identity provider or an external authorizer.
pub(crate) fn http_client(
    authorities: Option<&str>,
    is_verified: bool,
    timeout: Duration,
    field: &'static str,
) -> Result<HttpClient, Misconfigured> {
    let trust = match authorities {
        _ if !is_verified => Trust::NoVerification,
        Some(pem) => Trust::CustomCas(pem),
        None => Trust::System,
    };
    let client =
        HttpClient::new(trust, timeout, RESPONSE_MAX_BYTES).map_err(|reason| wrong(field, reason))?;
    Ok(client.advising(Remedies {
        authorities: Some(field),
        ..Remedies::NODE
    }))
}

impl From<Vec<String>> for Places {
    fn from(names: Vec<String>) -> Self {
        let has = |name: &str| names.iter().any(|listed| listed == name);
        Places {
            header: has("header"),
            query: has("query"),
            body: has("body"),
        }
    }
}

/// Pairs each header name in `names` with the claim at the same position in `claims`.
pub(crate) fn claim_headers(
    claims: &[String],
    names: &[String],
    field: &'static str,
) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
    if claims.len() != names.len() {
        return Err(wrong(field, "there must be one header for each claim"));
    }
    let pairs = claims.iter().zip(names);
    pairs
        .map(|(claim, name)| {
            Ok((
                named_header(field, name)?,
                HeaderSource::Claim(vec![claim.clone()]),
            ))
        })
        .collect()
}
