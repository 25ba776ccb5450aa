//! Coarse timers, one per client connection, checked every 100 ms ([`TICK`]). A timeout never fires early, and fires up
//! to 100 ms late, or later if the worker was blocked. Time in which the worker was paused counts against no timeout.
//!
//! Extending a deadline is a single store, and only overdue connections are woken. A tokio timer per request was
//! measured at 5 % of the cost of a proxied request.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    net::IpAddr,
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};
use troop_api_types::signals::Signal;
use troop_traffic::{Routing, Wait, WaitingRequests};
use uuid::Uuid;

/// How often timers are checked.
pub const TICK: Duration = Duration::from_millis(100);

/// A tick that is at least this late indicates that the worker was paused, because the process was stopped or a call
/// blocked the thread. Shorter delays count as elapsed time, so that a merely busy worker's timeouts keep their length.
const PAUSE_MIN_MS: u64 = 500;

/// What a connection waits for. The connection itself decides what an expired timer means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// Waits for the next request.
    Idle,
    /// Waits for the rest of a request head.
    Head,
    /// A request is in progress; the proxy loop checks the timer itself.
    Exchange,
    /// Waits for the client to read the response.
    Response,
}

/// Timer of one connection.
pub struct ConnectionTimer {
    pub request: Wait,
    state: Cell<ConnectionState>,
    deadline: Cell<u64>,
    /// By when the client must have read some of the response, independent of the current state.
    write_deadline: Cell<u64>,
    /// Both deadlines as they were after the last tick.
    at_last_tick: [Cell<u64>; 2],
    /// Whether the client of a bidirectional stream has not ended its side but is currently sending nothing.
    client_quiet: Cell<bool>,
    /// Whether the timer belongs to a whole client connection, as opposed to an HTTP/2 stream, a mirrored request or a
    /// UDP session.
    is_connection: Cell<bool>,
    is_draining: Cell<bool>,
    ends_with_tunnels: Cell<bool>,
    /// Who has opened the current tunnel, session or stream.
    caller: Cell<Option<OpenCaller>>,
    ending: Cell<Option<Ending>>,
    waker: RefCell<Option<Waker>>,
    clock: Rc<TickClock>,
    /// The index of this timer in [`Timers::timers`].
    index: Cell<usize>,
}

/// The client of an exchange that may last forever, and the entities that permit the exchange.
#[derive(Clone, Copy, Default)]
pub struct OpenCaller {
    pub address: Option<IpAddr>,
    pub consumer: Option<Uuid>,
    pub credential: Option<Uuid>,
    /// The entity type and the fingerprint of the credential, unless a plugin has made it up.
    pub stored_as: Option<(&'static str, u64)>,
    /// When the credential expires, in milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
    /// The id of the OAuth 2.0 token with which the request was authenticated.
    pub token: Option<Uuid>,
    /// For how many reviews that token has been missing.
    pub reviews_without_token: u8,
    /// The id of the service, or nil if the route has none.
    pub service: Uuid,
    /// When the worker noticed that the service had been deleted, on the clock of the timers.
    pub service_deleted_ms: Option<u64>,
}

impl std::fmt::Debug for OpenCaller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenCaller")
            .field("consumer", &self.consumer)
            .finish_non_exhaustive()
    }
}

/// How the gateway ends a tunnel, session or stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Abort,
    /// A WebSocket gets a close frame. Everything else is aborted.
    GoAway,
}

/// A coarse clock that counts milliseconds since the worker started and is updated at every tick.
pub(crate) struct TickClock {
    started: Instant,
    now: Cell<u64>,
    /// The total time for which the worker has been paused.
    paused_ms: Cell<u64>,
    ends_tunnels: Cell<bool>,
}

/// The timers of one worker.
pub struct Timers {
    clock: Rc<TickClock>,
    timers: RefCell<Vec<Rc<ConnectionTimer>>>,
    has_drain_begun: Cell<bool>,
}

const NEVER: u64 = u64::MAX;

impl ConnectionTimer {
    /// Enters `state` for at most `timeout`, rounded up to the next tick.
    #[inline]
    pub fn wait(&self, state: ConnectionState, timeout: Duration) {
        self.state.set(state);
        self.extend(timeout);
    }

    /// Enters `state` without a deadline. Use this when the awaited operation has a timeout of its own.
    #[inline]
    pub fn wait_without_timeout(&self, state: ConnectionState) {
        self.state.set(state);
        self.deadline.set(NEVER);
    }

    /// Sets the deadline of the current state to `timeout` from now.
    #[inline]
    pub fn extend(&self, timeout: Duration) {
        let millis = u64::try_from(timeout.as_millis()).unwrap_or(NEVER);
        self.deadline.set(self.in_about(millis));
    }

    /// Returns the deadline that is `millis` from now, plus one tick because the clock may be that far behind.
    #[inline]
    fn in_about(&self, millis: u64) -> u64 {
        let now = self.clock.now.get();
        now.saturating_add(millis).saturating_add(TICK_MS)
    }

    /// Sets the deadline by which a blocked client must resume reading to `timeout` from now, unless an earlier one is
    /// already set.
    pub fn set_write_deadline(&self, timeout: Duration) {
        let millis = u64::try_from(timeout.as_millis()).unwrap_or(NEVER);
        self.write_deadline
            .set(self.write_deadline.get().min(self.in_about(millis)));
    }

    pub fn clear_write_deadline(&self) {
        self.write_deadline.set(NEVER);
    }

    /// Whether the response must be ended, because the client missed its write deadline, the response was aborted, or
    /// it is being closed together with the tunnels.
    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.write_deadline.get() <= self.clock.now.get()
            || self.is_aborted()
            || (self.ends_with_tunnels.get() && self.clock.ends_tunnels.get())
    }

    /// Sets whether [`Timers::end_tunnels`] also aborts the current response.
    #[inline]
    pub fn set_ends_with_tunnels(&self, ends: bool) {
        self.ends_with_tunnels.set(ends);
    }

    /// Sets the caller that [`Timers::review_callers`] examines.
    #[inline]
    pub fn set_caller(&self, caller: Option<OpenCaller>) {
        self.caller.set(caller);
    }

    pub fn is_aborted(&self) -> bool {
        self.ending.get().is_some()
    }

    /// Moves the deadline to `timeout` from now unless it is earlier already.
    pub fn shorten(&self, timeout: Duration) {
        let before = self.deadline.get();
        self.extend(timeout);
        self.deadline.set(self.deadline.get().min(before));
    }

    pub fn state(&self) -> ConnectionState {
        self.state.get()
    }

    /// Whether the connection is draining because it was open when [`Timers::drain_open`] was called.
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Whether a tunnel must end although its client has done nothing wrong.
    pub fn is_going_away(&self) -> bool {
        self.ending
            .get()
            .map_or(self.clock.ends_tunnels.get(), |ending| ending == Ending::GoAway)
    }

    #[inline]
    pub fn is_overdue(&self) -> bool {
        self.deadline.get() <= self.clock.now.get()
    }

    pub fn now_ms(&self) -> u64 {
        self.clock.now.get()
    }

    /// Like [`now_ms`](Self::now_ms), but excluding the time in which the worker was paused. A client's speed is
    /// measured with this clock.
    #[inline]
    pub fn running_ms(&self) -> u64 {
        self.clock.now.get() - self.clock.paused_ms.get()
    }

    /// Records whether the client of a bidirectional stream has nothing to send now.
    pub fn set_client_quiet(&self, quiet: bool) {
        self.client_quiet.set(quiet);
    }

    /// Whether the upstream of a bidirectional stream has been silent for too long. While the client is silent too, the
    /// upstream may have nothing to send, so the deadline is extended instead.
    pub fn is_stream_overdue(&self, timeout: Duration) -> bool {
        let is_overdue = self.is_overdue();
        if is_overdue && self.client_quiet.get() {
            self.extend(timeout);
            return false;
        }
        is_overdue
    }

    /// Stores the waker of the connection's task.
    pub fn register_waker(&self, cx: &Context<'_>) {
        let mut waker = self.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
            *waker = Some(cx.waker().clone());
        }
    }

    /// Runs `work`, and makes the timer wake the current task whenever a deadline passes.
    pub async fn wake_on_timeout<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            self.register_waker(cx);
            work.as_mut().poll(cx)
        })
        .await
    }

    /// Runs `work` until the deadline. Returns `None` if it has not completed by then.
    pub async fn until_deadline<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if self.is_overdue() => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Postpones deadlines by `late_ms` after a late tick. After a pause, all deadlines move. After a shorter delay,
    /// only those set since the previous tick move, because they were computed from that tick's time with a margin of
    /// only one [`TICK`].
    fn postpone_deadlines(&self, late_ms: u64) {
        for (deadline, earlier) in [&self.deadline, &self.write_deadline]
            .into_iter()
            .zip(&self.at_last_tick)
        {
            if late_ms >= PAUSE_MIN_MS || deadline.get() != earlier.get() {
                deadline.set(deadline.get().saturating_add(late_ms));
                earlier.set(deadline.get());
            }
        }
    }

    pub fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}

const TICK_MS: u64 = TICK.as_millis() as u64;

impl Default for Timers {
    fn default() -> Self {
        let clock = TickClock {
            started: Instant::now(),
            now: Cell::new(0),
            paused_ms: Cell::new(0),
            ends_tunnels: Cell::new(false),
        };
        Timers {
            clock: Rc::new(clock),
            timers: RefCell::default(),
            has_drain_begun: Cell::new(false),
        }
    }
}

impl Timers {
    /// Creates a timer. It is unregistered by [`release`](Self::release), or at the first tick after it has been
    /// dropped.
    pub fn register(&self) -> Rc<ConnectionTimer> {
        let mut timers = self.timers.borrow_mut();
        let timer = Rc::new(ConnectionTimer {
            request: Wait::default(),
            state: Cell::new(ConnectionState::Idle),
            deadline: Cell::new(NEVER),
            write_deadline: Cell::new(NEVER),
            at_last_tick: [Cell::new(NEVER), Cell::new(NEVER)],
            client_quiet: Cell::new(false),
            is_connection: Cell::new(false),
            is_draining: Cell::new(false),
            ends_with_tunnels: Cell::new(false),
            caller: Cell::new(None),
            ending: Cell::new(None),
            waker: RefCell::default(),
            clock: Rc::clone(&self.clock),
            index: Cell::new(timers.len()),
        });
        timers.push(Rc::clone(&timer));
        timer
    }

    /// Unregisters a timer that the caller is about to drop. Otherwise the timers of all HTTP/2 streams since the last
    /// tick would be freed at once, which overflows the allocator's cache.
    pub fn release(&self, timer: &Rc<ConnectionTimer>) {
        // Drop the waker, because it would keep the task's memory alive.
        timer.waker.take();
        // Remove the timer only if just the list and the caller hold it. A body may still have another reference.
        if Rc::strong_count(timer) == 2 {
            let (mut timers, index) = (self.timers.borrow_mut(), timer.index.get());
            timers.swap_remove(index);
            if let Some(moved) = timers.get(index) {
                moved.index.set(index);
            }
        }
    }

    pub fn now_ms(&self) -> u64 {
        self.clock.now.get()
    }

    pub fn tick(&self) {
        self.tick_at(u64::try_from(self.clock.started.elapsed().as_millis()).unwrap_or(NEVER));
    }

    /// Advances the age of each request that is being processed, and calls `count` for requests that have just become
    /// overdue. Requests that wait for their client to read do not age.
    pub fn tick_requests(&self, count: impl Fn(&Routing, Signal)) {
        for timer in self.timers.borrow().iter() {
            if timer.state() == ConnectionState::Exchange
                && let Some(late) = timer.request.tick(TICK_MS as u32)
            {
                count(&timer.request.routing(), late);
            }
        }
    }

    /// Returns the requests that have waited for their backends, without any progress, since the previous call.
    pub fn waiting_requests(&self) -> WaitingRequests {
        let mut waiting = WaitingRequests::default();
        // A pause of the worker postpones all deadlines, which must not look like progress.
        let paused_ms = self.clock.paused_ms.get();
        for timer in self.timers.borrow().iter() {
            let deadline = timer.deadline.get();
            if timer.state() == ConnectionState::Exchange
                && deadline != NEVER
                && let Some(request) = timer
                    .request
                    .sample(timer.running_ms(), deadline.saturating_sub(paused_ms))
            {
                waiting.add(&request);
            }
        }
        waiting
    }

    fn tick_at(&self, now: u64) {
        let late_ms = now
            .saturating_sub(self.clock.now.replace(now))
            .saturating_sub(TICK_MS);
        if late_ms >= PAUSE_MIN_MS {
            self.clock.paused_ms.update(|paused_ms| paused_ms + late_ms);
        }
        let mut retained = 0;
        self.timers.borrow_mut().retain(|timer| {
            timer.postpone_deadlines(late_ms);
            timer.index.set(retained);
            let is_used = Rc::strong_count(timer) > 1;
            retained += usize::from(is_used);
            is_used
        });
        self.wake_where(|timer| timer.is_overdue() || timer.is_stalled());
    }

    /// Creates a timer for a whole client connection, which [`drain_open`](Self::drain_open) applies to.
    pub fn register_connection(&self) -> Rc<ConnectionTimer> {
        let timer = self.register();
        timer.is_connection.set(true);
        timer
    }

    /// Marks all currently open connections to be closed after their current requests.
    pub fn drain_open(&self) {
        self.has_drain_begun.set(true);
        for timer in self.timers.borrow().iter() {
            timer.is_draining.set(timer.is_connection.get());
        }
        self.wake_all();
    }

    /// Returns how many of the connections marked by [`drain_open`](Self::drain_open) are still open.
    pub fn draining_count(&self) -> u64 {
        let timers = self.timers.borrow();
        timers
            .iter()
            .filter(|timer| timer.is_draining() && Rc::strong_count(timer) > 1)
            .count() as u64
    }

    /// Whether [`drain_open`](Self::drain_open) was called.
    pub fn has_drain_begun(&self) -> bool {
        self.has_drain_begun.get()
    }

    pub fn end_tunnels(&self) {
        self.clock.ends_tunnels.set(true);
        self.wake_all();
    }

    /// Lets `review` update the caller of each open tunnel, session and stream, and ends those for which it returns an
    /// ending. An idle connection stays open, because behind a proxy its next request may come from another client.
    pub fn review_callers(&self, mut review: impl FnMut(&mut OpenCaller) -> Option<Ending>) {
        for timer in self.timers.borrow().iter() {
            let is_open = matches!(
                timer.state(),
                ConnectionState::Exchange | ConnectionState::Response
            );
            let Some(mut caller) = timer.caller.get().filter(|_| is_open && !timer.is_aborted()) else {
                continue;
            };
            timer.ending.set(review(&mut caller));
            timer.caller.set(Some(caller));
            if timer.is_aborted() {
                timer.wake();
            }
        }
    }

    /// Wakes every connection, for example to drain.
    pub fn wake_all(&self) {
        self.wake_where(|_| true);
    }

    fn wake_where(&self, pick: fn(&ConnectionTimer) -> bool) {
        for timer in self.timers.borrow().iter().filter(|timer| pick(timer)) {
            timer.wake();
        }
    }
}

/// Converts an [`Instant`] to Unix time.
pub struct WallClock {
    started: Instant,
    unix_us: u64,
}

impl WallClock {
    /// Creates a clock from the current time, given in microseconds since the Unix epoch.
    pub fn new(unix_us: u64) -> Self {
        WallClock {
            started: Instant::now(),
            unix_us,
        }
    }

    /// Converts `moment` to microseconds since the Unix epoch.
    #[inline]
    pub fn unix_us_at(&self, moment: Instant) -> u64 {
        let since = moment.saturating_duration_since(self.started);
        self.unix_us
            .saturating_add(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::future::{pending, ready};

    #[test]
    fn a_timer_expires_only_after_its_timeout() {
        let timers = Timers::default();
        let timer = timers.register();
        assert!(!timer.is_overdue());
        timer.wait(ConnectionState::Head, Duration::from_millis(300));
        for (now, overdue) in [(0, false), (300, false), (399, false), (400, true)] {
            timers.clock.now.set(now);
            assert_eq!(timer.is_overdue(), overdue, "{now}");
        }
        timer.wait_without_timeout(ConnectionState::Exchange);
        assert!(!timer.is_overdue());
    }

    #[test]
    fn a_released_timer_leaves_the_list_at_once_and_alone() {
        let timers = Timers::default();
        let [dropped, first, shared, open, last] = [(); 5].map(|()| timers.register());
        drop(dropped);
        timers.tick_at(100);
        let of_body = Rc::clone(&shared);
        for timer in [first, last, shared] {
            timers.release(&timer);
        }
        let listed: Vec<_> = timers.timers.borrow().iter().map(Rc::as_ptr).collect();
        assert_eq!(listed, [&open, &of_body].map(Rc::as_ptr));
    }

    #[test]
    fn a_late_tick_does_not_shorten_timeouts_that_began_just_before_it() {
        let timers = Timers::default();
        let start = || {
            let timer = timers.register();
            timer.wait(ConnectionState::Exchange, Duration::from_millis(300));
            timer.set_write_deadline(Duration::from_millis(300));
            timer
        };
        let old = start();
        timers.tick_at(100);
        let new = start();
        for (now, expired) in [(600, false), (899, false), (900, true)] {
            timers.tick_at(now);
            assert!(old.is_overdue() && old.is_stalled(), "{now}");
            assert_eq!([new.is_overdue(), new.is_stalled()], [expired; 2], "{now}");
        }
    }

    #[test]
    fn a_pause_of_the_worker_counts_against_no_timeout() {
        let timers = Timers::default();
        let timer = timers.register();
        timer.wait(ConnectionState::Exchange, Duration::from_millis(300));
        timer.set_write_deadline(Duration::from_millis(300));
        for (now, expired) in [(100, false), (7_200, false), (7_300, false), (7_400, true)] {
            timers.tick_at(now);
            assert_eq!([timer.is_overdue(), timer.is_stalled()], [expired; 2], "{now}");
        }
        assert_eq!((timer.now_ms(), timer.running_ms()), (7_400, 400));
    }

    #[test]
    fn a_client_that_reads_nothing_is_stalled_in_every_state() {
        let timers = Timers::default();
        let timer = timers.register();
        timer.wait_without_timeout(ConnectionState::Exchange);
        timer.set_write_deadline(Duration::from_millis(400));
        timers.clock.now.set(400);
        timer.set_write_deadline(Duration::from_millis(400));
        assert!(!timer.is_stalled());
        timers.clock.now.set(500);
        assert!(
            timer.is_stalled() && !timer.is_overdue(),
            "a second check does not extend the deadline"
        );
        timer.clear_write_deadline();
        assert!(!timer.is_stalled());
    }

    #[test]
    fn a_stream_does_not_time_out_while_its_client_may_still_send() {
        let timers = Timers::default();
        let timer = timers.register();
        let timeout = Duration::from_millis(300);
        timer.wait(ConnectionState::Exchange, timeout);
        timer.set_client_quiet(true);
        for now in [400, 800] {
            timers.clock.now.set(now);
            assert!(timer.is_overdue() && !timer.is_stream_overdue(timeout), "{now}");
        }
        timer.set_client_quiet(false);
        timers.clock.now.set(1_200);
        assert!(timer.is_stream_overdue(timeout));
    }

    #[test]
    fn shorten_never_extends_a_deadline() {
        let timers = Timers::default();
        let timer = timers.register();
        timer.wait(ConnectionState::Response, Duration::from_millis(900));
        for (timeout_ms, now, overdue) in [(90_000, 999, false), (90_000, 1_000, true)] {
            timers.clock.now.set(0);
            timer.shorten(Duration::from_millis(timeout_ms));
            timers.clock.now.set(now);
            assert_eq!(timer.is_overdue(), overdue, "{timeout_ms} {now}");
        }
        timers.clock.now.set(0);
        timer.shorten(Duration::from_millis(400));
        timers.clock.now.set(500);
        assert!(timer.is_overdue());
    }

    #[test]
    fn work_ends_at_the_deadline_but_a_result_counts_even_then() {
        let timers = Timers::default();
        let timer = timers.register();
        timer.wait(ConnectionState::Exchange, Duration::from_millis(300));
        let wait = || timer.until_deadline(pending::<u8>()).now_or_never();
        assert_eq!(wait(), None);
        timers.clock.now.set(400);
        assert_eq!(wait(), Some(None));
        assert_eq!(timer.until_deadline(ready(5)).now_or_never(), Some(Some(5)));
    }

    #[test]
    fn a_dropped_timer_is_removed() {
        let timers = Timers::default();
        let timer = timers.register();
        let other = timers.register();
        drop(timer);
        timers.tick();
        assert_eq!(timers.timers.borrow().len(), 1);
        drop(other);
    }
}
