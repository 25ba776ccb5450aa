//! The `fail_over` phase: after a failure of the upstream, a plugin may turn the request into another one, which is
//! sent instead. The client has got nothing by then. Only requests with such a plugin come here.

use crate::{
    proxy::{
        ProxyOutcome, RequestState, client::Client, respond::response_body::ResponseSource,
        route::routed_request::RoutedRequest,
    },
    upstream::retry::UpstreamResponse,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{mem, rc::Rc, time::Instant};
use troop_compiled::compile::Service;
use troop_http::{
    body_memory::BodyMemory, error::ProxyError, grpc::is_grpc, optional_body::OptionalBody,
    timer::ConnectionState,
};
use troop_plugin_api::{BodyCheck, Exchange, Head, Phases, Request, RequestInfo, UpstreamFailure};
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
                    if status.as_u16() >= 400 {
                        let headers = header_map(&response.head.headers);
                        self.shared.put(UpstreamFailure::HEADERS, headers);
                    }
                    if status.as_u16() >= 400 && self.fail_over(routed, failure, &mut next_body).await {
                        let clock = &self.client.worker.clock;
                        self.attempt_log
                            .record_success(backend, Some(status), Instant::now(), clock);
                        let kind = ErrorKind::new(status.as_u16(), Cause::UpstreamStatus);
                        self.attempt_log.failures.push((backend, kind));
                        body = next_body;
                        continue;
                    }
                    let Some(result) = self.read_checked(routed, response, &mut next_body).await else {
                        body = next_body;
                        continue;
                    };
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

    /// As [`read_edited`](Self::read_edited). `None` if the body is an error, and a plugin has made another request.
    async fn read_checked(
        &mut self,
        routed: &RoutedRequest<'_>,
        response: UpstreamResponse,
        next_body: &mut OptionalBody,
    ) -> Option<Result<UpstreamResponse, ProxyOutcome>> {
        let (request, backend) = (routed.request, response.backend);
        let is_checked = response.head.status == 200 && !is_grpc(&request.headers);
        let check = self.shared.get::<BodyCheck>(BodyCheck::NAME).copied();
        let Some(BodyCheck(status_of)) = check.filter(|_| is_checked) else {
            return Some(self.read_edited(routed, response).await);
        };
        let edits = self.edits.upstream.as_deref();
        let reads_whole = edits.is_some_and(|edits| edits.buffer_response);
        let mut memory = BodyMemory::new(Rc::<Client>::clone(self.client));
        let parts = match self.read_parts(request, response, reads_whole, &mut memory).await {
            Ok(parts) => parts,
            Err(error) => return Some(Err(error.into())),
        };
        if let ResponseSource::ReadAhead(body) = &parts.bytes {
            let start = &body.front[..body.front.len().min(BodyCheck::MAX_BYTES)];
            let status = status_of(&parts.headers, start).unwrap_or(200);
            let failure = UpstreamFailure::Status(status);
            if status >= 400 && self.fail_over(routed, failure, next_body).await {
                let kind = ErrorKind::new(status, Cause::UpstreamStatus);
                self.attempt_log.failures.push((backend, kind));
                return None;
            }
        }
        let outcome = self.prepare_parts(request, parts, reads_whole, &mut memory).await;
        Some(Err(outcome))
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
        self.shared.take::<HeaderMap>(UpstreamFailure::HEADERS);
        is_changed
    }
}

fn header_map(head: &dyn Head) -> HeaderMap {
    let mut map = HeaderMap::new();
    head.each(&mut |name, value| {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
            map.append(name, value);
        }
    });
    map
}
