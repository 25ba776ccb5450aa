//! The open requests of each service on one worker, and how much of what is left it may take.
//!
//! While more than an eighth of something is free, everybody may take it. After that, a service may have seven times what
//! is still free, so the largest is refused first and greedy ones end up with equal shares (the dynamic threshold of
//! switch buffers). One that answers nothing may have only as much as is free, since it will not give it back soon.

use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};
use troop_backends::Turn;
use troop_telemetry::incident::{self, IncidentKind};
use uuid::Uuid;

/// How many times what is free one service may have.
pub(super) const FACTOR: u64 = 7;
/// This many requests that wait on a node are a pile. Fewer may be long polls, and harm nobody.
const PILE: u64 = 100;
/// The same on one of very many workers.
const PILE_MIN: u64 = 16;
/// Seconds with a pile and without a response, after which a service counts as stuck.
const STUCK_S: u32 = 5;

pub(super) struct Shares {
    /// By service, or by route if it has none.
    loads: RefCell<FxHashMap<Uuid, Rc<Load>>>,
    pub totals: Rc<Totals>,
    pile: u64,
}

#[derive(Default)]
pub(super) struct Totals {
    pub requests: Cell<u64>,
    /// Of requests that need a connection to a backend for themselves.
    pub sockets: Cell<u64>,
}

#[derive(Default)]
pub(super) struct Load {
    totals: Rc<Totals>,
    /// Such as `service shop`.
    pub name: String,
    pub requests: Cell<u64>,
    /// Those that wait for the service to respond.
    waiting: Cell<u64>,
    /// 2 at a response, and one less after each second.
    answers: Cell<u8>,
    stuck_s: Cell<u32>,
}

/// One open request or session, until it is dropped.
pub(crate) struct Share {
    /// If the service has `max_concurrent_requests`.
    pub turn: Option<Turn>,
    load: Rc<Load>,
    has_socket: bool,
    is_waiting: bool,
}

impl Shares {
    pub fn new(workers: u64) -> Self {
        Shares {
            loads: RefCell::default(),
            totals: Rc::default(),
            pile: (PILE / workers).max(PILE_MIN),
        }
    }

    #[inline]
    pub fn load(&self, id: Uuid, name: &dyn Fn() -> String) -> Rc<Load> {
        let known = self.loads.borrow().get(&id).cloned();
        known.unwrap_or_else(|| self.add(id, name))
    }

    #[cold]
    fn add(&self, id: Uuid, name: &dyn Fn() -> String) -> Rc<Load> {
        let load = Rc::new(Load {
            totals: Rc::clone(&self.totals),
            name: name(),
            ..Load::default()
        });
        self.loads.borrow_mut().insert(id, Rc::clone(&load));
        load
    }

    /// How many services have open requests, or have answered one in the last seconds.
    pub fn active_services(&self) -> usize {
        self.loads.borrow().len()
    }

    /// Reports services that are stuck, and forgets those without requests.
    pub fn each_second(&self) {
        self.loads.borrow_mut().retain(|id, load| {
            let answers = load.answers.replace(load.answers.get().saturating_sub(1));
            let (name, waiting) = (&load.name, load.waiting.get());
            let is_piling = waiting >= self.pile && answers < 2;
            let seconds = if is_piling { load.stuck_s.get() + 1 } else { 0 };
            load.stuck_s.set(seconds);
            if seconds >= STUCK_S {
                incident::report(IncidentKind::ServiceStuck, id, || {
                    format!(
                        "{name} has not responded for {seconds} s, and {waiting} requests wait on one worker"
                    )
                });
            }
            load.requests.get() > 0 || answers > 0
        });
    }
}

impl Load {
    /// Whether it may take one more of something. Its first request always may.
    pub fn may_take(&self, used: u64, capacity: u64) -> bool {
        let free = capacity.saturating_sub(used);
        let factor = if self.answers.get() > 0 { FACTOR } else { 1 };
        free > capacity / (FACTOR + 1) || self.requests.get() < (free * factor).max(1)
    }

    #[inline]
    pub fn take(self: Rc<Self>, has_socket: bool) -> Share {
        self.requests.update(|count| count + 1);
        self.totals.requests.update(|count| count + 1);
        self.totals.sockets.update(|count| count + u64::from(has_socket));
        Share {
            turn: None,
            load: self,
            has_socket,
            is_waiting: false,
        }
    }
}

impl Share {
    /// From now on the request waits for a response. Until then the service has not been sent anything, and is not to blame
    /// for the time that a client or a plugin takes.
    #[inline]
    pub fn begin_waiting(&mut self) {
        self.load
            .waiting
            .update(|count| count + u64::from(!self.is_waiting));
        self.is_waiting = true;
    }

    /// There is a response that is no error of the gateway, or a backend has accepted the session.
    #[inline]
    pub fn answered(&mut self) {
        self.load
            .waiting
            .update(|count| count - u64::from(self.is_waiting));
        self.load.answers.set(2);
        self.is_waiting = false;
    }
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        let load = &self.load;
        load.requests.update(|count| count - 1);
        load.waiting.update(|count| count - u64::from(self.is_waiting));
        load.totals.requests.update(|count| count - 1);
        load.totals
            .sockets
            .update(|count| count - u64::from(self.has_socket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(shares: &Shares, service: u128) -> Option<Share> {
        let load = shares.load(Uuid::from_u128(service), &|| format!("service s{service}"));
        let may = load.may_take(shares.totals.sockets.get(), 800);
        may.then(|| load.take(true))
    }

    fn fill(shares: &Shares, service: u128) -> Vec<Share> {
        std::iter::from_fn(|| take(shares, service)).collect()
    }

    #[test]
    fn one_stuck_service_takes_nearly_all_and_each_further_one_half_of_the_rest() {
        let shares = Shares::new(1);
        let held = [1, 2, 3].map(|service| fill(&shares, service));
        assert_eq!(held.each_ref().map(Vec::len), [700, 50, 25]);
        take(&shares, 4).unwrap().answered();
        assert_eq!(
            fill(&shares, 4).len(),
            22,
            "one that answers gets most of the rest"
        );
        drop(held);
        assert_eq!(fill(&shares, 3).len(), 700);
    }

    #[test]
    fn two_greedy_services_end_up_with_equal_shares() {
        let shares = Shares::new(1);
        let mut held = [fill(&shares, 0), fill(&shares, 1)];
        for turn in 0..2_000 {
            held[turn % 2].pop().unwrap().answered();
            for (service, own) in (0..).zip(&mut held) {
                own.extend(fill(&shares, service));
            }
        }
        assert!(held[0].len().abs_diff(held[1].len()) <= 8);
    }

    #[test]
    fn a_service_is_named_when_requests_pile_up_and_it_answers_none() {
        let shares = Shares::new(1);
        let is_named = || {
            incident::current()
                .iter()
                .any(|found| found.detail.contains("s77 has not"))
        };
        let mut held = fill(&shares, 77);
        (0..2 * STUCK_S).for_each(|_| shares.each_second());
        assert!(!is_named(), "nothing was sent to the service yet");
        held.iter_mut().for_each(Share::begin_waiting);
        for _ in 0..2 * STUCK_S {
            held.pop().unwrap().answered();
            shares.each_second();
        }
        assert!(!is_named());
        (0..2 * STUCK_S).for_each(|_| shares.each_second());
        assert!(is_named());
    }
}
