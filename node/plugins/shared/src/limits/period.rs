//! Calendar periods in UTC.
//! A window does not begin with the first request. It is the current minute, month or year, the same for all
//! clients.

use time::{Date, UtcDateTime, util::days_in_year};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Period {
    Second,
    Minute,
    Hour,
    Day,
    Month,
    Year,
}

const DAY_S: u64 = 86_400;

impl Period {
    /// All periods, from the shortest to the longest.
    pub const ALL: [Period; 6] = [
        Period::Second,
        Period::Minute,
        Period::Hour,
        Period::Day,
        Period::Month,
        Period::Year,
    ];

    /// Returns the name of the period as it is written in configurations and headers.
    pub fn name(self) -> &'static str {
        match self {
            Period::Second => "second",
            Period::Minute => "minute",
            Period::Hour => "hour",
            Period::Day => "day",
            Period::Month => "month",
            Period::Year => "year",
        }
    }

    /// Returns the greatest number of seconds that the period can have.
    pub fn longest_s(self) -> u64 {
        match self {
            Period::Second => 1,
            Period::Minute => 60,
            Period::Hour => 3_600,
            Period::Day => DAY_S,
            Period::Month => 31 * DAY_S,
            Period::Year => 366 * DAY_S,
        }
    }

    pub fn about_limit(self) -> &'static str {
        match self {
            Period::Second => "Limit per second; null disables this limit.",
            Period::Minute => "Limit per minute; null disables this limit.",
            Period::Hour => "Limit per hour; null disables this limit.",
            Period::Day => "Limit per calendar day (UTC); null disables this limit.",
            Period::Month => "Limit per calendar month (UTC); null disables this limit.",
            Period::Year => "Limit per calendar year (UTC); null disables this limit.",
        }
    }

    /// Returns the nominal length of the period in seconds. Kong: a month counts as 30 days and a year as 365 when the
    /// time until the next window is reported.
    pub fn length_s(self) -> u64 {
        match self {
            Period::Second => 1,
            Period::Minute => 60,
            Period::Hour => 3_600,
            Period::Day => DAY_S,
            Period::Month => 30 * DAY_S,
            Period::Year => 365 * DAY_S,
        }
    }

    /// The start of the current window, in seconds since 1970.
    #[inline]
    pub fn start_s(self, now_s: u64) -> u64 {
        let day = match self {
            Period::Month => date(now_s).day().into(),
            Period::Year => date(now_s).ordinal(),
            short => return now_s - now_s % short.length_s(),
        };
        Period::Day.start_s(now_s) - u64::from(day - 1) * DAY_S
    }

    /// The start of the next window, in seconds since 1970.
    #[inline]
    pub fn end_s(self, now_s: u64) -> u64 {
        let days = match self {
            Period::Month => {
                let (year, month, _) = date(now_s).to_calendar_date();
                month.length(year).into()
            }
            Period::Year => days_in_year(date(now_s).year()),
            short => return short.start_s(now_s) + short.length_s(),
        };
        self.start_s(now_s) + u64::from(days) * DAY_S
    }
}

/// Converts a Unix time to a UTC date. Times after the year 9999 give the last supported date.
fn date(now_s: u64) -> Date {
    let moment = i64::try_from(now_s)
        .ok()
        .and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok());
    moment.map_or(Date::MAX, UtcDateTime::date)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(now_s: u64, period: Period, start_s: u64, end_s: u64) {
        assert_eq!(
            (period.start_s(now_s), period.end_s(now_s)),
            (start_s, end_s),
            "{now_s} {period:?}"
        );
    }

    #[test]
    fn windows_follow_the_calendar() {
        // This is 2024-02-29 12:34:56 UTC.
        let leap_day = 1_709_210_096;
        check(leap_day, Period::Second, leap_day, leap_day + 1);
        check(leap_day, Period::Minute, 1_709_210_040, 1_709_210_100);
        check(leap_day, Period::Hour, 1_709_208_000, 1_709_211_600);
        check(leap_day, Period::Day, 1_709_164_800, 1_709_251_200);
        check(leap_day, Period::Month, 1_706_745_600, 1_709_251_200);
        check(leap_day, Period::Year, 1_704_067_200, 1_735_689_600);
        // These are 2023-12-31 23:59:59 UTC and the second after it.
        check(1_704_067_199, Period::Month, 1_701_388_800, 1_704_067_200);
        check(1_704_067_199, Period::Year, 1_672_531_200, 1_704_067_200);
        check(1_704_067_200, Period::Month, 1_704_067_200, 1_706_745_600);
        check(0, Period::Year, 0, 31_536_000);
    }
}
