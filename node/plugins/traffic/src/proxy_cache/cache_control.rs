//! `Cache-Control`, `CDN-Cache-Control` and `Expires`, as far as a shared cache needs them (RFC 9111, 9213 and 5861).

use troop_plugin_api::Head;

/// The `Cache-Control` directives of a request or a response. Times are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Directives {
    pub no_store: bool,
    pub no_cache: bool,
    pub private: bool,
    pub public: bool,
    /// Whether a directive could not be parsed. The response is then not cached, because that directive may have
    /// forbidden it.
    pub is_malformed: bool,
    pub must_revalidate: bool,
    pub only_if_cached: bool,
    pub max_age_s: Option<u64>,
    pub s_maxage_s: Option<u64>,
    /// The `max-stale` directive. Without a value it is `u64::MAX`, which accepts any staleness.
    pub max_stale_s: Option<u64>,
    pub min_fresh_s: Option<u64>,
    pub stale_while_revalidate_s: Option<u64>,
    pub stale_if_error_s: Option<u64>,
}

/// How long a cached response may be served, in seconds after it arrived.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lifetime {
    pub fresh_s: u64,
    /// How long it may be served while another request refreshes it (`stale-while-revalidate`). This is at least
    /// `fresh_s`.
    pub updating_s: u64,
    /// How long it may be served if the service fails (`stale-if-error`). This is at least `updating_s`.
    pub failing_s: u64,
}

/// The requests that may get a cached response. Each audience includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Audience {
    /// Requests with the same credentials as the request that fetched the response.
    SameCredentials,
    /// Requests with any cookies and application keys, but without `Authorization` or a credential that a plugin has
    /// checked.
    AnyCookies,
    Everybody,
}

impl Lifetime {
    pub fn fixed(seconds: u64) -> Self {
        Lifetime {
            fresh_s: seconds,
            updating_s: seconds,
            failing_s: seconds,
        }
    }
}

impl Directives {
    pub fn of(head: &dyn Head) -> Self {
        Directives::of_header(head, "cache-control")
    }

    /// Parses a response's directives. A valid `CDN-Cache-Control` replaces `Cache-Control` and `Expires`. It does not
    /// override `private`, because it may be meant for a CDN that separates users by its own means.
    pub fn of_response(head: &dyn Head) -> Self {
        const TARGETED: &str = "cdn-cache-control";
        let general = Directives::of(head);
        let mut is_valid = head.first(TARGETED).is_some();
        each_directive(head, TARGETED, |directive| {
            is_valid &= directive.is_some_and(|(name, value)| {
                name.starts_with(|first: char| first.is_ascii_alphabetic())
                    && name
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"_-.*".contains(&byte))
                    && (!matches!(name, "max-age" | "s-maxage") || value.and_then(seconds).is_some())
            });
        });
        if !is_valid {
            return general;
        }
        let targeted = Directives::of_header(head, TARGETED);
        Directives {
            private: targeted.private || general.private,
            is_malformed: general.is_malformed,
            max_age_s: targeted.max_age_s.or(Some(0)),
            ..targeted
        }
    }

    fn of_header(head: &dyn Head, header: &str) -> Self {
        let mut directives = Directives::default();
        each_directive(head, header, |directive| match directive {
            Some((name, value)) => directives.add(name, value),
            None => directives.is_malformed = true,
        });
        directives
    }

    fn add(&mut self, name: &str, value: Option<&str>) {
        let seconds = value.and_then(|value| seconds(value.trim_matches('"')));
        // An invalid lifetime makes the response stale (RFC 9111 §4.2.1). If a directive is repeated, the shortest
        // lifetime is used.
        let shortest = |known: Option<u64>| Some(seconds.unwrap_or(0).min(known.unwrap_or(u64::MAX)));
        match name.to_ascii_lowercase().as_str() {
            "no-store" => self.no_store = true,
            "no-cache" => self.no_cache = true,
            "private" => self.private = true,
            // `CDN-Cache-Control` is a structured field, in which `public=?0` means false.
            "public" => self.public |= matches!(value, None | Some("?1")),
            "must-revalidate" | "proxy-revalidate" => self.must_revalidate = true,
            "only-if-cached" => self.only_if_cached = true,
            "max-age" => self.max_age_s = shortest(self.max_age_s),
            "s-maxage" => self.s_maxage_s = shortest(self.s_maxage_s),
            "max-stale" => self.max_stale_s = seconds.or(Some(u64::MAX)),
            "min-fresh" => self.min_fresh_s = seconds,
            "stale-while-revalidate" => self.stale_while_revalidate_s = seconds,
            "stale-if-error" => self.stale_if_error_s = seconds,
            _ => {}
        }
    }

    /// Whether a shared cache may store the response.
    pub fn allow_storing(&self) -> bool {
        !(self.private || self.no_store || self.no_cache || self.is_malformed)
    }

    /// Whether a shared cache may store the response even if the request had `Authorization` (RFC 9111 §3.5). This does
    /// not decide which clients may get it.
    pub fn allow_credentials(&self) -> bool {
        self.public || self.must_revalidate || self.s_maxage_s.is_some()
    }

    pub fn audience(&self) -> Audience {
        if self.public {
            Audience::Everybody
        } else if self.s_maxage_s.is_some_and(|seconds| seconds > 0) {
            Audience::AnyCookies
        } else {
            Audience::SameCredentials
        }
    }

    /// Returns the lifetime `ttl_s`, or the response's own lifetime if it states a shorter one.
    pub fn lifetime_within(&self, ttl_s: u64, response: &dyn Head, now_s: u64) -> Lifetime {
        if self.s_maxage_s.or(self.max_age_s).is_some() || response.first("expires").is_some() {
            Lifetime::fixed(self.lifetime(response, now_s).fresh_s.min(ttl_s))
        } else {
            Lifetime::fixed(ttl_s)
        }
    }

    pub fn lifetime(&self, response: &dyn Head, now_s: u64) -> Lifetime {
        // `Expires` is compared with the response's `Date` or with this node's clock, whichever is later.
        let until_expires =
            || date_s(response, "expires").saturating_sub(now_s.max(date_s(response, "date")));
        let total_s = self.s_maxage_s.or(self.max_age_s).unwrap_or_else(until_expires);
        let age_s = age_s(response);
        let with = |stale_s: Option<u64>| {
            let stale_s = stale_s.filter(|_| !self.must_revalidate).unwrap_or(0);
            (total_s + stale_s).saturating_sub(age_s)
        };
        Lifetime {
            fresh_s: with(None),
            updating_s: with(self.stale_while_revalidate_s),
            failing_s: with(self.stale_while_revalidate_s.max(self.stale_if_error_s)),
        }
    }
}

/// A directive's name and its optional value, including any quotes.
type Directive<'a> = (&'a str, Option<&'a str>);

/// Calls `visit` for each directive in the header, with `None` for a malformed directive. Commas inside quotes do not
/// separate directives.
fn each_directive(head: &dyn Head, header: &str, mut visit: impl FnMut(Option<Directive<'_>>)) {
    head.each_of(header, &mut |line| {
        let line = String::from_utf8_lossy(line);
        let mut rest = line.trim_start_matches([',', ' ', '\t']);
        while !rest.is_empty() {
            let (directive, after) = match first_directive(rest) {
                Some((directive, after)) => (Some(directive), after),
                None => (None, rest.split_once(',').map_or("", |(_, after)| after)),
            };
            visit(directive);
            rest = after.trim_start_matches([',', ' ', '\t']);
        }
    });
}

/// Parses the first directive of a list, and returns it with the rest of the list.
fn first_directive(list: &str) -> Option<(Directive<'_>, &str)> {
    let (name, rest) = list.split_at(token_length(list));
    let (value, rest) = match rest.strip_prefix('=') {
        None => (None, rest),
        Some(rest) => {
            let length = if rest.starts_with('"') {
                quoted_length(rest)?
            } else {
                token_length(rest)
            };
            (Some(&rest[..length]), &rest[length..])
        }
    };
    let rest = rest.trim_start();
    (!name.is_empty() && (rest.is_empty() || rest.starts_with(','))).then_some(((name, value), rest))
}

fn token_length(text: &str) -> usize {
    text.find([',', ';', '=', '"', ' ', '\t']).unwrap_or(text.len())
}

/// Returns the length of the quoted string at the start of `text`, including both quotes, or `None` if it is not
/// closed.
fn quoted_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    loop {
        match bytes.next()? {
            (at, b'"') => return Some(at + 1),
            (_, b'\\') => _ = bytes.next()?,
            _ => {}
        }
    }
}

/// Parses a number of seconds. A number that is too large is capped instead of refused (RFC 9111 §1.2.2).
fn seconds(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| u64::from(text.parse::<u32>().unwrap_or(u32::MAX)))
}

/// Returns the response's `Age` header in seconds, or 0 without it. If it is a list, the first value is used.
pub(super) fn age_s(response: &dyn Head) -> u64 {
    let first = |age: &[u8]| seconds(std::str::from_utf8(age).ok()?.split(',').next()?.trim());
    response.first("age").and_then(first).unwrap_or(0)
}

/// Parses a date header into seconds since 1970. A missing or invalid date, such as `0`, counts as being in the past.
fn date_s(response: &dyn Head, name: &str) -> u64 {
    let text = response
        .first(name)
        .and_then(|date| std::str::from_utf8(date).ok());
    let date = text.and_then(|text| httpdate::parse_http_date(text).ok());
    let since = date.and_then(|date| date.duration_since(std::time::UNIX_EPOCH).ok());
    since.map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_plugins_testing::TestExchange;

    fn head(headers: Vec<(&'static str, &'static str)>) -> TestExchange {
        TestExchange {
            headers,
            ..TestExchange::default()
        }
    }

    #[test]
    fn directives_are_read_from_all_headers() {
        let head = head(vec![
            ("cache-control", "Max-Age=\"5\", no-cache"),
            ("cache-control", "max-stale,min-fresh=x, s-maxage=7"),
        ]);
        let expected = Directives {
            no_cache: true,
            max_age_s: Some(5),
            s_maxage_s: Some(7),
            max_stale_s: Some(u64::MAX),
            ..Directives::default()
        };
        assert_eq!(Directives::of(&head), expected);
    }

    #[test]
    fn only_a_member_of_its_own_makes_a_response_public_and_a_malformed_one_prevents_storing() {
        for (text, is_public, is_storable) in [
            ("max-age=1,, Public ", true, true),
            (r#"x="a, public, b""#, false, true),
            (r#"x="\", public, \"""#, false, true),
            (r#"x="\\", public"#, true, true),
            (r#"x="a, private""#, false, true),
            ("public=?0, x=public", false, true),
            (r#"max-age=1, x="a, private"#, false, false),
            (r#"max-age=1, x=a"b"#, false, false),
            ("max-age=1; private", false, false),
            ("public, max-age=1 private", true, false),
        ] {
            let directives = Directives::of(&head(vec![("cache-control", text)]));
            let seen = (directives.public, directives.allow_storing());
            assert_eq!(seen, (is_public, is_storable), "{text}");
        }
    }

    #[test]
    fn a_response_may_be_stale_for_as_long_as_it_allows() {
        for (text, expected) in [
            ("max-age=1, stale-while-revalidate=5, stale-if-error=9", (4, 8)),
            ("max-age=3, stale-if-error=9, must-revalidate", (1, 1)),
        ] {
            let head = head(vec![("cache-control", text), ("age", "2")]);
            let lifetime = Directives::of(&head).lifetime(&head, 0);
            assert_eq!((lifetime.updating_s, lifetime.failing_s), expected, "{text}");
        }
    }

    #[test]
    fn a_response_is_fresh_for_its_lifetime_less_its_age() {
        // `DATE` corresponds to the Unix time 784111777.
        const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
        for (headers, expected) in [
            (vec![("cache-control", "max-age=10")], 10),
            (
                vec![("cache-control", "max-age=10, s-maxage=3"), ("expires", DATE)],
                3,
            ),
            (vec![("cache-control", "max-age=10"), ("age", "4")], 6),
            (vec![("cache-control", "max-age=3, max-age=10")], 3),
            (vec![("cache-control", "max-age=-1"), ("expires", DATE)], 0),
            (vec![("expires", DATE)], 7),
            (vec![("expires", "0")], 0),
            (vec![("expires", DATE), ("date", DATE)], 0),
            (vec![("cache-control", "max-age=10"), ("age", "4, 0")], 6),
            (
                vec![("cache-control", "max-age=10"), ("age", "99999999999999999999")],
                0,
            ),
            (
                vec![("cache-control", "max-age=1"), ("cdn-cache-control", "max-age=5")],
                5,
            ),
            (
                vec![
                    ("cache-control", "max-age=1"),
                    ("cdn-cache-control", "max-age=5, &"),
                ],
                1,
            ),
            (vec![("expires", DATE), ("cdn-cache-control", "public")], 0),
            (vec![], 0),
        ] {
            let head = head(headers.clone());
            let lifetime_s = Directives::of_response(&head)
                .lifetime(&head, 784_111_770)
                .fresh_s;
            assert_eq!(lifetime_s, expected, "{headers:?}");
        }
    }
}
