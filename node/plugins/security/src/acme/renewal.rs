//! When a certificate is renewed: at the threshold of the configuration, or earlier if the authority says so. All nodes
//! come to the same time. Times are in seconds since 1970.

use aws_lc_rs::digest::{SHA256, digest};
use std::ops::Range;

const DAY_S: u64 = 24 * 3_600;
/// Certificates for less than three times the default of `renew_threshold_days` keep two thirds of their time.
const SHORT_S: u64 = 42 * DAY_S;

/// The life of a certificate.
#[derive(Clone, Debug, Default)]
pub(super) struct Lifetime {
    pub valid: Range<u64>,
    pub ordered_s: u64,
    /// How many of its predecessors in a row were due when they arrived.
    pub early: u32,
}

impl Lifetime {
    /// `advised_s` is the time that the authority suggests.
    pub fn renewal_s(&self, threshold_s: u64, advised_s: Option<u64>) -> u64 {
        self.wanted_s(threshold_s, advised_s).max(self.earliest_s())
    }

    /// [`early`](Self::early) of its successor.
    pub fn next_early(&self, threshold_s: u64, advised_s: Option<u64>) -> u32 {
        let was_due = self.wanted_s(threshold_s, advised_s) <= self.ordered_s.max(self.valid.start);
        if was_due { self.early.saturating_add(1) } else { 0 }
    }

    fn wanted_s(&self, threshold_s: u64, advised_s: Option<u64>) -> u64 {
        let lasts_s = self.valid.end.saturating_sub(self.valid.start);
        // A threshold that no certificate can meet says nothing.
        let thirds = if lasts_s < SHORT_S || threshold_s >= lasts_s {
            1
        } else {
            2
        };
        let own_s = self.valid.end - threshold_s.min(lasts_s / 3 * thirds);
        advised_s.map_or(own_s, |advised_s| advised_s.min(own_s))
    }

    /// With a wrong clock, or an authority that always says "now", each certificate would be replaced at once. The
    /// pause grows from a minute to a day, and leaves half of the certificate's time.
    fn earliest_s(&self) -> u64 {
        let Some(before) = self.early.checked_sub(1) else {
            return 0;
        };
        let pause_s = 8_u64.saturating_pow(before).saturating_mul(60).min(DAY_S);
        let half_s = self
            .valid
            .end
            .checked_sub(self.ordered_s)
            .map(|left_s| (left_s / 2).max(60));
        self.ordered_s + half_s.map_or(pause_s, |half_s| pause_s.min(half_s))
    }
}

/// A time in the window that is as good as random, and follows from the id of the certificate.
pub(super) fn time_in(window: &Range<u64>, id: &str) -> u64 {
    let hash = digest(&SHA256, id.as_bytes());
    let number = hash.as_ref()[..8]
        .iter()
        .fold(0, |number, byte| (number << 8) | u64::from(*byte));
    window.start + number % (window.end - window.start).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGINS_S: u64 = 1_000 * DAY_S;

    fn lasting(days: u64) -> Lifetime {
        Lifetime {
            valid: BEGINS_S..BEGINS_S + days * DAY_S,
            ordered_s: BEGINS_S,
            early: 0,
        }
    }

    #[test]
    fn no_threshold_makes_a_new_certificate_due() {
        for (days, threshold, advised, day) in [
            (90, 14, None, 76),
            (90, 60, None, 30),
            (90, 89, None, 30),
            (90, 90, None, 60),
            (45, 100_000, None, 30),
            (6, 14, None, 4),
            (90, 14, Some(60), 60),
            (90, 14, Some(80), 76),
        ] {
            let advised_s = advised.map(|day| BEGINS_S + day * DAY_S);
            let at_s = lasting(days).renewal_s(threshold * DAY_S, advised_s);
            assert_eq!(at_s, BEGINS_S + day * DAY_S, "{days} days, {threshold}");
        }
    }

    #[test]
    fn certificates_that_arrive_due_are_replaced_ever_more_slowly() {
        let mut lifetime = lasting(90);
        for pause_s in [60, 480, 3_840, 30_720, DAY_S, DAY_S] {
            lifetime.early = lifetime.next_early(0, Some(0));
            assert_eq!(lifetime.renewal_s(0, Some(0)), BEGINS_S + pause_s);
        }
        assert_eq!(lifetime.next_early(0, Some(BEGINS_S + 1)), 0);
    }
}
