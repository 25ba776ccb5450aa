//! Finds the targets that hang, from the requests that are still waiting for them, so that a hang shows before any timeout.
//!
//! A target is silent while requests of a service wait for it and it responds to none of them. Long polls wait too, so a
//! silence is a hang only with further evidence, which `Silence::is_hang` lists. It then lasts until the target responds.

use crate::{cause::Cause, counts::Errors, latency, tally::Tally, wait::WaitingRequest};
use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};
use uuid::Uuid;

/// After this many seconds, a silence is long. Common long polls end after at most 25 seconds, and this leaves time for a
/// hang to be named within 30.
const LONG_S: u64 = 26;
/// The default of a service's timeouts. An operator who sets more expects longer waits, so [`LONG_S`] grows with it.
const DEFAULT_TIMEOUT_S: u64 = 60;
/// A response after this time shows that its route has long polls.
const LONG_POLL_MIN_US: u64 = 21_000_000;
/// A route counts as prompt after this many responses. A single one may have been a client's check that the route exists.
const PROMPT_RESPONSES_MIN: u64 = 3;
/// Requests pile up if at least this many wait, and a third of them have arrived lately. Long polls replace each other instead.
const PILE_MIN: u64 = 5;
/// With this many requests, of which a tenth have failed or lost their clients, a silence of [`CROWD_S`] is a hang.
const CROWD_MIN: u64 = 100;
const CROWD_S: u64 = 5;
/// A silence is forgotten after this many seconds without a waiting request. It bridges the pauses between retries.
const FORGOTTEN_AFTER_S: u64 = 10;
/// For this long after a hang, slow responses are those of its retried requests, and no sign of long polls.
const AFTERMATH_S: u64 = 120;
/// What is known of a route is forgotten after this time.
const HISTORY_S: u64 = 3_600;
/// The most routes with a history, which take half a megabyte. A hang of a further route needs one of the other signs.
const ROUTES_MAX: usize = 10_000;
/// The most silences that are tracked at once. If there are more, a shared cause still shows in the tracked ones.
const SILENCES_MAX: usize = 1_000;

/// The requests that are waiting at one moment, by service and target, and then by route.
#[derive(Clone, Debug, Default)]
pub struct WaitingRequests(BTreeMap<(Uuid, SocketAddr), BTreeMap<Uuid, Waiting>>);

#[derive(Clone, Copy, Debug, Default)]
struct Waiting {
    requests: u64,
    /// The requests that have waited for less than half of [`LONG_S`].
    recent: u64,
    /// The shortest timeout among the requests.
    timeout_s: u64,
}

#[derive(Debug, Default)]
pub struct Silences {
    /// The silences by service and target.
    silences: BTreeMap<(Uuid, SocketAddr), Silence>,
    routes: HashMap<Uuid, RouteHistory>,
    /// When a target of each service last hung.
    hung_at_s: HashMap<Uuid, u64>,
    /// The number of calls of [`Silences::judge`], which is the clock here. A stall of the node thus counts against no target.
    now_s: u64,
}

#[derive(Debug, Default)]
struct Silence {
    /// The seconds in which requests have waited.
    seconds: u64,
    last_waited_at_s: u64,
    /// The attempts that have timed out or lost their clients.
    unanswered: u64,
    is_hang: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct RouteHistory {
    /// The responses since the last slow one.
    prompt_responses: u64,
    responded_at_s: u64,
    long_poll_at_s: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SilentTarget {
    pub service: Uuid,
    pub address: SocketAddr,
    pub for_s: u64,
    pub waiting: u64,
}

impl WaitingRequests {
    pub fn add(&mut self, request: &WaitingRequest) {
        let waiting = Waiting {
            requests: 1,
            recent: u64::from(request.waited_ms < LONG_S * 1_000 / 2),
            timeout_s: request.timeout_ms.div_ceil(1_000),
        };
        self.add_for(
            (request.routing.service, request.backend),
            request.routing.route,
            waiting,
        );
    }

    pub fn add_all(&mut self, other: &WaitingRequests) {
        for (target, routes) in &other.0 {
            for (route, waiting) in routes {
                self.add_for(*target, *route, *waiting);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add_for(&mut self, target: (Uuid, SocketAddr), route: Uuid, more: Waiting) {
        let routes = self.0.entry(target).or_default();
        routes
            .entry(route)
            .and_modify(|waiting| {
                waiting.requests += more.requests;
                waiting.recent += more.recent;
                waiting.timeout_s = waiting.timeout_s.min(more.timeout_s);
            })
            .or_insert(more);
    }
}

impl Silences {
    /// Takes note of the exchanges that have ended.
    pub fn add(&mut self, tallies: &[Tally]) {
        for tally in tallies {
            let Some(backend) = tally.backend else {
                continue;
            };
            let target = (tally.routing.service, backend);
            let abandoned = count(&tally.errors, &[Cause::ClientClosed]);
            let responses = u64::from(tally.requests()).saturating_sub(abandoned) + tally.sessions();
            if responses > 0 {
                self.silences.remove(&target);
                self.add_responses(tally, responses, abandoned);
            } else if let Some(silence) = self.silences.get_mut(&target) {
                silence.unanswered += count(&tally.late, &[Cause::ClientGaveUp])
                    + count(
                        &tally.failed_attempts,
                        &[Cause::ResponseTimeout, Cause::ConnectTimeout],
                    );
            }
        }
    }

    fn add_responses(&mut self, tally: &Tally, responses: u64, abandoned: u64) {
        let route = tally.routing.route;
        if self.routes.len() >= ROUTES_MAX && !self.routes.contains_key(&route) {
            return;
        }
        let history = self.routes.entry(route).or_default();
        history.responded_at_s = self.now_s;
        let slow: u32 = tally.classes[latency::class(LONG_POLL_MIN_US)..].iter().sum();
        if u64::from(slow) <= abandoned {
            history.prompt_responses += responses;
            return;
        }
        history.prompt_responses = 0;
        if !self.hung_at_s.contains_key(&tally.routing.service) {
            history.long_poll_at_s = Some(self.now_s);
        }
    }

    /// Returns the targets that hang, ordered by service. Call it every second, with the requests that wait on all workers.
    pub fn judge(&mut self, waiting: &WaitingRequests) -> Vec<SilentTarget> {
        self.now_s += 1;
        self.forget_old();
        let mut by_service = HashMap::<Uuid, u64>::new();
        for ((service, _), routes) in &waiting.0 {
            *by_service.entry(*service).or_default() += total(routes);
        }
        for (target, routes) in &waiting.0 {
            if self.silences.len() >= SILENCES_MAX && !self.silences.contains_key(target) {
                continue;
            }
            let silence = self.silences.entry(*target).or_default();
            silence.seconds += 1;
            silence.last_waited_at_s = self.now_s;
            silence.is_hang |= silence.harms_a_crowd(total(routes), by_service[&target.0])
                || routes.iter().any(|(route, waiting)| {
                    silence.is_hang(*waiting, self.routes.get(route).copied().unwrap_or_default())
                });
        }
        let mut hanging = Vec::new();
        for (target, silence) in self.silences.iter().filter(|(_, silence)| silence.is_hang) {
            self.hung_at_s.insert(target.0, self.now_s);
            hanging.push(SilentTarget {
                service: target.0,
                address: target.1,
                for_s: silence.seconds,
                waiting: waiting.0.get(target).map_or(0, total),
            });
        }
        hanging
    }

    fn forget_old(&mut self) {
        let now_s = self.now_s;
        self.silences
            .retain(|_, silence| now_s <= silence.last_waited_at_s + FORGOTTEN_AFTER_S);
        self.hung_at_s.retain(|_, at_s| now_s <= *at_s + AFTERMATH_S);
        if now_s.is_multiple_of(60) {
            self.routes.retain(|_, history| {
                history.long_poll_at_s.take_if(|at_s| now_s > *at_s + HISTORY_S);
                now_s <= history.responded_at_s + HISTORY_S
            });
        }
    }
}

impl Silence {
    /// Whether the waiting requests of one route show that the target hangs. They do if they have outlasted their timeout, if
    /// the route has so far been prompt, or if they pile up.
    fn is_hang(&self, waiting: Waiting, history: RouteHistory) -> bool {
        if self.seconds < LONG_S {
            return false;
        }
        if self.seconds > waiting.timeout_s {
            return true;
        }
        let is_prompt = history.prompt_responses >= PROMPT_RESPONSES_MIN;
        let piles_up = waiting.requests >= PILE_MIN && waiting.recent * 3 >= waiting.requests;
        let is_unexpected = self.seconds >= waiting.timeout_s.saturating_mul(LONG_S) / DEFAULT_TIMEOUT_S;
        history.long_poll_at_s.is_none()
            && ((is_prompt && piles_up) || (is_unexpected && (is_prompt || piles_up)))
    }

    fn harms_a_crowd(&self, at_target: u64, of_service: u64) -> bool {
        self.seconds >= CROWD_S
            && of_service + self.unanswered >= CROWD_MIN
            && self.unanswered * 10 >= at_target
    }
}

fn total(routes: &BTreeMap<Uuid, Waiting>) -> u64 {
    routes.values().map(|waiting| waiting.requests).sum()
}

fn count(errors: &Errors, causes: &[Cause]) -> u64 {
    let kinds = errors.kinds().filter(|(kind, _)| causes.contains(&kind.cause));
    kinds.map(|(_, count)| count).sum()
}

#[cfg(test)]
mod tests;
