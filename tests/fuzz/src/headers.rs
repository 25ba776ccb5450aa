//! Values of headers that plugins interpret. The input is lines of `name:value`.

#[allow(dead_code)]
#[path = "../../../node/plugins/traffic/src/proxy_cache/cache_control.rs"]
mod cache_control;

use cache_control::Directives;
use std::borrow::Cow;
use troop_jose::{Token, unverified_claims};
use troop_plugin_api::Head;
use troop_telemetry::trace::{ReceivedTrace, TraceFormat, TraceIds};
use troop_web::cookie;

pub fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let headers = Headers(text.lines().filter_map(|line| line.split_once(':')).collect());
    cookies(bytes);
    token(headers.text("authorization").unwrap_or_default());
    for format in TraceFormat::ALL {
        trace(format, &headers);
    }
    caching(headers);
}

/// Plugins join the cookies that they pass on. The service must find the same ones.
fn cookies(line: &[u8]) {
    let joined = cookie::written(line).collect::<Vec<_>>().join(&b"; "[..]);
    assert!(cookie::pairs(line).eq(cookie::pairs(&joined)));
    assert!(cookie::pairs(line).all(|(name, value)| !name.contains(&b'=') && !value.contains(&b';')));
}

/// The signature covers header and claims, and nothing else.
fn token(text: &str) {
    let claims = unverified_claims(text);
    if let Ok(token) = Token::read(text) {
        let parts: Vec<_> = text.split('.').collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(token.signed, parts[..2].join(".").as_bytes());
        assert!(!token.algorithm.eq_ignore_ascii_case("none"));
        assert_eq!(claims, Some(token.claims));
    }
}

/// The next hop continues the same trace.
fn trace(format: TraceFormat, headers: &Headers<'_>) -> Option<()> {
    let (format, received) = headers.trace(format)?;
    let ids = TraceIds {
        trace_id: received.trace_id?,
        is_short: received.is_short,
        span_id: received.span_id?,
        parent_id: received.parent_id,
        sampled: received.sampled.unwrap_or(true),
        flags: received.flags,
    };
    let written = format.write(&ids).headers;
    let sent = Headers(
        written
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect(),
    );
    let (_, next) = sent.trace(format).expect("what is written can be read");
    assert_eq!(
        (next.trace_id, next.span_id, next.sampled),
        (received.trace_id, received.span_id, Some(ids.sampled))
    );
    Some(())
}

/// The stages of a lifetime are in order, and nothing lifts `private`.
fn caching(mut headers: Headers<'_>) {
    let lifetime = Directives::of_response(&headers).lifetime(&headers, 1_700_000_000);
    assert!([lifetime.fresh_s, lifetime.updating_s, lifetime.failing_s].is_sorted());
    headers.0.insert(0, ("cache-control", "private"));
    assert!(Directives::of_response(&headers).private);
}

struct Headers<'a>(Vec<(&'a str, &'a str)>);

impl Headers<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|header| header.0 == name)
            .map(|header| header.1)
    }

    fn trace(&self, format: TraceFormat) -> Option<(TraceFormat, ReceivedTrace)> {
        format.read(&|name: &str| self.text(name).map(Cow::Borrowed))
    }
}

impl Head for Headers<'_> {
    fn method(&self) -> &str {
        "GET"
    }

    fn target(&self) -> &str {
        "/"
    }

    fn first(&self, name: &str) -> Option<&[u8]> {
        self.text(name).map(str::as_bytes)
    }

    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        for (_, value) in self.0.iter().filter(|header| header.0 == name) {
            visit(value.as_bytes());
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        for (name, value) in &self.0 {
            visit(name, value.as_bytes());
        }
    }
}
