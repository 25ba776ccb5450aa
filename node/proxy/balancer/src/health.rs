//! The health of one backend, calculated from reports of health checks and client requests.
//!
//! Each kind of failure has its own counter; a success resets them all. A backend changes state when a
//! counter reaches its limit.

mod limits;

pub use self::limits::{Limits, Report, StatusRule};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BackendHealth {
    state: State,
    successes: u8,
    http_failures: u8,
    tcp_failures: u8,
    timeouts: u8,
    /// Whether only a successful response can mark the backend as healthy again, and a successful TCP connect cannot.
    needs_response: bool,
    first_check: FirstCheck,
}

/// Whether a new backend has passed an active health check. Until it has, it gets requests only if the upstream cannot
/// serve without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FirstCheck {
    /// The backend has passed a check, or needs none.
    #[default]
    Passed,
    /// No check of the backend has ended yet.
    Pending,
    /// All checks of the backend have failed so far.
    Failed,
}

/// The health state of a backend. A `Mostly` state counts as up or down like the corresponding plain state, but some
/// contrary results have been counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    #[default]
    Healthy,
    /// The backend is up, but some failures have been counted.
    MostlyHealthy,
    /// The backend is down, but some successes have been counted.
    MostlyUnhealthy,
    Unhealthy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthChange {
    CameUp,
    WentDown,
}

impl BackendHealth {
    pub fn state(&self) -> State {
        self.state
    }

    pub fn first_check(&self) -> FirstCheck {
        self.first_check
    }

    /// Makes the backend pass an active check before it gets requests.
    pub(crate) fn require_check(&mut self) {
        self.first_check = FirstCheck::Pending;
    }

    /// Notes the result of an active check. Returns whether that has changed [`Self::first_check`].
    pub(crate) fn note_check(&mut self, has_passed: bool) -> bool {
        let before = self.first_check;
        if has_passed {
            self.first_check = FirstCheck::Passed;
        } else if before == FirstCheck::Pending {
            self.first_check = FirstCheck::Failed;
        }
        self.first_check != before
    }

    /// Whether the backend is not marked as unhealthy.
    pub fn is_up(&self) -> bool {
        matches!(self.state, State::Healthy | State::MostlyHealthy)
    }

    /// Counts the result of a check or request. Returns the change if the backend went up or down.
    pub fn report(&mut self, report: Report, limits: &Limits) -> Option<HealthChange> {
        let limit = limits.of(report);
        if limit == 0 || self.is_redundant(report) {
            return None;
        }
        let was_up = self.is_up();
        let count = self.count(report);
        self.state = self.next_state(report, count >= limit);
        self.change_since(was_up)
    }

    /// Returns `limits`, with each limit on failures lowered by the share that the other kinds have used of theirs. A backend
    /// that fails every active check, but each in another way, then goes down as soon as one that always fails alike.
    pub fn with_kinds_added(&self, limits: &Limits) -> Limits {
        let share = |count: u8, limit: u8| match limit {
            0 => 0.0,
            _ => f32::from(count) / f32::from(limit),
        };
        let http = share(self.http_failures, limits.http_failures);
        let tcp = share(self.tcp_failures, limits.tcp_failures);
        let timeouts = share(self.timeouts, limits.timeouts);
        let lowered = |limit: u8, used: f32| {
            let reached = (1..=limit).find(|count| share(*count, limit) + used > 0.999);
            reached.unwrap_or(limit)
        };
        Limits {
            successes: limits.successes,
            http_failures: lowered(limits.http_failures, tcp + timeouts),
            tcp_failures: lowered(limits.tcp_failures, http + timeouts),
            timeouts: lowered(limits.timeouts, http + tcp),
        }
    }

    /// Sets the health by hand and resets the counters.
    pub fn set(&mut self, up: bool) -> Option<HealthChange> {
        let was_up = self.is_up();
        let state = if up { State::Healthy } else { State::Unhealthy };
        *self = BackendHealth {
            state,
            needs_response: !up,
            ..BackendHealth::default()
        };
        self.change_since(was_up)
    }

    /// Whether `report` can be ignored, because it only confirms the current state, or because it is a TCP connect
    /// while a response is required.
    fn is_redundant(&self, report: Report) -> bool {
        match report {
            Report::Connected if self.needs_response => true,
            Report::Success | Report::Connected => self.state == State::Healthy,
            _ => self.state == State::Unhealthy,
        }
    }

    /// Increments the counter for this kind of report and returns its new value. A success resets all failure counters,
    /// and a failure resets the success counter. Different kinds of failures do not affect each other.
    fn count(&mut self, report: Report) -> u8 {
        match report {
            Report::Success | Report::Connected => {
                *self = BackendHealth {
                    state: self.state,
                    successes: self.successes,
                    first_check: self.first_check,
                    ..BackendHealth::default()
                };
            }
            _ => {
                self.successes = 0;
                self.needs_response |= matches!(report, Report::HttpFailure | Report::Broken);
            }
        }
        let column = match report {
            Report::Success | Report::Connected => &mut self.successes,
            Report::HttpFailure => &mut self.http_failures,
            Report::TcpFailure | Report::Broken => &mut self.tcp_failures,
            Report::Timeout => &mut self.timeouts,
        };
        *column = column.saturating_add(1);
        *column
    }

    fn next_state(&self, report: Report, limit_reached: bool) -> State {
        let is_good = matches!(report, Report::Success | Report::Connected);
        match (is_good, limit_reached) {
            (true, true) => State::Healthy,
            (_, true) => State::Unhealthy,
            (true, false) if self.state == State::Unhealthy => State::MostlyUnhealthy,
            (true, false) => self.state,
            (_, false) if self.state == State::Healthy => State::MostlyHealthy,
            (_, false) => self.state,
        }
    }

    fn change_since(&self, was_up: bool) -> Option<HealthChange> {
        match (was_up, self.is_up()) {
            (false, true) => Some(HealthChange::CameUp),
            (true, false) => Some(HealthChange::WentDown),
            _ => None,
        }
    }

    /// Packs the state and all counters into one word, so that workers can share them in an atomic.
    pub(crate) fn pack(&self) -> u64 {
        let state = match self.state {
            State::Healthy => 0,
            State::MostlyHealthy => 1,
            State::MostlyUnhealthy => 2,
            State::Unhealthy => 3,
        };
        let numbers = [
            state,
            self.successes,
            self.http_failures,
            self.tcp_failures,
            self.timeouts,
            u8::from(self.needs_response),
            self.first_check as u8,
        ];
        numbers
            .iter()
            .rev()
            .fold(0, |word, number| word << 8 | u64::from(*number))
    }

    pub(crate) fn unpack(word: u64) -> Self {
        let [
            state,
            successes,
            http_failures,
            tcp_failures,
            timeouts,
            needs_response,
            first_check,
            ..,
        ] = word.to_le_bytes();
        BackendHealth {
            state: match state {
                0 => State::Healthy,
                1 => State::MostlyHealthy,
                2 => State::MostlyUnhealthy,
                _ => State::Unhealthy,
            },
            successes,
            http_failures,
            tcp_failures,
            timeouts,
            needs_response: needs_response != 0,
            first_check: match first_check {
                0 => FirstCheck::Passed,
                1 => FirstCheck::Pending,
                _ => FirstCheck::Failed,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Report::{Broken, Connected, HttpFailure, Success, TcpFailure, Timeout};
    use super::*;

    const LIMITS: Limits = Limits {
        successes: 1,
        http_failures: 3,
        tcp_failures: 2,
        timeouts: 2,
    };

    /// Applies the reports in `timeline` in order, and checks the expected state after each.
    fn check(limits: Limits, timeline: &[(Report, State)]) {
        let mut health = BackendHealth::default();
        for (at, (report, expected)) in timeline.iter().enumerate() {
            health.report(*report, &limits);
            assert_eq!(health.state(), *expected, "after report {at} of {timeline:?}");
        }
    }

    #[test]
    fn a_success_resets_the_failures() {
        use State::{Healthy, MostlyHealthy, Unhealthy};
        let timeline = [
            (HttpFailure, MostlyHealthy),
            (HttpFailure, MostlyHealthy),
            (Success, Healthy),
            (HttpFailure, MostlyHealthy),
            (HttpFailure, MostlyHealthy),
            (HttpFailure, Unhealthy),
        ];
        check(LIMITS, &timeline);
    }

    #[test]
    fn successes_that_are_not_counted_reset_nothing() {
        use State::{MostlyHealthy, Unhealthy};
        let timeline = [
            (HttpFailure, MostlyHealthy),
            (Success, MostlyHealthy),
            (HttpFailure, MostlyHealthy),
            (Success, MostlyHealthy),
            (HttpFailure, Unhealthy),
        ];
        check(
            Limits {
                successes: 0,
                ..LIMITS
            },
            &timeline,
        );
    }

    #[test]
    fn each_kind_of_failure_has_its_own_counter() {
        use State::{MostlyHealthy, Unhealthy};
        let limits = Limits {
            http_failures: 2,
            ..LIMITS
        };
        check(
            limits,
            &[
                (HttpFailure, MostlyHealthy),
                (TcpFailure, MostlyHealthy),
                (HttpFailure, Unhealthy),
            ],
        );
        check(
            limits,
            &[
                (Timeout, MostlyHealthy),
                (TcpFailure, MostlyHealthy),
                (Timeout, Unhealthy),
            ],
        );
    }

    #[test]
    fn a_report_with_a_limit_of_zero_is_ignored() {
        check(
            Limits::default(),
            &[(HttpFailure, State::Healthy), (TcpFailure, State::Healthy)],
        );
    }

    #[test]
    fn a_backend_comes_up_after_the_configured_number_of_successes() {
        let limits = Limits {
            successes: 2,
            tcp_failures: 1,
            ..LIMITS
        };
        let mut health = BackendHealth::default();
        assert_eq!(health.report(TcpFailure, &limits), Some(HealthChange::WentDown));
        assert_eq!(health.report(Success, &limits), None);
        assert_eq!(health.state(), State::MostlyUnhealthy);
        assert_eq!(health.report(Success, &limits), Some(HealthChange::CameUp));
    }

    #[test]
    fn a_successful_connect_refutes_only_failed_connects() {
        let limits = Limits {
            http_failures: 1,
            tcp_failures: 1,
            ..LIMITS
        };
        let comes_back = |report, by| {
            let mut health = BackendHealth::default();
            assert_eq!(health.report(report, &limits), Some(HealthChange::WentDown));
            health.report(by, &limits) == Some(HealthChange::CameUp)
        };
        for (report, comes) in [(TcpFailure, true), (Broken, false), (HttpFailure, false)] {
            assert_eq!(comes_back(report, Connected), comes, "{report:?}");
            assert!(comes_back(report, Success));
        }
        let mut health = BackendHealth::default();
        health.set(false);
        assert_eq!(health.report(Connected, &limits), None);
        assert_eq!(health.report(Success, &limits), Some(HealthChange::CameUp));
        // A successful TCP connect also does not reset HTTP failures that are still below their limit.
        check(
            LIMITS,
            &[
                (HttpFailure, State::MostlyHealthy),
                (Connected, State::MostlyHealthy),
                (HttpFailure, State::MostlyHealthy),
                (Connected, State::MostlyHealthy),
                (HttpFailure, State::Unhealthy),
            ],
        );
    }

    #[test]
    fn setting_the_health_by_hand_resets_the_counters() {
        let mut health = BackendHealth::default();
        health.report(TcpFailure, &LIMITS);
        assert_eq!(health.set(false), Some(HealthChange::WentDown));
        assert_eq!(health.set(false), None);
        assert_eq!(health.set(true), Some(HealthChange::CameUp));
        assert_eq!(health, BackendHealth::default());
    }

    #[test]
    fn counters_saturate() {
        let limits = Limits {
            http_failures: 255,
            ..Limits::default()
        };
        let mut health = BackendHealth::default();
        let turns = (0..300)
            .filter(|_| health.report(HttpFailure, &limits).is_some())
            .count();
        assert_eq!(turns, 1);
        assert!(!health.is_up());
    }

    #[test]
    fn all_counters_fit_into_one_word() {
        for (state, first_check) in [
            (State::Healthy, FirstCheck::Pending),
            (State::MostlyHealthy, FirstCheck::Passed),
            (State::MostlyUnhealthy, FirstCheck::Passed),
            (State::Unhealthy, FirstCheck::Failed),
        ] {
            let health = BackendHealth {
                state,
                successes: 1,
                http_failures: 2,
                tcp_failures: 254,
                timeouts: 255,
                needs_response: state == State::Unhealthy,
                first_check,
            };
            assert_eq!(BackendHealth::unpack(health.pack()), health);
        }
        assert_eq!(BackendHealth::unpack(0), BackendHealth::default());
    }
}
