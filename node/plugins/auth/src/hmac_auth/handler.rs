//! Checks the date, the signature and, if configured, the digest of the body.

use super::signature::Credentials;
use crate::authentication::{AuthError, admit_owner, find_credential, finish, header_value, is_satisfied};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use http::{
    HeaderName, HeaderValue,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION, WWW_AUTHENTICATE},
};
use std::time::{Duration, SystemTime};
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{
    AccessResult, Action, CONSUMER_HEADERS, Exchange, Handler, Misconfigured, Phases, PluginError, Reply,
};
use troop_plugins_shared::{
    base64_engines::BASE64,
    config::{Config, wrong},
    stop::read_body,
};
use troop_schema::Record;

pub(super) const ALGORITHMS: [&str; 4] = ["hmac-sha1", "hmac-sha256", "hmac-sha384", "hmac-sha512"];

const CREDENTIALS: &str = "hmacauth_credentials";

const UNAUTHORIZED: &str = "Unauthorized";
const NO_DATE: &str =
    "HMAC signature cannot be verified, a valid date or x-date header is required for HMAC Authentication";
const NOT_VERIFIABLE: &str = "HMAC signature cannot be verified";
const NO_MATCH: &str = "HMAC signature does not match";

pub(super) struct SignatureCheck {
    hide: bool,
    clock_skew: Duration,
    anonymous: Option<String>,
    checks_body: bool,
    /// `enforce_headers`: headers that the signature must cover.
    required: Vec<String>,
    algorithms: Vec<String>,
    challenge: HeaderValue,
}

impl SignatureCheck {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let challenge = match config.text("realm") {
            Some(realm) => format!("hmac realm=\"{realm}\""),
            None => "hmac".to_owned(),
        };
        let skew = config.number("clock_skew").unwrap_or(300.0);
        let all = || ALGORITHMS.map(str::to_owned).to_vec();
        Ok(SignatureCheck {
            hide: config.flag("hide_credentials")?,
            clock_skew: Duration::try_from_secs_f64(skew).map_err(|_| wrong("clock_skew", "out of range"))?,
            anonymous: config.text("anonymous").map(str::to_owned),
            checks_body: config.flag("validate_request_body")?,
            required: config.optional_strings("enforce_headers")?.unwrap_or_default(),
            algorithms: config.optional_strings("algorithms")?.unwrap_or_else(all),
            challenge: HeaderValue::try_from(challenge)
                .map_err(|_| wrong("realm", "not a valid header value"))?,
        })
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let outcome = self.authenticate(exchange).await;
        finish(exchange, outcome, self.anonymous.as_deref()).await
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        let request = &exchange.request;
        if !request.has_header("authorization") && !request.has_header("proxy-authorization") {
            return Err(self.refused(UNAUTHORIZED));
        }
        if !self.is_recent(exchange, SystemTime::now()) {
            return Err(self.refused(NO_DATE));
        }
        let credentials = self
            .take(exchange)
            .filter(|credentials| self.is_acceptable(credentials));
        let credentials = credentials.ok_or_else(|| self.refused(NOT_VERIFIABLE))?;
        let credential = find_credential(exchange, CREDENTIALS, "username", &credentials.username).await?;
        let credential = credential.ok_or_else(|| self.refused(NOT_VERIFIABLE))?;
        // An update can remove the secret. Everybody could sign with an empty one.
        let secret = credential
            .text("secret")
            .filter(|secret| !secret.trim().is_empty());
        let secret = secret.ok_or_else(|| self.refused(NOT_VERIFIABLE))?;
        if !credentials.matches(secret, &exchange.request.edited(), exchange.info.version) {
            return Err(self.refused(NO_MATCH));
        }
        if self.checks_body && !matches_digest(exchange).await? {
            return Err(self.refused(NO_MATCH));
        }
        let identifier = header_value(&credential, "username")?;
        if admit_owner(exchange, credential, identifier).await? {
            Ok(())
        } else {
            Err(self.refused(NOT_VERIFIABLE))
        }
    }

    fn refused(&self, message: &'static str) -> AuthError {
        let reply = Reply::error(401, message);
        reply.with_header(WWW_AUTHENTICATE, self.challenge.clone()).into()
    }

    /// Kong: it is enough if one of the two headers has a recent date.
    fn is_recent(&self, exchange: &Exchange<'_>, now: SystemTime) -> bool {
        ["x-date", "date"].into_iter().any(|field| {
            let value = exchange.request.header(field).unwrap_or_default();
            let date = std::str::from_utf8(&value).ok().and_then(read_date);
            date.is_some_and(|date| {
                let apart = now.duration_since(date).unwrap_or_else(|error| error.duration());
                apart <= self.clock_skew
            })
        })
    }

    /// Kong: `Proxy-Authorization` counts if it holds a signature, else `Authorization`.
    fn take(&self, exchange: &mut Exchange<'_>) -> Option<Credentials> {
        for field in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let value = exchange.request.header(field.as_str());
            let Some(credentials) = value.and_then(|value| Credentials::read(&value)) else {
                continue;
            };
            if self.hide {
                exchange.request.remove_header(field);
            }
            return Some(credentials);
        }
        None
    }

    fn is_acceptable(&self, credentials: &Credentials) -> bool {
        let covered = |required: &String| {
            credentials
                .fields
                .iter()
                .any(|f| f.eq_ignore_ascii_case(required))
        };
        self.algorithms.contains(&credentials.algorithm) && self.required.iter().all(covered)
    }
}

/// Kong: the zone at the end has no effect. Many clients write `UTC` or `-0000` there, and some write a day with one
/// digit.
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

/// Whether the body matches the `Digest` header. Without the header the body must be empty.
async fn matches_digest(exchange: &mut Exchange<'_>) -> Result<bool, AuthError> {
    let expected = exchange.request.header("digest");
    let body = read_body(exchange).await?;
    let Some(expected) = expected else {
        return Ok(body.is_empty());
    };
    let digest = BASE64.encode(digest(&SHA256, &body));
    Ok(expected.ct_eq(format!("SHA-256={digest}").as_bytes()).into())
}

impl Handler for SignatureCheck {
    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if is_satisfied(exchange, self.anonymous.as_deref()) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests;
