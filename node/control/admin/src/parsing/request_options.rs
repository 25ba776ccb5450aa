//! Parses the troop-specific request options: `consistency`, `min_revision`, `wait`, `timeout`, `strict`, `transform`,
//! `dry_run`, `guard`, `rollout`, `confirm_within`, `If-Match` and `If-None-Match`. Some Kong endpoints have their own
//! `timeout` parameter, so `timeout` is treated as an option only if another option is present.

use crate::{
    error::ApiError,
    node::traits::WaitScope,
    options::Options,
    parsing::{comment, query::Query},
};
use http::{HeaderMap, HeaderName, header};
use std::{ops::RangeInclusive, time::Duration};
use troop_store::Revision;
use troop_writer::guards::{CONFIRM_TIMES, GuardRequest, WATCH_TIMES};

const MIN_REVISION_HEADER: &str = "x-troop-min-revision";
const TROOP_HEADER_PREFIX: &str = "x-troop-";
const TROOP_ARGUMENTS: [&str; 9] = [
    "confirm_within",
    "consistency",
    "dry_run",
    "guard",
    "min_revision",
    "rollout",
    "wait",
    "strict",
    "transform",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Match {
    /// The header value `*`, which matches if the entity exists.
    Any,
    /// Matches if the entity was last changed at this revision.
    Revision(Revision),
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RequestOptions {
    /// `consistency=local`: read this node's state without asking the leader.
    pub local: bool,
    /// The header `X-Troop-Urgent`: the request prepares a revocation, and must not wait for a large change set.
    pub is_urgent: bool,
    /// Wait until this node has this revision.
    pub min_revision: Option<Revision>,
    /// Which nodes besides this one must serve a write before the response.
    pub wait: Option<WaitScope>,
    pub timeout: Option<Duration>,
    /// If set, a write that is committed but not served in time returns 504, instead of a 2xx with `X-Troop-Wait:
    /// partial`.
    pub strict: bool,
    /// Set by `transform=0`: values are stored exactly as they were sent, so an already hashed password is not hashed
    /// again.
    pub as_sent: bool,
    /// Validate a write and respond as if it were made, but change nothing.
    pub dry_run: bool,
    /// The client's description of the change, which is stored in the history.
    pub comment: Option<String>,
    /// Requests a guarded change, and holds the conditions under which the cluster undoes the change automatically.
    pub guard: Option<GuardRequest>,
    /// The `If-Match` header: the entity is changed only if it is still at this revision.
    pub if_match: Option<Match>,
    /// The `If-None-Match` header: a read returns the entity only if its revision differs, and a write creates the
    /// entity only if it does not exist.
    pub if_none_match: Option<Match>,
    /// Whether the request uses any troop-specific option.
    pub any_used: bool,
}

impl RequestOptions {
    pub fn parse(query: &Query, headers: &HeaderMap, options: &Options) -> Result<Self, ApiError> {
        let any_used = is_any_used(query, headers);
        if !any_used {
            return Ok(RequestOptions::default());
        }
        Ok(RequestOptions {
            local: consistency(query)?,
            is_urgent: headers.contains_key("x-troop-urgent"),
            min_revision: min_revision(query, headers)?,
            wait: wait(query)?,
            timeout: query
                .get("timeout")
                .map(|text| timeout(text, options))
                .transpose()?,
            strict: query.is_on("strict"),
            as_sent: query.get("transform").is_some() && !query.is_on("transform"),
            dry_run: query.is_on("dry_run"),
            comment: comment::in_headers(headers)?,
            guard: guard(query)?,
            if_match: matching(headers, header::IF_MATCH)?,
            if_none_match: matching(headers, header::IF_NONE_MATCH)?,
            any_used,
        })
    }
}

fn is_any_used(query: &Query, headers: &HeaderMap) -> bool {
    TROOP_ARGUMENTS.iter().any(|name| query.get(name).is_some())
        || headers.contains_key(header::IF_MATCH)
        || headers.contains_key(header::IF_NONE_MATCH)
        || headers
            .keys()
            .any(|name| name.as_str().starts_with(TROOP_HEADER_PREFIX))
}

fn consistency(query: &Query) -> Result<bool, ApiError> {
    match query.get("consistency") {
        None | Some("linearizable") => Ok(false),
        Some("local") => Ok(true),
        Some(other) => Err(invalid_option("consistency", "linearizable or local", other)),
    }
}

fn wait(query: &Query) -> Result<Option<WaitScope>, ApiError> {
    match query.get("wait") {
        None | Some("local") => Ok(None),
        Some("quorum") => Ok(Some(WaitScope::Quorum)),
        Some("all") => Ok(Some(WaitScope::All)),
        Some(other) => Err(invalid_option("wait", "local, quorum or all", other)),
    }
}

fn guard(query: &Query) -> Result<Option<GuardRequest>, ApiError> {
    let time = |name: &str, range: RangeInclusive<Duration>, expected: &str| {
        let parse = |text: &str| {
            let time = troop_stdx::parse_duration(text).ok();
            time.filter(|time| range.contains(time))
                .ok_or_else(|| invalid_option(name, expected, text))
        };
        query.get(name).map(parse).transpose()
    };
    let watch = time("guard", WATCH_TIMES, "a time from 5s to 30m")?;
    let confirm_within = time("confirm_within", CONFIRM_TIMES, "a time from 1s to 24h")?;
    match time("rollout", WATCH_TIMES, "a time from 5s to 30m")? {
        None => Ok(GuardRequest::new(watch, confirm_within)),
        Some(_) if watch.is_some() => Err(ApiError::bad("invalid option (rollout: not together with guard)")),
        Some(stage) => Ok(Some(GuardRequest::of_rollout(stage, confirm_within))),
    }
}

fn min_revision(query: &Query, headers: &HeaderMap) -> Result<Option<Revision>, ApiError> {
    let header = headers
        .get(MIN_REVISION_HEADER)
        .map(|value| value.to_str().unwrap_or_default());
    let Some(text) = query.get("min_revision").or(header) else {
        return Ok(None);
    };
    revision(text)
        .map(Some)
        .ok_or_else(|| invalid_option("min_revision", "a revision", text))
}

fn matching(headers: &HeaderMap, name: HeaderName) -> Result<Option<Match>, ApiError> {
    let Some(value) = headers.get(&name) else {
        return Ok(None);
    };
    let text = value.to_str().unwrap_or_default().trim();
    if text == "*" {
        return Ok(Some(Match::Any));
    }
    // Accept a weak ETag as the same revision, because proxies that compress responses make ETags weak.
    let tag = text.strip_prefix("W/").unwrap_or(text);
    let parsed = revision(tag.trim_matches('"')).map(|revision| Some(Match::Revision(revision)));
    parsed.ok_or_else(|| invalid_option(name.as_str(), "* or the ETag of the entity", text))
}

fn revision(text: &str) -> Option<Revision> {
    text.parse().ok().map(Revision::new)
}

/// Parses a timeout such as `5s`, `500ms` or `1m`. A number without a unit means seconds.
fn timeout(text: &str, options: &Options) -> Result<Duration, ApiError> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit_ms = match &text[digits.len()..] {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" => 60_000,
        _ => return Err(invalid_option("timeout", "a time such as 500ms or 5s", text)),
    };
    let amount: u64 = digits
        .parse()
        .map_err(|_| invalid_option("timeout", "a time such as 500ms or 5s", text))?;
    Ok(Duration::from_millis(amount.saturating_mul(unit_ms)).min(options.wait_timeout_max))
}

fn invalid_option(name: &str, expected: &str, given: &str) -> ApiError {
    ApiError::bad(format!(
        "invalid option ({name}: expected {expected}, got '{given}')"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str, headers: &[(&'static str, &'static str)]) -> Result<RequestOptions, String> {
        let query = Query::parse(query, 10).unwrap();
        let headers = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect();
        RequestOptions::parse(&query, &headers, &Options::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_request_without_options_has_the_defaults() {
        assert_eq!(
            parse("size=3&timeout=-1", &[("accept", "*/*")]),
            Ok(RequestOptions::default())
        );
    }

    #[test]
    fn every_option_is_read() {
        let options = parse(
            "wait=all&timeout=500ms&strict=1&consistency=local&dry_run",
            &[
                ("If-Match", "\"12\""),
                ("If-None-Match", "*"),
                ("X-Troop-Comment", "why"),
            ],
        )
        .unwrap();
        let expected = RequestOptions {
            local: true,
            is_urgent: false,
            min_revision: None,
            wait: Some(WaitScope::All),
            timeout: Some(Duration::from_millis(500)),
            strict: true,
            as_sent: false,
            dry_run: true,
            comment: Some("why".to_owned()),
            guard: None,
            if_match: Some(Match::Revision(Revision::new(12))),
            if_none_match: Some(Match::Any),
            any_used: true,
        };
        assert_eq!(options, expected);
        assert_eq!(
            parse("", &[("If-None-Match", "W/\"12\"")]).unwrap().if_none_match,
            options.if_match
        );
        assert_eq!(
            parse("", &[("X-Troop-Min-Revision", "7")]).unwrap().min_revision,
            Some(Revision::new(7))
        );
        assert_eq!(
            parse("min_revision=8", &[]).unwrap().min_revision,
            Some(Revision::new(8))
        );
        assert_eq!(
            parse("wait=local&timeout=900m", &[]).unwrap().timeout,
            Some(Duration::from_secs(60))
        );
    }

    #[test]
    fn transformations_are_switched_off_only_by_an_explicit_no() {
        for (query, as_sent) in [
            ("transform=0", true),
            ("transform=false", true),
            ("transform=1", false),
            ("wait=all", false),
        ] {
            assert_eq!(parse(query, &[]).unwrap().as_sent, as_sent, "{query}");
        }
    }

    #[test]
    fn an_invalid_value_is_reported_with_the_valid_ones() {
        for (query, text) in [
            ("wait=some", "wait: expected local, quorum or all, got 'some'"),
            ("consistency=x", "consistency: expected linearizable or local"),
            ("min_revision=-1", "min_revision: expected a revision"),
            ("wait=all&timeout=5h", "timeout: expected a time"),
            ("wait=all&timeout=é", "timeout: expected a time"),
        ] {
            assert!(parse(query, &[]).unwrap_err().contains(text), "{query}");
        }
    }
}
