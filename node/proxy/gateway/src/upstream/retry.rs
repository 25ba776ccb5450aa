//! Decides what follows a failed attempt: a retry, a failover, or the response to the client.
//!
//! Kong: as in nginx, a request that a backend may have received is retried only if its method is idempotent, and never
//! after an invalid response. A status that the route's `retry` lists is retried for every method.

use crate::upstream::{attempt_log::AttemptLog, context::UpstreamContext};
use http::Method;
use std::time::Duration;
use troop_backends::{RetryBudget, RetryPermit};
use troop_compiled::{Retry, policy::millis};
use troop_http::ConnectionState;
use troop_plugin_api::UpstreamFailure;
use troop_stdx::clock::MonotonicTime;
use troop_traffic::Cause;

/// The maximum number of times that a request is sent to a service whose attempts have mostly been failing for a while.
/// This limits the load on an overloaded service, and still finds the one working target among three.
const SENT_MAX_WHILE_FAILING: u32 = 3;

/// The retries and failovers that a request has left.
#[derive(Default)]
pub(crate) struct Allowance<'a> {
    /// The number of the service's `retries` that remain.
    pub service_retries: u32,
    /// The route's `retry`, and how many of its retries were made.
    pub route: Option<(&'a Retry, u32)>,
    /// The number of times that plugins may still fail over to another upstream.
    pub failovers: u8,
    pub is_idempotent: bool,
    /// Whether the request can be sent again as it is, and the retry budget has not refused that.
    pub is_repeatable: bool,
    /// The number of failed attempts that reached the service.
    pub sent: u32,
    pub permit: Option<RetryPermit<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// The client gets the outcome of the last attempt.
    Respond,
    /// The request is retried immediately, using one of the service's `retries`.
    ServiceRetry,
    /// The request is retried after this pause, using one of the route's retries.
    RouteRetry(Duration),
    /// Plugins are asked for a replacement request, such as one to another upstream.
    FailOver,
}

impl<'a> Allowance<'a> {
    /// Decides what follows an attempt that ended with `failure`, and deducts it from the allowance. A retry may have
    /// to wait for the retry budget, at most as long as the remaining retries would take.
    pub async fn take_next(
        &mut self,
        failure: UpstreamFailure,
        budget: &'a RetryBudget,
        context: &UpstreamContext<'_>,
        log: &mut AttemptLog,
    ) -> Next {
        // A request that was never sent caused the backend no work, so its retry does not need the retry budget.
        let is_limited =
            context.limits.has_retry_budget && failure != UpstreamFailure::Error { was_sent: false };
        log.is_over_budget = false;
        self.limit_while_failing(failure, budget, context, log);
        if is_limited && self.next(failure) == Next::ServiceRetry {
            let attempt_time = log.picked_at.map_or(Duration::ZERO, |at| at.elapsed());
            let wait_max = attempt_time.saturating_mul(self.service_retries);
            context.timer.wait_without_timeout(ConnectionState::Exchange);
            if !budget.admit(&mut self.permit, wait_max, MonotonicTime::now).await {
                (self.service_retries, log.is_over_budget) = (0, true);
                context.metrics.retries_refused.increment();
            }
        }
        let next = self.next(failure);
        match (next, &mut self.route) {
            (Next::ServiceRetry, _) => self.service_retries -= 1,
            (Next::RouteRetry(_), Some((_, made))) => *made += 1,
            (Next::FailOver, _) => self.failovers -= 1,
            _ => {}
        }
        next
    }

    fn limit_while_failing(
        &mut self,
        failure: UpstreamFailure,
        budget: &RetryBudget,
        context: &UpstreamContext<'_>,
        log: &mut AttemptLog,
    ) {
        let mut last = log.failures.last().into_iter();
        let was_not_reached = failure == UpstreamFailure::Error { was_sent: false }
            && last.all(|(_, kind)| matches!(kind.cause, Cause::ConnectionRefused | Cause::Unreachable));
        self.sent += u32::from(!was_not_reached);
        let is_retried = matches!(self.next(failure), Next::ServiceRetry | Next::RouteRetry(_));
        if was_not_reached || !is_retried || !context.limits.has_retry_budget || !budget.streak.is_lasting() {
            return;
        }
        // An attempt that found its idle connection closed was sent twice. The last allowed attempt uses a new
        // connection, so that this cannot happen to it.
        let sent = self.sent + u32::from(log.needs_new_connection);
        log.needs_new_connection |= sent + 1 == SENT_MAX_WHILE_FAILING;
        if sent >= SENT_MAX_WHILE_FAILING {
            (self.is_repeatable, log.is_over_budget) = (false, true);
            context.metrics.retries_refused.increment();
        }
    }

    /// Applies the retry rules to `failure`, without changing the allowance.
    fn next(&self, failure: UpstreamFailure) -> Next {
        let is_safe = match failure {
            UpstreamFailure::Error { was_sent } | UpstreamFailure::Timeout { was_sent } => {
                !was_sent || self.is_idempotent
            }
            _ => false,
        };
        let is_listed = matches!(failure, UpstreamFailure::Status(status) if self.lists(status));
        match self.route {
            _ if self.is_repeatable && is_safe && self.service_retries > 0 => Next::ServiceRetry,
            Some((retry, made)) if self.is_repeatable && (is_safe || is_listed) && made < retry.attempts => {
                Next::RouteRetry(millis(retry.backoff))
            }
            _ if self.failovers > 0 => Next::FailOver,
            _ => Next::Respond,
        }
    }

    fn lists(&self, status: u16) -> bool {
        let statuses = self.route.and_then(|(retry, _)| retry.statuses.as_ref());
        statuses.is_some_and(|statuses| statuses.contains(&status))
    }
}

#[inline]
pub(crate) fn is_idempotent(method: &Method) -> bool {
    !matches!(method.as_str(), "POST" | "LOCK" | "PATCH")
}
