//! The `fail_over` phase: after a failure of the upstream, a plugin may turn the request into another one, which is
//! sent instead. The client has got nothing by then. Only requests with such a plugin come here.

use crate::{
    config::compile::Service,
    http::{error::ProxyError, optional_body::OptionalBody},
    proxy::{ProxyOutcome, RequestState, routed_request::RoutedRequest},
    timer::ConnectionState,
    upstream::retry::UpstreamResponse,
};
use std::{mem, rc::Rc, time::Instant};
use troop_plugin_api::{Exchange, Phases, Request, RequestInfo, UpstreamFailure};
use troop_traffic::{Cause, ErrorKind};

/// Plugins have lower limits of their own. This one ends a plugin that has none.
const FAILOVERS_MAX: usize = 100;

impl RequestState<'_> {
    /// As [`forward_edited`](Self::forward_edited), as often as plugins ask for.
    pub async fn forward_failing_over(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        mut body: OptionalBody,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        for _ in 0..FAILOVERS_MAX {
            let mut next_body = body.empty_like();
            self.attempt_log.failure = None;
            let (result, has_responded) = match self.send_edited(routed, service, body).await {
                Ok(response) => {
                    let (backend, status) = (response.backend, response.head.status);
                    let failure = UpstreamFailure::Status(status.as_u16());
                    if status.as_u16() >= 400 && self.fail_over(routed, failure, &mut next_body).await {
                        let clock = &self.client.worker.clock;
                        self.attempt_log
                            .record_success(backend, Some(status), Instant::now(), clock);
                        let kind = ErrorKind::new(status.as_u16(), Cause::UpstreamStatus);
                        self.attempt_log.failures.push((backend, kind));
                        body = next_body;
                        continue;
                    }
                    let result = self.read_edited(routed, response).await;
                    if status.as_u16() >= 400 {
                        return result;
                    }
                    (result, true)
                }
                Err(outcome) => (Err(outcome), false),
            };
            let failure = match &result {
                Err(ProxyOutcome::Error(error)) => self.failure_of(error, has_responded),
                _ => None,
            };
            match failure {
                Some(failure) if self.fail_over(routed, failure, &mut next_body).await => body = next_body,
                _ => return result,
            }
        }
        let response = self.send_edited(routed, service, body).await?;
        self.read_edited(routed, response).await
    }

    /// `None` if it is not the upstream that failed.
    fn failure_of(&self, error: &ProxyError, has_responded: bool) -> Option<UpstreamFailure> {
        match error {
            ProxyError::UpstreamFailed if has_responded => Some(UpstreamFailure::Error { was_sent: true }),
            ProxyError::UpstreamTimeout if has_responded => Some(UpstreamFailure::Timeout { was_sent: true }),
            ProxyError::UpstreamFailed | ProxyError::UpstreamTimeout => self.attempt_log.failure,
            ProxyError::NameResolution | ProxyError::NameServer { .. } | ProxyError::NoBackend => {
                Some(UpstreamFailure::Error { was_sent: false })
            }
            _ => None,
        }
    }

    /// Returns whether a plugin has made another request, with this body.
    async fn fail_over(
        &mut self,
        routed: &RoutedRequest<'_>,
        failure: UpstreamFailure,
        body: &mut OptionalBody,
    ) -> bool {
        // Plugins have limits of their own.
        self.client.timer.wait_without_timeout(ConnectionState::Exchange);
        let (id, chain, client) = (self.id, Rc::clone(&self.chain), self.client);
        let (route, captures) = (routed.found.payload, || routed.captures());
        let info = RequestInfo {
            stripped_prefix: routed.stripped_prefix(),
            ..self.request_info(&id, routed.request.version, routed.host, Some(route), &captures)
        };
        let request = Request::with_edits(routed.request, body, mem::take(&mut self.edits));
        let mut exchange = Exchange::new(request, info, client.worker.lookup_for(routed.config));
        if let Some(identity) = self.identity.clone() {
            exchange.authenticate(identity);
        }
        // A copy: if the client leaves while a plugin waits, `log` still needs the values.
        exchange.shared = self.shared.clone();
        exchange.response_headers = mem::take(&mut self.response_headers);
        exchange.secrets = &chain.secrets;
        let mut is_changed = false;
        for plugin in chain.of(Phases::FAIL_OVER) {
            let call = plugin.handler.fail_over(&mut exchange, failure);
            is_changed = chain.watched(plugin, call).await;
            if is_changed {
                client.worker.metrics.retries.increment();
                break;
            }
        }
        self.response_headers = mem::take(&mut exchange.response_headers);
        let (request, shared, _) = exchange.into_parts();
        (self.edits, self.shared) = (request.into_edits(), shared);
        is_changed
    }
}
