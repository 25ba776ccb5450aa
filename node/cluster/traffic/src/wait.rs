//! Tracks how long the current request of a connection has waited. Time is counted in ticks of the worker instead of by
//! a clock, so that a stall of the process or the machine does not make requests count as late.

use crate::tally::Routing;
use std::{cell::Cell, net::SocketAddr};
use troop_api_types::signals::{LATE_MS, Signal};

#[derive(Debug, Default)]
pub struct Wait {
    routing: Cell<Routing>,
    /// How long the open request has waited, or `None` while no request is open.
    waited_ms: Cell<Option<u32>>,
    /// The backend whose response or connection the request awaits.
    backend: Cell<Option<SocketAddr>>,
    /// Whether the backend cannot respond yet, because the client has not sent the whole request.
    awaits_client: Cell<bool>,
    /// The deadline that [`Wait::sample`] saw last, and when it first saw that deadline.
    sampled: Cell<(u64, u64)>,
}

/// A request that has waited for its backend, without any progress, since an earlier sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingRequest {
    pub routing: Routing,
    pub backend: SocketAddr,
    pub waited_ms: u64,
    /// The time after which the attempt will time out.
    pub timeout_ms: u64,
}

impl Wait {
    #[inline]
    pub fn begin(&self, routing: &Routing) {
        self.routing.set(*routing);
        self.waited_ms.set(Some(0));
        self.backend.set(None);
        self.awaits_client.set(false);
    }

    /// Sets the backend of the attempt that begins, or `None` when the attempt has ended.
    #[inline]
    pub fn set_backend(&self, backend: Option<SocketAddr>) {
        self.backend.set(backend);
    }

    #[inline]
    pub fn set_awaits_client(&self, awaits_client: bool) {
        self.awaits_client.set(awaits_client);
    }

    /// Returns the request if it is waiting for its backend. Any progress moves the deadline of a request, so one that has the
    /// same `deadline_ms` as in the previous call has made none.
    pub fn sample(&self, now_ms: u64, deadline_ms: u64) -> Option<WaitingRequest> {
        self.waited_ms.get()?;
        let backend = self.backend.get().filter(|_| !self.awaits_client.get())?;
        let (sampled_deadline_ms, since_ms) = self.sampled.get();
        if sampled_deadline_ms != deadline_ms {
            self.sampled.set((deadline_ms, now_ms));
            return None;
        }
        Some(WaitingRequest {
            routing: self.routing.get(),
            backend,
            waited_ms: now_ms.saturating_sub(since_ms),
            timeout_ms: deadline_ms.saturating_sub(since_ms),
        })
    }

    /// Returns the routing of the latest request, even after it has ended.
    pub fn routing(&self) -> Routing {
        self.routing.get()
    }

    /// Advances the wait by one tick. Returns the signal to count if the request has just passed one of the lateness
    /// thresholds.
    pub fn tick(&self, tick_ms: u32) -> Option<Signal> {
        let before = self.waited_ms.get()?;
        let now = before.saturating_add(tick_ms);
        self.waited_ms.set(Some(now));
        let step = LATE_MS.iter().position(|ms| (before..now).contains(ms))?;
        Some(Signal::Late(step as u8))
    }

    /// Ends the wait, and returns whether the request was late.
    #[inline]
    pub fn end(&self) -> bool {
        self.waited_ms.take().is_some_and(|ms| ms > LATE_MS[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_makes_no_progress_at_its_backend_is_sampled() {
        let wait = Wait::default();
        let waited = |now_ms, deadline_ms| {
            wait.sample(now_ms, deadline_ms)
                .map(|found| (found.waited_ms, found.timeout_ms))
        };
        wait.begin(&Routing::default());
        assert_eq!([waited(1, 61), waited(2, 61)], [None; 2], "a plugin runs");
        wait.set_backend(Some(([10, 0, 0, 7], 80).into()));
        assert_eq!(
            [waited(3, 63), waited(4, 64)],
            [None; 2],
            "the backend reads the body"
        );
        wait.set_awaits_client(true);
        assert_eq!([waited(5, 65), waited(6, 65)], [None; 2], "the client pauses");
        wait.set_awaits_client(false);
        assert_eq!([waited(7, 67), waited(9, 67)], [None, Some((2, 60))]);
        wait.set_backend(None);
        assert_eq!(waited(10, 67), None, "the response has begun");
    }

    #[test]
    fn a_request_is_counted_once_at_each_step_and_ends_as_late_only_then() {
        let wait = Wait::default();
        for (ticks, steps) in [(5, 0), (6, 1), (25, 4), (9_000, 10)] {
            wait.begin(&Routing::default());
            let counted = (0..ticks).filter_map(|_| wait.tick(100));
            assert!(counted.eq((0..steps).map(Signal::Late)), "{ticks}");
            assert_eq!((wait.end(), wait.end(), wait.tick(600)), (steps > 0, false, None));
        }
    }
}
