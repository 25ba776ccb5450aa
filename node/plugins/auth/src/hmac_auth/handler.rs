//! Checks the date, the signature and the digests of the body.

use super::{body_digest, signature::Credentials};
use crate::{
    authentication::{AuthError, admit_owner, find_credential, header_value},
    credential_check::{CredentialCheck, refused},
    hidden_credentials::{self, hide_authorization, hide_header},
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use http::header::{AUTHORIZATION, PROXY_AUTHORIZATION};
use serde::Deserialize;
use std::time::SystemTime;
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{AccessResult, Exchange, Reason, Refused};
use troop_plugins_shared::{base64_engines::BASE64, body, stop::Stop};

pub(super) const ALGORITHMS: [&str; 4] = ["hmac-sha1", "hmac-sha256", "hmac-sha384", "hmac-sha512"];

const CREDENTIALS: &str = "hmacauth_credentials";

const UNAUTHORIZED: &str = "Unauthorized";
const NO_DATE: &str =
    "HMAC signature cannot be verified, a valid date or x-date header is required for HMAC Authentication";
const NOT_VERIFIABLE: &str = "HMAC signature cannot be verified";
const NO_MATCH: &str = "HMAC signature does not match";

#[derive(Deserialize)]
pub(super) struct SignatureCheck {
    hide_credentials: bool,
    validate_request_body: bool,
    clock_skew: Option<f64>,
    enforce_headers: Vec<String>,
    algorithms: Option<Vec<String>>,
}

impl CredentialCheck for SignatureCheck {
    fn scheme(&self) -> Option<&str> {
        Some("hmac")
    }

    fn hide_unchecked<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if self.hide_credentials {
            hide_authorization(exchange, |value| Credentials::read(value).is_some());
        }
        AccessResult::CONTINUE
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let is_missing = |name| hidden_credentials::header(exchange, name).is_none();
        if is_missing("authorization") && is_missing("proxy-authorization") {
            return Err(refused(UNAUTHORIZED, Reason::MissingCredential));
        }
        let now = troop_stdx::clock::now();
        if !dates(exchange).any(|(_, date)| self.is_recent(date, now)) {
            let reason = Refused::because(
                Reason::Expired,
                "the date of the request is missing or beyond clock_skew",
            );
            return Err(refused(NO_DATE, reason));
        }
        let credentials = self
            .take(exchange)
            .ok_or_else(|| refused(NOT_VERIFIABLE, Reason::MalformedCredential))?;
        if !self.is_acceptable(&credentials) {
            let detail = "its algorithm is not allowed, or it leaves out one of enforce_headers";
            return Err(refused(
                NOT_VERIFIABLE,
                Refused::because(Reason::InvalidSignature, detail),
            ));
        }
        let credential = find_credential(exchange, CREDENTIALS, "username", &credentials.username).await?;
        let credential = credential.ok_or_else(|| refused(NOT_VERIFIABLE, Reason::InvalidCredential))?;
        // An update of the credential can remove its secret. An empty secret is refused, because anyone could sign with
        // it.
        let secret = credential
            .text("secret")
            .filter(|secret| !secret.trim().is_empty());
        let secret = secret.ok_or_else(|| refused(NOT_VERIFIABLE, Reason::InvalidCredential))?;
        if !credentials.matches(
            secret,
            &exchange.request.edited(),
            exchange.request.arrived(),
            exchange.info.version,
        ) {
            return Err(refused(NO_MATCH, Reason::InvalidSignature));
        }
        if self.has_stale_signed_date(&credentials, exchange, now) {
            let reason = Refused::because(Reason::Expired, "the signed date is beyond clock_skew");
            return Err(refused(NO_DATE, reason));
        }
        check_signed_digests(&credentials, exchange).await?;
        if self.validate_request_body && !matches_digest(exchange).await? {
            let reason = Refused::because(Reason::InvalidSignature, "the body does not match its digest");
            return Err(refused(NO_MATCH, reason));
        }
        let identifier = header_value(&credential, "username")?;
        if admit_owner(exchange, credential, identifier).await? {
            Ok(())
        } else {
            Err(refused(NOT_VERIFIABLE, Reason::UnknownConsumer))
        }
    }
}

impl SignatureCheck {
    fn is_recent(&self, date: SystemTime, now: SystemTime) -> bool {
        let apart = now.duration_since(date).unwrap_or_else(|error| error.duration());
        apart.as_secs_f64() <= self.clock_skew.unwrap_or(300.0)
    }

    /// Whether the signature covers a date, but no recent one. Anybody can add a recent date to a recorded request.
    fn has_stale_signed_date(
        &self,
        credentials: &Credentials,
        exchange: &Exchange<'_>,
        now: SystemTime,
    ) -> bool {
        let mut signed = dates(exchange)
            .filter(|(name, _)| credentials.covers(name))
            .peekable();
        signed.peek().is_some() && !signed.any(|(_, date)| self.is_recent(date, now))
    }

    /// Kong: `Proxy-Authorization` is used if it holds a signature, and `Authorization` otherwise.
    fn take(&self, exchange: &mut Exchange<'_>) -> Option<Credentials> {
        for field in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let value = hidden_credentials::header(exchange, field.as_str());
            let Some(credentials) = value.and_then(|value| Credentials::read(&value)) else {
                continue;
            };
            if self.hide_credentials {
                hide_header(exchange, &field);
            }
            return Some(credentials);
        }
        None
    }

    fn is_acceptable(&self, credentials: &Credentials) -> bool {
        let covered = |required: &String| credentials.covers(required);
        let is_allowed = match &self.algorithms {
            Some(listed) => listed.contains(&credentials.algorithm),
            None => ALGORITHMS.contains(&credentials.algorithm.as_str()),
        };
        is_allowed && self.enforce_headers.iter().all(covered)
    }
}

/// Returns the dates of a request, each with the name of its header. Kong: it is enough if one of them is recent.
fn dates(exchange: &Exchange<'_>) -> impl Iterator<Item = (&'static str, SystemTime)> {
    ["x-date", "date"].into_iter().filter_map(|name| {
        let value = exchange.request.first_header(name)?;
        Some((name, read_date(std::str::from_utf8(value).ok()?)?))
    })
}

/// Parses the date of a request. Kong: the time zone at the end is ignored. Many clients write `UTC` or `-0000` there,
/// and some write the day with one digit.
fn read_date(text: &str) -> Option<SystemTime> {
    if let Ok(date) = httpdate::parse_http_date(text) {
        return Some(date);
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    let [weekday, day, month, year, time, ..] = words[..] else {
        return None;
    };
    httpdate::parse_http_date(&format!("{weekday} {day:0>2} {month} {year} {time} GMT")).ok()
}

/// Checks the body against each digest that the signature covers. Only then is the body read.
async fn check_signed_digests(
    credentials: &Credentials,
    exchange: &mut Exchange<'_>,
) -> Result<(), AuthError> {
    for name in body_digest::HEADERS
        .into_iter()
        .filter(|name| credentials.covers(name))
    {
        let request = &exchange.request;
        let Some(value) = request
            .first_header(name)
            .or_else(|| request.arrived().first(name))
        else {
            continue;
        };
        let value = String::from_utf8_lossy(value).into_owned();
        let body = body::signed(exchange).await.map_err(Stop::from)?;
        body_digest::verify(name, &value, &body).map_err(|error| {
            refused(
                NO_MATCH,
                Refused::because(Reason::InvalidSignature, error.to_string()),
            )
        })?;
    }
    Ok(())
}

/// Whether the body matches the `Digest` header. Without the header the body must be empty.
async fn matches_digest(exchange: &mut Exchange<'_>) -> Result<bool, AuthError> {
    let expected = exchange.request.header("digest");
    let body = body::signed(exchange).await.map_err(Stop::from)?;
    let Some(expected) = expected else {
        return Ok(body.is_empty());
    };
    let digest = BASE64.encode(digest(&SHA256, &body));
    Ok(expected.ct_eq(format!("SHA-256={digest}").as_bytes()).into())
}

#[cfg(test)]
mod tests;
