//! Fixed and sliding windows of any length. They begin at multiples of their length since 1970.
//! A sliding window is an estimate: the current window's count, plus the share of the previous window that it still
//! overlaps. Even and odd windows each have a counter that lasts for two window lengths, so neither the counter table
//! nor the messages between nodes need to know about sliding.

use super::{
    counters::{self, Counters, Key},
    eviction::Tag,
    naming::Lasting,
};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// The bit of a counter's name that marks odd-numbered windows. The odd and the even counter are in the same row unless
/// it is full, so nodes exchange them together.
const ODD: u64 = 1 << 63;

/// A limit per time window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    pub limit: f64,
    pub size_s: u64,
    pub slides: bool,
}

impl Rate {
    /// Returns the window's name for rate limit headers. Kong: common lengths have names such as `minute`, and others
    /// are written in seconds.
    pub fn window_name(&self) -> String {
        match self.size_s {
            1 => "second".to_owned(),
            60 => "minute".to_owned(),
            3_600 => "hour".to_owned(),
            86_400 => "day".to_owned(),
            2_592_000 => "month".to_owned(),
            31_536_000 => "year".to_owned(),
            seconds => seconds.to_string(),
        }
    }
}

/// Sorts rates from the shortest window to the longest, and keeps only the lowest limit for each window length. Rates
/// with the same length would share a counter, which would count each request twice.
pub fn distinct(mut rates: Vec<Rate>) -> Vec<Rate> {
    rates.sort_by(|a, b| a.size_s.cmp(&b.size_s).then(a.limit.total_cmp(&b.limit)));
    rates.dedup_by_key(|rate| rate.size_s);
    rates
}

/// A rate, together with the data from which its counters' names are built.
#[derive(Clone)]
pub struct Window {
    pub rate: Rate,
    unit: u8,
    tag: Tag,
    /// The partial hash of the counter's name. Hashing a request's identifier into a copy of it completes the name.
    name: SipHasher13,
    /// The part of the Redis key that identifies this window. It follows the plugin instance's prefix.
    pub label: String,
    /// The ledger's view of this window, if it keeps the counts.
    pub(super) rule: Option<Lasting>,
}

impl Window {
    /// `name` is the partial hash of the counters' namespace. Nodes of all versions must compute the same counter
    /// names, so the hashed format must not change.
    pub fn new(rate: Rate, counters: &Counters, mut name: SipHasher13, subject: &str, tag: Tag) -> Self {
        let kind = if rate.slides { "sliding" } else { "fixed" };
        let label = format!("{subject}:{kind}:{}", rate.size_s);
        let unit = counters::unit(rate.limit);
        write_label(&mut name, &label, counters.unit_in_name(unit));
        Window {
            rate,
            unit,
            tag: tag.with_limit(rate.limit, unit),
            name,
            label,
            rule: None,
        }
    }

    /// Returns the keys of an identifier's counters at this time. Their counts are not read yet.
    #[inline]
    pub fn count(&self, identifier: &[u8], now_ms: u64) -> WindowCount<'_> {
        let mut name = self.name;
        name.write(identifier);
        let (name, Rate { size_s, slides, .. }) = (name.finish(), self.rate);
        let number = now_ms / 1_000 / size_s;
        let key = |number: u64| Key {
            name: Key::of_hash(if slides && number % 2 == 1 {
                name ^ ODD
            } else {
                name
            }),
            window: number * size_s,
            ends_s: (number + 1 + u64::from(slides)) * size_s,
            unit: self.unit,
            tag: self.tag,
        };
        WindowCount {
            window: self,
            current: key(number),
            previous: (slides && number > 0).then(|| key(number - 1)),
            passed_s: (now_ms - number * size_s * 1_000) as f64 / 1_000.0,
            counted: 0,
            counted_before: 0,
        }
    }
}

/// Hashes the part of a counter's name that lies between its namespace and its identifier.
pub(super) fn write_label(name: &mut SipHasher13, label: &str, unit: u8) {
    name.write(label.as_bytes());
    name.write(&[0xff, unit]);
}

/// How much of a rate one identifier has used.
pub struct WindowCount<'a> {
    pub window: &'a Window,
    pub current: Key,
    pub previous: Option<Key>,
    /// The seconds since the current window began.
    passed_s: f64,
    /// The count in the current window.
    pub counted: u64,
    /// The count in the previous window.
    pub counted_before: u64,
}

impl WindowCount<'_> {
    /// Returns the remaining quota, which is negative if the limit is exceeded.
    pub fn left(&self) -> f64 {
        self.window.rate.limit - self.counted as f64 - self.counted_before as f64 * self.overlap()
    }

    /// Returns the share of the previous window that still counts.
    pub(super) fn overlap(&self) -> f64 {
        1.0 - self.passed_s / self.window.rate.size_s as f64
    }

    /// Returns the seconds until the current window ends.
    pub fn reset_s(&self) -> u64 {
        self.window.rate.size_s - self.passed_s as u64
    }

    /// Returns the seconds until a quota of `needed` is available, assuming that nothing more is counted.
    pub fn wait_s(&self, needed: f64) -> u64 {
        let Rate {
            limit,
            size_s,
            slides,
        } = self.window.rate;
        let (size_s, room) = (size_s as f64, limit - needed);
        if self.left() >= needed {
            return 0;
        }
        if !slides || room < 0.0 {
            return self.reset_s();
        }
        let (counted, before) = (self.counted as f64, self.counted_before as f64);
        let at_s = match counted <= room {
            true => size_s * (1.0 - (room - counted) / before),
            false => size_s * (2.0 - room / counted),
        };
        (at_s - self.passed_s).ceil().max(1.0) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(limit: f64, slides: bool) -> Window {
        let rate = Rate {
            limit,
            size_s: 60,
            slides,
        };
        Window::new(
            rate,
            &Counters::shared(counters::ROW, 0),
            SipHasher13::new(),
            "a",
            Tag::REMOTE,
        )
    }

    #[test]
    fn the_previous_window_counts_less_and_less() {
        let window = window(10.0, true);
        for (passed_s, before, counted, left, wait_s) in [
            (0, 10, 0, 0.0, 6),
            (30, 10, 0, 5.0, 0),
            (30, 10, 5, 0.0, 6),
            (45, 40, 4, -4.0, 8),
            (15, 0, 10, 0.0, 51),
            (15, 0, 18, -8.0, 75),
        ] {
            let count = WindowCount {
                counted,
                counted_before: before,
                ..window.count(b"x", (600 + passed_s) * 1_000)
            };
            let found = (count.left(), count.wait_s(1.0), count.reset_s());
            assert_eq!(
                found,
                (left, wait_s, 60 - passed_s),
                "{passed_s} {before} {counted}"
            );
        }
    }

    #[test]
    fn a_sliding_counter_is_the_previous_one_of_the_next_window() {
        let window = window(10.0, true);
        let [first, second, third] = [600, 660, 720].map(|now_s| window.count(b"x", now_s * 1_000));
        assert_eq!(second.previous, Some(first.current));
        assert_eq!(third.previous, Some(second.current));
        assert_ne!(first.current.name, second.current.name);
        assert_eq!(first.current.name, third.current.name);
        assert_eq!(first.current.ends_s, third.current.window);
    }

    #[test]
    fn a_fixed_window_is_free_again_at_its_end() {
        let window = window(10.0, false);
        let count = WindowCount {
            counted: 10,
            ..window.count(b"x", 615_500)
        };
        assert_eq!(
            (count.previous, count.current.ends_s, count.wait_s(1.0)),
            (None, 660, 45)
        );
    }
}
