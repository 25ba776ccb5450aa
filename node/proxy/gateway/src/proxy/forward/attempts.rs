//! The `timeouts` and `retry` of a route. They end an attempt from outside, as a client that leaves does.
//!
//! A request is sent again after a listed status whatever its method is, and after an error only where that is safe.
//! One whose body outgrew the replay buffer is not sent again. The operator has asked for these retries, so the retry
//! budget does not limit them.

use crate::{
    in_place::boxed,
    proxy::{
        ProxyOutcome, RequestState,
        respond::response_body::{ReadAhead, ResponseSource},
        route::routed_request::RoutedRequest,
    },
    upstream::retry::{UpstreamResponse, is_idempotent},
};
use bytes::Bytes;
use std::{mem, time::Instant};
use tokio::time::{sleep, sleep_until, timeout_at};
use troop_compiled::{
    compile::Service,
    policy::{Policy, Retry, millis},
};
use troop_http::{
    error::ProxyError, optional_body::OptionalBody, request_body::readers::RepeatedBody,
    timer::ConnectionState,
};
use troop_plugin_api::UpstreamFailure;
use troop_traffic::{Cause, ErrorKind};

type Forwarded = Result<UpstreamResponse, ProxyOutcome>;

impl RequestState<'_> {
    /// As [`forward`](Self::forward). The body of the response has the time that is left.
    pub async fn forward_in_time(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        policy: &Policy,
        body: OptionalBody,
    ) -> Forwarded {
        let deadline = policy.request_timeout.map(|timeout| self.started + timeout);
        let forwarding = async {
            if self.edits.upstream.is_some() || policy.watches_attempts() {
                boxed(|| self.forward_edited(routed, service, body)).await
            } else {
                boxed(|| self.forward(routed, service, body)).await
            }
        };
        let Some(forwarded) = until(deadline, forwarding).await else {
            return Err(self.timed_out(service, "request"));
        };
        let of_attempt = policy.attempt_timeout.zip(self.attempt_log.picked_at);
        let of_attempt = of_attempt.map(|(timeout, picked_at)| picked_at + timeout);
        match deadline.into_iter().chain(of_attempt).min() {
            Some(deadline) => self.with_deadline(routed, forwarded, deadline),
            None => forwarded,
        }
    }

    /// As [`forward`](Self::forward), as often as the policy allows.
    pub async fn forward_attempts(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        policy: &Policy,
        mut body: OptionalBody,
    ) -> Forwarded {
        // Once for all attempts, so that each can read it from the start. Nor is the client's time the service's.
        if !service.http2 && routed.found.payload.settings.request_buffering && body.needs_buffering(true)? {
            body.buffer_first(true, &self.client.cache.uploads_fast).await?;
        }
        let Some(retry) = policy.retry.as_deref() else {
            return self.attempt(routed, service, policy, body).await;
        };
        let no_body = body.empty_like();
        let repeated = body.into_inner().map(RepeatedBody::new);
        let mut retries_left = retry.attempts;
        loop {
            let body = no_body.replaced_by(repeated.as_ref().map(RepeatedBody::read));
            let forwarded = self.attempt(routed, service, policy, body).await;
            let can_replay = repeated.as_ref().is_none_or(RepeatedBody::can_replay);
            if retries_left == 0 || !can_replay || !self.is_retried(routed, retry, &forwarded) {
                return forwarded;
            }
            self.client.worker.metrics.retries.increment();
            if let Ok(response) = &forwarded {
                let (backend, status) = (response.backend, response.head.status);
                let log = &mut self.attempt_log;
                log.record_success(backend, Some(status), Instant::now(), &self.client.worker.clock);
                log.failures
                    .push((backend, ErrorKind::new(status.as_u16(), Cause::UpstreamStatus)));
            }
            drop(forwarded);
            retries_left -= 1;
            self.client.timer.wait_without_timeout(ConnectionState::Exchange);
            if retry.backoff > 0 {
                sleep(millis(retry.backoff)).await;
            }
        }
    }

    async fn attempt(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        policy: &Policy,
        body: OptionalBody,
    ) -> Forwarded {
        self.attempt_log.failure = None;
        let Some(timeout) = policy.attempt_timeout else {
            return boxed(|| self.forward(routed, service, body)).await;
        };
        let forwarding = boxed(|| self.forward(routed, service, body));
        let forwarded = until(Some(Instant::now() + timeout), forwarding).await;
        forwarded.unwrap_or_else(|| Err(self.timed_out(service, "attempt")))
    }

    fn is_retried(&self, routed: &RoutedRequest<'_>, retry: &Retry, forwarded: &Forwarded) -> bool {
        match (forwarded, self.attempt_log.failure) {
            (Ok(response), _) => retry
                .statuses
                .iter()
                .flatten()
                .any(|status| response.head.status == *status),
            (Err(_), Some(UpstreamFailure::Error { was_sent } | UpstreamFailure::Timeout { was_sent })) => {
                !was_sent || is_idempotent(self.edits.method.as_ref().unwrap_or(&routed.request.method))
            }
            (Err(_), _) => false,
        }
    }

    fn timed_out(&mut self, service: &Service, timeout: &'static str) -> ProxyOutcome {
        let peer = self.attempt_log.record_timeout(&self.client.worker.clock);
        let (service, request, peer) = (service.id, self.id.as_str(), peer.map(tracing::field::display));
        tracing::error!(%service, %request, peer, timeout, "no response from the service within the timeout of the route");
        ProxyError::UpstreamTimeout.into()
    }

    /// A WebSocket has no deadline once it is open.
    fn with_deadline(
        &mut self,
        routed: &RoutedRequest<'_>,
        forwarded: Forwarded,
        deadline: Instant,
    ) -> Forwarded {
        let mut parts = match forwarded {
            Ok(response) => {
                let head_at = Instant::now();
                let took = head_at.saturating_duration_since(self.started);
                Box::new(self.upstream_parts(routed.request, response, head_at, took))
            }
            Err(ProxyOutcome::Prepared(parts)) => parts,
            Err(other) => return Err(other),
        };
        let deadline = Some(Box::pin(sleep_until(deadline.into())));
        match &mut parts.bytes {
            ResponseSource::ReadAhead(body) => body.deadline = deadline,
            rest if rest.is_done() => {}
            source => {
                let rest = mem::replace(source, ResponseSource::Memory(Bytes::new()));
                let front = Bytes::new();
                *source = ResponseSource::ReadAhead(Box::new(ReadAhead {
                    front,
                    rest,
                    deadline,
                }));
            }
        }
        Err(ProxyOutcome::Prepared(parts))
    }
}

/// `None` if the deadline comes first. After it, `work` is not even begun.
async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
    match deadline {
        None => Some(work.await),
        Some(deadline) if deadline <= Instant::now() => None,
        Some(deadline) => timeout_at(deadline.into(), work).await.ok(),
    }
}
