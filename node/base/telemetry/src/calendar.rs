//! Formats and parses log timestamps, such as `22/Nov/2025:02:30:00 +0000`. They are always written in UTC, because the
//! logs of a cluster are read across time zones. Every request writes one, so the digits go straight into a fixed
//! template instead of through the general formatter of `time`.

use std::cell::Cell;
use time::{OffsetDateTime, UtcDateTime, macros::format_description, parsing::Parsed};

const MONTHS: [[u8; 3]; 12] = [
    *b"Jan", *b"Feb", *b"Mar", *b"Apr", *b"May", *b"Jun", *b"Jul", *b"Aug", *b"Sep", *b"Oct", *b"Nov",
    *b"Dec",
];

/// Converts Unix seconds to year, month (1 to 12) and day. Later times than the year 9999 are clamped.
fn civil(seconds: u64) -> (u64, u64, u64) {
    let moment = i64::try_from(seconds)
        .ok()
        .and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok());
    let (year, month, day) = moment.unwrap_or(UtcDateTime::MAX).to_calendar_date();
    (year.unsigned_abs().into(), u8::from(month).into(), day.into())
}

thread_local! {
    /// The last second for which [`write_time_local`] was called, and its text.
    static TIME_LOCAL: Cell<(u64, [u8; 26])> = const { Cell::new((u64::MAX, [0; 26])) };
}

/// Appends the time in nginx's `time_local` form.
pub fn write_time_local(unix_ms: u64, out: &mut Vec<u8>) {
    let seconds = unix_ms / 1_000;
    let (mut second, mut text) = TIME_LOCAL.get();
    if second != seconds {
        (second, text) = (seconds, time_local(seconds));
        TIME_LOCAL.set((second, text));
    }
    out.extend_from_slice(&text);
}

fn time_local(seconds: u64) -> [u8; 26] {
    let (year, month, day) = civil(seconds);
    let [m, o, n] = MONTHS[usize::try_from(month - 1).expect("invariant: a month is 1 to 12")];
    let [[d1, d2], [y1, y2], [y3, y4]] = [day, year / 100, year].map(two_digits);
    let [[h1, h2], [m1, m2], [s1, s2]] =
        [seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60].map(two_digits);
    [
        d1, d2, b'/', m, o, n, b'/', y1, y2, y3, y4, b':', h1, h2, b':', m1, m2, b':', s1, s2, b' ', b'+',
        b'0', b'0', b'0', b'0',
    ]
}

/// Returns the last two decimal digits of a number in ASCII.
fn two_digits(number: u64) -> [u8; 2] {
    let number = (number % 100) as u8;
    [b'0' + number / 10, b'0' + number % 10]
}

/// Appends the time as seconds since 1970, with milliseconds.
pub(crate) fn write_unix(unix_ms: u64, out: &mut Vec<u8>) {
    let mut text = *b".000";
    digits(unix_ms % 1_000, &mut text[1..]);
    out.extend_from_slice(itoa::Buffer::new().format(unix_ms / 1_000).as_bytes());
    out.extend_from_slice(&text);
}

/// Appends the time in the form of ISO 8601, with milliseconds.
pub fn write_iso(unix_ms: u64, out: &mut Vec<u8>) {
    let seconds = unix_ms / 1_000;
    let (year, month, day) = civil(seconds);
    let mut text = *b"0000-00-00T00:00:00.000+00:00";
    for (number, place) in [
        (year, 0..4),
        (month, 5..7),
        (day, 8..10),
        (seconds / 3_600 % 24, 11..13),
        (seconds / 60 % 60, 14..16),
        (seconds % 60, 17..19),
        (unix_ms % 1_000, 20..23),
    ] {
        digits(number, &mut text[place]);
    }
    out.extend_from_slice(&text);
}

/// Reads a time in the form of ISO 8601 as milliseconds since 1970: `2025-11-22`, `2025-11-22T02:30`, with
/// seconds, a fraction and an offset such as `Z` or `+01:00`. Without an offset it is UTC.
pub fn read_iso(text: &str) -> Option<u64> {
    let format = format_description!(
        version = 2,
        "[year]-[month padding:none]-[day padding:none]\
         [optional [T[hour padding:none]:[minute][optional [:[second][optional [.[subsecond]]]]]\
         [optional [[first [Z] [[offset_hour sign:mandatory]:[offset_minute]]]]]]]"
    );
    let mut parsed = Parsed::new().with_hour_24(0)?.with_offset_hour(0)?;
    let rest = parsed.parse_items(text.as_bytes(), format).ok()?;
    let time = OffsetDateTime::try_from(parsed)
        .ok()
        .filter(|_| rest.is_empty())?;
    u64::try_from(time.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

/// Fills `place` with the last decimal digits of `number`, padded with zeros.
pub(crate) fn digits(mut number: u64, place: &mut [u8]) {
    for digit in place.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(unix_seconds: u64, expected: &str) {
        let mut out = Vec::new();
        write_time_local(unix_seconds * 1_000 + 999, &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn dates_follow_the_calendar() {
        check(0, "01/Jan/1970:00:00:00 +0000");
        check(951_782_400, "29/Feb/2000:00:00:00 +0000");
        check(951_868_799, "29/Feb/2000:23:59:59 +0000");
        check(1_709_251_200, "01/Mar/2024:00:00:00 +0000");
        check(1_763_778_600, "22/Nov/2025:02:30:00 +0000");
        check(4_107_542_399, "28/Feb/2100:23:59:59 +0000");
        check(4_107_542_400, "01/Mar/2100:00:00:00 +0000");
    }

    #[test]
    fn a_written_time_is_read_again() {
        for unix_ms in [0, 951_782_400_123, 1_709_251_199_999, 4_107_542_400_000] {
            let mut text = Vec::new();
            write_iso(unix_ms, &mut text);
            assert_eq!(read_iso(std::str::from_utf8(&text).unwrap()), Some(unix_ms));
        }
        for (text, expected) in [
            ("2025-11-22", Some(1_763_769_600_000)),
            ("2025-11-22T02:30", Some(1_763_778_600_000)),
            ("2025-11-22T02:30:00.5Z", Some(1_763_778_600_500)),
            ("2025-11-22T03:30:00+01:00", Some(1_763_778_600_000)),
            ("2025-11-22T02:00-00:30", Some(1_763_778_600_000)),
            ("2025-11-22T02:30+01", None),
            ("2025-02-29", None),
            ("2025-13-01", None),
            ("2025-11-00", None),
            ("2025-11-22T25:00", None),
            ("2025-11-22T02", None),
            ("2d", None),
            ("1969-12-31T23:59", None),
            ("2025-11-22T02:30é", None),
        ] {
            assert_eq!(read_iso(text), expected, "{text}");
        }
    }
}
