//! The phases of a request, in order:
//!
//! ```text
//! validate       rejects malformed requests                          route/validate.rs
//! block          rejects a blocked address                           access/blocks.rs
//! rewrite        runs global plugins                                 route/rewritten.rs
//! route          finds the route, checks its protocol                route.rs
//! admit          rejects a request over its service's fair share     access/admit.rs
//! access         runs plugins of route, service and consumer         access/plugins.rs
//! policy         applies the route's filters, mirrors and timeouts   access/policy.rs
//! forward        picks a backend, sends the request, retries         forward.rs
//! fail_over      runs plugins that can choose another upstream       forward/failover.rs
//! response       runs plugins that need the whole response           respond/response_phase.rs
//! exit           runs plugins that change generated responses        respond/exit_phase.rs
//! header_filter  runs plugins, then adds the gateway's headers       respond.rs
//! body_filter    runs plugins while the body is sent                 respond/body_filters.rs
//! log            runs plugins, writes the access log and spans       log/exchange_log.rs
//! ```
//!
//! Each phase may end the request with a response. The last three phases always run. No phase takes a lock.

pub(crate) mod access;
pub(crate) mod client;
pub(crate) mod forward;
pub(crate) mod log;
pub(crate) mod respond;
pub(crate) mod route;
pub(crate) mod worker;

use crate::{
    in_place::boxed,
    proxy::{
        access::{
            identity_headers::{self, remove_other_spellings},
            plugins::{self, AccessOutcome, PluginChain},
            request_filters, withheld_token,
        },
        client::{Client, http3_hosts, tls::TlsInfo},
        log::{exchange_log::MatchedEntity, trace::ExchangeTrace},
        respond::{client_response::ClientResponse, response_parts::ResponseParts},
        route::{
            rewritten::RewrittenHead,
            routed_request::RoutedRequest,
            validate::{self, RequestTarget},
        },
        worker::ConfigHandle,
    },
    upstream::{attempt::UpstreamResponse, attempt_log::AttemptLog},
};
use http::Version;
use std::{pin::pin, rc::Rc, time::Instant};
use tokio::time::timeout_at;
use troop_compiled::{AccessLogMode, CompiledConfig, Route, Service};
use troop_http::{
    Ambiguity, ClientRequest, ConnectionState, HeaderOverlay, HeaderScan, HeaderTable, KnownHeader,
    OptionalBody, ProxyError, Refusal, RequestId,
};
use troop_plugin_api::{
    AccessResult, Action, Client as PluginClient, Edits, Exchange, Identity, Peer, Phases, Reply,
    Request as PluginRequest, RequestEdits, RequestInfo, Scope, Shared, UriCapture,
};
use troop_stdx::ClientAddr;
use troop_traffic::{ErrorKind, Routing};

/// Runs a request through the proxy phases. Returns as soon as the response head is known, with a body that is still to
/// be read.
pub(crate) async fn serve(client: &Rc<Client>, request: ClientRequest, body: OptionalBody) -> ClientResponse {
    client.request_started();
    client.worker.metrics.requests.increment();
    let overloaded = client.worker.should_shed();
    let mut open = OpenRequest {
        state: RequestState::begin(client),
        request,
        has_response: false,
    };
    let OpenRequest { state, request, .. } = &mut open;
    if request.headers.has_seen(&[KnownHeader::Identity]) && !client.may_send_identity() {
        identity_headers::remove_forged(&mut request.headers);
    }
    let outcome = if overloaded {
        // Drop the body first, because the response depends on whether the body was read.
        drop(body);
        state.shed_request(request)
    } else {
        // Pin the future where it is created, because a plain `await` would copy the whole future.
        pin!(state.run_phases(request, body)).await
    };
    if !matches!(outcome, Err(ProxyOutcome::Error(_)))
        && let Some(share) = &*client.share.borrow()
    {
        share.answered();
    }
    if state.chain.is_contended() {
        client.timer.wait_without_timeout(ConnectionState::Exchange);
        boxed(|| state.chain.turn_for_response()).await;
    }
    client.response_started();
    open.respond(outcome)
}

/// A request whose response is not known yet. If it is dropped early, because the client disconnected or the node is
/// stopping, the request is still logged.
struct OpenRequest<'c> {
    state: RequestState<'c>,
    request: ClientRequest,
    has_response: bool,
}

impl OpenRequest<'_> {
    fn respond(&mut self, outcome: Result<UpstreamResponse, ProxyOutcome>) -> ClientResponse {
        self.has_response = true;
        self.state.respond(&mut self.request, outcome)
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        // No other plugin may run while a plugin's panic unwinds, because a second panic would abort the process.
        if !self.has_response && !std::thread::panicking() {
            self.state.client.share.take();
            self.state.log_abandoned(&mut self.request);
        }
    }
}

/// The state that the phases of a request share.
pub(crate) struct RequestState<'c> {
    pub client: &'c Rc<Client>,
    pub id: RequestId,
    pub started: Instant,
    /// The plugin chain that the next phases will run.
    pub chain: Rc<PluginChain>,
    pub shared: Shared,
    /// The response header edits that plugins have made in phases before `header_filter`.
    pub response_headers: Edits,
    pub identity: Option<Identity>,
    /// The edits that plugins have made to the request.
    pub edits: RequestEdits,
    /// The request head that the router sees, if the `rewrite` phase changed it.
    rewritten: Option<Box<RewrittenHead>>,
    /// The matched route and service. They are stored only if a log needs them.
    pub matched: Option<(MatchedEntity, Option<MatchedEntity>)>,
    /// The configuration with which the request was routed, kept for plugins in the response phases.
    pub config: Option<Rc<ConfigHandle>>,
    /// The client's address; behind a trusted proxy the one that the proxy reports.
    pub address: ClientAddr,
    pub attempt_log: AttemptLog,
    /// The route, service and revision under which the request is counted in the traffic statistics.
    pub routing: Routing,
    /// The reason why the gateway or a plugin generated the response. For a status below 400, it is stored only if a
    /// log uses it.
    pub cause: Option<Box<ErrorKind>>,
    /// Path and query that were sent to the upstream, if a plugin logs them.
    pub upstream_target: Option<String>,
    /// The number of request body bytes received.
    pub received: u64,
    /// Whether the client wants to keep the connection.
    pub keep_alive: bool,
    /// Whether the route has `response_buffering` and its service is called over HTTP/1.1.
    pub buffers_response: bool,
    pub access_log: AccessLogMode,
    /// The request's trace, or `None` if tracing is off.
    pub exchange_trace: Option<Box<ExchangeTrace>>,
}

/// A result that replaces the streamed upstream response.
pub(crate) enum ProxyOutcome {
    Error(ProxyError),
    /// A response that a plugin generated, with the name of that plugin.
    PluginResponse(&'static str, Box<Reply>),
    /// The upstream's response, after plugins have read it into memory.
    Prepared(Box<ResponseParts>),
}

impl From<ProxyError> for ProxyOutcome {
    fn from(error: ProxyError) -> Self {
        ProxyOutcome::Error(error)
    }
}

impl<'c> RequestState<'c> {
    fn begin(client: &'c Rc<Client>) -> Self {
        RequestState {
            client,
            id: client.worker.request_ids.next(),
            started: Instant::now(),
            chain: Rc::clone(&client.worker.no_plugins),
            shared: Shared::default(),
            response_headers: Edits::new(),
            identity: None,
            edits: RequestEdits::default(),
            rewritten: None,
            matched: None,
            config: None,
            address: client.remote,
            attempt_log: AttemptLog::default(),
            routing: Routing::default(),
            cause: None,
            upstream_target: None,
            received: 0,
            keep_alive: false,
            buffers_response: false,
            access_log: AccessLogMode::All,
            exchange_trace: None,
        }
    }

    /// Rejects the request with a 503, without running any phase, because the worker is overloaded.
    fn shed_request(&mut self, request: &ClientRequest) -> Result<UpstreamResponse, ProxyOutcome> {
        self.keep_alive =
            HeaderScan::scan(HeaderOverlay::unedited(&request.headers)).wants_keep_alive(request.version);
        Err(ProxyError::Refused(Refusal::Overloaded).into())
    }

    /// Runs the phases up to the response head. [`respond`](Self::respond) runs the remaining phases.
    async fn run_phases(
        &mut self,
        request: &ClientRequest,
        mut body: OptionalBody,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        let worker = &self.client.worker;
        let tracing = worker.options.tracing.as_ref();
        self.exchange_trace = tracing.map(|tracing| ExchangeTrace::begin(tracing, &request.headers));
        let config = worker.config_of_request(self.client.number, self.client.requests.get());
        self.routing.revision = config.revision.get();
        self.routing.rollout = config.rollout.unwrap_or(0);
        self.chain = worker.plugin_chains.get(&config.instances, Scope::GLOBAL);

        let mut target = self.validate(request, &body)?;
        if !config.blocks.is_empty() {
            self.refuse_blocked_address(&config, request, &target)?;
        }
        if request.version == Version::HTTP_3
            && !http3_hosts::is_served(&config, self.client, target.host.name())
        {
            return Err(ProxyError::Misdirected.into());
        }
        if self.chain.has(Phases::REWRITE) {
            boxed(|| self.rewrite(&config, request, target.host.name(), &mut body)).await?;
            self.rewritten = RewrittenHead::of(request, &self.edits, &self.client.cache.hosts)?;
            self.use_rewritten_host(&mut target);
        }
        self.use_decoded_path(&config, request, &mut target);
        let host = target.host.name();
        if worker.sampler.is_due() {
            self.sample(&config, request, &target);
        }
        let found = self.route(&config, request, &target, host)?;
        self.set_body_owner();
        self.client.timer.request.begin(&self.routing);
        let routed = RoutedRequest {
            config: &config,
            request,
            target: &target,
            found: &found,
            host,
        };
        self.admit(&config, &routed)?;
        if let Some(policy) = &found.payload.policy {
            return boxed(|| self.run_policy(&config, &routed, policy, body)).await;
        }
        if !config.instances.is_empty() {
            self.config = Some(Rc::clone(&config));
            // Boxing this future would cost 200 instructions. Keeping it inline needs no extra space, because the
            // future of `attempt` reuses the same memory.
            pin!(self.access(&routed, &mut body)).await?;
        }
        self.withhold_family_from_service(request);
        let service = found.payload.service.as_deref().ok_or(ProxyError::NoService)?;
        let mut first = None;
        if self.can_attempt_at_once(&routed, service, &mut body)? {
            let length = body.length();
            match pin!(self.attempt(&routed, service, &mut body, length)).await {
                Ok(response) => return Ok(response),
                Err(failed) => first = Some(failed),
            }
        }
        boxed(|| self.forward(&routed, service, &mut body, first)).await
    }

    /// Rejects malformed requests, oversized heads, and bodies whose declared length is too large.
    fn validate<'p>(
        &mut self,
        request: &'p ClientRequest,
        body: &OptionalBody,
    ) -> Result<RequestTarget<'p>, ProxyError> {
        // Determine the client address first, because rejected requests are logged too.
        if self.client.trusted.get() {
            self.address = self.reported_address(&request.headers)?;
        }
        let head_max_bytes = self.client.worker.options.limits.head_max_bytes;
        // For HTTP/1.1, the parser has already checked the size of the head.
        if self.client.is_stream && request.headers.size_bytes() > head_max_bytes {
            return Err(ProxyError::HeadTooLarge);
        }
        let target = validate::validate_head(request, &self.client.cache.hosts)?;
        // RFC 9112 §6.1: after a request with both `Content-Length` and chunked encoding, the connection must be
        // closed.
        let is_ambiguous = target.scan.chunked && target.scan.has_length;
        self.keep_alive = target.scan.wants_keep_alive(request.version) && !is_ambiguous;
        body.check_declared()?;
        Ok(target)
    }

    /// Runs the `rewrite` phase of the global plugins, before routing.
    async fn rewrite(
        &mut self,
        config: &ConfigHandle,
        request: &ClientRequest,
        host: &str,
        body: &mut OptionalBody,
    ) -> Result<(), ProxyOutcome> {
        let id = self.id;
        self.set_body_owner();
        let info = self.request_info(&id, request.version, host, None, &Vec::new);
        let mut exchange = Exchange::new(
            PluginRequest::new(request, body),
            info,
            self.client.worker.lookup_for(config),
        );
        let (chain, mut outcome) = (Rc::clone(&self.chain), Ok(()));
        for plugin in chain.of(Phases::REWRITE) {
            let result = match plugin.handler.rewrite(&mut exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => chain.watched(plugin, result).await,
            };
            outcome = match result {
                Ok(Action::Continue) => continue,
                Ok(Action::Respond(reply)) => {
                    Err(ProxyOutcome::PluginResponse(plugin.position.plugin(), reply))
                }
                Err(failure) => Err(plugin_failed(plugin.position.plugin(), &id, &failure)),
            };
            break;
        }
        // The router treats `x_tier` like `X-Tier`, so other spellings of a header that a plugin removed must be
        // removed too.
        remove_other_spellings(&request.headers, &mut exchange.request);
        self.response_headers = std::mem::take(&mut exchange.response_headers);
        let (request, shared, identity) = exchange.into_parts();
        (self.shared, self.identity) = (shared, identity);
        self.edits = request.into_edits();
        body.check_memory()?;
        outcome
    }

    /// Replaces the requested host with the host that the `rewrite` phase set, if any.
    fn use_rewritten_host(&self, target: &mut RequestTarget<'_>) {
        if let Some(host) = self.rewritten.as_ref().and_then(|head| head.host.as_ref()) {
            target.host = Rc::clone(host);
        }
    }

    /// Runs the `access` phase of the plugins for the route, the service and the consumer.
    async fn access(
        &mut self,
        routed: &RoutedRequest<'_>,
        body: &mut OptionalBody,
    ) -> Result<(), ProxyOutcome> {
        let route = routed.found.payload;
        // A script may have authenticated the client in `rewrite`.
        let consumer = self.identity.as_ref().map(|identity| identity.consumer.id);
        let scope = Scope {
            route: Some(route.settings.id),
            service: route.service.as_ref().map(|s| s.id),
            consumer: consumer.filter(|id| routed.config.instances.has_for_consumer(id)),
        };
        let chains = &self.client.worker.plugin_chains;
        self.chain = chains.get(&routed.config.instances, scope);
        if self.chain.has(Phases::LOG) {
            self.matched = Some(MatchedEntity::of(route));
        }
        if self.chain.is_contended() && self.chain.has_throttled_from(0) {
            boxed(|| self.wait_for_plugins(route)).await?;
        }
        self.withhold_family_from_plugins(routed.request);
        let captures = || routed.captures();
        let id = self.id;
        let service = route.service.as_deref();
        let upstream_target = || match service {
            Some(service) => routed.upstream_target(service, None, None).into_owned(),
            None => String::new(),
        };
        let info = RequestInfo {
            upstream_target: &upstream_target,
            stripped_prefix: routed.stripped_prefix(),
            ..self.request_info(&id, routed.request.version, routed.host, Some(route), &captures)
        };
        let request = PluginRequest::with_edits(routed.request, body, std::mem::take(&mut self.edits));
        let mut exchange = Exchange::new(request, info, self.client.worker.lookup_for(routed.config));
        if let Some(identity) = self.identity.take() {
            exchange.authenticate(identity);
        }
        // Swap instead of assigning, because even dropping the exchange's empty values has a cost.
        std::mem::swap(&mut exchange.shared, &mut self.shared);
        std::mem::swap(&mut exchange.response_headers, &mut self.response_headers);
        exchange.trace = self.exchange_trace.as_deref_mut().map(|traced| &mut traced.trace);
        exchange.secrets = &self.chain.secrets;
        let chain = Rc::clone(&self.chain);
        let (config, headers): (&CompiledConfig, _) = (routed.config, &routed.request.headers);
        let filter =
            move |exchange: &mut Exchange<'_>| request_filters::filter_before_forward(routed, exchange);
        // The timeout wraps only the plugin chain, so that `exchange` survives it and logs still know which values the
        // plugins have hidden.
        let AccessOutcome { chain, result } =
            match route.policy.as_ref().and_then(|policy| policy.request_timeout) {
                None => {
                    chains
                        .access(config, scope, chain, headers, &mut exchange, filter)
                        .await
                }
                Some(timeout) => {
                    let running =
                        Box::pin(chains.access(config, scope, chain, headers, &mut exchange, filter));
                    let outcome = Box::pin(timeout_at((self.started + timeout).into(), running)).await;
                    outcome.unwrap_or_else(|_| AccessOutcome::late(&self.chain))
                }
            };
        if let Some(token) = &self.client.withheld_token {
            withheld_token::remove(token, &mut exchange);
        }
        self.response_headers = std::mem::take(&mut exchange.response_headers);
        let (request, shared, identity) = exchange.into_parts();
        // The replaced values are empty and own no memory. Forgetting them saves the cost of their `drop`.
        std::mem::forget(std::mem::replace(&mut self.edits, request.into_edits()));
        std::mem::forget(std::mem::replace(&mut self.shared, shared));
        (self.chain, self.identity) = (chain, identity);
        body.reserve_trailers(|| self.chain.identity_headers.with_edited(&self.edits.headers));
        // The consumer's plugins may be the first in the chain to have a `log` phase.
        if self.matched.is_none() && self.chain.has(Phases::LOG) {
            self.matched = Some(MatchedEntity::of(route));
        }
        if !matches!(result, Ok(None)) && self.chain.has(Phases::LOG) {
            self.keep_unused_target(routed);
        }
        body.release_copies();
        body.check_memory()?;
        self.refuse_blocked_consumer(&config.blocks)?;
        match result {
            // The plugins were stopped because the consumer was blocked, but the block has expired since.
            Err((plugins::BLOCKED, _)) => Err(ProxyError::Blocked(uuid::Uuid::nil()).into()),
            Ok(None) => Ok(()),
            Ok(Some((plugin, reply))) => Err(self.charged_reply(plugin, reply, body)),
            Err((plugins::LATE, _)) => {
                tracing::error!(
                    request = id.as_str(),
                    "plugins have not finished within the timeout of the route"
                );
                Err(ProxyError::UpstreamTimeout.into())
            }
            Err((plugins::SHED, _)) => Err(ProxyError::Refused(Refusal::RouteShed).into()),
            Err((plugin, failure)) => Err(plugin_failed(plugin, &id, &failure)),
        }
    }

    #[inline(always)]
    fn withhold_family_from_plugins(&mut self, request: &ClientRequest) {
        if self.has_forged_family(request) {
            identity_headers::withhold_family(&request.headers, &self.chain.secrets, &mut self.edits.headers);
        }
    }

    #[inline(always)]
    fn withhold_family_from_service(&mut self, request: &ClientRequest) {
        if self.has_forged_family(request) {
            identity_headers::withhold_family(&request.headers, &[], &mut self.edits.headers);
        }
    }

    #[inline(always)]
    fn has_forged_family(&self, request: &ClientRequest) -> bool {
        request.headers.has_seen(&[KnownHeader::IdentityFamily]) && !self.client.may_send_identity()
    }

    /// Returns the client address that a trusted proxy reports, or the proxy's address if it reports none.
    #[inline(never)]
    fn reported_address(&self, headers: &HeaderTable) -> Result<ClientAddr, Ambiguity> {
        let (client, options) = (self.client, &self.client.worker.options);
        let forwarded =
            options
                .real_ip
                .client_address(headers, client.forwarded_address, &options.trusted_ips)?;
        Ok(forwarded.map_or(client.remote, ClientAddr::Ip))
    }

    /// Builds the request information that plugins can read. `id` is borrowed separately, so that `self` can be mutated
    /// while the result is in use.
    fn request_info<'a>(
        &self,
        id: &'a RequestId,
        version: Version,
        host: &'a str,
        route: Option<&'a Route>,
        captures: &'a dyn Fn() -> Vec<UriCapture>,
    ) -> RequestInfo<'a>
    where
        'c: 'a,
    {
        let client: &'a Rc<Client> = self.client;
        RequestInfo {
            request_id: id.as_str(),
            client: PluginClient {
                address: self.address,
                listener: client.listener,
                connection: client.number,
                request: client.requests.get(),
            },
            scheme: client.scheme(),
            tls: client.tls.as_deref().map(TlsInfo::shown),
            version,
            host,
            port: client.listener.map_or(0, |listener| listener.port()),
            published_port: client.port,
            peer: Peer {
                address: client.remote,
                port: client.remote_port,
                is_trusted: client.trusted.get(),
            },
            started_at_us: client.worker.unix_us_at(self.started),
            route: route.map(|r| r.settings.matched()),
            service: route.and_then(|r| r.service.as_deref()).map(Service::matched),
            captures,
            upstream_target: &String::new,
            stripped_prefix: "",
            node: &client.worker.options.node,
        }
    }
}

/// Logs a plugin failure and converts it to an error. The response to the client includes the request id but not the
/// reason.
fn plugin_failed(
    plugin: &'static str,
    id: &RequestId,
    failure: &troop_plugin_api::PluginError,
) -> ProxyOutcome {
    let cause = std::error::Error::source(failure).map(ToString::to_string);
    tracing::error!(plugin, request = id.as_str(), error = %failure, cause, "plugin failed");
    let reason = cause.map_or_else(|| failure.to_string(), |cause| format!("{failure}: {cause}"));
    ProxyError::PluginFailed { plugin, reason }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_of_future<A, B, C, F>(_: fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    /// The future is moved when it is created, so each kilobyte of it costs every request a few hundred instructions.
    #[test]
    fn the_future_of_a_request_is_smaller_than_four_kilobytes() {
        assert!(size_of_future(serve) < 4 * 1024, "{}", size_of_future(serve));
    }
}
