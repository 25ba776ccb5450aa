//! Tracks the open requests of each service on one worker, and limits each service's share of the worker's capacity.
//!
//! While more than an eighth is free, any service may take more. After that, a service may hold at most seven times
//! what is still free, so the largest is refused first and greedy services end up with equal shares (the dynamic
//! threshold of network switch buffers). An unresponsive service may hold only as much as is free, since it will not
//! release it soon.

use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};
use troop_backends::ConcurrencyPermit;
use uuid::Uuid;

/// A service may hold at most this many times the capacity that is still free.
pub(super) const FACTOR: u64 = 7;

#[derive(Default)]
pub(super) struct Shares {
    /// The load of each service, keyed by service id, or by route id for a route without a service.
    loads: RefCell<FxHashMap<Uuid, Rc<Load>>>,
    pub totals: Rc<Totals>,
}

#[derive(Default)]
pub(super) struct Totals {
    pub requests: Cell<u64>,
    /// The number of open requests that need a dedicated upstream connection.
    pub sockets: Cell<u64>,
}

#[derive(Default)]
pub(super) struct Load {
    totals: Rc<Totals>,
    /// The name used in reports, such as `service shop`.
    pub name: String,
    pub requests: Cell<u64>,
    /// A countdown that is positive if the service has responded recently. Each response sets it to 2, and it drops by
    /// one every second.
    response_countdown: Cell<u8>,
}

/// A guard that counts one open request or session against its service's share until it is dropped.
pub(crate) struct Share {
    /// The request's permit, if the service has `max_concurrent_requests`.
    pub turn: Option<ConcurrencyPermit>,
    /// How many requests of the service were open on this worker when this one arrived, including itself.
    pub concurrency: u32,
    load: Rc<Load>,
    has_socket: bool,
}

impl Shares {
    #[inline(always)]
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

    /// Returns how many services have open requests or have responded in the last few seconds.
    pub fn active_services(&self) -> usize {
        self.loads.borrow().len()
    }

    /// Ages the services' last responses, and forgets the services without requests.
    pub fn each_second(&self) {
        self.loads.borrow_mut().retain(|_, load| {
            let response_countdown = load
                .response_countdown
                .replace(load.response_countdown.get().saturating_sub(1));
            load.requests.get() > 0 || response_countdown > 0
        });
    }
}

impl Load {
    /// Whether this service may take one more unit of a resource with the given usage and capacity. A service without
    /// open requests always may.
    pub fn may_take(&self, used: u64, capacity: u64) -> bool {
        let free = capacity.saturating_sub(used);
        let factor = if self.response_countdown.get() > 0 {
            FACTOR
        } else {
            1
        };
        free > capacity / (FACTOR + 1) || self.requests.get() < (free * factor).max(1)
    }

    #[inline]
    pub fn take(self: Rc<Self>, has_socket: bool) -> Share {
        self.requests.update(|count| count + 1);
        self.totals.requests.update(|count| count + 1);
        self.totals.sockets.update(|count| count + u64::from(has_socket));
        Share {
            turn: None,
            concurrency: self.requests.get() as u32,
            load: self,
            has_socket,
        }
    }
}

impl Share {
    /// Records a response that is not a gateway error, or a session that a backend has accepted.
    #[inline]
    pub fn answered(&self) {
        self.load.response_countdown.set(2);
    }
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        let load = &self.load;
        load.requests.update(|count| count - 1);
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
        let shares = Shares::default();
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
        let shares = Shares::default();
        let mut held = [fill(&shares, 0), fill(&shares, 1)];
        for turn in 0..2_000 {
            held[turn % 2].pop().unwrap().answered();
            for (service, own) in (0..).zip(&mut held) {
                own.extend(fill(&shares, service));
            }
        }
        assert!(held[0].len().abs_diff(held[1].len()) <= 8);
    }
}
