//! Counts a request for its service, route and backend when the head of its response is known.
//! A request without an error costs a search in the worker's table and one addition.

use crate::proxy::RequestState;
use http::StatusCode;
use std::time::Duration;
use troop_api_types::signals::Signal;
use troop_http::{ClientRequest, KnownHeader};
use troop_traffic::{Cause, ErrorKind, latency};

impl RequestState<'_> {
    #[inline]
    pub fn count_response(&self, status: StatusCode, took: Duration) {
        let worker = &self.client.worker;
        let class = worker.metrics.response_times.record(took);
        if status.as_u16() >= 300 || self.cause.is_some() || !self.attempt_log.failures.is_empty() {
            if status.is_server_error() {
                worker.metrics.server_errors.increment();
            }
            return self.count_with_errors(status, class);
        }
        let backend = self.attempt_log.current_backend();
        let traffic = &worker.traffic;
        traffic.count(&self.routing, &backend, |tally| tally.count_response(class));
    }

    /// Counts whether a request with the header `Upgrade` has got its WebSocket. Errors have counts of their own, unless
    /// the service has refused the request.
    #[cold]
    pub fn count_upgrade(&self, request: &ClientRequest, status: StatusCode, has_tunnel: bool) {
        let protocol = request.headers.get(KnownHeader::Upgrade);
        let signal = match has_tunnel {
            true => Signal::Upgraded,
            false if self.error().is_none() && !status.is_server_error() => Signal::UpgradeRefused,
            false => return,
        };
        if protocol.is_some_and(|name| name.eq_ignore_ascii_case(b"websocket")) {
            self.client.worker.traffic.signal(&self.routing, signal);
        }
    }

    /// For a request whose head was refused, or whose client has left.
    pub fn count_without_response(&mut self, status: StatusCode) {
        self.client.end_wait();
        let cause = match status.as_u16() {
            499 => Cause::ClientClosed,
            408 => Cause::ClientTimeout,
            413 | 414 | 431 => Cause::TooLarge,
            _ => Cause::BadRequest,
        };
        self.cause = Some(Box::new(ErrorKind::new(status.as_u16(), cause)));
        let took_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.count_with_errors(status, latency::class(took_us));
    }

    #[cold]
    fn count_with_errors(&self, status: StatusCode, class: usize) {
        let worker = &self.client.worker;
        let mut routing = self.routing;
        if routing.route.is_nil() && routing.revision == 0 {
            // It was refused before it read the configuration.
            routing = worker.config_of(self.client.number).routing();
        }
        for (backend, kind) in &self.attempt_log.failures {
            let traffic = &worker.traffic;
            traffic.count(&routing, &Some(*backend), |tally| {
                tally.count_failed_attempt(kind)
            });
        }
        let of_upstream = ErrorKind::new(status.as_u16(), Cause::UpstreamStatus);
        let kind = self.error().unwrap_or(&of_upstream);
        // A backend may have responded before a plugin failed over to a host without one.
        let has_none = matches!(
            kind.cause,
            Cause::NoAddress | Cause::NoTarget | Cause::ConnectionsShort
        );
        let backend = self.attempt_log.current_backend().filter(|_| !has_none);
        worker
            .traffic
            .count(&routing, &backend, |tally| match kind.status {
                ..300 | 304 => tally.count_response(class),
                300..400 => {
                    tally.count_response(class);
                    tally.signals.count(Signal::Redirect);
                }
                _ => tally.count_error(class, kind),
            });
    }
}
