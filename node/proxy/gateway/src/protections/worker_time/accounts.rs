//! The time that each site has used on a worker, and the requests that wait for it.
//!
//! An account exists from the first charge until its time is forgotten, so sites with quick plugins seldom have one.

use rustc_hash::FxHashMap;
use std::{
    cell::RefCell,
    collections::VecDeque,
    rc::{self, Rc},
    sync::{Arc, Weak},
    task::Waker,
};
use troop_plugin_api::Handler;

/// Half of the used time is forgotten after this long.
const HALF_LIFE_MS: f64 = 2_000.0;
/// A site that has used less is never held. One step of the coarse clock is at most this long.
const HELD_MIN_MS: u64 = 10;
/// Nor is a site held if another one has used more than this many times as much.
const HELD_RATIO: u64 = 8;
/// The longest pause of a site. Code in Rust or C cannot be interrupted, so each of its next calls harms others again.
const PAUSE_MAX_MS: u64 = 600_000;
/// A long call is remembered for this long after its pause, so that the next one is known to be no exception.
const LONG_CALL_MEMORY_MS: u64 = 30_000;
/// After a request has left a queue without a turn, the queue counts as too long for this many ticks.
const TOO_LONG_TICKS: u32 = 10;
/// A site is reported when it has been busy for this long. A shorter burst is over before anybody could act.
const BUSY_MIN_MS: u64 = 3_000;
/// The most that one tick adds to that time while no request waits, so that a single long call, such as one that loads
/// code, is not reported. With a queue all time counts, because a worker with little of a processor has few ticks.
const BUSY_STEP_MAX_MS: u64 = 1_000;
/// A site is busy while requests wait for it, or while it takes this percentage of a contended worker's time.
const BUSY_PERCENT: u64 = 80;
/// A site counts as harmful for this long after the last harm, or after the pause that followed it.
const HARM_MS: u64 = 15_000;

#[derive(Default)]
pub(super) struct Accounts {
    by_site: FxHashMap<u64, Account>,
    /// The largest `recent_ms` of a site on a route.
    most_ms: u64,
    ticked_at_ms: u64,
}

pub(super) struct Account {
    /// Keeps the number of the site from being used again, and tells whether its plugin instance still exists.
    handler: Weak<dyn Handler>,
    /// All requests pass the sites before routing, so holding those would help nobody.
    has_route: bool,
    recent_ms: u64,
    since_tick_ms: u64,
    /// The longest recent call, and until when it is remembered.
    long_call: Option<(u64, u64)>,
    paused_until_ms: u64,
    /// Grows while the site is busy, and falls twice as fast at other times.
    busy_ms: u64,
    is_reported: bool,
    harmful_until_ms: u64,
    resuming: VecDeque<rc::Weak<Waiter>>,
    arriving: VecDeque<rc::Weak<Waiter>>,
    /// For how many more ticks the queue of arriving requests counts as too long.
    too_long_ticks: u32,
    /// Whether the last turn went to the newest request.
    was_newest: bool,
}

/// Why a request needs the time of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// None of the site's calls has run for the request yet.
    Arriving,
    /// The request is under way and holds other resources, so it goes before those that arrive.
    Resuming,
}

/// A request that waits. It leaves its queue by being dropped.
pub(super) struct Waiter {
    pub deadline_ms: u64,
    /// `None` once it was taken from the queue and woken.
    waker: RefCell<Option<Waker>>,
}

impl Accounts {
    pub fn get_mut(&mut self, site: u64) -> Option<&mut Account> {
        self.by_site.get_mut(&site)
    }

    pub fn charge(
        &mut self,
        site: u64,
        handler: &Arc<dyn Handler>,
        has_route: bool,
        call_ms: u64,
    ) -> &mut Account {
        let account = self.by_site.entry(site).or_insert_with(|| Account {
            handler: Arc::downgrade(handler),
            has_route,
            recent_ms: 0,
            since_tick_ms: 0,
            long_call: None,
            paused_until_ms: 0,
            busy_ms: 0,
            is_reported: false,
            harmful_until_ms: 0,
            resuming: VecDeque::new(),
            arriving: VecDeque::new(),
            too_long_ticks: 0,
            was_newest: false,
        });
        account.recent_ms += call_ms;
        account.since_tick_ms += call_ms;
        if has_route {
            self.most_ms = self.most_ms.max(account.recent_ms);
        }
        account
    }

    /// What the site has used recently, if its requests have to wait for their turn.
    pub fn held_usage(&self, site: u64) -> Option<u64> {
        let account = self.by_site.get(&site).filter(|account| account.has_route)?;
        let uses_much = account.recent_ms > HELD_MIN_MS.max(self.most_ms / HELD_RATIO);
        let is_paused = account.paused_until_ms > self.ticked_at_ms;
        (uses_much || is_paused || account.has_waiters()).then_some(account.recent_ms)
    }

    /// Wakes up to `count` requests, first those of the site that has used the least. Returns how many it has woken.
    pub fn wake(&mut self, count: usize, pause_clock: Option<u64>) -> usize {
        let mut waiting: Vec<_> = self
            .by_site
            .values_mut()
            .filter(|own| own.has_waiters())
            .collect();
        waiting.sort_by_key(|account| account.recent_ms);
        let mut woken = 0;
        for account in waiting {
            let is_paused = account.paused_until_ms(Stage::Arriving, pause_clock).is_some();
            while woken < count
                && let Some(waiter) = account.take_next(is_paused)
            {
                waiter.wake();
                woken += 1;
            }
        }
        woken
    }

    /// Forgets some of the used time, and wakes the requests that have waited too long. Returns whether any request
    /// waits, or any site is paused.
    pub fn tick(&mut self, now_ms: u64, is_contended: bool) -> bool {
        let elapsed_ms = now_ms - std::mem::replace(&mut self.ticked_at_ms, now_ms);
        let kept = 0.5_f64.powf(elapsed_ms as f64 / HALF_LIFE_MS);
        let mut is_needed = false;
        self.most_ms = 0;
        self.by_site.retain(|_, account| {
            account.wake_overdue(now_ms);
            let new_ms = std::mem::take(&mut account.since_tick_ms);
            account.recent_ms = ((account.recent_ms - new_ms) as f64 * kept) as u64 + new_ms;
            account.long_call.take_if(|(_, until_ms)| *until_ms <= now_ms);
            let takes_most = is_contended && new_ms * 100 >= elapsed_ms * BUSY_PERCENT;
            account.follow_load(takes_most || account.has_waiters(), elapsed_ms);
            // Clients also leave during a short wait, so that counts only while the site is busy.
            if account.is_reported && account.too_long_ticks > 0 {
                account.note_harm(now_ms);
            }
            if account.handler.strong_count() == 0 && !account.has_waiters() {
                return false;
            }
            is_needed |= account.has_waiters() || account.paused_until_ms > now_ms;
            if account.has_route {
                self.most_ms = self.most_ms.max(account.recent_ms);
            }
            account.recent_ms + account.busy_ms > 0
                || account.long_call.is_some()
                || account.has_waiters()
                || account.harmful_until_ms > now_ms
        });
        is_needed
    }

    pub fn busy_sites(&self) -> impl Iterator<Item = u64> {
        let reported = self.by_site.iter().filter(|(_, account)| account.is_reported);
        reported.map(|(site, _)| *site)
    }

    /// A site that serves all its requests is not among them, however long they queue.
    pub fn harmful_sites(&self) -> impl Iterator<Item = u64> {
        let harmful = self
            .by_site
            .iter()
            .filter(|(_, account)| account.harmful_until_ms > self.ticked_at_ms);
        harmful.map(|(site, _)| *site)
    }
}

impl Account {
    /// Other requests wait for the whole of a call, so a share of the time is not enough for them if calls are long.
    /// From its second long call on, a site therefore pauses for the cube of the call's length in seconds: 27 ms after
    /// 300 ms, and 27 s after 3 s. Returns the length that two calls have reached.
    pub fn note_long_call(&mut self, used_ms: u64, now_ms: u64) -> u64 {
        if used_ms == 0 {
            return 0;
        }
        let earlier_ms = self.long_call.map_or(0, |(longest_ms, _)| longest_ms);
        let pause_ms = used_ms.min(earlier_ms).saturating_pow(3) / 1_000_000;
        self.paused_until_ms = self.paused_until_ms.max(now_ms + pause_ms.min(PAUSE_MAX_MS));
        self.long_call = Some((
            earlier_ms.max(used_ms),
            self.paused_until_ms + LONG_CALL_MEMORY_MS,
        ));
        used_ms.min(earlier_ms)
    }

    pub fn note_harm(&mut self, now_ms: u64) {
        self.harmful_until_ms = now_ms.max(self.paused_until_ms) + HARM_MS;
    }

    /// The end of the pause, if the site is paused for such a request. Requests that are under way are finished.
    pub fn paused_until_ms(&self, stage: Stage, pause_clock: Option<u64>) -> Option<u64> {
        (stage == Stage::Arriving && pause_clock? < self.paused_until_ms).then_some(self.paused_until_ms)
    }

    pub fn report_at_once(&mut self) {
        (self.busy_ms, self.is_reported) = (BUSY_MIN_MS, true);
    }

    /// It may count requests that have left since the last tick.
    pub fn has_waiters(&self) -> bool {
        !self.resuming.is_empty() || !self.arriving.is_empty()
    }

    /// A request that was woken too late for its slice keeps its place at the front.
    pub fn enqueue(&mut self, waiter: &Rc<Waiter>, waker: &Waker, stage: Stage, is_new: bool) {
        let queue = match stage {
            Stage::Arriving => &mut self.arriving,
            Stage::Resuming => &mut self.resuming,
        };
        match waiter.waker.replace(Some(waker.clone())) {
            Some(_) => {}
            None if is_new => queue.push_back(Rc::downgrade(waiter)),
            None => queue.push_front(Rc::downgrade(waiter)),
        }
    }

    /// In a queue that is too long, the oldest requests get their turn just as their clients give up, and nobody is
    /// served. So every second turn goes to the newest request then. The others keep the oldest from starving.
    fn take_next(&mut self, is_paused: bool) -> Option<Rc<Waiter>> {
        while let Some(waiter) = self.resuming.pop_front() {
            if let Some(waiter) = waiter.upgrade() {
                return Some(waiter);
            }
        }
        if is_paused {
            return None;
        }
        self.was_newest = self.too_long_ticks > 0 && !self.was_newest;
        loop {
            let waiter = match self.was_newest {
                true => self.arriving.pop_back()?,
                false => self.arriving.pop_front()?,
            };
            match waiter.upgrade() {
                Some(waiter) => return Some(waiter),
                None => self.too_long_ticks = TOO_LONG_TICKS,
            }
        }
    }

    fn wake_overdue(&mut self, now_ms: u64) {
        let stays = |waiter: &rc::Weak<Waiter>| {
            let Some(waiter) = waiter.upgrade() else {
                return false;
            };
            if now_ms >= waiter.deadline_ms {
                waiter.wake();
            }
            waiter.is_queued()
        };
        self.resuming.retain(stays);
        let before = self.arriving.len();
        self.arriving.retain(stays);
        self.too_long_ticks = match self.arriving.len() < before {
            true => TOO_LONG_TICKS,
            false => self.too_long_ticks.saturating_sub(1),
        };
    }

    fn follow_load(&mut self, is_busy: bool, elapsed_ms: u64) {
        let step_max_ms = if self.has_waiters() {
            u64::MAX
        } else {
            BUSY_STEP_MAX_MS
        };
        self.busy_ms = match is_busy {
            true => BUSY_MIN_MS.min(self.busy_ms + elapsed_ms.min(step_max_ms)),
            false => self.busy_ms.saturating_sub(2 * elapsed_ms),
        };
        self.is_reported = self.busy_ms == BUSY_MIN_MS || (self.is_reported && self.busy_ms > 0);
    }
}

impl Waiter {
    pub fn new(deadline_ms: u64) -> Rc<Self> {
        Rc::new(Waiter {
            deadline_ms,
            waker: RefCell::default(),
        })
    }

    pub fn is_queued(&self) -> bool {
        self.waker.borrow().is_some()
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
