//! `Cache-Control` and `Expires`, as far as a shared cache needs them (RFC 9111).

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
}

impl Directives {
    pub fn of(head: &dyn Head) -> Self {
        let mut directives = Directives::default();
        head.each_of("cache-control", &mut |value| {
            for part in String::from_utf8_lossy(value).split(',') {
                directives.add(part);
            }
        });
        directives
    }

    fn add(&mut self, part: &str) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let seconds = value.trim().trim_matches('"').parse().ok();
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
            _ => {}
        }
    }

    /// For how long a response is fresh when it arrives.
    pub fn lifetime_s(&self, response: &dyn Head, now_s: u64) -> u64 {
        let total_s = self.s_maxage_s.or(self.max_age_s);
        let total_s = total_s.unwrap_or_else(|| expires_s(response).saturating_sub(now_s));
        total_s.saturating_sub(age_s(response))
    }
}

/// The age that other caches report.
pub(super) fn age_s(response: &dyn Head) -> u64 {
    let age = response
        .first("age")
        .and_then(|age| std::str::from_utf8(age).ok());
    age.and_then(|age| age.trim().parse().ok()).unwrap_or(0)
}

/// In seconds since 1970. An invalid date, such as `0`, is in the past.
fn expires_s(response: &dyn Head) -> u64 {
    let text = response
        .first("expires")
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
            (vec![], 0),
        ] {
            let head = head(headers.clone());
            let lifetime_s = Directives::of(&head).lifetime_s(&head, 784_111_770);
            assert_eq!(lifetime_s, expected, "{headers:?}");
        }
    }
}
