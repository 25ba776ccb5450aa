//! What a request remembers of its attempts, for its next attempt and for logs, traces and traffic counts.

use crate::upstream::{http1::send::UpstreamError, sent_requests::SentRequests};
use http::{HeaderValue, StatusCode};
use std::{net::SocketAddr, time::Instant};
use troop_http::WallClock;
use troop_plugin_api::Attempt;
use troop_traffic::{Cause, ErrorKind};

#[derive(Default)]
pub(crate) struct AttemptLog {
    /// When the last backend was picked.
    pub picked_at: Option<Instant>,
    /// The time of the first pick, if it is known before: that saves reading the clock.
    pub begins_at: Option<Instant>,
    pub attempts: Vec<Attempt>,
    /// `None` unless the attempts may become spans, or belong to a test request.
    pub sent: Option<Box<SentRequests>>,
    /// The backends that failed, and how.
    pub failures: Vec<(SocketAddr, ErrorKind)>,
    /// The backend that was picked last, until its attempt is recorded.
    pub(super) backend: Option<SocketAddr>,
    /// By which the client's next requests reach the same backend.
    pub cookie: Option<HeaderValue>,
    /// A reused connection has ended without a response. The request may be the cause, and would end all others too.
    pub(super) needs_new_connection: bool,
    /// The last attempt would have been retried but for the retry budget.
    pub is_over_budget: bool,
    /// Of the backend that a plugin wants; 0 for any.
    pub pin: u32,
    /// The backend has redirected the client to this address of its own.
    pub internal_redirect: Option<Box<str>>,
}

impl AttemptLog {
    /// `status` is `None` for TCP, TLS and UDP sessions.
    pub fn record_success(
        &mut self,
        backend: SocketAddr,
        status: Option<StatusCode>,
        at: Instant,
        clock: &WallClock,
    ) {
        self.push(backend, status.map(|s| s.as_u16()), None, at, clock);
    }

    pub fn record_failure(&mut self, backend: SocketAddr, error: &UpstreamError, clock: &WallClock) {
        // Kong: the status that nginx derives from it.
        let failed_as = match error {
            UpstreamError::TimedOut => 504,
            _ => 502,
        };
        self.push(backend, None, Some(failed_as), Instant::now(), clock);
    }

    /// A timeout of the route has passed. Returns the backend that was to respond, if there is one.
    pub fn record_timeout(&mut self, clock: &WallClock) -> Option<SocketAddr> {
        let backend = self.backend;
        self.record_failure(backend?, &UpstreamError::TimedOut, clock);
        self.record_cause(backend?, ErrorKind::new(504, Cause::ResponseTimeout));
        backend
    }

    /// Keeps why the last attempt got no response.
    pub(super) fn record_cause(&mut self, backend: SocketAddr, kind: ErrorKind) {
        if let Some(sent) = &mut self.sent {
            sent.fail(kind.cause);
        }
        self.failures.push((backend, kind));
    }

    /// The client has left, perhaps while a backend was to respond.
    pub fn record_abandoned(&mut self, clock: &WallClock) {
        if let Some(backend) = self.backend {
            self.push(backend, None, None, Instant::now(), clock);
        }
    }

    /// The backend that has responded, or has yet to.
    #[inline]
    pub fn current_backend(&self) -> Option<SocketAddr> {
        self.backend.or_else(|| {
            let last = self.attempts.last().filter(|last| last.failed_as.is_none());
            last.map(|last| last.address)
        })
    }

    /// With the attempt that got the response, which is recorded only for logs.
    pub fn so_far(&self, clock: &WallClock) -> Vec<Attempt> {
        let mut copy = AttemptLog {
            attempts: self.attempts.clone(),
            sent: None,
            failures: Vec::new(),
            cookie: None,
            internal_redirect: None,
            ..*self
        };
        copy.record_abandoned(clock);
        copy.attempts
    }

    fn push(
        &mut self,
        backend: SocketAddr,
        status: Option<u16>,
        failed_as: Option<u16>,
        ended_at: Instant,
        clock: &WallClock,
    ) {
        let picked_at = self.picked_at.unwrap_or(ended_at);
        let took = ended_at.saturating_duration_since(picked_at).as_micros();
        self.backend = None;
        self.attempts.push(Attempt {
            address: backend,
            status,
            failed_as,
            picked_at_us: clock.unix_us_at(picked_at),
            took_us: u64::try_from(took).unwrap_or(u64::MAX),
        });
    }
}
