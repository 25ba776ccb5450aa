//! The traffic counts from which a change is evaluated, and the classification of request outcomes in those counts.

use crate::statistics::Share;
use std::{collections::BTreeMap, sync::Arc};
use troop_api_types::{
    signals::{LATE_MS, SLOW_MS, Signal, Signal::*},
    traffic::{TrafficError, TrafficReport, TrafficStats},
};
use troop_reason::Reason;
use troop_traffic::Cause;

/// The maximum length, in seconds, of the control window before the change ([`Sides::past`]).
pub const PAST_S: u64 = 300;
/// The length, in seconds, of the [`Sides::latest`] control window when all nodes serve the change.
pub const LATEST_S: u64 = 10;
/// The signals that mean that a request or session failed even though it has no error status.
const FAILING_SIGNALS: [Signal; 7] = [
    BrokenBody,
    BrokenTunnel,
    IdleTunnel,
    GrpcError,
    SessionRefused,
    SessionFailed,
    SessionUnanswered,
];
const OTHER_SIGNALS: [Signal; 6] = [
    BusyWorker,
    CorsRefused,
    Redirect,
    Session,
    Upgraded,
    UpgradeRefused,
];

pub type Report = Arc<TrafficReport>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Some nodes serve the change, each for this percentage of its requests.
    Stage(u8),
    /// All nodes serve a change that was not tested in a rollout stage.
    Guard,
    /// All nodes serve a change that has passed its stages.
    Committed,
    /// All nodes serve a change that an operator has confirmed, so the requests that it rejects are considered intended.
    Confirmed,
    /// An operator has confirmed a change that the preview rated as harmful, so the errors that the preview predicted
    /// are considered intended too.
    Accepted,
}

pub struct Counts {
    pub phase: Phase,
    /// The duration, in seconds, that the author requested for each stage or for the guard.
    pub period_s: u64,
    /// The length, in seconds, of the window of traffic with the change ([`Sides::changed`]).
    pub age_s: u64,
    /// The number of recent requests that the preview expects to move to another route. See
    /// [`troop_api_types::guards::Rollout::moved_requests`].
    pub moved_requests: Option<u64>,
    pub routes: Sides<Report>,
    /// The per-target counts of the services and upstreams in [`crate::Change::counted_backends`].
    pub targets: Sides<Report>,
    /// The per-caller counts for the routes from [`crate::routes_needing_callers`]. The outer array holds the counts by
    /// client address and by consumer. Each inner array holds the counts without the change and with it.
    pub callers: Option<[[Report; 2]; 2]>,
}

/// The traffic served with the change, and three control samples of traffic served without it.
#[derive(Clone, Default)]
pub struct Sides<T> {
    pub changed: T,
    /// The traffic of the whole cluster before the change.
    pub past: T,
    /// The most recent traffic without the change. During a rollout stage, this is the traffic served without the
    /// change at the same time. Otherwise it is the last few seconds of `past`.
    pub latest: T,
    /// During a rollout stage, the traffic that the stage's nodes served before they got the change. It is empty otherwise.
    pub node_baseline: T,
}

impl Counts {
    pub(crate) fn is_stage(&self) -> bool {
        matches!(self.phase, Phase::Stage(_))
    }

    /// Returns the length of [`Sides::past`] in seconds. It is less than [`PAST_S`] if all nodes were started more
    /// recently than that.
    pub(crate) fn past_s(&self) -> f64 {
        let changed = &self.routes.changed;
        let since = changed.nodes.iter().map(|node| node.since).min().unwrap_or(0);
        changed
            .until
            .saturating_sub(since.saturating_add(self.age_s))
            .clamp(LATEST_S, PAST_S) as f64
    }

    pub(crate) fn has_causes(&self) -> bool {
        self.routes.changed.nodes.iter().all(|node| !node.lacks_causes)
    }
}

impl<T> Sides<T> {
    pub fn new([changed, past, latest, node_baseline]: [T; 4]) -> Self {
        Sides {
            changed,
            past,
            latest,
            node_baseline,
        }
    }

    pub fn all(&self) -> [&T; 4] {
        [&self.changed, &self.past, &self.latest, &self.node_baseline]
    }

    pub(crate) fn map<'s, U>(&'s self, convert: impl Fn(&'s T) -> U) -> Sides<U> {
        Sides::new(self.all().map(convert))
    }
}

impl Sides<Outcomes> {
    pub(crate) fn sum<'s>(all: impl IntoIterator<Item = &'s Self>) -> Self {
        let mut sums: [Outcomes; 4] = Default::default();
        for sides in all {
            sums.iter_mut()
                .zip(sides.all())
                .for_each(|(sum, outcomes)| sum.add(outcomes));
        }
        Sides::new(sums)
    }
}

/// A kind of request outcome that is counted separately. A few kinds, such as [`Signal::Upgraded`], only serve as totals.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Failure {
    /// An error response, identified by its status, its cause, the name of the responsible plugin, and the plugin's reason code.
    Error(u16, Cause, Option<String>, Option<&'static str>),
    Signal(Signal),
}

impl Failure {
    pub fn of(error: &TrafficError) -> Failure {
        let cause = Cause::ALL.iter().find(|cause| cause.as_str() == error.cause);
        let (cause, reason) = (*cause.unwrap_or(&Cause::Other), error.reason.map(Reason::as_str));
        Failure::Error(error.status, cause, error.plugin.clone(), reason)
    }

    /// Returns the HTTP status of the failure, or 0 if the failure is not an error response.
    pub fn status(&self) -> u16 {
        if let Failure::Error(status, ..) = self {
            *status
        } else {
            0
        }
    }

    pub fn has_cause(&self, wanted: Cause) -> bool {
        matches!(self, Failure::Error(_, cause, ..) if *cause == wanted)
    }

    pub fn is_slowness(&self) -> bool {
        matches!(self, Failure::Signal(Slow(_)))
    }

    /// Returns whether this outcome means that the request failed. Other outcomes, such as a redirect or a slow
    /// response, are counted in addition to a success.
    pub fn is_loss(&self) -> bool {
        match self {
            Failure::Signal(signal) => {
                FAILING_SIGNALS.contains(signal) || matches!(signal, HandshakeFailed(_))
            }
            Failure::Error(..) => true,
        }
    }
}

/// The outcome counts of a set of requests, sessions or TLS handshakes.
#[derive(Clone, Default)]
pub(crate) struct Outcomes {
    pub successes: u64,
    /// The number of slow requests that are still in progress.
    pub open: u64,
    pub failures: BTreeMap<Failure, u64>,
}

impl Outcomes {
    pub fn of(stats: &TrafficStats) -> Outcomes {
        let count = |signal: Signal| stats.signals.get(signal);
        let failed = stats.status_4xx + stats.status_5xx + FAILING_SIGNALS.map(count).iter().sum::<u64>();
        let mut outcomes = Outcomes::with((stats.requests + count(Session)).saturating_sub(failed));
        outcomes.open = count(Late(0)).saturating_sub(count(LateEnded));
        for error in &stats.errors {
            outcomes.count(Failure::of(error), error.count);
        }
        let late = (0..LATE_MS.len() as u8).map(Late);
        let slow = (0..SLOW_MS.len() as u8).map(Slow);
        for signal in late.chain(slow).chain(FAILING_SIGNALS).chain(OTHER_SIGNALS) {
            outcomes.count(Failure::Signal(signal), count(signal));
        }
        outcomes
    }

    pub fn with(successes: u64) -> Outcomes {
        Outcomes {
            successes,
            ..Outcomes::default()
        }
    }

    pub fn add(&mut self, other: &Outcomes) {
        (self.successes, self.open) = (self.successes + other.successes, self.open + other.open);
        for (failure, count) in &other.failures {
            self.count(failure.clone(), *count);
        }
    }

    pub fn count(&mut self, failure: Failure, count: u64) {
        if count > 0 {
            *self.failures.entry(failure).or_default() += count;
        }
    }

    pub fn get(&self, failure: &Failure) -> u64 {
        self.failures.get(failure).copied().unwrap_or(0)
    }

    /// Returns the number of successes plus the number of failures whose status satisfies `is_wanted`.
    pub fn requests(&self, is_wanted: impl Fn(u16) -> bool) -> u64 {
        let errors = self.failures.iter().filter(|entry| is_wanted(entry.0.status()));
        self.successes + errors.map(|(_, count)| count).sum::<u64>()
    }

    /// Returns the rate of `failure` relative to successes, ignoring all other failures. That way, other failures from
    /// a scanner or an incident do not dilute the rate, and fixing a route that always failed does not look like a
    /// rise. Requests in progress count as successes, because long polls fail sooner than they succeed.
    pub fn share(&self, failure: &Failure) -> Share {
        let count = self.get(failure);
        let trials = match failure {
            Failure::Signal(Late(_)) => self.open + self.requests(|status| matches!(status, 499 | 504)),
            Failure::Signal(Slow(_)) => self.get(&Failure::Signal(Slow(0))),
            Failure::Signal(UpgradeRefused) => count + self.get(&Failure::Signal(Upgraded)),
            Failure::Signal(Redirect | CorsRefused) => self.successes,
            _ => count + self.successes + self.open,
        };
        Share::of(count, trials)
    }
}
