//! The Status API, which load balancers and monitoring use on a separate port. It cannot change the configuration. It
//! serves `/status` (in Kong's format), `/metrics` (Prometheus text), and three health checks that return 200 or 503:
//! `/status/ready`, `/status/live` and `/status/writable` (see [`Health`](crate::Health)). Kong: `POST /status/ready
//! {"status":"draining"}` takes a node out of rotation before it is stopped. Only that request is authenticated.

mod drain;

use self::drain::Drain;
use crate::{
    authenticated::{AccessControl, Authenticated},
    custom::{
        metrics::metrics,
        status::{add_hash, server_document},
    },
    error::{ApiError, ApiResult},
    node::traits::{ClusterControl, NodeInfo, Serving},
    options::{Database, Options},
    parsing::query::Query,
    response::{self, Response},
    response_headers::{self, Sender},
    server::Service,
    web_pages,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, StatusCode, request};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use troop_catalog::Catalog;
use troop_settings::TokenRule;
use troop_stdx::ClientAddr;
use troop_store::{Store, read};

/// Kong: the message of the readiness check while the node has no configuration.
const NOT_CONFIGURED: &str = "no configuration available (empty configuration present)";

pub struct StatusParts {
    pub store: Arc<dyn Store>,
    pub catalog: Arc<Catalog>,
    pub serving: Arc<dyn Serving>,
    /// The source of the node's health checks.
    pub cluster: Arc<dyn ClusterControl>,
    pub node_info: Arc<dyn NodeInfo>,
    /// Checks the Admin token of a request that drains the node.
    pub access: Arc<AccessControl>,
    pub options: Options,
}

pub struct StatusApi {
    parts: StatusParts,
    drain: Arc<Drain>,
    local_drain: Arc<Authenticated>,
    remote_drain: Arc<Authenticated>,
    /// Set once this node has served a configuration.
    configured: AtomicBool,
    readiness_requested: Mutex<Option<Instant>>,
}

impl StatusApi {
    pub fn new(parts: StatusParts) -> Arc<StatusApi> {
        let drain = Arc::new(Drain::new(parts.options.clone()));
        Arc::new(StatusApi {
            local_drain: Authenticated::new(drain.clone(), &parts.access, TokenRule::IfRelayed),
            remote_drain: Authenticated::new(drain.clone(), &parts.access, TokenRule::Always),
            drain,
            parts,
            configured: AtomicBool::new(false),
            readiness_requested: Mutex::default(),
        })
    }

    /// Returns whether `/status/ready` was requested within the last `span`, which indicates that a load balancer is
    /// probing this node.
    pub fn was_requested_within(&self, span: Duration) -> bool {
        let requested = *self
            .readiness_requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        requested.is_some_and(|requested| requested.elapsed() < span)
    }

    pub async fn respond(&self, request: Request<Bytes>) -> Response {
        let started = Instant::now();
        let (head, body) = request.into_parts();
        let allowed = web_pages::allowed_origin(&head, &self.parts.options);
        let sender = Sender::of(allowed.as_ref().ok().cloned());
        let reply = match allowed {
            Ok(_) => self.reply(head, body).await,
            Err(refused) => Err(refused),
        };
        let mut response = reply.unwrap_or_else(ApiError::into_response);
        response_headers::add_headers(&mut response, sender, started.elapsed(), &self.parts.options);
        response
    }

    async fn reply(&self, head: request::Parts, body: Bytes) -> ApiResult {
        let path = head.uri.path();
        let method = if head.method == Method::HEAD {
            &Method::GET
        } else {
            &head.method
        };
        match (path.strip_suffix('/').unwrap_or(path), method) {
            ("/status", &Method::GET) => self.status(&head).await,
            ("/status/ready", &Method::GET) => self.ready().await,
            ("/status/ready", &Method::POST) => self.drain(head, body).await,
            ("/status/live", &Method::GET) => response_of("live", self.parts.cluster.health().await.live),
            ("/status/writable", &Method::GET) => {
                response_of("writable", self.parts.cluster.confirmed_health().await.writable)
            }
            ("/status/dns", &Method::GET) => Err(ApiError::other(
                StatusCode::NOT_IMPLEMENTED,
                "not implemented with the legacy DNS client",
            )),
            ("/metrics", &Method::GET) => {
                let StatusParts {
                    store,
                    serving,
                    node_info,
                    ..
                } = &self.parts;
                Ok(metrics(&**store, &**serving, &**node_info))
            }
            (
                "/status" | "/status/ready" | "/status/live" | "/status/writable" | "/status/dns"
                | "/metrics",
                _,
            ) => Err(ApiError::MethodNotAllowed),
            _ => Err(ApiError::NotFound),
        }
    }

    async fn status(&self, head: &request::Parts) -> ApiResult {
        let query = Query::parse(head.uri.query().unwrap_or_default(), self.parts.options.args_max)?;
        let parts = &self.parts;
        let mut document = server_document(&*parts.node_info, &*parts.cluster, &query).await?;
        add_hash(&mut document, &*parts.store, parts.options.database)?;
        Ok(response::ok(&document))
    }

    async fn ready(&self) -> ApiResult {
        *self
            .readiness_requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        if self.drain.is_draining() {
            return response_of("ready", Err("draining".to_owned()));
        }
        let health = self.parts.cluster.health().await;
        if health.ready.is_ok() && self.parts.options.database == Database::Off && !self.is_configured()? {
            return response_of("ready", Err(NOT_CONFIGURED.to_owned()));
        }
        response_of("ready", health.ready)
    }

    /// Whether the proxy has served a configuration since the start of the node.
    fn is_configured(&self) -> Result<bool, ApiError> {
        if self.configured.load(Ordering::Relaxed) {
            return Ok(true);
        }
        let served = *self.parts.serving.served().borrow();
        let configured = read(&*self.parts.store, |view| self.parts.catalog.configured_at(view))?;
        let configured = configured.is_some_and(|revision| revision <= served);
        self.configured.fetch_or(configured, Ordering::Relaxed);
        Ok(configured)
    }

    async fn drain(&self, head: request::Parts, body: Bytes) -> ApiResult {
        if !self.parts.options.status_drain {
            return Err(ApiError::other(
                StatusCode::FORBIDDEN,
                "the setting status_drain is off",
            ));
        }
        let drain = self.drain_for(&head);
        Ok(drain.respond(Request::from_parts(head, body)).await)
    }

    /// Chooses how a request that changes the node is authenticated. Monitoring can reach this port from other machines, so
    /// only a client on this machine may do without a token.
    fn drain_for(&self, head: &request::Parts) -> &Authenticated {
        let is_local = match head.extensions.get() {
            Some(ClientAddr::Unix) => true,
            Some(ClientAddr::Ip(address)) => address.to_canonical().is_loopback(),
            None => false,
        };
        if is_local {
            &self.local_drain
        } else {
            &self.remote_drain
        }
    }
}

/// Builds the response of a health check. A failure is not returned as an `ApiError`, because those are logged and
/// health checks arrive every second.
fn response_of(success_message: &str, response: Result<(), String>) -> ApiResult {
    Ok(match response {
        Ok(()) => response::message(StatusCode::OK, success_message),
        Err(reason) => response::message(StatusCode::SERVICE_UNAVAILABLE, &reason),
    })
}

impl Service for StatusApi {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response> {
        Box::pin(StatusApi::respond(self, request))
    }

    fn refuse(&self, head: &request::Parts, error: ApiError) -> Response {
        response_headers::error_response(head, error, &self.parts.options)
    }

    fn options(&self) -> &Options {
        &self.parts.options
    }

    fn close(&self) {}
}
