//! Counts a request for its service, route and backend when the head of its response is known, and says whose error a
//! 4xx or 5xx is. A request without an error costs a search in the worker's table and one addition.

use crate::proxy::{ProxyOutcome, RequestState};
use http::StatusCode;
use std::{borrow::Cow, time::Duration};
use troop_api_types::signals::Signal;
use troop_http::{ClientRequest, KnownHeader, ProxyError};
use troop_plugin_api::ReplyBody;
use troop_traffic::{Cause, ErrorKind, latency};

impl RequestState<'_> {
    #[inline]
    pub fn count_response(&self, status: StatusCode, took: Duration) {
        let worker = &self.client.worker;
        let class = worker.metrics.response_times.record(took);
        if status.as_u16() >= 300 || self.error.is_some() || !self.attempt_log.failures.is_empty() {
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
            false if self.error.is_none() && !status.is_server_error() => Signal::UpgradeRefused,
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
        self.error = Some(Box::new(ErrorKind::new(status.as_u16(), cause)));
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
        let kind = self.error.as_deref().unwrap_or(&of_upstream);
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

    /// Keeps why the gateway or a plugin responds. The status is that of HTTP, also if the client gets one of gRPC.
    #[cold]
    pub fn record_outcome(&mut self, outcome: &ProxyOutcome) {
        if let ProxyOutcome::Error(ProxyError::Refused(refusal)) = outcome {
            self.client.worker.metrics.refused[*refusal as usize].increment();
            let (cause, request, route) = (refusal.cause().as_str(), self.id.as_str(), self.routing.route);
            tracing::warn!(cause, request, %route, "request refused");
        }
        let kind = match outcome {
            ProxyOutcome::Error(error) => self.kind_of(error),
            ProxyOutcome::PluginResponse(plugin, reply) => {
                let message = match reply.body {
                    ReplyBody::Message(Cow::Borrowed(constant)) => Some(constant),
                    _ => None,
                };
                match self.shared.explained_failure() {
                    Some(reason) => ErrorKind::plugin_failed(reply.status, plugin, reason),
                    None => ErrorKind::plugin_response(reply.status, plugin, message),
                }
            }
            ProxyOutcome::Prepared(_) => return,
        };
        self.error = (kind.status >= 400).then(|| Box::new(kind));
    }

    /// A plugin has given the response another status.
    #[cold]
    pub fn record_new_status(&mut self, plugin: &'static str, status: StatusCode) {
        let kind = ErrorKind::plugin_response(status.as_u16(), plugin, None);
        self.error = (kind.status >= 400).then(|| Box::new(kind));
    }

    fn kind_of(&self, error: &ProxyError) -> ErrorKind {
        let status = error.status().as_u16();
        // Without one, the backend has responded, and failed while plugins read the body.
        let log = &self.attempt_log;
        let last_failure = log.failures.last().filter(|_| log.current_backend().is_none());
        let last_attempt = last_failure.map(|(_, kind)| kind.cause);
        let cause = match error {
            ProxyError::PluginFailed { plugin, reason } => {
                return ErrorKind::plugin_failed(status, plugin, &shown_reason(plugin, reason));
            }
            ProxyError::BadRequest | ProxyError::MethodNotAllowed | ProxyError::UnknownVersion => {
                Cause::BadRequest
            }
            ProxyError::RequestTimeout => Cause::ClientTimeout,
            ProxyError::BodyTooLarge
            | ProxyError::SizeLimit { .. }
            | ProxyError::HeadTooLarge
            | ProxyError::TargetTooLong => Cause::TooLarge,
            ProxyError::NoRoute => Cause::NoRoute,
            ProxyError::Misdirected
            | ProxyError::UseHttps
            | ProxyError::UseHttp2
            | ProxyError::NotGrpc
            | ProxyError::PlainGrpc
            | ProxyError::Redirect(..) => Cause::WrongProtocol,
            ProxyError::UpstreamFailed | ProxyError::UpstreamTimeout if log.is_over_budget => {
                Cause::RetryBudget
            }
            ProxyError::UpstreamFailed => last_attempt.unwrap_or(Cause::ConnectionClosed),
            ProxyError::UpstreamTimeout => last_attempt.unwrap_or(Cause::ResponseTimeout),
            ProxyError::NameResolution | ProxyError::NameServer { .. } => Cause::NoAddress,
            ProxyError::NoBackend => Cause::NoTarget,
            ProxyError::NoService | ProxyError::NoBackendService(_) => Cause::NoService,
            ProxyError::Refused(refusal) => refusal.cause(),
            ProxyError::BodyLost => Cause::BodyLost,
            ProxyError::NoClientCertificate => Cause::NoClientCertificate,
        };
        match (error, last_failure) {
            (ProxyError::NameServer { reason, .. }, _) => ErrorKind::new(status, cause).because(reason),
            (_, Some((_, kind))) if (kind.status, kind.cause) == (status, cause) => kind.clone(),
            _ => ErrorKind::new(status, cause),
        }
    }

    /// Gives what has failed to the trace, and to the recorder of a test request.
    #[cold]
    pub fn keep_causes(&mut self) {
        let causes = || troop_compiled::Causes {
            request: self.error.as_deref().cloned(),
            attempts: self.attempt_log.failures.clone(),
        };
        if let Some(recorder) = &self.client.worker.config().instances.recorder {
            recorder.set_causes(causes());
        }
        if let Some(trace) = &mut self.exchange_trace {
            trace.causes = causes();
        }
    }
}

/// Lua names a script of the configuration by its first characters, and not every role may read those. The name of the
/// plugin is told anyway.
fn shown_reason(plugin: &str, reason: &str) -> String {
    let unnamed = reason
        .strip_prefix(plugin)
        .and_then(|rest| rest.strip_prefix(": "));
    let line = unnamed.unwrap_or(reason).lines().next().unwrap_or_default();
    match line.split_once("[string \"") {
        Some((before, rest)) => {
            let after = rest.rsplit_once("\"]:").map(|(_, after)| format!(":{after}"));
            format!("{before}script{}", after.unwrap_or_default())
        }
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_script_does_not_quote_its_code() {
        for (reason, shown) in [
            (
                r#"f: [string "key = t["s3cret"]:x()..."]:2: boom"#,
                "script:2: boom",
            ),
            (r#"f: in [string "s3cret"]"#, "in script"),
            ("function not found", "function not found"),
        ] {
            assert_eq!(shown_reason("f", reason), shown);
        }
    }
}
