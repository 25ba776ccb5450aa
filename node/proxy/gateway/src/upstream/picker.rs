//! Picks a backend for each attempt of a request, and records the result for passive health checks and latency-based
//! balancing.
//!
//! If an upstream uses neither, only failures are recorded. Successful requests then write to no memory that workers
//! share, except for the round-robin cursor.

use crate::upstream::{context::UpstreamContext, http1::send::UpstreamError};
use http::HeaderValue;
use std::{borrow::Cow, io, net::SocketAddr, sync::Arc};
use troop_backends::{
    CertifiedKeys, HashInputs, HashKey, NameError, Resolution, Resolver, TimedAttempt, Upstream, shortage,
};
use troop_balancer::{
    ActiveRequest, BackendEntry, BackendId, BackendStats, Backends, Fault, PickInput, health::Report,
};
use troop_compiled::{CompiledConfig, Service, ServiceHost, compile::with_port};
use troop_endpoints::EndpointName;
use troop_http::{ConnectionState, ConnectionTimer, ProxyError, Refusal};
use troop_stdx::clock::MonotonicTime;

pub(crate) struct PickedBackend<'p> {
    pub address: SocketAddr,
    /// The value for the `Host` header.
    pub host: Cow<'p, str>,
    /// The upstream's client certificate.
    pub certified_keys: Option<Arc<CertifiedKeys>>,
    /// The backend's statistics, or `None` if this attempt's result does not need to be recorded.
    stats: Option<Arc<BackendStats>>,
    /// The latency measurement for latency-based balancing. It is boxed, so that other algorithms need no space for it.
    timed: Option<Box<TimedAttempt>>,
    /// A guard that counts this attempt as an active request of the backend, if the backend belongs to an upstream.
    pub active_request: Option<ActiveRequest>,
}

pub(crate) struct Picker<'p> {
    service: &'p Service,
    source: BackendSource<'p>,
    /// The `Set-Cookie` value for a client that is balanced by cookie and needs a new cookie.
    pub cookie: Option<HeaderValue>,
}

enum BackendSource<'p> {
    Address(SocketAddr),
    Name {
        name: &'p Arc<str>,
        /// Addresses that failed.
        tried: Vec<SocketAddr>,
    },
    Upstream {
        upstream: &'p Arc<Upstream>,
        tried: Vec<BackendId>,
        hash: u32,
        /// Whether the last pick was an ejected backend that gets a probe request.
        is_recovery_probe: bool,
    },
}

impl<'p> Picker<'p> {
    pub fn new(config: &'p CompiledConfig, service: &'p Service, hash_inputs: &HashInputs<'_>) -> Self {
        let mut cookie = None;
        let source = match &service.host {
            ServiceHost::Address(address) => BackendSource::Address(*address),
            ServiceHost::Name(name) => match config.upstreams.get(name) {
                Some(upstream) => {
                    let hash_key = match (&upstream.affinity, &upstream.sticky) {
                        (Some(affinity), _) => affinity.hash_key(hash_inputs),
                        (None, Some(sticky)) => HashKey {
                            hash: sticky.wanted(hash_inputs.headers),
                            cookie: None,
                        },
                        (None, None) => HashKey::default(),
                    };
                    cookie = hash_key.cookie;
                    BackendSource::Upstream {
                        upstream,
                        tried: Vec::new(),
                        hash: hash_key.hash,
                        is_recovery_probe: false,
                    }
                }
                None => BackendSource::Name {
                    name,
                    tried: Vec::new(),
                },
            },
        };
        Picker {
            service,
            source,
            cookie,
        }
    }

    /// Makes later picks prefer backends other than those in `failed`.
    #[cold]
    pub fn avoid(&mut self, failed: impl Iterator<Item = SocketAddr>) {
        match &mut self.source {
            BackendSource::Address(_) => {}
            BackendSource::Name { tried, .. } => tried.extend(failed),
            BackendSource::Upstream { upstream, tried, .. } => {
                let backends = upstream.backends();
                for address in failed {
                    tried.extend(backends.at(address));
                }
            }
        }
    }

    /// Returns the host name from which the last pick came, with the upstream that has this name as a target. Returns
    /// `None` if the configuration names an address.
    pub fn last_name(&self) -> Option<(Arc<str>, Option<&'p Upstream>)> {
        match &self.source {
            BackendSource::Address(_) => None,
            BackendSource::Name { name, .. } => Some((Arc::clone(name), None)),
            BackendSource::Upstream { upstream, tried, .. } => {
                let backends = upstream.backends();
                let target = &backends.entry(*tried.last()?)?.backend.target;
                let upstream: &'p Upstream = upstream;
                target
                    .ip()
                    .is_none()
                    .then(|| (target.host().into(), Some(upstream)))
            }
        }
    }

    pub async fn next(&mut self, context: &UpstreamContext<'_>) -> Result<PickedBackend<'p>, ProxyError> {
        if let Some(picked) = self.pick_now(context) {
            return picked;
        }
        // The future is boxed, so that picks that need no DNS lookup do not reserve space for it.
        Box::pin(self.resolve_and_pick(context)).await
    }

    async fn resolve_and_pick(
        &mut self,
        context: &UpstreamContext<'_>,
    ) -> Result<PickedBackend<'p>, ProxyError> {
        loop {
            if let Some(resolution) = self.wait(context.resolver, context.timer).await? {
                return self.pick_address(&resolution);
            }
            if let Some(picked) = self.pick_now(context) {
                return picked;
            }
        }
    }

    #[inline(always)]
    pub fn responded(&self, picked: &mut PickedBackend<'_>, status: u16) {
        let budget = &self.service.retry_budget;
        budget.responded();
        match status {
            429 | 500.. => budget.streak.record_failure(MonotonicTime::now()),
            _ => budget.streak.record_success(),
        }
        if picked.stats.is_some() {
            self.record_response(picked, status);
        }
    }

    /// Records a response for passive health checks and latency. Kong: a 504 counts as a timeout of the backend.
    fn record_response(&self, picked: &mut PickedBackend<'_>, status: u16) {
        let (BackendSource::Upstream { upstream, .. }, Some(stats)) = (&self.source, &picked.stats) else {
            return;
        };
        stats.faults.record_response();
        let passive = &upstream.checks.passive;
        let report = match status {
            504 => Some(Report::Timeout),
            _ => passive.statuses.read(status),
        };
        // A kind of failure that the passive checks ignore must not keep an ejected backend from being restored.
        if report.is_none_or(|report| report == Report::Success || passive.limits.of(report) == 0) {
            self.pass_recovery_probe(picked);
        }
        if let Some(report) = report {
            let fault = Fault::Status(status);
            upstream.report_passive(picked.address, stats, report, fault, &fault);
        }
        if let Some(timed) = picked.timed.take() {
            // Stop counting the request at its response head, because a long download or a WebSocket does not mean that
            // the backend is slow.
            picked.active_request = None;
            match status {
                500.. => timed.failed(&upstream.backends(), self.service.timeouts.read),
                _ => timed.succeeded(),
            }
        }
    }

    /// Records that the backend has accepted a TCP, TLS or UDP session.
    pub fn connected(&self, picked: &mut PickedBackend<'_>) {
        self.service.retry_budget.responded();
        self.service.retry_budget.streak.record_success();
        if let Some(timed) = picked.timed.take() {
            timed.succeeded();
        }
        if let Some(stats) = &picked.stats {
            stats.faults.record_response();
        }
        self.pass_recovery_probe(picked);
    }

    fn pass_recovery_probe(&self, picked: &PickedBackend<'_>) {
        if let BackendSource::Upstream {
            upstream,
            is_recovery_probe: true,
            ..
        } = &self.source
            && let Some(stats) = &picked.stats
        {
            upstream.pass_recovery_probe(picked.address, stats);
        }
    }

    pub fn failed(&self, picked: &mut PickedBackend<'_>, error: &UpstreamError) {
        let report = match error {
            // Neither a client error nor a closed idle connection says anything about the backend's health.
            UpstreamError::Client(_) | UpstreamError::Stale => return picked.discard(),
            UpstreamError::TimedOut => Report::Timeout,
            UpstreamError::Connect(_) => Report::TcpFailure,
            _ => Report::Broken,
        };
        let (fault, now) = (fault_of(error), MonotonicTime::now());
        self.service.retry_budget.failed(now);
        if !matches!(fault, Fault::Refused | Fault::Unreachable) {
            self.service.retry_budget.streak.record_failure(now);
        }
        let BackendSource::Upstream { upstream, tried, .. } = &self.source else {
            return;
        };
        let Some(stats) = &picked.stats else {
            // If the backend list has changed since the pick, this failure is skipped, and the backend's next failure
            // is recorded instead.
            let backends = upstream.backends();
            let entry = tried.last().and_then(|id| backends.entry(*id));
            if let Some(entry) = entry.filter(|entry| entry.backend.address == picked.address) {
                entry.stats.faults.record_failed_request(fault, now);
            }
            return;
        };
        stats.faults.record_failed_request(fault, now);
        if let Some(timed) = picked.timed.take() {
            timed.failed(&upstream.backends(), self.service.timeouts.read);
        }
        upstream.report_passive(picked.address, stats, report, fault, error);
    }

    /// Picks a backend without waiting. Returns `None` if a name has to be resolved, or backends checked, first.
    pub fn pick_now(
        &mut self,
        context: &UpstreamContext<'_>,
    ) -> Option<Result<PickedBackend<'p>, ProxyError>> {
        let service = self.service;
        match &mut self.source {
            BackendSource::Address(address) => Some(Ok(PickedBackend::plain(*address, service))),
            BackendSource::Name { name, tried } => match context.resolver.dns.cached(name) {
                Some(resolution) => Some(self.pick_address(&resolution)),
                None => pick_endpoint(context.resolver, name, service, tried),
            },
            BackendSource::Upstream {
                upstream,
                tried,
                hash,
                is_recovery_probe,
            } => {
                let backends = upstream.backends();
                if upstream.should_wait(&backends) {
                    return None;
                }
                let input = PickInput {
                    hash: *hash,
                    tried,
                    now: if upstream.needs_clock() {
                        MonotonicTime::now()
                    } else {
                        MonotonicTime::default()
                    },
                };
                let cursor = &upstream.shared_backends.cursor;
                let picked = match &upstream.sticky {
                    None => backends.pick(cursor, input),
                    Some(sticky) => sticky.pick(&backends, cursor, input, &mut self.cookie),
                };
                let Some(id) = picked else {
                    if backends.entries().is_empty() && upstream.is_short_of_sockets() {
                        return Some(Err(ProxyError::Refused(Refusal::ConnectionsShort)));
                    }
                    return Some(Err(ProxyError::NoBackend));
                };
                upstream.shared_backends.mark_used();
                tried.push(id);
                *is_recovery_probe = backends.is_recovery_probe(id);
                Some(picked_from(upstream, &backends, id, service).ok_or(ProxyError::NoBackend))
            }
        }
    }

    fn pick_address(&self, resolution: &Resolution) -> Result<PickedBackend<'p>, ProxyError> {
        let tried: &[SocketAddr] = match &self.source {
            BackendSource::Name { tried, .. } => tried,
            _ => &[],
        };
        let address = resolution
            .next_untried(self.service.port, tried)
            .map_err(|error| self.unresolved(error))?;
        Ok(PickedBackend::plain(address, self.service))
    }

    /// Waits until the service's host, or the first target of its upstream, has been resolved and checked.
    async fn wait(
        &self,
        resolver: &Arc<Resolver>,
        timer: &ConnectionTimer,
    ) -> Result<Option<Arc<Resolution>>, ProxyError> {
        match &self.source {
            BackendSource::Address(_) => Ok(None),
            BackendSource::Name { name, .. } => {
                let resolving = resolver.dns.resolve_from(self.service.host_origin, name);
                with_timeout(timer, self.service, resolving).await.map(Some)
            }
            BackendSource::Upstream { upstream, .. } => {
                with_timeout(timer, self.service, upstream.wait_until_resolved()).await?;
                upstream.wait_for_first_checks().await;
                Ok(None)
            }
        }
    }

    fn unresolved(&self, error: NameError) -> ProxyError {
        match (error, &self.service.host) {
            (NameError::Failed(reason), ServiceHost::Name(name)) => ProxyError::NameServer {
                host: name.to_string(),
                reason,
            },
            (NameError::Shortage, _) => ProxyError::Refused(Refusal::ConnectionsShort),
            _ => ProxyError::NameResolution,
        }
    }
}

impl<'p> PickedBackend<'p> {
    /// Fails if the service or its upstream specifies a client certificate that this node cannot use.
    #[inline]
    pub fn check_client_certificate(&self, service: &Service) -> Result<(), ProxyError> {
        match &service.upstream_tls {
            Some(tls) if tls.lacks_client_certificate(self.certified_keys.as_ref()) => {
                Err(no_client_certificate(service))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the attempt failed because this node ran short of resources such as sockets. Such an attempt is neither
    /// counted against the backend nor retried.
    pub fn check_shortage(&mut self, error: &UpstreamError) -> Result<(), ProxyError> {
        if let UpstreamError::Connect(error) | UpstreamError::Broken(error) = error
            && shortage::detect(error, Some(self.address))
        {
            self.discard();
            return Err(ProxyError::Refused(Refusal::ConnectionsShort));
        }
        Ok(())
    }

    fn discard(&mut self) {
        if let Some(timed) = self.timed.take() {
            timed.discard();
        }
    }

    /// Creates the pick for a service that has no upstream entity.
    fn plain(address: SocketAddr, service: &'p Service) -> Self {
        PickedBackend {
            address,
            host: Cow::Borrowed(&service.host_header),
            certified_keys: None,
            stats: None,
            timed: None,
            active_request: None,
        }
    }
}

fn fault_of(error: &UpstreamError) -> Fault {
    match error {
        UpstreamError::Connect(error) => match error.kind() {
            io::ErrorKind::ConnectionRefused => Fault::Refused,
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Fault::Tls,
            _ => Fault::Unreachable,
        },
        UpstreamError::TimedOut => Fault::Timeout,
        UpstreamError::Head(_) | UpstreamError::TooManyInterimResponses => Fault::InvalidResponse,
        _ => Fault::Closed,
    }
}

/// Picks an address from the discovered endpoints that `host` names. Returns `None` if `host` is an ordinary DNS name.
#[inline(never)]
fn pick_endpoint<'p>(
    resolver: &Resolver,
    host: &str,
    service: &'p Service,
    tried: &[SocketAddr],
) -> Option<Result<PickedBackend<'p>, ProxyError>> {
    let name = EndpointName::parse(host)?;
    let sets = resolver.endpoints.sets();
    let port = sets.port(name, service.port);
    let address =
        port.and_then(|port| port.next_untried(service.port, tried, resolver.endpoints.zone.place_for(port)));
    let picked = address.map(|address| PickedBackend::plain(address, service));
    Some(picked.ok_or(ProxyError::NoBackend))
}

/// Whether `backend` has been removed from the discovered endpoints from which it was picked.
pub(crate) fn has_left_endpoints(
    config: &CompiledConfig,
    service: &Service,
    resolver: &Resolver,
    backend: SocketAddr,
) -> bool {
    let ServiceHost::Name(host) = &service.host else {
        return false;
    };
    if let Some(upstream) = config.upstreams.get(host) {
        let is_backend = |entry: &BackendEntry| entry.backend.address == backend;
        return upstream.names_endpoints() && !upstream.backends().entries().iter().any(is_backend);
    }
    EndpointName::parse(host).is_some_and(|name| {
        let sets = resolver.endpoints.sets();
        let port = sets.port(name, service.port);
        !port.is_some_and(|port| port.addresses(service.port).any(|address| address == backend))
    })
}

#[cold]
fn no_client_certificate(service: &Service) -> ProxyError {
    tracing::error!(service = %service.id, "the client certificate for the service cannot be used");
    ProxyError::NoClientCertificate
}

fn picked_from<'p>(
    upstream: &Upstream,
    backends: &Backends,
    id: BackendId,
    service: &Service,
) -> Option<PickedBackend<'p>> {
    let entry = backends.entry(id)?;
    let target_name = || entry.backend.host_name().unwrap_or(entry.backend.target.host());
    let name = upstream.host_header.as_deref().unwrap_or_else(target_name);
    Some(PickedBackend {
        address: entry.backend.address,
        host: Cow::Owned(with_port(name, entry.backend.address.port(), service.scheme)),
        certified_keys: upstream.certified_keys.clone(),
        stats: (upstream.records_attempts() || entry.stats.faults.has_failed_request())
            .then(|| Arc::clone(&entry.stats)),
        timed: upstream
            .measures_latency()
            .then(|| Box::new(TimedAttempt::begin(&entry.stats))),
        active_request: Some(entry.stats.begin_request()),
    })
}

/// Awaits a name resolution for at most the service's connect timeout.
async fn with_timeout<T>(
    timer: &ConnectionTimer,
    service: &Service,
    resolution: impl Future<Output = T>,
) -> Result<T, ProxyError> {
    timer.wait(ConnectionState::Exchange, service.timeouts.connect);
    let resolved = timer.until_deadline(resolution).await;
    resolved.ok_or(ProxyError::NameResolution)
}
