//! Validates the value of the `Host` header and splits it into its parts.

use std::{
    borrow::Cow,
    cell::RefCell,
    net::{Ipv4Addr, Ipv6Addr},
    rc::Rc,
};
use troop_router::port_number;

/// Kong: this is the value of nginx's `$host` for a request without a host.
const DEFAULT_HOST: &str = "kong";

/// A validated `Host` value. It is empty if the request has no host, which only HTTP/1.0 allows.
#[derive(Debug, Default)]
pub struct CheckedHost {
    /// The host exactly as the client sent it.
    text: Box<str>,
    /// A lower-case copy of `text`, present only if the client used upper-case letters.
    lower_case: Option<Box<str>>,
    /// The length of the name as the router reads it, without the port and a trailing dot.
    name_length: usize,
    port: Option<u16>,
}

/// The longest host that is cached, which fits a DNS name of 253 bytes and a port. Longer hosts are not cached, so that
/// idle connections stay small whatever their clients send.
const CACHED_MAX_BYTES: usize = 253 + ":65535".len();

/// Caches the last host that was validated on a connection. The next request nearly always has the same host, and
/// validating it takes longer than finding a route.
#[derive(Default)]
pub struct HostCache(RefCell<Option<Rc<CheckedHost>>>);

impl HostCache {
    /// Validates `host`, using the cached result if possible. Returns `None` if the host is invalid.
    #[inline]
    pub fn check(&self, host: &[u8]) -> Option<Rc<CheckedHost>> {
        let mut last = self.0.borrow_mut();
        if let Some(last) = &*last
            && last.text.as_bytes() == host
        {
            return Some(Rc::clone(last));
        }
        let checked = Rc::new(CheckedHost::parse(host)?);
        if host.len() <= CACHED_MAX_BYTES {
            *last = Some(Rc::clone(&checked));
        }
        Some(checked)
    }
}

impl CheckedHost {
    fn parse(host: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(host).ok().filter(|text| is_host(text))?;
        let has_capitals = host.iter().any(u8::is_ascii_uppercase);
        let (name, port) = troop_router::split_host(text);
        if !has_one_spelling(name) {
            return None;
        }
        Some(CheckedHost {
            text: text.into(),
            lower_case: has_capitals.then(|| text.to_ascii_lowercase().into()),
            name_length: name.len(),
            port,
        })
    }

    /// Returns the host exactly as the client sent it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the host name in lower case, without the port and without a trailing dot, like nginx's `$host`.
    #[inline]
    pub fn name(&self) -> &str {
        match &self.lower_case()[..self.name_length] {
            "" => DEFAULT_HOST,
            name => name,
        }
    }

    /// Returns the name and port that routes are matched on.
    #[inline]
    pub fn route_host(&self) -> (&str, Option<u16>) {
        (&self.lower_case()[..self.name_length], self.port)
    }

    #[inline]
    fn lower_case(&self) -> &str {
        self.lower_case.as_ref().unwrap_or(&self.text)
    }
}

/// Whether no server takes `name` for a name that is spelled differently. Some servers drop any number of trailing dots.
/// Those that parse the host as part of a URL also decode `%2e`, and read `127.1` and `[0::1]` as addresses.
fn has_one_spelling(name: &str) -> bool {
    if name.ends_with('.') || name.contains('%') {
        return false;
    }
    let may_be_address = name.starts_with(|first: char| first.is_ascii_digit() || first == '[');
    // The standard library accepts only the usual form of an IPv4 address, and unlike `url` does not allocate.
    if !may_be_address || name.parse::<Ipv4Addr>().is_ok() {
        return true;
    }
    match url::Host::parse(name) {
        // URLs write the last 32 bits of a mapped IPv4 address in hexadecimal, and most other programs in decimal.
        Ok(url::Host::Ipv6(address)) if address.to_ipv4_mapped().is_some() => true,
        Ok(url::Host::Domain(_)) | Err(_) => true,
        Ok(address) => address.to_string().eq_ignore_ascii_case(name),
    }
}

/// Splits a host into its name or address and its port. The port part includes the colon, or is empty.
pub fn split_host(host: &str) -> (&str, &str) {
    let bytes = host.as_bytes();
    let end = if bytes.first() == Some(&b'[') {
        bytes.iter().position(|b| *b == b']').map(|at| at + 1)
    } else {
        bytes.iter().position(|b| *b == b':')
    };
    host.split_at(end.unwrap_or(host.len()))
}

pub fn host_name(host: &str) -> &str {
    split_host(host).0
}

/// Puts an IPv6 address in brackets, as `Host` and URLs require. Other hosts are returned unchanged.
pub fn in_brackets(host: &str) -> Cow<'_, str> {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]").into(),
        Err(_) => host.into(),
    }
}

/// Whether `text` is a valid host name or address with an optional port and without user information.
pub fn is_host(text: &str) -> bool {
    let (name, port) = split_host(text);
    is_name(name) && is_port(port)
}

fn is_name(name: &str) -> bool {
    if let Some(address) = name.strip_prefix('[').and_then(|n| n.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }
    !name.is_empty() && name.bytes().all(|byte| IN_NAMES[usize::from(byte)])
}

/// Says for each byte whether a host name may contain it. A table is used for speed, because every request's host is
/// validated.
static IN_NAMES: [bool; 256] = {
    let mut allowed = [false; 256];
    let mut byte = 0;
    while byte < 128 {
        let char = byte as u8;
        allowed[byte] = char.is_ascii_alphanumeric() || matches!(char, b'-' | b'.' | b'_' | b'~' | b'%');
        byte += 1;
    }
    allowed
};

fn is_port(port: &str) -> bool {
    match port.strip_prefix(':') {
        None => port.is_empty(),
        // RFC 3986: a port may be empty.
        Some("") => true,
        Some(digits) => port_number(digits.as_bytes()).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_normalized_to_lower_case_without_port() {
        let hosts = HostCache::default();
        for (sent, name, route_host) in [
            ("a.test", "a.test", ("a.test", None)),
            ("A.Test:80", "a.test", ("a.test", Some(80))),
            ("a.test:", "a.test", ("a.test", None)),
            ("a.test.:80", "a.test", ("a.test", Some(80))),
            ("[::1]:80", "[::1]", ("[::1]", Some(80))),
            ("10.0.0.1.", "10.0.0.1", ("10.0.0.1", None)),
            ("123456789012", "123456789012", ("123456789012", None)),
        ] {
            for _ in 0..2 {
                let host = hosts.check(sent.as_bytes()).expect("a valid host");
                assert_eq!(
                    (host.as_str(), host.name(), host.route_host()),
                    (sent, name, route_host)
                );
            }
        }
        assert_eq!(CheckedHost::default().name(), DEFAULT_HOST);
    }

    #[test]
    fn a_host_that_servers_take_for_another_spelling_is_invalid() {
        for host in [
            "a.test..",
            "a.test..:80",
            ".",
            "a%2etest",
            "127.1",
            "0x7f.0.0.1",
            "2130706433",
            "[0::1]",
        ] {
            assert!(HostCache::default().check(host.as_bytes()).is_none(), "{host}");
        }
    }

    #[test]
    fn a_long_host_is_valid_but_not_kept() {
        let hosts = HostCache::default();
        let long = "a".repeat(CACHED_MAX_BYTES + 1);
        assert!(
            hosts
                .check(long.as_bytes())
                .is_some_and(|host| host.as_str() == long)
        );
        assert!(hosts.0.borrow().is_none());
    }

    #[test]
    fn an_invalid_host_does_not_replace_the_last_one() {
        let hosts = HostCache::default();
        let first = hosts.check(b"a.test").expect("a valid host");
        assert!(hosts.check(b"a.test/b").is_none());
        assert!(
            hosts
                .check(b"a.test")
                .is_some_and(|again| Rc::ptr_eq(&first, &again))
        );
    }
}
