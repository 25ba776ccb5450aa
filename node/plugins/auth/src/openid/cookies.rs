//! Reads and writes the gateway's login and session cookies. A long value is split over several cookies, because
//! browsers drop cookies larger than 4 KiB.

use http::{HeaderName, HeaderValue, header::COOKIE};
use std::time::Duration;
use troop_plugin_api::{Exchange, Request};
use troop_web::{cookie, query::split};

/// The maximum value size of one cookie. With its name and attributes, the cookie then stays below 4 KiB.
const PART_BYTES: usize = 3_600;
/// The maximum number of cookies that one value is split into. Request headers are limited to 32 KiB, and other cookies
/// need room too.
const PARTS_MAX: usize = 6;

const HOST_PREFIX: &str = "__Host-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SameSite {
    Strict,
    Lax,
    None,
}

/// Name and attributes of a cookie.
#[derive(Clone, Debug)]
pub(crate) struct CookieOptions {
    pub name: String,
    pub path: String,
    pub domain: Option<String>,
    pub http_only: bool,
    /// Whether the cookie gets the `Secure` attribute. With `None`, it gets the attribute if the client uses HTTPS.
    pub secure: Option<bool>,
    pub same_site: SameSite,
    /// Whether the cookie is read from the original request instead of the edited request. Several plugins may use the
    /// same cookie name, and the first plugin removes all cookies with that name.
    pub is_read_as_sent: bool,
}

impl CookieOptions {
    /// Returns the default options: an `HttpOnly`, `SameSite=Lax` cookie with the path `/`.
    pub fn new(name: &str) -> Self {
        CookieOptions {
            name: name.to_owned(),
            path: "/".to_owned(),
            domain: None,
            http_only: true,
            secure: None,
            same_site: SameSite::Lax,
            is_read_as_sent: false,
        }
    }

    /// Returns the cookie's name, with the `__Host-` prefix where possible. Browsers accept such a cookie only from the
    /// host itself and over HTTPS.
    fn full_name(&self, is_https: bool) -> String {
        let is_host_only = self.domain.is_none() && self.path == "/" && self.is_secure(is_https);
        let has_prefix = self.name.starts_with("__");
        let prefix = if is_host_only && is_https && !has_prefix {
            HOST_PREFIX
        } else {
            ""
        };
        format!("{prefix}{}", self.name)
    }

    fn is_secure(&self, is_https: bool) -> bool {
        // Browsers reject a `SameSite=None` cookie that lacks the `Secure` attribute.
        self.secure.unwrap_or(is_https) || self.same_site == SameSite::None
    }

    fn each(&self, request: &Request<'_>, visit: &mut dyn FnMut(&str, &str)) {
        if self.is_read_as_sent {
            request
                .arrived()
                .each_of("cookie", &mut |line| each_in(line, visit));
        } else {
            each(request, visit);
        }
    }

    /// Returns the cookie's value in a request, reassembled from its parts.
    pub fn read(&self, request: &Request<'_>, is_https: bool) -> Option<String> {
        let name = self.full_name(is_https);
        let mut parts: [Option<String>; PARTS_MAX] = Default::default();
        self.each(request, &mut |cookie_name, value| {
            if let Some(at) = part_number(&name, cookie_name) {
                parts[at] = Some(value.to_owned());
            }
        });
        let mut parts = parts.into_iter();
        let first = parts.next().flatten()?;
        // The first part of a split cookie begins with one digit, which is the number of parts.
        let count: usize = first.get(..1)?.parse().ok()?;
        let rest: Option<Vec<String>> = parts.take(count.checked_sub(1)?).collect();
        Some([&first[1..], &rest?.concat()].concat())
    }

    /// Returns the name suffixes of the request's cookies whose names begin with this cookie's name and an underscore.
    pub fn name_suffixes(&self, request: &Request<'_>, is_https: bool) -> Vec<String> {
        let start = format!("{}_", self.full_name(is_https));
        let mut found = Vec::new();
        self.each(request, &mut |cookie_name, _| {
            found.extend(cookie_name.strip_prefix(&start).map(str::to_owned));
        });
        found
    }

    /// Returns the `Set-Cookie` headers for a value, or `None` if the value is too long. `age` is `None` for a cookie
    /// that expires when the browser closes.
    pub fn write(&self, value: &str, age: Option<Duration>, is_https: bool) -> Option<Vec<HeaderValue>> {
        let parts: Vec<&str> = value
            .as_bytes()
            .chunks(PART_BYTES)
            .map(std::str::from_utf8)
            .collect::<Result<_, _>>()
            .ok()?;
        if parts.is_empty() || parts.len() > PARTS_MAX {
            return None;
        }
        let count = parts.len().to_string();
        let values = parts.iter().enumerate().map(|(at, part)| {
            let count = if at == 0 { count.as_str() } else { "" };
            self.one(at, &format!("{count}{part}"), age, is_https)
        });
        values.collect()
    }

    /// Returns `Set-Cookie` headers that delete the cookie's parts in the request, starting with part number `from`.
    pub fn remove(&self, request: &Request<'_>, from: usize, is_https: bool) -> Vec<HeaderValue> {
        let name = self.full_name(is_https);
        let mut found = Vec::new();
        self.each(request, &mut |cookie_name, _| {
            found.extend(part_number(&name, cookie_name).filter(|at| *at >= from));
        });
        let removed = found
            .iter()
            .filter_map(|at| self.one(*at, "", Some(Duration::ZERO), is_https));
        removed.collect()
    }

    fn one(&self, at: usize, value: &str, age: Option<Duration>, is_https: bool) -> Option<HeaderValue> {
        let name = part_name(&self.full_name(is_https), at);
        let mut text = format!("{name}={value}; Path={}", self.path);
        if let Some(domain) = &self.domain {
            text += &format!("; Domain={domain}");
        }
        if let Some(age) = age {
            text += &format!("; Max-Age={}", age.as_secs());
        }
        text += match self.same_site {
            SameSite::Strict => "; SameSite=Strict",
            SameSite::Lax => "; SameSite=Lax",
            SameSite::None => "; SameSite=None",
        };
        if self.is_secure(is_https) {
            text += "; Secure";
        }
        if self.http_only {
            text += "; HttpOnly";
        }
        let mut value = troop_stdx::header_value(text).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Strips this cookie's name, with or without the `__Host-` prefix, from the start of the given name, and returns
    /// the rest.
    pub fn rest_of<'a>(&self, cookie_name: &'a str) -> Option<&'a str> {
        let plain = || cookie_name.strip_prefix(HOST_PREFIX)?.strip_prefix(&self.name);
        cookie_name.strip_prefix(&self.name).or_else(plain)
    }

    /// Whether the request has at least the first part of this cookie. The value's format is checked too, because the
    /// service may have a cookie with the same name.
    pub fn is_in(&self, request: &Request<'_>, is_https: bool) -> bool {
        let (name, mut is_found) = (self.full_name(is_https), false);
        each(request, &mut |cookie_name, value| {
            is_found |= cookie_name == name && is_first_part(value.as_bytes());
        });
        is_found
    }

    /// Removes the cookie from the request to the service.
    pub fn hide(&self, exchange: &mut Exchange<'_>, is_https: bool) {
        let name = self.full_name(is_https);
        hide(exchange, |cookie_name| part_number(&name, cookie_name).is_some());
    }
}

pub(crate) const SET_COOKIE: HeaderName = http::header::SET_COOKIE;

fn part_name(name: &str, at: usize) -> String {
    match at {
        0 => name.to_owned(),
        at => format!("{name}_{at}"),
    }
}

fn part_number(name: &str, cookie_name: &str) -> Option<usize> {
    match cookie_name.strip_prefix(name)? {
        "" => Some(0),
        rest => {
            let number: usize = rest.strip_prefix('_')?.parse().ok()?;
            (1..PARTS_MAX).contains(&number).then_some(number)
        }
    }
}

/// Whether a value looks like the first part of a split cookie: a part count followed by data.
pub(crate) fn is_first_part(value: &[u8]) -> bool {
    matches!(value, [count @ b'1'..=b'9', _, ..] if usize::from(count - b'0') <= PARTS_MAX)
}

/// Removes the cookies with these names from the request to the service.
pub(crate) fn hide(exchange: &mut Exchange<'_>, is_hidden: impl Fn(&str) -> bool) {
    hide_where(exchange, |name, _| is_hidden(name));
}

/// Removes the cookies whose name and value match `is_hidden` from the request to the service. The other cookies are
/// left byte for byte.
pub(crate) fn hide_where(exchange: &mut Exchange<'_>, is_hidden: impl Fn(&str, &[u8]) -> bool) {
    let is_hidden = |pair: &[u8]| {
        let (name, value) = split(pair);
        str::from_utf8(name).is_ok_and(|name| is_hidden(name, value.unwrap_or_default()))
    };
    let (request, mut is_found) = (&exchange.request, false);
    request.each_header("cookie", &mut |line| {
        is_found |= cookie::written(line).any(is_hidden)
    });
    if !is_found {
        return;
    }
    let mut rest: Vec<u8> = Vec::new();
    request.each_header("cookie", &mut |line| {
        for pair in cookie::written(line).filter(|pair| !is_hidden(pair)) {
            rest.extend(if rest.is_empty() { "" } else { "; " }.bytes());
            rest.extend(pair);
        }
    });
    match HeaderValue::from_bytes(&rest) {
        Ok(value) if !rest.is_empty() => exchange.request.set_header(COOKIE, value),
        _ => exchange.request.remove_header(COOKIE),
    }
}

/// Calls `visit` with the name and value of each cookie of a request.
pub(crate) fn each(request: &Request<'_>, visit: &mut dyn FnMut(&str, &str)) {
    request.each_header("cookie", &mut |line| each_in(line, visit));
}

fn each_in(line: &[u8], visit: &mut dyn FnMut(&str, &str)) {
    for (name, value) in cookie::pairs_lossy(line) {
        visit(&name, &value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(values: &[HeaderValue]) -> Vec<&str> {
        values.iter().map(|value| value.to_str().expect("text")).collect()
    }

    #[test]
    fn cookies_have_the_strictest_attributes_that_the_connection_allows() {
        let cookie = CookieOptions::new("session");
        let plain = cookie.write("x", None, false).expect("short");
        assert_eq!(text(&plain), ["session=1x; Path=/; SameSite=Lax; HttpOnly"]);
        let safe = cookie
            .write("x", Some(Duration::from_secs(9)), true)
            .expect("short");
        assert_eq!(
            text(&safe),
            ["__Host-session=1x; Path=/; Max-Age=9; SameSite=Lax; Secure; HttpOnly"]
        );
        let wide = CookieOptions {
            domain: Some("a.test".to_owned()),
            same_site: SameSite::None,
            ..cookie
        };
        let wide = wide.write("x", None, false).expect("short");
        assert_eq!(
            text(&wide),
            ["session=1x; Path=/; Domain=a.test; SameSite=None; Secure; HttpOnly"]
        );
    }

    #[test]
    fn a_long_value_is_split_below_4_kib_and_a_longer_one_is_refused() {
        let cookie = CookieOptions::new("session");
        let values = cookie
            .write(&"x".repeat(10_000), None, true)
            .expect("three parts");
        assert_eq!(values.len(), 3);
        assert!(values.iter().all(|value| value.len() < 4_096));
        assert!(text(&values)[0].starts_with("__Host-session=3xxx"));
        assert!(text(&values)[2].starts_with("__Host-session_2=xxx"));
        assert!(
            cookie
                .write(&"x".repeat(PART_BYTES * PARTS_MAX + 1), None, true)
                .is_none()
        );
    }

    #[test]
    fn only_parts_of_the_same_cookie_belong_together() {
        assert_eq!(part_number("session", "session"), Some(0));
        assert_eq!(part_number("session", "session_2"), Some(2));
        for other in ["session_0", "session_99", "session_x", "sessions", "ses"] {
            assert_eq!(part_number("session", other), None, "{other}");
        }
    }
}
