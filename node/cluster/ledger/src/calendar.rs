//! Days and months in UTC.

use serde::{Deserialize, Serialize};
use std::{fmt, ops::Range};
use time::{Date, Month};

pub const DAY_S: u64 = 86_400;

const JULIAN_DAY_OF_1970: i32 = 2_440_588;

/// A day, counted from 1970. It is displayed like `2027-01-31`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Day(pub u32);

impl Day {
    /// The day of a share that is never folded.
    pub const NEVER: Day = Day(u32::MAX);

    pub fn of(time_s: u64) -> Day {
        Day((time_s / DAY_S) as u32)
    }

    /// Parses a day such as `2027-01-31` or a month such as `2027-01`, and returns the days that it covers.
    pub fn parse_period(text: &str) -> Option<Range<Day>> {
        let mut parts = text.splitn(3, '-');
        let (year, month) = (parts.next()?.parse().ok()?, parts.next()?.parse::<u8>().ok()?);
        let day = parts.next().map(str::parse).transpose().ok()?;
        let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day.unwrap_or(1)).ok()?;
        let first = Day(u32::try_from(date.to_julian_day() - JULIAN_DAY_OF_1970).ok()?);
        Some(if day.is_some() {
            first..first.next()
        } else {
            first.month()
        })
    }

    pub fn start_s(self) -> u64 {
        u64::from(self.0) * DAY_S
    }

    pub fn next(self) -> Day {
        Day(self.0.saturating_add(1))
    }

    pub fn minus(self, days: u32) -> Day {
        Day(self.0.saturating_sub(days))
    }

    /// Returns the days of this day's month.
    pub fn month(self) -> Range<Day> {
        let (year, month, day) = self.date().to_calendar_date();
        let first = self.minus(u32::from(day) - 1);
        first..Day(first.0.saturating_add(month.length(year).into()))
    }

    /// Returns this day's month, written like `2027-01`.
    pub fn month_text(self) -> String {
        let date = self.date();
        format!("{}-{:02}", date.year(), u8::from(date.month()))
    }

    fn date(self) -> Date {
        Date::from_julian_day(JULIAN_DAY_OF_1970.saturating_add_unsigned(self.0)).unwrap_or(Date::MAX)
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:02}", self.month_text(), self.date().day())
    }
}
