//! What the limits of a configuration are compared with, beyond the time until a response begins: sizes of bodies, pauses and
//! durations of responses, and concurrency. Most requests have none of these to count, and then cost nothing.

use serde::{Deserialize, Serialize};

/// The measures of a group of requests. Edges send them as JSON, so fields may be added but never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measures {
    /// The size of each request's body, in bytes.
    pub body_bytes: Distribution,
    /// The longest time for which the body of each response made its client wait, in milliseconds.
    pub pause_ms: Distribution,
    /// The whole time of each exchange whose response paused or was large, in milliseconds.
    pub duration_ms: Distribution,
    /// How many requests of the service were open on a worker when each request arrived, including itself. A request that was
    /// alone is not counted.
    pub concurrency: Distribution,
}

/// The values of many exchanges, to the nearest power of two, with the exact maximum. The value of an exchange can grow
/// after it was counted, so that a stream is seen before it ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    max: u64,
    /// At index `k`, the number of exchanges whose value has reached 2^k.
    reached: Vec<u32>,
}

/// Collects values for a [`Distribution`] with one addition each, for a measure that nearly every request has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collected {
    max: u32,
    /// Bucket `k` counts the values in `2^k..2^(k+1)`. The last bucket also counts all greater values.
    counts: [u32; 20],
}

impl Collected {
    /// `value` must not be zero.
    #[inline]
    pub fn count(&mut self, value: u32) {
        self.max = self.max.max(value);
        self.counts[((value | 1).ilog2() as usize).min(self.counts.len() - 1)] += 1;
    }

    pub fn distribution(&self) -> Option<Distribution> {
        let last = self.counts.iter().rposition(|count| *count > 0)?;
        Some(Distribution {
            max: self.max.into(),
            reached: Vec::from_iter((0..=last).map(|at| self.counts[at..].iter().sum())),
        })
    }
}

impl Measures {
    pub fn add(&mut self, other: &Measures) {
        let Measures {
            body_bytes,
            pause_ms,
            duration_ms,
            concurrency,
        } = other;
        self.body_bytes.add(body_bytes);
        self.pause_ms.add(pause_ms);
        self.duration_ms.add(duration_ms);
        self.concurrency.add(concurrency);
    }

    pub(crate) fn bytes(&self) -> usize {
        let all = [
            &self.body_bytes,
            &self.pause_ms,
            &self.duration_ms,
            &self.concurrency,
        ];
        let counters: usize = all.iter().map(|one| one.reached.capacity()).sum();
        size_of::<Measures>() + counters * size_of::<u32>()
    }
}

impl Distribution {
    pub fn count(&mut self, value: u64) {
        self.raise(0, value);
    }

    /// Counts that the value of an exchange has grown to `value`, after it was counted as `counted`.
    pub fn raise(&mut self, counted: u64, value: u64) {
        self.max = self.max.max(value);
        let (from, to) = (powers(counted.min(value)), powers(value));
        if self.reached.len() < to {
            self.reached.resize(to, 0);
        }
        for count in &mut self.reached[from..to] {
            *count = count.saturating_add(1);
        }
    }

    pub fn max(&self) -> u64 {
        self.max
    }

    /// Estimates how many values are greater than `limit`. The result is zero if, and only if, none is.
    pub fn above(&self, limit: u64) -> u64 {
        if self.max <= limit {
            return 0;
        }
        let at = powers(limit + 1) - 1;
        let reached = |at: usize| f64::from(self.reached.get(at).copied().unwrap_or(0));
        // The values between two powers are taken to be spread evenly, up to the maximum.
        let first = 1_u64 << at;
        let last = self.max.min(first - 1 + first);
        let part = (last - limit) as f64 / (last - first + 1) as f64;
        let within = (reached(at) - reached(at + 1)).max(0.0);
        ((reached(at + 1) + within * part).round() as u64).max(1)
    }

    fn add(&mut self, other: &Distribution) {
        self.max = self.max.max(other.max);
        if self.reached.len() < other.reached.len() {
            self.reached.resize(other.reached.len(), 0);
        }
        for (count, more) in self.reached.iter_mut().zip(&other.reached) {
            *count = count.saturating_add(*more);
        }
    }
}

/// Returns how many powers of two are at most `value`.
fn powers(value: u64) -> usize {
    (u64::BITS - value.leading_zeros()) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_above_a_limit_is_overlooked_and_none_is_invented() {
        let mut sizes = Distribution::default();
        (1..=1_000).for_each(|value| sizes.count(value));
        for limit in [0, 1, 2, 255, 256, 600, 999, 1_000, u64::MAX] {
            assert_eq!(sizes.above(limit), 1_000_u64.saturating_sub(limit), "{limit}");
        }
    }

    #[test]
    fn collected_values_give_the_same_distribution_as_counted_ones() {
        let (mut collected, mut counted) = (Collected::default(), Distribution::default());
        assert_eq!(collected.distribution(), None);
        for value in [2, 1, 3, 4, 900, 7, 8, 500_000] {
            collected.count(value);
            counted.count(value.into());
            assert_eq!(collected.distribution().as_ref(), Some(&counted));
        }
    }

    #[test]
    fn a_value_that_grows_is_counted_once() {
        let (mut grown, mut counted) = (Distribution::default(), Distribution::default());
        for (from, to) in [(0, 3), (3, 3), (3, 40), (40, 41), (41, 900)] {
            grown.raise(from, to);
        }
        counted.count(900);
        assert_eq!(grown, counted);
    }
}
