//! Links that work, but are long or slow.

use super::Kind;
use crate::network::rules::{LinkQuality, ROUND_TRIP_MAX, Rules};
use rand::{RngExt as _, rngs::StdRng};
use std::{ops::RangeInclusive, time::Duration};

/// In milliseconds: from a little more than troop promises to work with, to more than an election may take.
const TOO_FAR_MS: RangeInclusive<f64> = 400.0..=4_000.0;
/// From less than the clients write to more, in bits per second.
const SLOW_LINE_BITS: RangeInclusive<f64> = 64e3..=4e6;

/// About half of all links, and at least one, get a round trip in the upper half of what troop promises to work with.
pub(super) fn far_links(hosts: &[usize], random: &mut StdRng) -> Rules {
    let mut rules = Rules::default();
    for (at, one) in hosts.iter().enumerate() {
        for other in &hosts[..at] {
            if random.random_bool(0.5) || rules.is_empty() {
                let round_trip = random.random_range(ROUND_TRIP_MAX / 2..=ROUND_TRIP_MAX);
                rules.connect(*one, *other, LinkQuality::with_round_trip(round_trip));
            }
        }
    }
    rules
}

pub(super) fn too_far(random: &mut StdRng) -> LinkQuality {
    LinkQuality::with_round_trip(Duration::from_millis(any_magnitude(TOO_FAR_MS, random)))
}

pub(super) fn slow_line(random: &mut StdRng) -> LinkQuality {
    LinkQuality {
        bits_per_second: Some(any_magnitude(SLOW_LINE_BITS, random)),
        ..LinkQuality::default()
    }
}

/// What was drawn for the links of the host that was hit, for the report.
pub(super) fn detail(kind: Kind, rules: &Rules, hit: usize, others: &[usize]) -> String {
    let link = others.first().and_then(|other| rules.link(hit, *other));
    let link = link.unwrap_or_default();
    match link.bits_per_second {
        Some(bits) => format!(", at {} kbit/s", bits / 1_000),
        None if kind == Kind::FarLeader => format!(", round trips of {} ms", (link.delay * 2).as_millis()),
        None => String::new(),
    }
}

/// All orders of magnitude are equally likely.
fn any_magnitude(range: RangeInclusive<f64>, random: &mut StdRng) -> u64 {
    random.random_range(range.start().ln()..=range.end().ln()).exp() as u64
}
