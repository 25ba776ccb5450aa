//! The `forward` phase. It is a loop that makes an attempt and lets [`Allowance`] decide what follows a failure.
//!
//! The service's `retries`, the route's `retry` and a plugin's failover all use this loop. A request whose body has
//! outgrown the replay buffer is not retried.

mod edited_service;
mod edited_tls;
mod failover;
pub(crate) mod mirror_load;
mod mirrors;
mod request;
mod timeouts;

use crate::{
    in_place::boxed,
    proxy::{ProxyOutcome, RequestState, route::routed_request::RoutedRequest},
    upstream::{
        attempt::{NoResponse, UpstreamResponse},
        retry::{Allowance, Next, is_idempotent},
    },
};
use failover::Outcome;
use std::{ops::ControlFlow, time::Instant};
use timeouts::until;
use tokio::time::sleep;
use troop_compiled::Service;
use troop_http::{ConnectionState, OptionalBody, ProxyError, RepeatedBody};
use troop_plugin_api::Phases;

/// The maximum number of failovers per request. Plugins normally have lower limits, and this one stops a plugin that
/// has none.
const FAILOVERS_MAX: u8 = 100;

type Forwarded = Result<UpstreamResponse, ProxyOutcome>;

/// The state of the retry loop.
#[derive(Default)]
struct Progress<'a> {
    allowance: Allowance<'a>,
    /// The service as plugins have changed it for this request.
    edited: Option<Service>,
    /// The replayable request body, for a route with `retry`. An attempt that got a response or timed out cannot return
    /// its body, so each attempt gets a new reader of this one.
    repeated: Option<RepeatedBody>,
    /// The time at which the route's `timeouts.attempt` expires.
    deadline: Option<Instant>,
    /// The length of the body before it was buffered.
    length: Option<u64>,
}

impl RequestState<'_> {
    /// Whether the first [`attempt`](Self::attempt) can be made without any preparation. Most requests succeed on that
    /// attempt, so callers make it directly and avoid the cost of the retry loop.
    #[inline(always)]
    pub fn can_attempt_at_once(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        body: &mut OptionalBody,
    ) -> Result<bool, ProxyError> {
        if body.length().is_none() {
            // A streaming call of gRPC may send for hours before its response begins.
            self.register_open_caller();
        }
        let route = routed.found.payload;
        if self.edits.upstream.is_some()
            || route.settings.record.full_request_buffering == Some(true)
            || route
                .policy
                .as_ref()
                .is_some_and(|policy| policy.watches_attempts())
            || (!service.http2 && body.needs_buffering(route.settings.request_buffering)?)
        {
            return Ok(false);
        }
        if routed.config.instances.is_empty() {
            // Without plugins nothing has been awaited since the request started, so its start time can be reused.
            self.attempt_log.begins_at = Some(self.started);
        }
        Ok(true)
    }

    /// Forwards the request with retries, and returns when the response head has arrived. `first` is the failure of a
    /// first attempt that the caller has already made, if any.
    pub async fn forward(
        &mut self,
        routed: &RoutedRequest<'_>,
        original: &Service,
        body: &mut OptionalBody,
        mut first: Option<Box<NoResponse>>,
    ) -> Forwarded {
        let mut progress = Progress::default();
        if self.edits.upstream.is_some() && self.chain.has(Phases::FAIL_OVER) {
            progress.allowance.failovers = FAILOVERS_MAX;
        }
        self.prepare_attempts(routed, original, &mut progress, body)
            .await?;
        loop {
            let service = progress.edited.as_ref().unwrap_or(original);
            let result = match first.take() {
                Some(failed) => Err(failed),
                None => {
                    if let Some(repeated) = &progress.repeated {
                        body.set(Some(repeated.read()));
                    }
                    let attempt = boxed(|| self.attempt(routed, service, body, progress.length));
                    let result = until(progress.deadline, attempt).await;
                    result.unwrap_or_else(|| Err(self.timed_out(service, "attempt")))
                }
            };
            let outcome = self.outcome_of(routed, service, result).await;
            if let ControlFlow::Break(outcome) = self
                .prepare_next(routed, original, &mut progress, body, outcome)
                .await?
            {
                return self.for_client(routed, outcome).await;
            }
        }
    }

    /// Prepares the retry state and the body, either for the client's request or for the request that a plugin
    /// substituted in a failover.
    async fn prepare_attempts<'a>(
        &mut self,
        routed: &RoutedRequest<'a>,
        original: &Service,
        progress: &mut Progress<'a>,
        body: &mut OptionalBody,
    ) -> Result<(), ProxyError> {
        let route = routed.found.payload;
        progress.length = body.length();
        progress.edited = self.edited_service(routed, original).await;
        let (wait, is_full) = (
            route.settings.request_buffering,
            route.settings.record.full_request_buffering == Some(true),
        );
        // Buffer the body before setting the deadline, because the client's upload time must not count against the
        // service.
        if is_full || (!original.http2 && body.needs_buffering(wait)?) {
            if self.chain.logs_details {
                // Store the upstream target for the log now, because the request may end before its first attempt.
                self.keep_unused_target(routed);
            }
            match is_full {
                true => body.buffer_whole().await?,
                false => body.buffer_first(wait, &self.client.cache.uploads_fast).await?,
            }
        }
        let (allowance, retry) = (
            &mut progress.allowance,
            route.policy.as_ref().and_then(|policy| policy.retry.as_deref()),
        );
        (allowance.route, allowance.sent) = (retry.map(|retry| (retry, 0)), 0);
        allowance.is_idempotent = is_idempotent(self.edits.method.as_ref().unwrap_or(&routed.request.method));
        progress.repeated = retry.and_then(|_| body.take()).map(RepeatedBody::new);
        progress.begin_round(routed, original);
        Ok(())
    }

    /// Prepares the next attempt. If there will be none, returns `Break` with the outcome for the client.
    async fn prepare_next<'a>(
        &mut self,
        routed: &RoutedRequest<'a>,
        original: &'a Service,
        progress: &mut Progress<'a>,
        body: &mut OptionalBody,
        outcome: Outcome,
    ) -> Result<ControlFlow<Outcome>, ProxyError> {
        let Some(failure) = outcome.failure() else {
            return Ok(ControlFlow::Break(outcome));
        };
        let (client, allowance) = (self.client, &mut progress.allowance);
        allowance.is_repeatable =
            outcome.is_repeatable() && progress.repeated.as_ref().is_none_or(RepeatedBody::can_replay);
        let context = client.worker.upstream_context(&client.timer, None);
        let next = loop {
            let taking =
                allowance.take_next(failure, &original.retry_budget, &context, &mut self.attempt_log);
            match until(progress.deadline, taking).await {
                Some(next) => break next,
                // The route's `timeouts.attempt` also ends the service's retries.
                None => (allowance.service_retries, progress.deadline) = (0, None),
            }
        };
        if let (Outcome::Failed(failed), Next::Respond | Next::FailOver) = (&outcome, next) {
            failed.log(original, self.id.as_str(), self.attempt_log.is_over_budget);
        }
        if next == Next::FailOver {
            (progress.repeated, _) = (None, body.take());
        }
        if next == Next::Respond
            || (next == Next::FailOver && !self.fail_over(routed, failure, &outcome, body).await)
        {
            return Ok(ControlFlow::Break(outcome));
        }
        client.worker.metrics.retries.increment();
        self.attempt_log.is_over_budget = false;
        self.discard_response(outcome, failure);
        if let Next::RouteRetry(pause) = next {
            client.timer.wait_without_timeout(ConnectionState::Exchange);
            if !pause.is_zero() {
                sleep(pause).await;
            }
            progress.begin_round(routed, original);
        } else if next == Next::FailOver {
            self.prepare_attempts(routed, original, progress, body).await?;
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl Progress<'_> {
    /// Resets the attempt deadline and the service's retries, so that each route-level retry gets a full
    /// `timeouts.attempt` and all of the service's retries, as a plugin may have set them.
    fn begin_round(&mut self, routed: &RoutedRequest<'_>, original: &Service) {
        let policy = routed.found.payload.policy.as_ref();
        self.deadline = policy.and_then(|policy| Some(Instant::now() + policy.attempt_timeout?));
        self.allowance.service_retries = self.edited.as_ref().unwrap_or(original).retries;
    }
}
