//! The host patterns of routes (`a.test`, `*.a.test`, `a.*`, each with an optional port), and the host of a request.
//!
//! `A.TEST`, `a.test.` and `a.test:` are all the host `a.test`, because servers take them for it. Kong: each is a host of
//! its own, which gets past the plugins of a route for `a.test`. The caller checks that the `Host` header is well formed.

use crate::request::{RequestHead, Tls};
use std::borrow::Cow;
use troop_expression::Flavor;

/// The name part of a [`HostRule`], under which a route is indexed. Kong: a wildcard matches any text, including dots
/// and the empty string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostPattern {
    Exact(Box<str>),
    /// A leading wildcard. `*.a.test` is stored as `.a.test`.
    Suffix(Box<str>),
    /// A trailing wildcard. `a.*` is stored as `a.`.
    Prefix(Box<str>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostRule {
    pub(crate) pattern: HostPattern,
    pub(crate) port: PortRule,
}

/// The port that a request must have to match a host rule. Kong: the request's port is the one in its `Host` header, or
/// else the listener's port. In the `traditional` flavor the fallback is the scheme's default port for wildcard hosts,
/// and an exact host requires the port in the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortRule {
    Any,
    /// Compares the port in the `Host` header, or else the listener's port.
    HostOrListener(u16),
    /// Compares the port in the `Host` header, which must be present.
    Host(u16),
    /// Compares the port in the `Host` header, or else the scheme's default port.
    HostOrDefault(u16),
}

/// The ports of a request that a [`PortRule`] can refer to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    host_port: Option<u16>,
    listener: u16,
    default_port: u16,
}

impl Ports {
    /// Returns the request's host in lower case without the port, together with the request's ports.
    pub(crate) fn of<'a, H: ?Sized>(head: &RequestHead<'a, H>) -> (Cow<'a, str>, Ports) {
        let (host, host_port) = split_host(head.host);
        (lower_case(host), Ports::new(head, host_port))
    }

    pub(crate) fn new<H: ?Sized>(head: &RequestHead<'_, H>, host_port: Option<u16>) -> Ports {
        Ports {
            host_port,
            listener: head.port,
            default_port: if head.tls == Tls::Plain { 80 } else { 443 },
        }
    }

    pub(crate) fn fit(self, rule: PortRule) -> bool {
        match rule {
            PortRule::Any => true,
            PortRule::HostOrListener(port) => self.host_port.unwrap_or(self.listener) == port,
            PortRule::Host(port) => self.host_port == Some(port),
            PortRule::HostOrDefault(port) => self.host_port.unwrap_or(self.default_port) == port,
        }
    }
}

impl HostRule {
    /// Parses a route host such as `a.test`, `*.a.test` or `a.*`, each with an optional `:port`.
    pub(crate) fn parse(text: &str, flavor: Flavor) -> Self {
        let (host, port) = split_host(text);
        let host = lower_case(host);
        let pattern = if let Some(suffix) = host.strip_prefix('*') {
            HostPattern::Suffix(suffix.into())
        } else if let Some(prefix) = host.strip_suffix('*') {
            HostPattern::Prefix(prefix.into())
        } else {
            HostPattern::Exact(host.as_ref().into())
        };
        let port = match (port, flavor, &pattern) {
            (None, ..) => PortRule::Any,
            (Some(port), Flavor::Traditional, HostPattern::Exact(_)) => PortRule::Host(port),
            (Some(port), Flavor::Traditional, _) => PortRule::HostOrDefault(port),
            (Some(port), ..) => PortRule::HostOrListener(port),
        };
        HostRule { pattern, port }
    }

    /// Returns whether the host has no wildcard.
    pub(crate) fn is_exact(&self) -> bool {
        matches!(self.pattern, HostPattern::Exact(_))
    }
}

/// Restricts a host wildcard to exactly one DNS label. It holds the number of fixed bytes before and after the
/// wildcard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OneLabel(u16, u16);

impl OneLabel {
    /// Returns the one-label restriction for a pattern, or `None` if the pattern has no wildcard.
    pub(crate) fn of(pattern: &HostPattern) -> Option<Self> {
        let length = |fixed: &str| u16::try_from(fixed.len()).unwrap_or(u16::MAX);
        match pattern {
            HostPattern::Exact(_) => None,
            HostPattern::Prefix(fixed) => Some(OneLabel(length(fixed), 0)),
            HostPattern::Suffix(fixed) => Some(OneLabel(0, length(fixed))),
        }
    }

    /// Returns whether the wildcard covers exactly one label of `host`, which must already match the pattern.
    pub(crate) fn fits(self, host: &str) -> bool {
        let (name, _) = split_host(host);
        let label = name.get(usize::from(self.0)..name.len().saturating_sub(self.1.into()));
        label.is_some_and(|label| !label.is_empty() && !label.contains('.'))
    }
}

/// Converts a name to ASCII lower case, allocating only if it has upper-case letters.
pub(crate) fn lower_case(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

/// Splits a `Host` header, or a route's host, into the name without a trailing dot, and the port. A text whose colon is
/// followed by something other than a port, such as `::1`, stays whole.
pub fn split_host(text: &str) -> (&str, Option<u16>) {
    let name_length = if text.starts_with('[') {
        text.find(']').map(|bracket| bracket + 1)
    } else {
        text.bytes().position(|byte| byte == b':')
    };
    let (name, rest) = text.split_at(name_length.unwrap_or(text.len()));
    let port = rest
        .strip_prefix(':')
        .and_then(|digits| port_number(digits.as_bytes()));
    if port.is_none() && !matches!(rest, "" | ":") {
        return (text, None);
    }
    // Without its dot, the pattern `*.` would match every host.
    let shorter = name
        .strip_suffix('.')
        .filter(|shorter| !matches!(*shorter, "" | "*"));
    (shorter.unwrap_or(name), port)
}

/// Parses a port number. Returns `None` unless the input is one or more digits that fit in a `u16`.
pub fn port_number(digits: &[u8]) -> Option<u16> {
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0_u16, |number, byte| {
        let digit = byte.is_ascii_digit().then(|| u16::from(byte - b'0'))?;
        number.checked_mul(10)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, pattern: HostPattern, port: Option<u16>) {
        let port = port.map_or(PortRule::Any, PortRule::HostOrListener);
        let expected = HostRule { pattern, port };
        assert_eq!(HostRule::parse(text, Flavor::default()), expected, "{text}");
    }

    #[test]
    fn a_port_is_matched_with_the_host_header_the_listener_or_the_default() {
        for (rule, flavor, host_port, over_tls, expected) in [
            ("a.test:80", Flavor::TraditionalCompatible, None, false, false),
            ("a.test:8000", Flavor::TraditionalCompatible, None, false, true),
            ("a.test:80", Flavor::TraditionalCompatible, Some(80), false, true),
            ("a.test:80", Flavor::Traditional, None, false, false),
            ("a.test:80", Flavor::Traditional, Some(80), false, true),
            ("*.test:80", Flavor::Traditional, None, false, true),
            ("*.test:443", Flavor::Traditional, None, true, true),
            ("*.test:8000", Flavor::Traditional, None, false, false),
            ("*.test:81", Flavor::Traditional, Some(81), true, true),
            ("*.test", Flavor::Traditional, Some(81), false, true),
        ] {
            let default_port = if over_tls { 443 } else { 80 };
            let ports = Ports {
                host_port,
                listener: 8000,
                default_port,
            };
            let port_rule = HostRule::parse(rule, flavor).port;
            assert_eq!(
                ports.fit(port_rule),
                expected,
                "{rule} {flavor:?} {host_port:?} {over_tls}"
            );
        }
    }

    #[test]
    fn a_host_pattern_is_exact_or_has_one_wildcard() {
        check("a.test", HostPattern::Exact("a.test".into()), None);
        check("a.test:8443", HostPattern::Exact("a.test".into()), Some(8443));
        check("*.a.test", HostPattern::Suffix(".a.test".into()), None);
        check("*.a.test:443", HostPattern::Suffix(".a.test".into()), Some(443));
        check("a.*", HostPattern::Prefix("a.".into()), None);
        check("a.*:80", HostPattern::Prefix("a.".into()), Some(80));
        check("a.test.", HostPattern::Exact("a.test".into()), None);
        check("*.", HostPattern::Suffix(".".into()), None);
        check("*.A.Test", HostPattern::Suffix(".a.test".into()), None);
    }

    #[test]
    fn only_a_number_after_the_name_is_a_port() {
        assert_eq!(split_host("a.test:80"), ("a.test", Some(80)));
        assert_eq!(split_host("a.test"), ("a.test", None));
        assert_eq!(split_host("a.test:"), ("a.test", None));
        assert_eq!(split_host("a.test.:80"), ("a.test", Some(80)));
        assert_eq!(split_host("[::1]:80"), ("[::1]", Some(80)));
        assert_eq!(split_host("a.test:+80"), ("a.test:+80", None));
        assert_eq!(split_host("a.test:70000"), ("a.test:70000", None));
        assert_eq!(split_host("::1"), ("::1", None));
        assert_eq!(split_host("[::1]"), ("[::1]", None));
    }
}
