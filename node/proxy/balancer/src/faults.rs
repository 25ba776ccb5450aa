//! Records the most recent failures of a backend, so that operators can be told why it is down. Picking a backend does
//! not depend on this. Each value is one atomic word, and a request to a healthy backend writes nothing.

use std::{
    fmt,
    sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed},
};
use troop_stdx::clock::MonotonicTime;

/// A backend counts as failing only after this many consecutive timeouts or broken connections, because a single one
/// may be caused by its request.
const FAILURES_IN_A_ROW_MIN: u8 = 3;
/// How long a failure is remembered. Without another attempt, it is unknown after this time whether the backend still
/// fails.
const REMEMBERED_S: u64 = 300;
/// The code of an active check that has passed. No [`Fault`] has this code.
const PASSED: u16 = u16::MAX;

/// Why a request or an active health check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refused,
    Unreachable,
    Tls,
    Timeout,
    Closed,
    InvalidResponse,
    NotServing,
    Status(u16),
}

#[derive(Debug, Default)]
pub struct RecentFaults {
    /// The failed requests since the last response, or 0 if there are none. The low 16 bits hold the code of the last
    /// failure, the next 8 bits the number of failures, and the remaining bits the time of the last failure in seconds.
    requests: AtomicU64,
    last_check: AtomicU16,
    marked_down_for: AtomicU16,
}

impl RecentFaults {
    pub fn record_failed_request(&self, fault: Fault, now: MonotonicTime) {
        let next = |word: u64| {
            let count = ((word >> 16) as u8 + 1).min(FAILURES_IN_A_ROW_MIN);
            let next = ((now.as_ms() / 1_000) << 24) | (u64::from(count) << 16) | u64::from(fault.code());
            (next != word).then_some(next)
        };
        _ = self.requests.try_update(Relaxed, Relaxed, next);
    }

    /// Whether a request has failed since the last response. Only then does the next response have to be recorded.
    #[inline]
    pub fn has_failed_request(&self) -> bool {
        self.requests.load(Relaxed) != 0
    }

    #[inline]
    pub fn record_response(&self) {
        if self.has_failed_request() {
            self.requests.store(0, Relaxed);
        }
    }

    /// Returns why requests to the backend are currently failing, if they are.
    pub fn of_requests(&self, now: MonotonicTime) -> Option<Fault> {
        let word = self.requests.load(Relaxed);
        let fault = Fault::from_code(word as u16)?;
        let is_certain = fault.prevents_connecting() || (word >> 16) as u8 >= FAILURES_IN_A_ROW_MIN;
        (is_certain && now.as_ms() / 1_000 < (word >> 24) + REMEMBERED_S).then_some(fault)
    }

    /// Records the result of an active health check. `None` means a response whose status counts as neither healthy nor
    /// unhealthy.
    pub fn record_check(&self, outcome: Option<Result<(), Fault>>) {
        let code = outcome.map_or(0, |outcome| outcome.err().map_or(PASSED, Fault::code));
        self.last_check.store(code, Relaxed);
        // A passed check clears only connection failures. It proves that the backend accepts connections, but not that
        // it responds to client requests.
        let of_requests = Fault::from_code(self.requests.load(Relaxed) as u16);
        if code == PASSED && of_requests.is_some_and(Fault::prevents_connecting) {
            self.record_response();
        }
    }

    pub fn last_check(&self) -> Option<Result<(), Fault>> {
        match self.last_check.load(Relaxed) {
            PASSED => Some(Ok(())),
            code => Fault::from_code(code).map(Err),
        }
    }

    /// Records that the backend was marked as up or down. `fault` is `None` if it came up, or if an operator marked it.
    pub fn record_mark(&self, fault: Option<Fault>) {
        self.marked_down_for.store(fault.map_or(0, Fault::code), Relaxed);
        self.requests.store(0, Relaxed);
        self.last_check.store(0, Relaxed);
    }

    /// Returns the failure for which health checks have marked the backend as down.
    pub fn marked_down_for(&self) -> Option<Fault> {
        Fault::from_code(self.marked_down_for.load(Relaxed))
    }
}

impl Fault {
    fn prevents_connecting(self) -> bool {
        matches!(self, Fault::Refused | Fault::Unreachable)
    }

    fn code(self) -> u16 {
        match self {
            Fault::Refused => 1,
            Fault::Unreachable => 2,
            Fault::Tls => 3,
            Fault::Timeout => 4,
            Fault::Closed => 5,
            Fault::InvalidResponse => 6,
            Fault::NotServing => 7,
            Fault::Status(status) => status.clamp(100, 999),
        }
    }

    fn from_code(code: u16) -> Option<Fault> {
        Some(match code {
            1 => Fault::Refused,
            2 => Fault::Unreachable,
            3 => Fault::Tls,
            4 => Fault::Timeout,
            5 => Fault::Closed,
            6 => Fault::InvalidResponse,
            7 => Fault::NotServing,
            100..=999 => Fault::Status(code),
            _ => return None,
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Fault::Refused => "connection refused",
            Fault::Unreachable => "cannot connect",
            Fault::Tls => "TLS handshake failed",
            Fault::Timeout => "timeout",
            Fault::Closed => "connection closed without a response",
            Fault::InvalidResponse => "invalid response",
            Fault::NotServing => "the gRPC health service does not report SERVING",
            Fault::Status(status) => return write!(formatter, "status {status}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_refusal_counts_until_a_response_or_for_five_minutes() {
        let faults = RecentFaults::default();
        faults.record_failed_request(Fault::Refused, MonotonicTime::from_ms(7_000));
        assert_eq!(
            faults.of_requests(MonotonicTime::from_ms(306_000)),
            Some(Fault::Refused)
        );
        assert_eq!(faults.of_requests(MonotonicTime::from_ms(307_000)), None);
        faults.record_response();
        assert_eq!(faults.of_requests(MonotonicTime::from_ms(7_000)), None);
    }

    #[test]
    fn timeouts_count_from_the_third_in_a_row() {
        let faults = RecentFaults::default();
        for count in 1..1_000 {
            faults.record_failed_request(Fault::Timeout, MonotonicTime::from_ms(1));
            assert_eq!(
                faults.of_requests(MonotonicTime::from_ms(1)).is_some(),
                count >= 3
            );
        }
    }

    #[test]
    fn a_passed_check_disproves_only_that_connections_fail() {
        for (fault, remains) in [(Fault::Refused, false), (Fault::Tls, true)] {
            let faults = RecentFaults::default();
            (0..3).for_each(|_| faults.record_failed_request(fault, MonotonicTime::from_ms(1)));
            faults.record_check(Some(Ok(())));
            assert_eq!(
                faults.of_requests(MonotonicTime::from_ms(1)),
                remains.then_some(fault)
            );
        }
    }
}
