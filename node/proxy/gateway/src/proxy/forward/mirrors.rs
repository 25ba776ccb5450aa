//! The `mirrors` filter sends copies of a request to other services. Each copy is sent once, by a separate task.
//!
//! The original request never waits for a copy, and a copy holds no part of the client's connection. Copies count only
//! as attempts at their targets, are not logged as client traffic, and are dropped when the worker ends.

use crate::{
    protections::admission::{Holder, shares::Share},
    proxy::{
        RequestState,
        forward::{
            mirror_load::MirrorLoad,
            request::{forwarded_headers, sent_host},
        },
        respond::response_body::ResponseSource,
        route::routed_request::RoutedRequest,
        worker::{ConfigHandle, Worker},
    },
    upstream::{
        attempt::{Attempt, NoResponse},
        attempt_log::AttemptLog,
        context::UpstreamRequest,
        http1::{
            request_body::{Http1RequestBody, announces_empty_body},
            request_head::ForwardedHeaders,
            response_body::{BodyTimeouts, Http1ResponseBody},
            response_head::Expected,
        },
        http2::request_body::{BodyOwner, SharedRequestBody},
        pool::ClientPool,
    },
};
use http::{Method, StatusCode};
use std::{future::poll_fn, rc::Rc, sync::Arc, time::Duration};
use tokio::{task::spawn_local, time::timeout};
use troop_api_types::signals::Signal;
use troop_backends::HashInputs;
use troop_compiled::{Policy, Service};
use troop_http::{
    BodyFiles, ClientConnection, ConnectionTimer, CopyOwner, HeaderOverlay, HeaderScan, HeaderTable, Limits,
    MemorySource, OptionalBody, ProxyError, RepeatedBody, RequestBody, RequestId, SlowBody,
};
use troop_plugin_api::{Edits, UpstreamEdits};
use troop_router::RouteHosts;
use troop_stdx::{ClientAddr, budget::Charge};
use troop_traffic::{Cause, ErrorKind, Routing};

/// How much of a mirror's response is read so that its connection can be reused. For a larger response, reuse is not
/// worth the cost.
const RESPONSE_MAX_BYTES: usize = 1 << 20;
/// The total time limit of a mirrored request. A service's timeouts limit only pauses, so they would not end a transfer
/// that never pauses.
const COPY_TIME_MAX: Duration = Duration::from_secs(600);

/// The request head that all mirrored copies of one request share.
struct CopiedHead {
    method: Method,
    headers: HeaderTable,
    edits: Edits,
    host: Option<String>,
    /// The hosts of the route, if `host` is the client's.
    preserved_hosts: Option<RouteHosts>,
    path: String,
    query: String,
    address: ClientAddr,
    id: RequestId,
    announces_empty_body: bool,
    buffers_body: bool,
    is_trusted: bool,
    scheme: &'static str,
    /// The fields `client`, `connection`, `host`, `port`, `path`, `prefix` and `via` of [`ForwardedHeaders`], in this
    /// order.
    forwarded: [String; 7],
    forwarded_edits: UpstreamEdits,
}

/// One mirrored request. It also acts as the client connection for its copy of the request body.
struct RequestCopy {
    _share: Share,
    worker: Rc<Worker>,
    timer: Rc<ConnectionTimer>,
    config: Rc<ConfigHandle>,
    service: Arc<Service>,
    target: String,
    load: Rc<MirrorLoad>,
}

impl RequestState<'_> {
    /// Starts the mirrored requests, and returns the body that the original request must use. WebSocket handshakes are
    /// not mirrored.
    pub fn start_mirrors(
        &self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
        policy: &Policy,
        mut body: OptionalBody,
    ) -> OptionalBody {
        let mirrors = policy
            .filters
            .iter()
            .flat_map(|filters| filters.mirrors.iter().flatten());
        let drawn = mirrors.filter(|mirror| rand::random::<f64>() * 100.0 < mirror.percent);
        let services = drawn.filter_map(|mirror| config.service_of(&mirror.service));
        let usable = services
            .filter(|service| service.enabled && !service.raw && !routed.target.scan.wants_websocket());
        let copies: Vec<_> = usable
            .filter_map(|service| self.copy_for(config, routed, service))
            .collect();
        if copies.is_empty() {
            return body;
        }
        let head = Rc::new(self.copied_head(routed, body.length()));
        if !head.method.is_safe() {
            self.client.signal(Signal::MirroredWrite);
        }
        let (original_body, bodies) = match body.take() {
            Some(body) => {
                let (original_body, bodies) =
                    RepeatedBody::new(body).read_with_copies(copies.iter().map(owner).collect());
                (Some(original_body), bodies)
            }
            None => (None, Vec::new()),
        };
        let mut bodies = bodies.into_iter();
        for copy in copies {
            spawn_local(copy.run(Rc::clone(&head), bodies.next()));
        }
        body.set(original_body);
        body
    }

    fn copy_for(
        &self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
        service: &Arc<Service>,
    ) -> Option<Rc<RequestCopy>> {
        let worker = &self.client.worker;
        let (path, query) = (self.edits.path.as_deref(), self.edits.query.as_deref());
        Some(Rc::new(RequestCopy {
            load: worker.mirror_loads.admit(service.id, worker.timers.now_ms())?,
            _share: worker.admit(Holder::of(service)).ok()?,
            worker: Rc::clone(worker),
            timer: worker.timers.register(),
            config: Rc::clone(config),
            target: routed.upstream_target(service, path, query).into_owned(),
            service: Arc::clone(service),
        }))
    }

    fn copied_head(&self, routed: &RoutedRequest<'_>, length: Option<u64>) -> CopiedHead {
        let (request, edits, settings) = (routed.request, &self.edits, &routed.found.payload.settings);
        let address = self.address.to_string();
        let original = forwarded_headers(self.client, &self.id, routed, &address, None);
        let method = edits.method.as_ref().unwrap_or(&request.method);
        let (host, preserved_hosts) = sent_host(routed, edits.host.as_ref());
        let sent_query = routed.target.query.trim_start_matches('?');
        CopiedHead {
            announces_empty_body: announces_empty_body(
                method,
                request.version,
                routed.target.scan.has_length,
                length,
            ),
            method: method.clone(),
            headers: request.headers.clone(),
            edits: edits.headers.clone(),
            host: host.map(str::to_owned),
            preserved_hosts: preserved_hosts.cloned(),
            path: routed.target.path.to_string(),
            query: edits.query.as_deref().unwrap_or(sent_query).to_owned(),
            address: self.address,
            id: self.id,
            buffers_body: settings.request_buffering,
            is_trusted: original.trusted,
            scheme: original.scheme,
            forwarded: [
                original.client,
                original.connection,
                original.host,
                original.port,
                original.path,
                original.prefix,
                original.via,
            ]
            .map(str::to_owned),
            forwarded_edits: UpstreamEdits {
                forwarded: edits
                    .upstream
                    .iter()
                    .flat_map(|original| original.forwarded.clone())
                    .collect(),
                ..UpstreamEdits::default()
            },
        }
    }
}

fn owner(copy: &Rc<RequestCopy>) -> CopyOwner {
    let connection: Rc<dyn ClientConnection> = Rc::<RequestCopy>::clone(copy);
    (connection, Rc::clone(&copy.load.backlog))
}

impl CopiedHead {
    fn forwarded(&self, sends_request_id: bool) -> ForwardedHeaders<'_> {
        let [client, connection, host, port, path, prefix, via] =
            self.forwarded.each_ref().map(String::as_str);
        ForwardedHeaders {
            client,
            connection,
            trusted: self.is_trusted,
            scheme: self.scheme,
            host,
            port,
            path,
            prefix,
            via,
            request_id: self.id.as_bytes(),
            sends_request_id,
            connection_lines: None,
            edits: Some(&self.forwarded_edits),
        }
    }
}

impl RequestCopy {
    async fn run(self: Rc<Self>, head: Rc<CopiedHead>, body: Option<Box<RequestBody>>) {
        let connection = Rc::clone(&self);
        let body = OptionalBody::new(body, connection);
        let (mut log, mut status) = (AttemptLog::default(), None);
        let exchange = async {
            let (answered, mut response) = self.send(&head, body, &mut log).await?;
            status = Some(answered);
            let mut received = 0;
            while received <= RESPONSE_MAX_BYTES
                && let Some(Ok(chunk)) = poll_fn(|cx| response.poll_chunk(cx)).await
            {
                received += chunk.len();
            }
            Ok::<_, ProxyError>(())
        };
        // Failures of the mirror service have already been logged where they occurred.
        if let Ok(Err(error)) = timeout(COPY_TIME_MAX, self.timer.wake_on_timeout(exchange)).await {
            tracing::debug!(service = %self.service.id, ?error, "a request was not copied to a mirror");
        }
        self.count(&log, status);
        if self.load.backlog.has_overflowed.take() {
            self.load
                .warn(self.service.id, self.timer.now_ms(), "queued bodies");
        }
    }

    fn count(&self, log: &AttemptLog, status: Option<StatusCode>) {
        let (traffic, routing) = (
            &self.worker.traffic,
            Routing {
                service: self.service.id,
                ..self.config.routing()
            },
        );
        for (backend, kind) in &log.failures {
            traffic.count(&routing, &Some(*backend), |tally| {
                tally.count_failed_attempt(kind)
            });
        }
        if let Some(status) = status {
            traffic.count(&routing, &log.current_backend(), |tally| match status.as_u16() {
                ..400 => tally.count_copy(),
                status => tally.count_failed_attempt(&ErrorKind::new(status, Cause::UpstreamStatus)),
            });
        }
    }

    async fn send(
        &self,
        head: &CopiedHead,
        mut body: OptionalBody,
        log: &mut AttemptLog,
    ) -> Result<(StatusCode, ResponseSource), ProxyError> {
        let (config, service, worker) = (&**self.config, &self.service, &self.worker);
        let headers = HeaderOverlay::new(&head.headers, &head.edits);
        let (scan, client_pool) = (HeaderScan::scan(headers), ClientPool::default());
        let forwarded = head.forwarded(worker.options.sends_request_id);
        let request = UpstreamRequest {
            method: &head.method,
            target: &self.target,
            headers,
            scan: &scan,
            forwarded: &forwarded,
            host: head.host.as_deref(),
            preserved_hosts: head.preserved_hosts.as_ref(),
            expected: Expected {
                head_only: head.method == Method::HEAD,
                ..Expected::default()
            },
            client_pool: &client_pool,
            hash_inputs: HashInputs {
                of_scripts: None,
                identity: None,
                address: head.address,
                headers,
                arrived: None,
                path: &head.path,
                query: &head.query,
                captures: &Vec::new,
            },
        };
        let context = worker.upstream_context(&self.timer, None);
        let mut attempt = Attempt::new(config, service, &request, &context, log);
        let error = |failed: Box<NoResponse>| {
            failed.log(service, head.id.as_str(), false);
            failed.error
        };
        if service.http2 {
            let body = SharedRequestBody::new(
                body.take_or_empty(),
                Rc::clone(&self.timer),
                service.timeouts.read,
            );
            let owner = BodyOwner::new(&body);
            let response = attempt.send_http2(&body).await.map_err(error)?;
            return Ok((
                response.head.status,
                ResponseSource::Http2(Box::new(response.body.with_request_body(owner))),
            ));
        }
        if body.length().is_none() && head.buffers_body {
            body.buffer(true).await?;
        }
        let mut body = Http1RequestBody::new_announced(body.take(), head.announces_empty_body);
        let response = attempt.send_http1(&mut body).await.map_err(error)?;
        let (connection, pool_guard) = response.body;
        let rest = body.rest(&connection, |_| None);
        let timeouts = BodyTimeouts {
            read: response.read_timeout,
            send: worker.options.limits.send_timeout,
        };
        Ok((
            response.head.status,
            ResponseSource::Http1(Http1ResponseBody::new(
                connection,
                pool_guard,
                response.head.framing,
                response.head.reusable_for,
                rest,
                timeouts,
                Rc::clone(&self.timer),
            )),
        ))
    }
}

impl MemorySource for RequestCopy {
    fn charge(&self) -> Charge {
        self.worker.body_budget.charge(self.service.id.as_u128())
    }
}

impl ClientConnection for RequestCopy {
    fn timer(&self) -> &ConnectionTimer {
        &self.timer
    }

    fn limits(&self) -> &Limits {
        &self.worker.options.limits
    }

    fn body_max_bytes(&self) -> u64 {
        0
    }

    fn body_files(&self) -> Option<&Arc<BodyFiles>> {
        None
    }

    fn is_stream(&self) -> bool {
        false
    }

    fn admit_slow_body(&self) -> Option<SlowBody> {
        None
    }

    fn leave_body_unread(&self) {}
}
