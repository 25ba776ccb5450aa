//! Tracks the services whose exchanges have recently failed on this node, with a 5xx or later: how often, why, and since
//! when. A service is tracked from its first failure on. The health verdict decides, across all nodes, whether the
//! failures are too many.

use crate::{
    cause::{Cause, ErrorKind},
    counts::Errors,
    tally::Tally,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
};
use troop_api_types::traffic::{FAILING_SHARE, FailingService};
use uuid::Uuid;

/// The shortest window over which a service's errors are evaluated. A busy service uses it, so that its alarm clears
/// soon after the errors end.
const WINDOW_MIN_S: u64 = 15;
/// The window of a quiet service grows up to this length, until it contains [`ERRORS_WANTED`] errors.
const WINDOW_MAX_S: u64 = 120;
/// How many errors a window should contain. With this many, chance alone rarely moves the error rate across the alarm
/// threshold.
const ERRORS_WANTED: u64 = 20;
/// A series of errors counts as over after a gap of this many times their average interval. Such a gap occurs by chance
/// after only one error in a million.
const PAUSE_INTERVALS: u64 = 20;
/// Up to this many errors raise no alarm. They are remembered even after a gap, because they may come from a failing
/// service with very little traffic.
const STRAY_ERRORS_MAX: u64 = 4;
/// Clients that give up count only if at least one in this many does. Fewer may just have changed their minds.
const GIVING_UP_ONE_IN: u64 = 4;
/// The most services that are tracked at once. If more fail, a shared cause still shows in the tracked ones.
const WATCHED_MAX: usize = 1_000;
/// The most failing services that a node includes in its health report, which it sends every second.
const REPORTED_MAX: usize = 10;
/// The most backends with errors that are remembered for each service and second.
const BACKENDS_MAX: usize = 16;

/// What the configuration says about a service.
#[derive(Debug, Default)]
pub struct ServiceFacts {
    pub name: Option<String>,
    pub has_one_target: bool,
    pub upstream: Option<String>,
    /// The revision that has just changed the service, if any. Errors that begin now are reported as following that
    /// change.
    pub changed_by: Option<u64>,
}

#[derive(Debug, Default)]
pub struct Failures {
    services: BTreeMap<Uuid, Watched>,
}

#[derive(Debug, Default)]
struct Watched {
    seconds: VecDeque<Second>,
    onset: Option<Onset>,
}

#[derive(Debug, Default)]
struct Second {
    at: u64,
    requests: u64,
    /// The 5xx responses and the late errors together.
    errors: Errors,
    late_errors: u64,
    /// The errors that each backend has caused, including attempts that were then retried.
    backends: BTreeMap<SocketAddr, Errors>,
}

/// The start of a series of errors: when they became frequent, or when a change to the service brought a different kind
/// of error.
#[derive(Debug)]
struct Onset {
    /// The most frequent kind of error at the last evaluation.
    kind: ErrorKind,
    at: u64,
    revision: u64,
    follows_change: bool,
}

impl Failures {
    pub fn add(&mut self, tallies: &[Tally], now_s: u64) {
        for tally in tallies {
            // Ignore 5xx responses to malformed requests, because any client can provoke a 505.
            let fails = tally
                .errors
                .worst()
                .is_some_and(|kind| kind.cause != Cause::BadRequest);
            if (fails || !late_failures(tally).is_empty()) && self.services.len() < WATCHED_MAX {
                self.services.entry(tally.routing.service).or_default();
            }
        }
        for tally in tallies {
            let Some(watched) = self.services.get_mut(&tally.routing.service) else {
                continue;
            };
            let (second, counts) = (watched.second(now_s), tally.responses());
            let (late, mut errors) = (late_failures(tally), counts.errors.clone());
            errors.add_all(&late);
            second.requests += counts.requests + counts.sessions();
            second.errors.add_all(&errors);
            second.late_errors += late.total();
            let has_errors = errors.server_errors() + tally.failed_attempts.total() > 0;
            if let Some(backend) = tally
                .backend
                .filter(|_| has_errors && second.backends.len() < BACKENDS_MAX)
            {
                let of_backend = second.backends.entry(backend).or_default();
                of_backend.add_all(&errors);
                of_backend.add_all(&tally.failed_attempts);
            }
        }
    }

    /// Evaluates the tracked services, and returns those with the most errors. Call it every second, with the revision
    /// that this node serves.
    pub fn judge(
        &mut self,
        now_s: u64,
        revision: u64,
        facts: impl Fn(Uuid) -> ServiceFacts,
    ) -> Vec<FailingService> {
        let mut failing = Vec::new();
        let has_room = self.services.len() < WATCHED_MAX / 2;
        self.services.retain(|id, watched| {
            watched.fit_window(now_s);
            let (requests, errors, late_errors) = watched.sum();
            let Some(kind) = errors.worst() else {
                return watched.seconds.iter().any(|second| second.late_errors > 0);
            };
            if watched.has_paused(now_s, errors.server_errors()) {
                watched.onset = None;
                return has_room && errors.server_errors() <= STRAY_ERRORS_MAX;
            }
            let facts = facts(*id);
            let lasting = watched.onset.take();
            let lasting = lasting.filter(|onset| facts.changed_by.is_none() || onset.kind.counts_with(kind));
            // Hysteresis: once a series of errors has begun, the rate must fall well below the threshold to end it.
            let share_min = if lasting.is_some() {
                FAILING_SHARE / 2.0
            } else {
                FAILING_SHARE
            };
            let is_frequent = errors.server_errors() as f64 > requests as f64 * share_min;
            let onset = lasting.unwrap_or_else(|| Onset {
                kind: kind.clone(),
                at: now_s,
                revision: facts.changed_by.unwrap_or(revision),
                follows_change: facts.changed_by.is_some(),
            });
            failing.push(FailingService {
                id: *id,
                requests,
                errors: errors.server_errors(),
                late_errors,
                status: errors.only_server_status().filter(|_| late_errors == 0),
                cause: watched.cause(kind, &facts),
                name: facts.name,
                upstream: facts.upstream,
                for_s: now_s.saturating_sub(onset.at),
                revision: onset.revision,
                follows_change: onset.follows_change,
            });
            watched.onset = is_frequent.then(|| Onset {
                kind: kind.clone(),
                ..onset
            });
            true
        });
        // A busy service with a few errors must not displace a quiet one that is down.
        let is_frequent =
            |service: &FailingService| service.errors as f64 > service.requests as f64 * FAILING_SHARE;
        failing.sort_by_key(|service| Reverse((is_frequent(service), service.errors)));
        failing.truncate(REPORTED_MAX);
        failing
    }
}

impl Watched {
    fn second(&mut self, at: u64) -> &mut Second {
        if self.seconds.back().is_none_or(|last| last.at != at) {
            self.seconds.push_back(Second {
                at,
                ..Second::default()
            });
        }
        self.seconds.back_mut().expect("invariant: one was just added")
    }

    /// Drops the oldest seconds from the window if they are too old, or if the window has enough errors without them.
    fn fit_window(&mut self, now_s: u64) {
        let mut errors: u64 = self
            .seconds
            .iter()
            .map(|second| second.errors.server_errors())
            .sum();
        while let Some(first) = self.seconds.front() {
            let (age_s, oldest_errors) = (first.at.abs_diff(now_s), first.errors.server_errors());
            let is_needed =
                oldest_errors > 0 && errors - oldest_errors < ERRORS_WANTED && age_s < WINDOW_MAX_S;
            if age_s < WINDOW_MIN_S || is_needed {
                return;
            }
            errors -= oldest_errors;
            self.seconds.pop_front();
        }
    }

    /// Whether the last error was so long ago that the series is over. `errors` is the number of errors in the window.
    fn has_paused(&self, now_s: u64, errors: u64) -> bool {
        let failing = self
            .seconds
            .iter()
            .filter(|second| second.errors.server_errors() > 0);
        let times = || failing.clone().map(|second| second.at);
        let (first, last) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
        let pause_s = PAUSE_INTERVALS * (last - first) / (errors - 1).max(1);
        now_s.abs_diff(last) >= pause_s.max(WINDOW_MIN_S)
    }

    /// Returns the exchanges of the window, their errors, and how many of those errors were late.
    fn sum(&self) -> (u64, Errors, u64) {
        let exchanges = self.seconds.iter().map(|second| second.requests).sum();
        let all = self.seconds.iter().flat_map(|second| second.errors.kinds());
        let is_giving_up = |kind: &ErrorKind| kind.cause == Cause::ClientGaveUp;
        let given_up: u64 = all
            .clone()
            .filter(|(kind, _)| is_giving_up(kind))
            .map(|(_, count)| count)
            .sum();
        let ignored = if given_up * GIVING_UP_ONE_IN < exchanges {
            given_up
        } else {
            0
        };
        let mut errors = Errors::default();
        for (kind, count) in all.filter(|(kind, _)| ignored == 0 || !is_giving_up(kind)) {
            errors.add(kind, *count);
        }
        let late_errors: u64 = self.seconds.iter().map(|second| second.late_errors).sum();
        (exchanges, errors, late_errors.saturating_sub(ignored))
    }

    fn cause(&self, kind: &ErrorKind, facts: &ServiceFacts) -> String {
        let backends = self.seconds.iter().flat_map(|second| &second.backends);
        if kind.cause == Cause::RetryBudget {
            // The budget only ends requests whose attempts have failed, so those attempts are the cause to look for.
            let mut attempts = Errors::default();
            backends.clone().for_each(|(_, errors)| attempts.add_all(errors));
            if let Some(attempt) = attempts.worst().filter(|attempt| attempt.is_about_target()) {
                return format!("{}; {}", self.cause(attempt, facts), kind.message("a target"));
            }
        }
        let backends = backends.filter(|(_, errors)| kind.is_about_target() && errors.has(kind));
        let backends: BTreeSet<_> = backends.map(|(address, _)| address).collect();
        match (backends.first(), backends.len()) {
            (None, _) => kind.message("a target"),
            (Some(only), 1) if facts.has_one_target => kind.message(&format!("its only target, {only},")),
            (Some(one), 1) => kind.message(&format!("its target {one}")),
            (Some(first), count) => kind.message(&format!("its target {first}, like {} more,", count - 1)),
        }
    }
}

/// Returns the late errors that say something about the service. The end of an idle tunnel is what its timeout is for, and
/// a cut follows from what the operator did.
fn late_failures(tally: &Tally) -> Errors {
    let mut failures = Errors::default();
    for (kind, count) in tally.late.kinds() {
        if kind.is_server_error() && !matches!(kind.cause, Cause::IdleTimeout | Cause::Cut) {
            failures.add(kind, *count);
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Routing;

    /// Builds one second of traffic: two successful responses, and `refused` requests whose connection a backend
    /// refused.
    fn second(refused: usize) -> Vec<Tally> {
        let routing = Routing {
            route: Uuid::from_u128(1),
            service: Uuid::from_u128(2),
            ..Routing::default()
        };
        let kind = ErrorKind::new(502, Cause::ConnectionRefused);
        let mut backend = Tally::new(routing, Some(([10, 0, 0, 7], 80).into()));
        let mut nowhere = Tally::new(routing, None);
        (0..2).for_each(|_| backend.count_response(40));
        for _ in 0..refused {
            backend.count_failed_attempt(&kind);
            nowhere.count_error(40, &kind);
        }
        vec![backend, nowhere]
    }

    fn run(failures: &mut Failures, now_s: u64, revision: u64, refused: usize) -> Vec<FailingService> {
        failures.add(&second(refused), now_s);
        failures.judge(now_s, revision, |_| ServiceFacts {
            name: Some("orders".into()),
            has_one_target: true,
            upstream: None,
            changed_by: (now_s == 101).then_some(357),
        })
    }

    #[test]
    fn errors_keep_the_revision_with_which_they_began_and_are_forgotten_when_they_end() {
        let mut failures = Failures::default();
        assert_eq!(run(&mut failures, 100, 356, 0), []);
        run(&mut failures, 101, 357, 3);
        let expected = FailingService {
            id: Uuid::from_u128(2),
            name: Some("orders".into()),
            requests: 10,
            errors: 6,
            late_errors: 0,
            upstream: None,
            status: Some(502),
            cause: "its only target, 10.0.0.7:80, refuses connections".into(),
            for_s: 9,
            revision: 357,
            follows_change: true,
        };
        assert_eq!(run(&mut failures, 110, 358, 3), [expected]);
        assert_eq!(run(&mut failures, 110 + WINDOW_MAX_S, 358, 0), []);
        assert!(failures.services.is_empty());
    }

    #[test]
    fn late_errors_count_unless_they_say_nothing_about_the_service() {
        for (cause, count, expected) in [
            (Cause::ResponseBroken, 5, 5),
            (Cause::ClientGaveUp, 24, 0),
            (Cause::ClientGaveUp, 25, 25),
            (Cause::IdleTimeout, 100, 0),
            (Cause::Cut, 100, 0),
        ] {
            let (mut failures, mut tally) = (Failures::default(), Tally::new(Routing::default(), None));
            (0..100).for_each(|_| tally.count_response(40));
            (0..count).for_each(|_| tally.count_late_error(&ErrorKind::new(504, cause)));
            failures.add(&[tally], 100);
            let failing = failures.judge(100, 1, |_| ServiceFacts::default());
            let found = failing
                .first()
                .map_or((0, 0, None), |one| (one.errors, one.late_errors, one.status));
            assert_eq!(found, (expected, expected, None), "{cause:?}");
        }
    }

    #[test]
    fn errors_follow_no_change_that_has_not_touched_their_service() {
        let mut failures = Failures::default();
        assert!(!run(&mut failures, 100, 356, 3)[0].follows_change);
        run(&mut failures, 298, 357, 0);
        let failing = run(&mut failures, 300, 357, 3);
        assert_eq!((failing[0].revision, failing[0].follows_change), (357, false));
    }
}
