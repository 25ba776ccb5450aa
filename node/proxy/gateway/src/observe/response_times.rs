//! How long responses take: from the head of a request to the head of its response.
//!
//! From 4 us on, there are four classes for each power of two, so the upper bound of a class is at most a quarter
//! above the lower one. The last class ends after two minutes, and longer times count in it too. Counting is an
//! addition in a worker's own memory.

use super::counter::Counter;
use std::time::Duration;

/// Bits below the highest one that choose a class: four classes per power of two.
const FINE_BITS: u32 = 2;
const FINE: u64 = 1 << FINE_BITS;
/// The last class ends at 2^27 µs, which is 134 s: longer than clients wait.
const CLASSES: usize = 104;

/// The responses of one worker.
#[derive(Debug)]
pub(crate) struct WorkerResponseTimes {
    classes: [Counter; CLASSES],
    sum_us: Counter,
}

/// Responses of all workers by their time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponseTimes {
    /// The upper bound of each class in microseconds (exclusive), and its number of responses. Empty classes are
    /// left out.
    pub classes: Vec<(u64, u64)>,
    pub sum: Duration,
}

impl Default for WorkerResponseTimes {
    fn default() -> Self {
        WorkerResponseTimes {
            classes: std::array::from_fn(|_| Counter::default()),
            sum_us: Counter::default(),
        }
    }
}

impl WorkerResponseTimes {
    pub fn record(&self, took: Duration) {
        let us = took.as_secs() * 1_000_000 + u64::from(took.subsec_micros());
        self.classes[class(us).min(CLASSES - 1)].increment();
        self.sum_us.add(us);
    }
}

impl ResponseTimes {
    pub(crate) fn total<'a>(workers: impl Iterator<Item = &'a WorkerResponseTimes> + Clone) -> Self {
        let sum = |counter: &dyn Fn(&WorkerResponseTimes) -> u64| workers.clone().map(counter).sum::<u64>();
        let classes =
            (0..CLASSES).map(|class| (upper_bound(class), sum(&|worker| worker.classes[class].get())));
        ResponseTimes {
            classes: classes.filter(|(_, count)| *count > 0).collect(),
            sum: Duration::from_micros(sum(&|worker| worker.sum_us.get())),
        }
    }
}

fn class(us: u64) -> usize {
    if us < FINE {
        return us as usize;
    }
    let power = us.ilog2();
    let fine = (us >> (power - FINE_BITS)) & (FINE - 1);
    (u64::from(power - FINE_BITS + 1) * FINE + fine) as usize
}

fn upper_bound(class: usize) -> u64 {
    let (power, fine) = (class as u64 / FINE, class as u64 % FINE);
    if power == 0 {
        return fine + 1;
    }
    (FINE + fine + 1) << (power - 1)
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
    }

    #[test]
    fn very_long_times_count_in_the_last_class() {
        let workers = [WorkerResponseTimes::default(), WorkerResponseTimes::default()];
        workers[0].record(Duration::from_secs(10_000));
        workers[0].record(Duration::from_micros(5));
        workers[1].record(Duration::from_micros(5));
        let total = ResponseTimes::total(workers.iter());
        assert_eq!(total.classes, [(6, 2), (1 << 27, 1)]);
        assert_eq!(total.sum, Duration::from_micros(10_000_000_010));
    }
}
