//! What can go wrong for a client, and how often it did on one side of a comparison.

use super::ways::Ways;
use std::ops::{Index, IndexMut};
use troop_api_types::{
    guards::Responses,
    signals::{LATE_MS, Signal},
    traffic::TrafficStats,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measure {
    ServerErrors,
    /// 4xx are not compared alone: a change that repairs a service turns 502 into some 404, too.
    AllErrors,
    BrokenBodies,
    GrpcErrors,
    FailedSessions,
    FailedHandshakes,
    /// The client left before the response.
    Abandoned,
    /// With an index into [`LATE_MS`].
    Late(usize),
}

impl Measure {
    const FAILURES: [Measure; 7] = [
        Measure::ServerErrors,
        Measure::AllErrors,
        Measure::BrokenBodies,
        Measure::GrpcErrors,
        Measure::FailedSessions,
        Measure::FailedHandshakes,
        Measure::Abandoned,
    ];

    /// The first that has risen names the harm.
    pub(super) fn compared() -> impl Iterator<Item = Measure> {
        let late = (1..LATE_MS.len()).rev().map(Measure::Late);
        Measure::FAILURES.into_iter().chain(late)
    }

    fn position(self) -> usize {
        match self {
            Measure::Late(step) => Measure::FAILURES.len() + step,
            _ => Measure::FAILURES
                .iter()
                .take_while(|other| **other != self)
                .count(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Side {
    /// With sessions, and with those that are `open`.
    pub(super) requests: u64,
    /// Late, and not ended.
    pub(super) open: u64,
    /// Seconds in which the watchdog blamed it.
    pub(super) busy: u64,
    counts: [u64; Measure::FAILURES.len() + LATE_MS.len()],
}

impl Side {
    /// With what went wrong by one of these ways.
    pub(super) fn of(stats: &TrafficStats, ways: Ways) -> Side {
        let all = |signal| stats.signals.get(signal);
        let by = |way, signal| if ways.has_any(way) { all(signal) } else { 0 };
        let (mut side, mut late) = (Side::default(), 0);
        for step in 0..LATE_MS.len() {
            side[Measure::Late(step)] = by(Ways::TIME, Signal::Late(step as u8));
            late = all(Signal::Late(step as u8)).max(late);
        }
        side.open = late.saturating_sub(all(Signal::LateEnded));
        side.requests = stats.requests + all(Signal::Session) + side.open;
        side.busy = by(Ways::PLUGIN, Signal::BusyWorker);
        side[Measure::ServerErrors] = stats.status_5xx;
        side[Measure::AllErrors] = stats.status_4xx + stats.status_5xx;
        side[Measure::BrokenBodies] = by(Ways::MESSAGE | Ways::TIME, Signal::BrokenBody);
        side[Measure::GrpcErrors] = by(Ways::MESSAGE, Signal::GrpcError);
        side[Measure::FailedSessions] = by(Ways::PLUGIN, Signal::SessionRefused)
            + by(Ways::ADDRESS, Signal::SessionFailed)
            + by(Ways::MESSAGE | Ways::TIME, Signal::SessionUnanswered);
        let mut others = Side::default();
        for error in &stats.errors {
            let (has_way, has_left) = (
                ways.has_any(Ways::of_error(error)),
                error.cause == "client_closed",
            );
            side[Measure::Abandoned] += error.count * u64::from(has_way && has_left);
            others[Measure::AllErrors] += error.count * u64::from(!has_way || has_left);
            others[Measure::ServerErrors] += error.count * u64::from(!has_way && error.status >= 500);
        }
        side.minus(others)
    }

    pub(super) fn of_handshakes(stats: &TrafficStats, group: u8) -> Side {
        let requests = stats.signals.get(Signal::Handshake(group));
        Side::with(
            requests,
            &[(
                Measure::FailedHandshakes,
                stats.signals.get(Signal::HandshakeFailed(group)),
            )],
        )
    }

    /// Malformed requests have no route either, but no change is to blame for them.
    pub(super) fn without_route(stats: &TrafficStats) -> Side {
        let errors = stats.errors.iter().filter(|error| error.cause == "no_route");
        let requests: u64 = errors.map(|error| error.count).sum();
        let sessions = stats.signals.get(Signal::Session);
        Side::with(
            requests + sessions,
            &[
                (Measure::AllErrors, requests),
                (Measure::FailedSessions, sessions),
            ],
        )
    }

    /// Workers that were busy outside of any route, and requests that plugins ended before they had one.
    pub(super) fn before_routing(stats: &TrafficStats, with_plugins: bool) -> Side {
        let errors = stats
            .errors
            .iter()
            .filter(|error| with_plugins && error.plugin.is_some());
        let ended: u64 = errors.map(|error| error.count).sum();
        Side {
            busy: stats.signals.get(Signal::BusyWorker),
            ..Side::with(ended, &[(Measure::AllErrors, ended)])
        }
    }

    pub(super) fn with(requests: u64, counts: &[(Measure, u64)]) -> Side {
        let mut side = Side {
            requests,
            ..Side::default()
        };
        for (measure, count) in counts {
            side[*measure] = *count;
        }
        side
    }

    pub(super) fn share(&self, count: u64) -> f64 {
        (count as f64 / self.requests.max(1) as f64).min(1.0)
    }

    /// What the other side has to exceed. Nothing is worse than a 5xx, and a time must grow by a whole step.
    pub(super) fn baseline(&self, measure: Measure) -> f64 {
        self.share(match measure {
            Measure::ServerErrors | Measure::AllErrors => self[measure],
            Measure::Late(step) => self[Measure::Late(step - 1)] + self[Measure::ServerErrors],
            _ => self[measure] + self[Measure::ServerErrors],
        })
    }

    pub(super) fn responses(&self) -> Responses {
        let status_5xx = self[Measure::ServerErrors];
        Responses {
            requests: self.requests,
            status_4xx: self[Measure::AllErrors].saturating_sub(status_5xx) + self[Measure::Abandoned],
            status_5xx,
        }
    }

    pub(super) fn plus(self, other: Side) -> Side {
        self.combined(other, u64::saturating_add)
    }

    pub(super) fn minus(self, other: Side) -> Side {
        self.combined(other, u64::saturating_sub)
    }

    fn combined(self, other: Side, combine: fn(u64, u64) -> u64) -> Side {
        Side {
            requests: combine(self.requests, other.requests),
            open: combine(self.open, other.open),
            busy: combine(self.busy, other.busy),
            counts: std::array::from_fn(|at| combine(self.counts[at], other.counts[at])),
        }
    }
}

impl Index<Measure> for Side {
    type Output = u64;

    fn index(&self, measure: Measure) -> &u64 {
        &self.counts[measure.position()]
    }
}

impl IndexMut<Measure> for Side {
    fn index_mut(&mut self, measure: Measure) -> &mut u64 {
        &mut self.counts[measure.position()]
    }
}
