//! The steps of a TCP or UDP session before data is forwarded: routing, plugins, and connecting to a backend.

use crate::{
    downstream::client_hello::ClientHello,
    protections::admission::{Holder, connections::ConnectionSlot, shares::Share},
    proxy::{access::plugins::PluginChain, client::tls::TlsInfo, worker::Worker},
    upstream::{
        attempt_log::AttemptLog,
        connect::Dial,
        http1::send::{FailedAttempt, UpstreamError},
        picker::{PickedBackend, Picker},
        retry::{Allowance, Next},
    },
};
use std::{io, net::SocketAddr, rc::Rc, sync::Arc, time::Instant};
use thiserror::Error;
use troop_backends::HashInputs;
use troop_balancer::ActiveRequest;
use troop_compiled::{CompiledConfig, Listener, Service, StreamRoute};
use troop_http::{ConnectionTimer, HeaderOverlay, HeaderTable, ProxyError, Refusal, timer::OpenCaller};
use troop_plugin_api::{Action, Client, Phases, Reply, Scope, Session, Shared, UpstreamFailure};
use troop_router::{ConnectionInfo, Protocols, UNSPECIFIED_ADDRESS};
use troop_stdx::ClientAddr;
use troop_traffic::{Cause, ErrorKind, Routing};

/// The protocols of a stream session on a `proxy_listen` port, where only TLS passthrough is possible. A session on
/// `stream_listen` always allows another protocol too, so this value identifies the case.
pub(crate) const OF_INGRESS: Protocols = Protocols {
    tcp: false,
    tls: false,
    tls_passthrough: true,
    udp: false,
};

/// Why a session failed.
#[derive(Debug, Error)]
pub(crate) enum StreamError {
    #[error("no route")]
    NoRoute,
    #[error("the route has no service")]
    NoService,
    #[error("the client is blocked")]
    Blocked,
    /// A plugin has rejected the session with this reply.
    #[error("rejected by a plugin with status {}", .0.status)]
    Rejected(Box<Reply>),
    #[error("plugin failed: {0}")]
    PluginFailed(String),
    /// There is no backend that could be tried.
    #[error("no backend available: {0:?}")]
    NoBackend(ProxyError),
    /// The last attempt failed.
    #[error("no backend could be connected: {0}")]
    ConnectFailed(UpstreamError),
    #[error("TLS handshake with the client failed: {0}")]
    Handshake(#[source] io::Error),
}

impl StreamError {
    /// Whether the error needs an operator's attention. The other errors are caused by clients or are intended.
    pub fn concerns_operator(&self) -> bool {
        matches!(
            self,
            StreamError::PluginFailed(_) | StreamError::NoBackend(_) | StreamError::ConnectFailed(_)
        )
    }

    /// Returns the cause of a session that found no backend, or `None` if the session failed for another reason.
    pub fn kind(&self, log: &AttemptLog) -> Option<ErrorKind> {
        let cause = match self {
            StreamError::ConnectFailed(_) => return log.failures.last().map(|(_, kind)| kind.clone()),
            StreamError::PluginFailed(_) => {
                return Some(ErrorKind::new(500, Cause::PluginFailed).because("a plugin fails"));
            }
            StreamError::NoService => Cause::NoService,
            StreamError::NoBackend(ProxyError::Refused(refusal)) => refusal.cause(),
            StreamError::NoBackend(ProxyError::NoClientCertificate) => Cause::NoClientCertificate,
            StreamError::NoBackend(ProxyError::NoBackend) => Cause::NoTarget,
            StreamError::NoBackend(_) => Cause::NoAddress,
            StreamError::NoRoute
            | StreamError::Blocked
            | StreamError::Rejected(_)
            | StreamError::Handshake(_) => return None,
        };
        Some(ErrorKind::new(self.status(), cause))
    }

    /// Returns the status with which the failed session is logged. Kong: the statuses are the same as Kong's.
    pub fn status(&self) -> u16 {
        match self {
            StreamError::NoRoute | StreamError::PluginFailed(_) | StreamError::Handshake(_) => 500,
            StreamError::NoBackend(ProxyError::NoClientCertificate) => 500,
            StreamError::Blocked => 403,
            StreamError::NoService => 503,
            StreamError::Rejected(reply) => reply.status,
            StreamError::NoBackend(_) => 503,
            StreamError::ConnectFailed(_) => 502,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Tcp,
    Udp,
}

impl Transport {
    /// The protocol name as in nginx's logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Transport::Tcp => "TCP",
            Transport::Udp => "UDP",
        }
    }
}

/// A client's TCP connection or UDP session.
pub(crate) struct StreamSession {
    pub worker: Rc<Worker>,
    pub slot: Rc<ConnectionSlot>,
    pub timer: Rc<ConnectionTimer>,
    /// The client's address; behind a trusted load balancer, the address from the PROXY header.
    pub client: ClientAddr,
    /// The port that belongs to `client`, or 0 for a unix socket.
    pub client_port: u16,
    /// The address of the TCP or UDP peer; `None` for a unix socket.
    pub source: Option<SocketAddr>,
    /// The local address; `None` for a unix socket.
    pub destination: Option<SocketAddr>,
    pub transport: Transport,
    pub hello: ClientHello,
    /// The `listeners` entity that accepted the session, or `None` on a port from the node's settings.
    pub listener: Option<Arc<Listener>>,
    /// Number of the connection since the node started.
    pub number: u64,
    pub started: Instant,
}

pub(crate) struct RoutedSession {
    pub route: StreamRoute,
    pub protocols: Protocols,
    pub chain: Rc<PluginChain>,
    pub shared: Shared,
}

impl RoutedSession {
    pub fn routing(&self, config: &CompiledConfig) -> Routing {
        Routing {
            route: self.route.id,
            service: self
                .route
                .service
                .as_ref()
                .map(|routed_service| routed_service.id)
                .unwrap_or_default(),
            ..config.routing()
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionBytes {
    pub received: u64,
    pub sent: u64,
}

#[derive(Default)]
pub(crate) struct SessionEnd {
    pub bytes: SessionBytes,
    pub attempt_log: AttemptLog,
    /// When a backend was connected.
    pub connected_at: Option<Instant>,
    /// The details of the client's TLS connection, if the gateway terminated TLS.
    pub tls: Option<TlsInfo>,
}

impl StreamSession {
    /// Returns the properties of the session that the stream router matches on.
    pub fn connection_info(&self, protocols: Protocols) -> ConnectionInfo<'_> {
        let port = self.source.map_or(0, |source| source.port());
        ConnectionInfo {
            source: self
                .client
                .ip()
                .map_or(UNSPECIFIED_ADDRESS, |client| (client, port).into()),
            destination: self.destination.map_or(UNSPECIFIED_ADDRESS, |destination| {
                let port = match &self.listener {
                    Some(listener) => listener.record.public_port.unwrap_or(destination.port()),
                    None => self.worker.options.published_port(destination.port()),
                };
                (destination.ip(), port).into()
            }),
            sni: self.hello.sni.as_deref(),
            protocols,
        }
    }

    /// Finds a route that accepts any of `protocols`.
    pub fn route(&self, config: &CompiledConfig, protocols: Protocols) -> Result<RoutedSession, StreamError> {
        let connection_info = self.connection_info(protocols);
        let router = match &self.listener {
            Some(listener) => config.streams.of_listeners.get(&listener.record.name),
            None if protocols == OF_INGRESS => config.streams.of_ingresses.as_deref(),
            None => Some(&*config.streams.router),
        };
        let found = router.and_then(|router| router.find(&connection_info));
        let (protocols, route) = found.ok_or(StreamError::NoRoute)?;
        let route = route.for_session();
        let scope = Scope {
            route: Some(route.id),
            service: route.service.as_ref().map(|service| service.id),
            consumer: None,
        };
        Ok(RoutedSession {
            route,
            protocols,
            chain: self.worker.session_chains.get(&config.streams.instances, scope),
            shared: Shared::default(),
        })
    }

    /// Runs the plugins of the preread phase, and counts the session for its client. Returns the service unless the
    /// client is blocked or a plugin rejects the session.
    pub async fn run_preread(
        &self,
        config: &CompiledConfig,
        routed: &RoutedSession,
    ) -> Result<Arc<Service>, StreamError> {
        let (address, service) = (self.client.ip(), routed.routing(config).service);
        self.timer.set_caller(Some(OpenCaller {
            address,
            service,
            ..OpenCaller::default()
        }));
        let admitted = match address.and_then(|address| config.blocks.of_address(address)) {
            Some(_) => Err(StreamError::Blocked),
            None => self.run_plugins(routed).await,
        };
        let kind = match &admitted {
            Err(error @ StreamError::Rejected(_)) => ErrorKind::new(error.status(), Cause::PluginResponse),
            Err(error @ StreamError::Blocked) => ErrorKind::new(error.status(), Cause::Blocked),
            Err(error) => ErrorKind::new(error.status(), Cause::Other),
            Ok(_) => ErrorKind::new(200, Cause::UpstreamStatus),
        };
        let (worker, routing) = (&self.worker, routed.routing(config));
        let callers = (worker.counted_address(self.client), None);
        worker
            .traffic
            .count_request((&routing, &None), callers, |_| {}, |counts| counts.count(&kind));
        admitted
    }

    async fn run_plugins(&self, routed: &RoutedSession) -> Result<Arc<Service>, StreamError> {
        if routed.chain.is_contended() && !Box::pin(routed.chain.admit()).await {
            return Err(self.refused(Refusal::RouteShed));
        }
        let session = Session {
            client: Client {
                address: self.client,
                listener: self.destination,
                connection: self.number,
                request: 1,
            },
            sni: self.hello.sni.as_deref(),
            route: routed.route.matched(),
            service: routed.route.service.as_deref().map(Service::matched),
        };
        for plugin in routed.chain.of(Phases::PREREAD) {
            match plugin.handler.preread_with(&session, &routed.shared) {
                Ok(Action::Continue) => {}
                Ok(Action::Respond(reply)) => return Err(StreamError::Rejected(reply)),
                Err(failure) => return Err(StreamError::PluginFailed(failure.to_string())),
            }
        }
        routed.route.service.clone().ok_or(StreamError::NoService)
    }

    /// Admits the session within the service's share and concurrency limit. From this call on, the connection cannot be
    /// evicted for a new one.
    pub async fn admit(&self, service: &Service) -> Result<Share, StreamError> {
        self.slot.request_started();
        let refused = |refusal| self.refused(refusal);
        let mut share = self.worker.admit(Holder::of(service)).map_err(refused)?;
        if let Some(limit) = &service.limit {
            let turn = Box::pin(limit.take(service.timeouts.connect)).await;
            share.turn = Some(turn.ok_or_else(|| refused(Refusal::ServiceLimit))?);
        }
        Ok(share)
    }

    fn refused(&self, refusal: Refusal) -> StreamError {
        self.worker.metrics.refused[refusal as usize].increment();
        StreamError::NoBackend(ProxyError::Refused(refusal))
    }

    /// Tries backends of a service until one is connected or no retries are left.
    pub async fn connect<T>(
        &self,
        config: &CompiledConfig,
        service: &Service,
        attempt_log: &mut AttemptLog,
        connect_to: impl AsyncFn(&PickedBackend<'_>, Dial<'_>) -> Result<T, UpstreamError>,
    ) -> Result<(T, Option<ActiveRequest>), StreamError> {
        let headers = HeaderTable::default();
        let hash_inputs = HashInputs {
            of_scripts: None,
            identity: None,
            address: self.client,
            headers: HeaderOverlay::unedited(&headers),
            arrived: None,
            path: "",
            query: "",
            captures: &Vec::new,
        };
        let context = self.worker.upstream_context(&self.timer, None);
        let mut picker = Picker::new(config, service, &hash_inputs);
        let mut allowance = Allowance {
            service_retries: service.retries,
            is_repeatable: true,
            ..Allowance::default()
        };
        loop {
            let mut picked = picker.next(&context).await.map_err(StreamError::NoBackend)?;
            picked
                .check_client_certificate(service)
                .map_err(StreamError::NoBackend)?;
            attempt_log.picked_at = Some(Instant::now());
            self.timer.request.set_backend(Some(picked.address));
            let dial = Dial {
                service,
                picker: &picker,
                context: &context,
                failures: attempt_log.failures.len(),
            };
            match connect_to(&picked, dial).await {
                Ok(connected) => {
                    picker.connected(&mut picked);
                    attempt_log.record_success(picked.address, None, Instant::now(), &self.worker.clock);
                    return Ok((connected, picked.active_request.take()));
                }
                Err(error) => {
                    picked.check_shortage(&error).map_err(StreamError::NoBackend)?;
                    picker.failed(&mut picked, &error);
                    attempt_log.record_failure(picked.address, &error, &self.worker.clock);
                    let failed = FailedAttempt { error, sent: false };
                    attempt_log
                        .failures
                        .extend(failed.kind().map(|kind| (picked.address, kind)));
                    let error = failed.error;
                    tracing::debug!(peer = %picked.address, %error, "connecting to a backend failed");
                    let failure = match error {
                        UpstreamError::TimedOut => UpstreamFailure::Timeout { was_sent: false },
                        _ => UpstreamFailure::Error { was_sent: false },
                    };
                    let next = allowance.take_next(failure, &service.retry_budget, &context, attempt_log);
                    if next.await == Next::Respond {
                        return Err(StreamError::ConnectFailed(error));
                    }
                    context.metrics.retries.increment();
                    picker.avoid(std::iter::once(picked.address));
                }
            }
        }
    }
}
