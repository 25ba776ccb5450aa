//! Chooses when an upstream's checks begin. Each upstream then keeps its place in the interval, so upstreams that were loaded
//! together must not begin together.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Each backend that begins delays the next upstream by this much, until the whole interval is used.
const SPACING: Duration = Duration::from_millis(1);

/// The time at which the next upstream may begin.
#[derive(Default)]
pub(super) struct Starts(Mutex<Option<Instant>>);

impl Starts {
    /// Returns the delay before the first checks of so many backends, which is less than `interval`.
    pub(super) fn delay(&self, backends: usize, interval: Duration, now: Instant) -> Duration {
        let mut next = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = next.map_or(now, |next| next.max(now));
        *next = Some(turn + SPACING * backends as u32);
        let delay = turn - now;
        Duration::from_nanos((delay.as_nanos() % interval.as_nanos().max(1)) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_upstreams_fill_the_interval_evenly_and_a_later_one_begins_at_once() {
        let (starts, now, interval) = (Starts::default(), Instant::now(), Duration::from_secs(10));
        let mut by_second = [0; 10];
        (0..10_000).for_each(|_| by_second[starts.delay(5, interval, now).as_secs() as usize] += 1);
        assert!(
            by_second.iter().all(|upstreams| (850..1_150).contains(upstreams)),
            "{by_second:?}"
        );
        assert_eq!(
            starts.delay(5, interval, now + Duration::from_secs(60)),
            Duration::ZERO
        );
    }
}
