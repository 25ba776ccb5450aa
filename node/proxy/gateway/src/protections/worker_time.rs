//! Shares the time of one worker among its routes, so that slow plugins delay only the requests of their own route.
//!
//! Each [site](troop_compiled::sites) is charged for the time of its calls. Once plugins have used a slice of time without
//! a break, the sites that use the most are *held*: their requests wait while the worker serves everybody else, and go on
//! in the next slice. A request is refused only if it gets no turn within a minute.

mod accounts;
#[cfg(test)]
mod tests;

use accounts::{Accounts, Stage, Waiter};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{task::yield_now, time::sleep};
use troop_compiled::sites::{NO_ROUTE, site_id};
use troop_plugin_api::Handler;
use troop_runtime::{Activity, Calls, ProcessorWaits, coarse_ms, thread_cpu_time};

/// Plugins may run for this long before the worker looks at its sockets again. Another request needs a few such turns,
/// and the usual plugins of a thousand requests fit into one.
const SLICE_MS: u64 = 20;
/// After a slice, the others get the worker in steps of a tenth of the slice, up to as much time as the slice had.
const BREAK_STEPS: u64 = 10;
/// The break after a slice is computed from at most this time, because a longer slice may include a pause of the process.
const BREAK_MAX_MS: u64 = 1_000;
/// The most requests that are woken for one slice.
const BATCH_MAX: usize = 1_024;
/// As long as the default `read_timeout` of a service. Hardly any client waits longer.
const WAIT_MAX_MS: u64 = 60_000;
/// Requests look for held sites for this long after a full slice.
const CONTENTION_MS: u64 = 2_000;
/// Repeated calls of this length harm the other routes of a worker, whose requests wait for the whole of each call.
const STALL_MIN_MS: u64 = 1_000;
/// Other routes count as being in use for this long after a request.
const BYSTANDER_MS: u64 = 10_000;

thread_local!(static CURRENT: Rc<WorkerTime> = Rc::new(WorkerTime::new(Activity::of_thread())));

pub(crate) struct WorkerTime {
    activity: Arc<Activity>,
    processor_waits: ProcessorWaits,
    /// When the current call began, or 0 between calls.
    call_began_ms: Cell<u64>,
    /// Whether a slice was full recently, or requests wait. Otherwise a request pays only for reading this.
    is_contended: Cell<bool>,
    contended_until_ms: Cell<u64>,
    is_enforced: Cell<bool>,
    /// What plugins have used since the worker last served everybody else.
    slice_ms: Cell<u64>,
    /// What held sites have used since the last tick.
    held_ms: Cell<u64>,
    /// The last reading of [`Activity::long_calls_ms`].
    long_calls_ms: Cell<u64>,
    accounts: RefCell<Accounts>,
    /// Set while the task in [`run`](Self::run) has nothing to do.
    scheduler: Cell<Option<Waker>>,
    /// Counts all requests of the worker, so that those without plugins do nothing here to be noticed.
    count_requests: RefCell<Box<dyn Fn() -> u64>>,
    /// That count, as far as it is known whose requests they were.
    known_requests: Cell<u64>,
    /// The tag of the route whose request last asked for a turn.
    last_route: Cell<Option<u64>>,
    bystanders_until_ms: Cell<u64>,
}

/// The place of a request in a queue. Dropping it leaves the queue.
#[derive(Default)]
pub(crate) struct Ticket(Option<Rc<Waiter>>);

/// Calls of the plugins of one route that follow each other. The last one ends when this is dropped.
pub(crate) struct TimedCalls<'a> {
    time: &'a WorkerTime,
    route_tag: u64,
    handler: Cell<Option<&'a Arc<dyn Handler>>>,
    shown: Calls<'a>,
}

impl WorkerTime {
    pub fn of_thread() -> Rc<WorkerTime> {
        CURRENT.with(Rc::clone)
    }

    fn new(activity: Arc<Activity>) -> Self {
        WorkerTime {
            activity,
            processor_waits: ProcessorWaits::of_thread(),
            call_began_ms: Cell::new(0),
            is_contended: Cell::new(false),
            contended_until_ms: Cell::new(0),
            is_enforced: Cell::new(false),
            slice_ms: Cell::new(0),
            held_ms: Cell::new(0),
            long_calls_ms: Cell::new(0),
            accounts: RefCell::default(),
            scheduler: Cell::new(None),
            count_requests: RefCell::new(Box::new(|| 0)),
            known_requests: Cell::new(0),
            last_route: Cell::new(None),
            bystanders_until_ms: Cell::new(0),
        }
    }

    /// Gives turns to waiting requests, for as long as the worker runs.
    pub async fn run(self: Rc<Self>, count_requests: impl Fn() -> u64 + 'static) {
        *self.count_requests.borrow_mut() = Box::new(count_requests);
        let mut batch = 1;
        loop {
            // The requests that were woken run now, and so does whatever the sockets have brought.
            yield_now().await;
            let slice_ms = self.slice_ms.get();
            if slice_ms < SLICE_MS {
                batch = BATCH_MAX.min(batch * 2);
            } else {
                batch = (batch / 2).max(1);
                self.serve_others(slice_ms.min(BREAK_MAX_MS)).await;
            }
            self.slice_ms.set(0);
            let now_ms = coarse_ms();
            if self.accounts.borrow_mut().wake(batch, self.pause_clock(now_ms)) == 0 {
                batch = 1;
                self.until_needed().await;
            }
        }
    }

    #[inline]
    pub fn calls(&self, route_tag: u64) -> TimedCalls<'_> {
        TimedCalls {
            time: self,
            route_tag,
            handler: Cell::new(None),
            shown: self.activity.calls(),
        }
    }

    #[inline]
    pub fn is_contended(&self) -> bool {
        self.is_contended.get()
    }

    /// Of these sites, the one that is held and has used the most.
    pub fn most_used(&self, sites: impl Iterator<Item = u64>) -> Option<u64> {
        let accounts = self.accounts.borrow();
        let held = sites.filter_map(|site| Some((accounts.held_usage(site)?, site)));
        held.max()
            .map(|(_, site)| site)
            .filter(|_| self.is_enforced.get())
    }

    /// A request of a route with a held site has arrived. Returns false if it gets no turn in time.
    pub async fn admit(&self, route_tag: u64, site: u64) -> bool {
        let now_ms = coarse_ms();
        let is_other_route = self
            .last_route
            .replace(Some(route_tag))
            .is_some_and(|last| last != route_tag);
        self.notice_bystanders(1, is_other_route, now_ms);
        let mut ticket = Ticket::default();
        poll_fn(|cx| self.poll_turn(cx, site, Stage::Arriving, &mut ticket, coarse_ms())).await
    }

    /// Waits until a request that is under way may call the site. After a minute it goes on without a turn.
    pub fn poll_resume(&self, cx: &Context<'_>, site: u64, ticket: &mut Ticket) -> Poll<()> {
        self.poll_turn(cx, site, Stage::Resuming, ticket, coarse_ms())
            .map(drop)
    }

    /// Returns the time that held sites have used since the last tick. `has_several_services` tells whether more than one
    /// service has open requests, such as WebSockets, which are not counted again while they last.
    pub fn tick(&self, is_enforced: bool, has_several_services: bool, now_ms: u64) -> Duration {
        self.is_enforced.set(is_enforced);
        // This discards the waits for a processor so far, so that they are not subtracted from the next call of a plugin.
        self.processor_waits.take_ms();
        let mut accounts = self.accounts.borrow_mut();
        let is_needed = accounts.tick(now_ms, self.is_contended());
        self.activity.busy_sites.set(accounts.busy_sites());
        self.activity.harmful_sites.set(accounts.harmful_sites());
        if is_needed {
            self.wake_scheduler();
        } else if now_ms >= self.contended_until_ms.get() {
            self.is_contended.set(false);
            self.last_route.set(None);
        }
        self.notice_bystanders(0, has_several_services, now_ms);
        Duration::from_millis(self.held_ms.take())
    }

    /// Ready with false if the request gets no turn within [`WAIT_MAX_MS`].
    fn poll_turn(
        &self,
        cx: &Context<'_>,
        site: u64,
        stage: Stage,
        ticket: &mut Ticket,
        now_ms: u64,
    ) -> Poll<bool> {
        let mut accounts = self.accounts.borrow_mut();
        let Some(account) = accounts.get_mut(site) else {
            ticket.0 = None;
            return Poll::Ready(true);
        };
        let deadline_ms = ticket
            .0
            .as_ref()
            .map_or(now_ms + WAIT_MAX_MS, |own| own.deadline_ms);
        let paused_until_ms = account.paused_until_ms(stage, self.pause_clock(now_ms));
        let is_next = match &ticket.0 {
            Some(waiter) => !waiter.is_queued(),
            None => stage == Stage::Resuming || !account.has_waiters(),
        };
        let may_run = is_next && self.slice_ms.get() < SLICE_MS && paused_until_ms.is_none();
        if may_run || paused_until_ms.unwrap_or(now_ms) >= deadline_ms {
            ticket.0 = None;
            if !may_run {
                account.note_harm(now_ms);
            }
            return Poll::Ready(may_run);
        }
        let is_new = ticket.0.is_none();
        let waiter = ticket.0.get_or_insert_with(|| Waiter::new(deadline_ms));
        account.enqueue(waiter, cx.waker(), stage, is_new);
        self.wake_scheduler();
        Poll::Pending
    }

    /// Runs only if the coarse clock has advanced during a call, so at most once in a millisecond. A short call seldom
    /// sees a step of the clock and is then charged all of it, which is right on average. The time in which the worker got
    /// no processor is left out, or else a starved node would blame whichever plugin it was interrupted in.
    #[cold]
    fn end_long_call(&self, route_tag: u64, handler: &Arc<dyn Handler>, elapsed_ms: u64, now_ms: u64) {
        self.charge(
            route_tag,
            handler,
            elapsed_ms.saturating_sub(self.processor_waits.take_ms()),
            now_ms,
        );
    }

    fn charge(&self, route_tag: u64, handler: &Arc<dyn Handler>, call_ms: u64, now_ms: u64) {
        let long_calls_ms = self.activity.long_calls_ms.load(Relaxed);
        let used_ms = long_calls_ms - self.long_calls_ms.replace(long_calls_ms);
        let (mut accounts, site) = (self.accounts.borrow_mut(), site_id(route_tag, handler));
        if self.is_contended() && accounts.held_usage(site).is_some() {
            self.held_ms.update(|held_ms| held_ms + call_ms);
        }
        let account = accounts.charge(site, handler, route_tag != NO_ROUTE, call_ms);
        if account.note_long_call(used_ms, now_ms) >= STALL_MIN_MS && self.has_bystanders(now_ms) {
            account.note_harm(now_ms);
        }
        if self.activity.has_shortened_script.swap(false, Relaxed) {
            account.report_at_once();
            account.note_harm(now_ms);
        }
        self.slice_ms.update(|slice_ms| slice_ms + call_ms);
        if self.slice_ms.get() >= SLICE_MS {
            // Before routing there is no telling whose requests wait, so they count as those of other routes.
            self.notice_bystanders(0, route_tag == NO_ROUTE, now_ms);
            self.is_contended.set(true);
            self.contended_until_ms.set(now_ms + CONTENTION_MS);
        }
        self.wake_scheduler();
    }

    /// The break after a full slice. It lasts for as long as the worker has other work.
    async fn serve_others(&self, slice_ms: u64) {
        self.notice_bystanders(0, false, coarse_ms());
        if !self.has_bystanders(coarse_ms()) {
            // A new client needs a few turns before its request is counted. That is worth a hundredth of the time.
            if slice_ms >= 100 {
                sleep(Duration::from_millis(slice_ms / 100)).await;
            }
            return;
        }
        let step = Duration::from_millis(slice_ms / BREAK_STEPS);
        for _ in 0..BREAK_STEPS {
            let before = thread_cpu_time();
            sleep(step).await;
            if thread_cpu_time().saturating_sub(before) < step / 4 {
                break;
            }
        }
    }

    /// Requests that the worker has counted since the last call, beyond `own` ones, are those of routes that are not held.
    fn notice_bystanders(&self, own: u64, are_certain: bool, now_ms: u64) {
        let requests = self.count_requests.borrow()();
        let new = requests - self.known_requests.replace(requests);
        if are_certain || (self.is_contended() && new > own) {
            self.bystanders_until_ms.set(now_ms + BYSTANDER_MS);
        }
        let may_shorten = self.has_bystanders(now_ms) || (self.is_enforced.get() && !self.is_contended());
        self.activity.may_shorten_scripts.store(may_shorten, Relaxed);
    }

    /// Whether other routes are in use, and are to be protected.
    fn has_bystanders(&self, now_ms: u64) -> bool {
        self.is_enforced.get() && now_ms < self.bystanders_until_ms.get()
    }

    /// The time against which the pauses of sites are checked. `None` if they do not apply, because nobody would gain.
    fn pause_clock(&self, now_ms: u64) -> Option<u64> {
        self.has_bystanders(now_ms).then_some(now_ms)
    }

    async fn until_needed(&self) {
        let mut has_waited = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            self.scheduler.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    fn wake_scheduler(&self) {
        if let Some(scheduler) = self.scheduler.take() {
            scheduler.wake();
        }
    }
}

impl<'a> TimedCalls<'a> {
    /// Also ends the call before.
    #[inline]
    pub fn begin(&self, handler: &'a Arc<dyn Handler>) {
        let now_ms = coarse_ms();
        if let Some(earlier) = self.handler.replace(Some(handler)) {
            self.end(earlier, now_ms);
        }
        self.time.call_began_ms.set(now_ms);
        self.shown.begin(site_id(self.route_tag, handler));
    }

    /// The call may have been ended by other `TimedCalls` of the same request, which measure each poll of a future.
    #[inline]
    fn end(&self, handler: &Arc<dyn Handler>, now_ms: u64) {
        let began_ms = self.time.call_began_ms.take();
        if began_ms != now_ms && began_ms != 0 {
            self.time
                .end_long_call(self.route_tag, handler, now_ms - began_ms, now_ms);
        }
    }
}

impl Drop for TimedCalls<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(handler) = self.handler.get() {
            self.end(handler, coarse_ms());
        }
    }
}
