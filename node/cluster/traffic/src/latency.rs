//! A histogram of response times. From 4 µs on, each power of two has four buckets (classes), so a bucket's upper bound
//! is at most a quarter above its lower bound. The last bucket ends after two minutes, and also counts all longer
//! times.

use serde::{Deserialize, Serialize};

/// How many bits below the highest set bit select the bucket. Two bits give four buckets per power of two.
const FINE_BITS: u32 = 2;
const FINE: u64 = 1 << FINE_BITS;
/// The number of histogram buckets. The last one ends at 2^27 µs, or 134 s, which is longer than clients wait.
pub const CLASSES: usize = 104;

#[inline]
pub fn class(us: u64) -> usize {
    if us < FINE {
        return us as usize;
    }
    let power = us.ilog2();
    let fine = (us >> (power - FINE_BITS)) & (FINE - 1);
    ((u64::from(power - FINE_BITS + 1) * FINE + fine) as usize).min(CLASSES - 1)
}

/// Returns the exclusive upper bound of a histogram bucket, in microseconds.
pub fn upper_bound(class: usize) -> u64 {
    let (power, fine) = (class as u64 / FINE, class as u64 % FINE);
    if power == 0 {
        return fine + 1;
    }
    (FINE + fine + 1) << (power - 1)
}

/// A sparse histogram: the non-empty buckets in ascending order, each with its number of responses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Latencies(Vec<(u8, u32)>);

impl Latencies {
    pub fn of(classes: &[u32; CLASSES]) -> Self {
        let numbered = (0..=u8::MAX).zip(classes.iter().copied());
        Latencies(numbered.filter(|(_, count)| *count > 0).collect())
    }

    pub fn add(&mut self, other: &Latencies) {
        if self.0.is_empty() {
            self.0.clone_from(&other.0);
            return;
        }
        for &(class, count) in &other.0 {
            match self.0.binary_search_by_key(&class, |(existing, _)| *existing) {
                Ok(at) => self.0[at].1 = self.0[at].1.saturating_add(count),
                Err(at) => self.0.insert(at, (class, count)),
            }
        }
    }

    pub fn responses(&self) -> u64 {
        self.0.iter().map(|(_, count)| u64::from(*count)).sum()
    }

    /// Returns the number of responses in the bucket of `us` and in all higher ones.
    pub fn at_least(&self, us: u64) -> u64 {
        let slow = self.0.iter().filter(|(own, _)| usize::from(*own) >= class(us));
        slow.map(|(_, count)| u64::from(*count)).sum()
    }

    /// Returns the number of responses in the buckets above the bucket of `us`.
    pub fn above(&self, us: u64) -> u64 {
        let slow = self.0.iter().filter(|(own, _)| usize::from(*own) > class(us));
        slow.map(|(_, count)| u64::from(*count)).sum()
    }

    /// Returns the least that the times of all responses can add up to.
    pub fn sum_us(&self) -> u64 {
        let lower = |class: u8| {
            usize::from(class)
                .min(CLASSES - 1)
                .checked_sub(1)
                .map_or(0, upper_bound)
        };
        self.0
            .iter()
            .map(|(class, count)| lower(*class) * u64::from(*count))
            .sum()
    }

    /// Returns the quantile `share` (0 to 1) in milliseconds. It assumes that the times within a bucket are evenly
    /// spread.
    pub fn quantile_ms(&self, share: f64) -> Option<f64> {
        let mut rank = self.responses() as f64 * share;
        for &(class, count) in &self.0 {
            let (class, count) = (usize::from(class).min(CLASSES - 1), f64::from(count));
            if rank <= count {
                let lower = class.checked_sub(1).map_or(0, upper_bound) as f64;
                let us = lower + (upper_bound(class) as f64 - lower) * rank / count;
                return Some(us.round() / 1e3);
            }
            rank -= count;
        }
        None
    }

    pub fn heap_bytes(&self) -> usize {
        self.0.capacity() * size_of::<(u8, u32)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_below_the_bound_of_its_class_and_not_below_the_previous_one() {
        for us in (0..5_000).chain([65_535, 65_536, 1_000_000, (1 << 27) - 1]) {
            let class = class(us);
            assert!(us < upper_bound(class), "{us}");
            assert!(class == 0 || us >= upper_bound(class - 1), "{us}");
        }
        assert_eq!(upper_bound(CLASSES - 1), 1 << 27);
        assert_eq!(class(u64::MAX), CLASSES - 1);
    }

    #[test]
    fn quantiles_of_added_parts_are_near_those_of_all_times() {
        let mut all = Latencies::default();
        assert_eq!(all.quantile_ms(0.5), None);
        for part in [50_000..100_000, 0..50_000] {
            let mut classes = [0; CLASSES];
            part.for_each(|us| classes[class(us)] += 1);
            all.add(&Latencies::of(&classes));
        }
        assert_eq!(all.quantile_ms(0.5), Some(50.0));
        let p99 = all.quantile_ms(0.99).unwrap();
        assert!((99.0..99.0 * 1.25).contains(&p99), "{p99}");
    }
}
