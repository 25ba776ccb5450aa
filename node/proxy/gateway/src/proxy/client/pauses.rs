//! Measures how long the body of a response pauses, and how long such an exchange lasts, so that a preview can compare both
//! with a new timeout, and a roll-out with the other side. A body that is there when it is asked for reads no clock.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};
use troop_api_types::signals::{SLOW_MS, Signal};
use troop_traffic::Tally;

#[derive(Default)]
pub(crate) struct Pauses {
    started: Cell<Option<Instant>>,
    /// The time from the arrival of the request to the head of its response.
    head: Cell<Duration>,
    waiting_since: Cell<Option<Instant>>,
    /// The longest pause and the duration that have been counted for this exchange, in milliseconds.
    counted_ms: Cell<[u32; 2]>,
}

/// The values of an exchange before and after they have grown.
pub(crate) struct Growth {
    head: Duration,
    counted_ms: [u32; 2],
    reached_ms: [u32; 2],
}

impl Pauses {
    /// Begins the response of a request that arrived at `started`, and has waited for `head`.
    #[inline]
    pub fn begin(&self, started: Instant, head: Duration) {
        self.head.set(head);
        self.started.set(Some(started));
        self.waiting_since.set(None);
        self.counted_ms.set([0; 2]);
    }

    /// Notes that the body has no data for now.
    #[cold]
    pub fn wait(&self) {
        self.waiting_since
            .update(|since| since.or_else(|| Some(Instant::now())));
    }

    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.waiting_since.get().is_some()
    }

    /// Ends the current pause, if there is one. Returns `None` if there is nothing new to count.
    pub fn resume(&self) -> Option<Growth> {
        let now = Instant::now();
        let ms = |since: Option<Instant>| {
            let time = since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
            u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
        };
        let counted_ms = self.counted_ms.get();
        let reached_ms = [
            ms(self.waiting_since.take()).max(counted_ms[0]),
            ms(self.started.get()),
        ];
        self.counted_ms.set(reached_ms);
        (reached_ms != counted_ms).then_some(Growth {
            head: self.head.get(),
            counted_ms,
            reached_ms,
        })
    }
}

impl Growth {
    /// `is_first_data` says that the client has got nothing but the head so far.
    pub fn count(&self, tally: &mut Tally, is_first_data: bool) {
        let (counted, reached) = (self.counted_ms.map(u64::from), self.reached_ms.map(u64::from));
        for (step, ms) in (0..).zip(SLOW_MS.map(u64::from)).skip(1) {
            let has_passed = |at: usize| counted[at] < ms && ms <= reached[at];
            tally.signals.add(Signal::Paused(step), has_passed(0).into());
            let had_late_head = self.head >= Duration::from_millis(ms);
            if has_passed(1) && !had_late_head {
                tally.signals.count(Signal::Long(step));
                tally.signals.add(Signal::Slow(step), is_first_data.into());
            }
        }
        let measures = tally.measures();
        measures.pause_ms.raise(counted[0], reached[0]);
        measures.duration_ms.raise(counted[1], reached[1]);
    }
}
