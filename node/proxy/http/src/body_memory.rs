//! What one body has of the memory budget, and its wait for more.
//!
//! A body of known length gets all that it will need or nothing. Those of unknown length grow only while one of them
//! can still be completed, so the bodies of a service do not wait for each other in a circle. Every wait has a limit.

use bytes::Bytes;
use std::{
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Sleep, sleep};
use troop_stdx::budget::{Charge, Charged, Deferred, Need, SMALL_MAX_BYTES, UNCHARGED_MAX_BYTES, Waiter};

/// The body, its parsed form or Lua string, the changed form of that, and the body that is written from it.
pub(crate) const REQUEST_COPIES: usize = 4;
/// The body, its parsed form and the new body. Less than for requests, so that new ones leave room for responses.
pub const RESPONSE_COPIES: usize = 3;
/// Most plugins collect no more than this.
pub const USUAL_MAX_BYTES: usize = 8 << 20;
/// A body that waits for memory harms nobody, so it may wait for slow ones to end. This is half of the time for which
/// servers usually wait for a reader.
pub const WAIT_MAX: Duration = Duration::from_secs(30);
/// Long enough for a burst to pass. A longer wait is reported, so that the verdict has it within ten seconds.
const REPORTED_WAIT: Duration = Duration::from_secs(5);
/// Bodies that are still arriving stay in memory until one part in this many of the budget is in use. The rest is for
/// complete bodies, which must not have to wait for slow clients.
const ARRIVING_DIVISOR: usize = 4;
/// A body that waits asks again after this time: a queue for all workers would need a lock.
const PAUSE: Duration = Duration::from_millis(25);

pub trait MemorySource {
    /// An empty charge for the service of the body.
    fn charge(&self) -> Charge;
}

impl MemorySource for Charge {
    fn charge(&self) -> Charge {
        self.clone()
    }
}

/// A body that is being collected.
#[derive(Clone, Copy)]
pub struct Demand {
    /// So far.
    pub bytes: usize,
    /// In the end, if that is known.
    pub length: Option<usize>,
    pub copies: usize,
    pub wait_max: Duration,
}

pub struct BodyMemory {
    source: Rc<dyn MemorySource>,
    /// `None` while the body is small.
    state: Option<Box<State>>,
}

struct State {
    charge: Charge,
    pause: Option<(Waiter, Pin<Box<Sleep>>)>,
    /// The sum of the pauses. Time in which the process does not run is not counted.
    waited: Duration,
    /// By how much the pauses have ended late. It refuses no body, but counts towards the report.
    late: Duration,
}

impl BodyMemory {
    pub fn new(source: Rc<dyn MemorySource>) -> Self {
        BodyMemory { source, state: None }
    }

    /// Whether `bytes` may be kept, of a body that can do without.
    pub fn may_keep(&mut self, bytes: usize) -> bool {
        bytes <= UNCHARGED_MAX_BYTES || self.state().charge.grow_or_report(bytes, Need::Optional)
    }

    /// Like [`may_keep`](Self::may_keep), for a body that has the disk to turn to. A lack of room is not reported.
    pub fn try_keep(&mut self, bytes: usize) -> bool {
        bytes <= UNCHARGED_MAX_BYTES || self.state().charge.grow(bytes, Need::Optional)
    }

    /// Whether `bytes` of a body that is still arriving may stay in memory. Otherwise they belong into a file.
    pub fn may_hold_arriving(&mut self, bytes: usize) -> bool {
        if bytes <= UNCHARGED_MAX_BYTES {
            return true;
        }
        let charge = &mut self.state().charge;
        let budget = charge.budget();
        let has_plenty = budget.used_bytes() < budget.max_bytes() / ARRIVING_DIVISOR;
        // Smaller parts are not worth a write of their own, as long as there is any room.
        (has_plenty || bytes <= SMALL_MAX_BYTES) && charge.grow(bytes, Need::Optional)
    }

    /// What was in memory is in a file now, which has `file_bytes`. They count as waiting for memory while the result
    /// exists.
    pub fn moved_to_file(&mut self, file_bytes: usize) -> Deferred {
        let charge = &mut self.state().charge;
        charge.shrink(0);
        charge.defer(file_bytes)
    }

    /// `false` if there was no room in time.
    pub async fn reserve(&mut self, demand: Demand) -> bool {
        poll_fn(|cx| self.poll_reserve(cx, demand)).await
    }

    pub fn poll_reserve(&mut self, cx: &mut Context<'_>, demand: Demand) -> Poll<bool> {
        if demand.length.unwrap_or(demand.bytes) <= UNCHARGED_MAX_BYTES {
            return Poll::Ready(true);
        }
        let state = self.state();
        loop {
            if let Some((_, pause)) = &mut state.pause {
                ready!(pause.as_mut().poll(cx));
                state.late += pause.deadline().elapsed();
                state.pause = None;
                state.waited += PAUSE;
            }
            if demand.take(&mut state.charge) {
                return Poll::Ready(true);
            }
            let waiter = state.charge.waiter().filter(|_| state.waited < demand.wait_max);
            if waiter.is_none() || state.waited + state.late >= REPORTED_WAIT {
                state.charge.report_shortage();
            }
            match waiter {
                Some(waiter) => state.pause = Some((waiter, Box::pin(sleep(PAUSE)))),
                None => return Poll::Ready(false),
            }
        }
    }

    /// `data` takes its part of the charge with it, for as long as a plugin, a connection or a log keeps it.
    pub fn attach(&mut self, data: Bytes) -> Bytes {
        if data.len() <= UNCHARGED_MAX_BYTES {
            return data;
        }
        let charge = self.state().charge.split(data.len());
        Bytes::from_owner(Charged(data, charge))
    }

    pub fn shrink(&mut self, bytes: usize) {
        if let Some(state) = &mut self.state {
            state.charge.shrink(bytes);
        }
    }

    pub fn release(&mut self) {
        self.state = None;
    }

    /// For a body that was read before it had a route. `false` if the share of its service has no room for it.
    pub fn move_to_service(&mut self) -> bool {
        let Some(state) = &mut self.state else {
            return true;
        };
        let fits = state.charge.move_to(&self.source.charge());
        if !fits {
            state.charge.report_shortage();
        }
        fits
    }

    fn state(&mut self) -> &mut State {
        self.state.get_or_insert_with(|| {
            Box::new(State {
                charge: self.source.charge(),
                pause: None,
                waited: Duration::ZERO,
                late: Duration::ZERO,
            })
        })
    }
}

impl Demand {
    fn take(self, charge: &mut Charge) -> bool {
        // Copies count only up to here, so that the largest body is served when it is alone.
        let single_max = charge.budget().max_bytes() / 4 * 3;
        let with_copies = |bytes: usize| bytes.saturating_mul(self.copies).min(single_max);
        let bytes = self.length.unwrap_or(self.bytes);
        let (needed, whole) = (with_copies(bytes).max(bytes), with_copies(USUAL_MAX_BYTES));
        let is_enough = self.length.is_some()
            || needed <= SMALL_MAX_BYTES.max(charge.bytes())
            || charge.other_bytes() + needed + whole <= single_max;
        charge.grow(if is_enough { needed } else { needed.max(whole) }, Need::Required)
    }
}

/// A declared length, as far as it is read.
pub fn length_up_to(length: Option<u64>, max_bytes: usize) -> Option<usize> {
    length.map(|length| usize::try_from(length).unwrap_or(usize::MAX).min(max_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc::channel, task::Waker};
    use troop_stdx::budget::Budget;

    #[tokio::test(start_paused = true)]
    async fn a_wait_on_a_busy_worker_is_reported_in_time() {
        let (report, reports) = channel();
        let budget = Budget::new(1 << 20, Box::new(move |_, owner| report.send(owner).unwrap()));
        let mut memory = BodyMemory::new(Rc::new(budget.charge(7)));
        let demand = Demand {
            bytes: 0,
            length: Some(2 << 20),
            copies: 1,
            wait_max: WAIT_MAX,
        };
        for expected in [None, None, Some(7)] {
            let polled = memory.poll_reserve(&mut Context::from_waker(Waker::noop()), demand);
            assert_eq!((polled, reports.try_recv().ok()), (Poll::Pending, expected));
            sleep(Duration::from_secs(3)).await;
        }
    }

    #[test]
    fn bodies_of_unknown_length_that_grow_together_all_reach_their_end() {
        for (count, length, copies) in [(40, 8 << 20, REQUEST_COPIES), (1, 32 << 20, RESPONSE_COPIES)] {
            let budget = Budget::new(76 << 20, Box::new(|_, _| {}));
            let mut bodies = vec![(budget.charge(1), 0_usize); count];
            while !bodies.is_empty() {
                let mut has_grown = false;
                for (charge, bytes) in &mut bodies {
                    let demand = Demand {
                        bytes: *bytes,
                        length: None,
                        copies,
                        wait_max: WAIT_MAX,
                    };
                    if demand.take(charge) {
                        *bytes += 64 << 10;
                        has_grown = true;
                    }
                }
                assert!(has_grown, "{} bodies wait for each other", bodies.len());
                bodies.retain(|(_, bytes)| *bytes <= length);
            }
        }
    }
}
