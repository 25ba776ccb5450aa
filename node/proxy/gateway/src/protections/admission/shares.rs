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
/// A service can count as stuck only while at least this many requests on a node wait for its response.
const STUCK_REQUESTS: u64 = 100;
/// The lower bound for each worker's part of `STUCK_REQUESTS`, which matters on nodes with very many workers.
const STUCK_REQUESTS_PER_WORKER_MIN: u64 = 16;
/// A service counts as stuck after it has had many waiting requests and no response for this many seconds.
const STUCK_S: u32 = 5;
/// A service counts as stuck only after at least one in this many of its waiting requests has failed or been abandoned
/// by its client. Waiting alone is not enough, because long polls wait too.
const UNANSWERED_DIVISOR: u64 = 10;

pub(super) struct Shares {
    /// The load of each service, keyed by service id, or by route id for a route without a service.
    loads: RefCell<FxHashMap<Uuid, Rc<Load>>>,
    pub totals: Rc<Totals>,
    stuck_requests: u64,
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
    /// The number of requests that are waiting for the service's response.
    waiting: Cell<u64>,
    /// A countdown that is positive if the service has responded recently. Each response sets it to 2, and it drops by
    /// one every second.
    response_countdown: Cell<u8>,
    /// The number of attempts in the current second that failed or were abandoned by their client.
    unanswered: Cell<u64>,
    /// For how many seconds many requests have been waiting without any response, and how many attempts have failed in
    /// that time.
    silence: Cell<(u32, u64)>,
}

/// A guard that counts one open request or session against its service's share until it is dropped.
pub(crate) struct Share {
    /// The request's permit, if the service has `max_concurrent_requests`.
    pub turn: Option<ConcurrencyPermit>,
    /// How many requests of the service were open on this worker when this one arrived, including itself.
    pub concurrency: u32,
    load: Rc<Load>,
    has_socket: bool,
    is_waiting: bool,
}

impl Shares {
    pub fn new(workers: u64) -> Self {
        Shares {
            loads: RefCell::default(),
            totals: Rc::default(),
            stuck_requests: (STUCK_REQUESTS / workers).max(STUCK_REQUESTS_PER_WORKER_MIN),
        }
    }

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

    /// Reports services that are stuck, and forgets those without requests.
    pub fn each_second(&self, mut report: impl FnMut(Uuid, String)) {
        self.loads.borrow_mut().retain(|id, load| {
            let response_countdown = load.response_countdown.replace(load.response_countdown.get().saturating_sub(1));
            let (name, waiting, just_ended) = (&load.name, load.waiting.get(), load.unanswered.take());
            let (seconds, unanswered) = match load.silence.get() {
                (seconds, earlier) if waiting + just_ended >= self.stuck_requests && response_countdown < 2 => (seconds + 1, earlier + just_ended),
                _ => (0, 0),
            };
            load.silence.set((seconds, unanswered));
            if seconds >= STUCK_S && unanswered >= (waiting + just_ended) / UNANSWERED_DIVISOR {
                report(*id, format!(
                    "{name} has not responded for {seconds} s; on one worker, {waiting} requests wait and {unanswered} have gone unanswered"
                ));
            }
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
            is_waiting: false,
        }
    }
}

impl Share {
    /// Marks the request as waiting for the service's response. Time before this call was spent by the client or a
    /// plugin, so it does not count against the service.
    #[inline]
    pub fn begin_waiting(&mut self) {
        let was_waiting = std::mem::replace(&mut self.is_waiting, true);
        // If the request was already waiting, this is a retry, and the previous attempt counts as failed.
        let counter = if was_waiting {
            &self.load.unanswered
        } else {
            &self.load.waiting
        };
        counter.update(|count| count + 1);
    }

    /// Stops counting the request as waiting, without counting it as a failure of the service. This is used, for
    /// example, when the client does not send the rest of its request.
    #[inline]
    pub fn end_waiting(&mut self) {
        let was_waiting = std::mem::take(&mut self.is_waiting);
        self.load.waiting.update(|count| count - u64::from(was_waiting));
    }

    /// Records a response that is not a gateway error, or a session that a backend has accepted.
    #[inline]
    pub fn answered(&mut self) {
        self.end_waiting();
        self.load.response_countdown.set(2);
    }
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        let load = &self.load;
        load.requests.update(|count| count - 1);
        if self.is_waiting {
            load.waiting.update(|count| count - 1);
            load.unanswered.update(|count| count + 1);
        }
        load.totals.requests.update(|count| count - 1);
        load.totals
            .sockets
            .update(|count| count - u64::from(self.has_socket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::ops::Range;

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

    /// The behaviour of a simulated client for each of its requests. Times are in seconds.
    #[derive(Clone, Copy, Debug)]
    struct ClientBehaviour {
        /// How long the upload takes. The service cannot respond before it ends.
        upload_s: u32,
        /// Whether troop forwards the body while it arrives.
        is_streamed: bool,
        /// The client gives up after this time, and sends its next request.
        patience_s: u32,
    }

    /// Simulates 300 clients for two minutes. The service responds after `delay_s`, except during `outage`. Returns,
    /// for each second, whether the service was reported as stuck, and how many clients gave up on a request that the
    /// service had fully received.
    fn run(behaviour: ClientBehaviour, delay_s: u32, outage: &Range<u32>, spread_s: u32) -> Vec<(bool, u32)> {
        let shares = Shares::new(1);
        let mut clients: Vec<(u32, Option<Share>)> =
            (0..300).map(|client| (client % spread_s, None)).collect();
        let second = |now| {
            let mut harmed = 0;
            for (sent_at, share) in clients.iter_mut().filter(|(sent_at, _)| *sent_at <= now) {
                let age = now - *sent_at;
                let is_answered = age >= behaviour.upload_s + delay_s && !outage.contains(&now);
                if let Some(mut ended) = share.take_if(|_| is_answered || age >= behaviour.patience_s) {
                    match (is_answered, age <= behaviour.upload_s) {
                        (true, _) => ended.answered(),
                        (false, true) => ended.end_waiting(),
                        (false, false) => harmed += 1,
                    }
                    *sent_at = now;
                }
                let share = share.get_or_insert_with(|| take(&shares, 1).unwrap());
                if now - *sent_at
                    == if behaviour.is_streamed {
                        0
                    } else {
                        behaviour.upload_s
                    }
                {
                    share.begin_waiting();
                }
            }
            let mut is_named = false;
            shares.each_second(|_, _| is_named = true);
            (is_named, harmed)
        };
        (0..120).map(second).collect()
    }

    #[test]
    fn a_service_is_named_as_stuck_only_after_clients_were_harmed_and_for_as_long_as_they_are() {
        let mut random = StdRng::seed_from_u64(87);
        let (mut harmless, mut stuck) = (0, 0);
        for _ in 0..200 {
            let mut pick = |values: &[u32]| values[random.random_range(0..values.len())];
            let behaviour = ClientBehaviour {
                upload_s: pick(&[0, 0, 30]),
                is_streamed: pick(&[0, 1]) == 1,
                patience_s: pick(&[3, 25, 200]),
            };
            let (delay_s, outage, spread_s) = (pick(&[1, 2, 20]), 20..pick(&[20, 100]), pick(&[1, 10]));
            let seconds = run(behaviour, delay_s, &outage, spread_s);
            let case = format!("{behaviour:?}, delay {delay_s}, outage {outage:?}, spread {spread_s}");
            let first_harm = seconds
                .iter()
                .position(|(_, harmed)| *harmed > 0)
                .unwrap_or(seconds.len());
            assert!(
                seconds[..first_harm].iter().all(|(is_named, _)| !is_named),
                "{case}"
            );
            harmless += u32::from(first_harm == seconds.len());
            if behaviour.upload_s == 0 && !outage.is_empty() && (delay_s..30).contains(&behaviour.patience_s)
            {
                stuck += 1;
                let is_named = |(is_named, _): &(bool, u32)| *is_named;
                assert!(seconds[55..100].iter().all(is_named), "{case}");
                assert!(!seconds[100 + delay_s as usize..].iter().any(is_named), "{case}");
            }
        }
        assert!(harmless > 50 && stuck > 20, "{harmless} {stuck}");
    }
}
