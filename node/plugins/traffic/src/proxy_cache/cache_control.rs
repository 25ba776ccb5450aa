//! `Cache-Control`, `CDN-Cache-Control` and `Expires`, as far as a shared cache needs them (RFC 9111, 9213 and 5861).

use troop_plugin_api::Head;

/// The directives of a request or a response. Times are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Directives {
    pub no_store: bool,
    pub no_cache: bool,
    pub private: bool,
    pub public: bool,
    pub must_revalidate: bool,
    pub only_if_cached: bool,
    pub max_age_s: Option<u64>,
    pub s_maxage_s: Option<u64>,
    /// Any age if it has no value.
    pub max_stale_s: Option<u64>,
    pub min_fresh_s: Option<u64>,
    pub stale_while_revalidate_s: Option<u64>,
    pub stale_if_error_s: Option<u64>,
}

/// For how many seconds after its arrival a response may be sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lifetime {
    pub fresh_s: u64,
    /// While another request fetches it. At least `fresh_s`.
    pub updating_s: u64,
    /// When the service fails. At least `updating_s`.
    pub failing_s: u64,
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
        let mut directives = Directives::default();
        each_directive(head, "cache-control", |name, value| directives.add(name, value));
        directives
    }

    /// A valid `CDN-Cache-Control` takes the place of `Cache-Control` and `Expires`. It does not lift `private`: it may
    /// be meant for a CDN that tells users apart in a way of its own.
    pub fn of_response(head: &dyn Head) -> Self {
        let general = Directives::of(head);
        let mut targeted = Directives {
            private: general.private,
            max_age_s: Some(0),
            ..Directives::default()
        };
        let mut is_valid = head.first("cdn-cache-control").is_some();
        each_directive(head, "cdn-cache-control", |name, value| {
            is_valid &= name.starts_with(|first: char| first.is_ascii_alphabetic())
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"_-.*".contains(&byte))
                && (!matches!(name, "max-age" | "s-maxage") || seconds(value).is_some());
            targeted.add(name, value);
        });
        if is_valid { targeted } else { general }
    }

    fn add(&mut self, name: &str, value: &str) {
        let seconds = seconds(value.trim().trim_matches('"'));
        match name.trim().to_ascii_lowercase().as_str() {
            "no-store" => self.no_store = true,
            "no-cache" => self.no_cache = true,
            "private" => self.private = true,
            "public" => self.public = true,
            "must-revalidate" | "proxy-revalidate" => self.must_revalidate = true,
            "only-if-cached" => self.only_if_cached = true,
            "max-age" => self.max_age_s = seconds,
            "s-maxage" => self.s_maxage_s = seconds,
            "max-stale" => self.max_stale_s = seconds.or(Some(u64::MAX)),
            "min-fresh" => self.min_fresh_s = seconds,
            "stale-while-revalidate" => self.stale_while_revalidate_s = seconds,
            "stale-if-error" => self.stale_if_error_s = seconds,
            _ => {}
        }
    }

    pub fn lifetime(&self, response: &dyn Head, now_s: u64) -> Lifetime {
        // By the service's clock or by ours, whichever is ahead.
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

fn each_directive(head: &dyn Head, header: &str, mut visit: impl FnMut(&str, &str)) {
    head.each_of(header, &mut |line| {
        for part in String::from_utf8_lossy(line).split(',').map(str::trim) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            visit(name, value);
        }
    });
}

/// RFC 9111 §1.2.2: a number that is too large counts as the largest.
fn seconds(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| u64::from(text.parse::<u32>().unwrap_or(u32::MAX)))
}

/// The age that other caches report. Of a list, the first counts.
pub(super) fn age_s(response: &dyn Head) -> u64 {
    let first = |age: &[u8]| seconds(std::str::from_utf8(age).ok()?.split(',').next()?.trim());
    response.first("age").and_then(first).unwrap_or(0)
}

/// In seconds since 1970. An invalid date, such as `0`, is in the past.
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
        // 784111777 is the date below.
        const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
        for (headers, expected) in [
            (vec![("cache-control", "max-age=10")], 10),
            (
                vec![("cache-control", "max-age=10, s-maxage=3"), ("expires", DATE)],
                3,
            ),
            (vec![("cache-control", "max-age=10"), ("age", "4")], 6),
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
