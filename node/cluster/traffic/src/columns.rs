//! The traffic of a service as numbered counts, which is the form in which the ledger keeps it for a month. The numbers
//! are stored, so they must never change.

use crate::{
    latency::{CLASSES, Latencies},
    tally::Tally,
};
use troop_api_types::{signals::Signal, traffic::TrafficStats};

const STATUS_4XX: u8 = 0;
const STATUS_5XX: u8 = 1;
const FAILED_LATE: u8 = 2;
const SESSIONS: u8 = 3;
/// The classes of response times follow from this number on.
const FIRST_CLASS: u8 = 16;

/// Returns the counts of a tally that are not zero, with their numbers.
pub fn of(tally: &Tally) -> impl Iterator<Item = (u8, u64)> {
    let status_5xx = tally.errors.server_errors();
    let named = [
        (STATUS_4XX, tally.errors.total() - status_5xx),
        (STATUS_5XX, status_5xx),
        (FAILED_LATE, tally.late.server_errors()),
        (SESSIONS, tally.signals.get(Signal::Session)),
    ];
    let classes = (FIRST_CLASS..).zip(tally.classes.iter().map(|count| u64::from(*count)));
    named.into_iter().chain(classes).filter(|(_, count)| *count > 0)
}

/// Builds statistics from a function that returns the count with a given number.
pub fn stats(count: impl Fn(u8) -> u64) -> TrafficStats {
    let classes: [u64; CLASSES] = std::array::from_fn(|class| count(FIRST_CLASS + class as u8));
    let requests: u64 = classes.iter().sum();
    // A month can have more responses than a class of the histogram holds, and quantiles depend only on the ratios.
    let scale = requests / u64::from(u32::MAX) + 1;
    let latencies = Latencies::of(&classes.map(|count| (count / scale) as u32));
    TrafficStats {
        requests,
        status_4xx: count(STATUS_4XX),
        status_5xx: count(STATUS_5XX),
        failed_late: count(FAILED_LATE),
        sessions: count(SESSIONS),
        p50_ms: latencies.quantile_ms(0.5),
        p99_ms: latencies.quantile_ms(0.99),
        ..TrafficStats::default()
    }
}
