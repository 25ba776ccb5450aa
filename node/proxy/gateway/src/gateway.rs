//! Starts, drains and stops the data plane of one node, and gives access to its status.

pub(crate) mod control;
mod served_certificates;
mod warnings;

use crate::{
    downstream::{
        listener::{BoundAddress, ListenError, bind_udp, listen},
        tls::{
            TlsAcceptors,
            default_certificate::{CertificateError, NodeCertificates, upstream_client_certificate},
        },
    },
    observe::{
        access_log::loggers::{AccessLogError, LogFiles},
        metrics::{CounterSnapshot, WorkerMetrics},
        response_times::ResponseTimes,
        tail::Tail,
        traffic::{collector::TrafficCollector, probes::count_failed_probes, table::TallySender},
    },
    open_ports::OpenPorts,
    options::{CurrentOptions, GatewayOptions, TlsOptions},
    protections::{admission::memory::MemoryWatch, watchdog::Watchdog},
    proxy::{
        client::connection_limit::ConnectionLimiter,
        route::explain::{ExplainError, explain},
        worker::{WorkerCommand, WorkerParts},
    },
    test_request::{TestRequestError, TestRequestSender},
    worker::{self, WorkerSockets},
};
use control::WorkerControl;
use std::{
    collections::BTreeMap,
    collections::HashSet,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::{
    runtime::Handle,
    sync::{broadcast, oneshot, watch},
};
use troop_api_types::routing::TriedRequest;
use troop_backends::{CurrentKeys, DefaultTls, HealthChecker, PluginNames, Resolver, UpstreamStatus};
use troop_catalog::Catalog;
use troop_compiled::{
    Broadcast, CertificateSources, ConfigMetrics, ConfigWatcher, ConsumerLookup, HasUpstream, LoadGuard,
    LookupCache, PluginRegistry, Plugins, RecordWriter, RolloutContext, RolloutOptions, RolloutStatus,
    TaskSpawner, lookup::LOOKUP_TIMEOUT,
};
use troop_http::BodyFiles;
use troop_impact::{Change, RecentRequests, Routing, SeenBackend, UpstreamQuestions};
use troop_model::Snapshot;
use troop_plugin_api::{BackgroundTasks, HostNames};
use troop_router::{ExplainRequest, ExplainResult};
use troop_runtime::{DiskReads, SocketFile, TaskSet};
use troop_stdx::budget::Budget;
use troop_store::{Revision, ViewError};
use troop_writer::ConfigStore;
use uuid::Uuid;

/// How long shutdown waits for the access logs to be flushed. A blocked reader of standard output must not keep the
/// node from stopping.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the data plane did not start. On an error nothing is left running.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("TLS towards upstreams cannot be set up: {0}")]
    UpstreamTls(#[from] rustls::Error),
    #[error("the configuration could not be read: {0}")]
    Configuration(#[from] ViewError),
    #[error(transparent)]
    AccessLog(#[from] AccessLogError),
    #[error("a worker could not be started: {0}")]
    Worker(#[source] io::Error),
    #[error("a worker ended before it was ready")]
    WorkerEnded,
}

/// Result of stopping the data plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drained {
    /// The number of connections that were still open at the deadline and were closed forcibly.
    pub connections_cut: u64,
}

/// A read-only view of a running gateway. Holding it does not keep the gateway running.
#[derive(Clone)]
pub struct GatewayStatus {
    config_watcher: Arc<ConfigWatcher>,
    metrics: Vec<Arc<WorkerMetrics>>,
    test_requests: TestRequestSender,
    open_ports: Arc<OpenPorts>,
    pub traffic: Arc<TrafficCollector>,
    /// The memory budget for buffered bodies.
    pub body_budget: Arc<Budget>,
}

impl GatewayStatus {
    pub fn counters(&self) -> CounterSnapshot {
        CounterSnapshot::total(&self.metrics, self.config_watcher.records_skipped.load(Relaxed))
    }

    /// Returns a histogram of the time from receiving a request head to sending the response head.
    pub fn response_times(&self) -> ResponseTimes {
        ResponseTimes::total(self.metrics.iter().map(|worker| &worker.response_times))
    }

    pub fn plugins(&self) -> &Plugins {
        &self.config_watcher.plugins
    }

    /// Returns the committed configuration at the revision being served, or `None` until it has been loaded.
    pub fn snapshot(&self) -> Option<Snapshot> {
        self.config_watcher.snapshot.load().as_deref().cloned()
    }

    /// Returns metrics on how long configuration changes take to reach the workers.
    pub fn config_metrics(&self) -> &ConfigMetrics {
        &self.config_watcher.metrics
    }

    /// Explains which route a request would match in the current configuration, and why the other routes do not match.
    ///
    /// # Errors
    /// [`ExplainError`] when the input is not a valid request.
    pub fn explain(&self, request: &ExplainRequest) -> Result<Vec<ExplainResult>, ExplainError> {
        explain(&self.config_watcher.committed.load(), request)
    }

    /// Returns the current router and the router that would result from `changes`. This is slow if there are many
    /// changes.
    ///
    /// # Errors
    /// The error names the route or service that cannot be compiled.
    pub fn routers(&self, changes: &[Change]) -> Result<[Box<dyn Routing>; 2], String> {
        self.config_watcher.routers(changes)
    }

    /// Returns the backends of the upstreams that a preview asks about, and tries their new health checks.
    pub async fn previewed_backends(&self, questions: UpstreamQuestions) -> BTreeMap<Uuid, Vec<SeenBackend>> {
        self.config_watcher.previewed_backends(questions).await
    }

    /// Sends a test request through the proxy, and reports what each plugin did with it.
    ///
    /// # Errors
    /// [`TestRequestError`] if the request could not be sent.
    pub async fn try_request(
        &self,
        request: &ExplainRequest,
        body: String,
    ) -> Result<TriedRequest, TestRequestError> {
        self.test_requests.run(request, body).await
    }

    /// Health and addresses of an upstream's targets, as this node sees them.
    pub fn upstream_status(&self, upstream: Uuid) -> Option<UpstreamStatus> {
        let config = self.config_watcher.committed.load();
        config.upstream(upstream).map(|upstream| upstream.status())
    }

    /// Returns the health and addresses of the targets of all upstreams, as this node sees them.
    pub fn upstreams(&self) -> Vec<UpstreamStatus> {
        let config = self.config_watcher.committed.load();
        let all = config.upstreams.values().map(|upstream| upstream.status());
        all.collect()
    }
}

pub struct Gateway {
    config_watcher: Arc<ConfigWatcher>,
    lookup: ConsumerLookup,
    bound: BoundAddresses,
    metrics: Vec<Arc<WorkerMetrics>>,
    commands: watch::Sender<WorkerCommand>,
    workers: Vec<JoinHandle<io::Result<u64>>>,
    pub control: Arc<WorkerControl>,
    tasks: TaskSet,
    task_spawner: Arc<TaskSpawner>,
    test_requests: TestRequestSender,
    open_ports: Arc<OpenPorts>,
    traffic: Arc<TrafficCollector>,
    body_budget: Arc<Budget>,
    /// The node's default certificate for clients, if any listener uses TLS, and its client certificate for upstreams,
    /// if one is configured.
    pub node_certificates: Vec<Arc<NodeCertificates>>,
    /// The sample of recent requests, or `None` if sampling is off.
    pub recent_requests: Option<Arc<RecentRequests>>,
    pub tail: Arc<Tail>,
}

impl Gateway {
    /// Binds every address, loads the configuration and starts the workers, which are serving when this returns. Must
    /// be called on the control runtime, where the gateway follows configuration events, resolves names and reads the
    /// store.
    ///
    /// # Errors
    /// [`StartError`] names the step that failed.
    pub async fn start(
        options: GatewayOptions,
        store: Arc<ConfigStore>,
        plugins: Arc<Plugins>,
    ) -> Result<Gateway, StartError> {
        let workers = options.workers.get();
        let (addresses, mut sockets) = bind(&options, workers)?;
        let (test_requests, tried) = TestRequestSender::new();
        sockets[0].test_requests = Some(tried);
        let tasks = TaskSet::new();
        let files = options.upstream_client_certificate.as_ref();
        let client_certificate = files.map(upstream_client_certificate).transpose()?;
        let client_keys = client_certificate.as_ref().map(|certificate| certificate.keys());
        let (default_tls, https) = (
            DefaultTls::load(client_keys.clone())?,
            &options.upstream_verification.https,
        );
        let default_tls = Arc::new(default_tls.with_service_defaults(https, client_keys.clone())?);
        let health_checker = HealthChecker::new(Arc::clone(&default_tls), options.limits.health_checks_max);
        let (config_watcher, lookup, task_spawner) = set_up(
            &options,
            store,
            (Arc::clone(&plugins), client_keys),
            Arc::clone(&health_checker),
            &tasks,
        );
        let served = load_config(&config_watcher).await?;
        let metrics: Vec<Arc<WorkerMetrics>> = (0..workers).map(|_| Arc::default()).collect();
        let log_files = LogFiles::open(&options)?;
        let body_files = options.body_files.as_ref();
        let (traffic, tallies) = TrafficCollector::start(
            &config_watcher.config,
            &config_watcher.resolver,
            workers,
            options.counts_clients,
            &tasks,
        );
        count_failed_probes(&health_checker, &config_watcher.config, tallies.clone());
        let shared = SharedParts {
            client_tls: client_tls(&options, &plugins, &config_watcher)?,
            connections: Arc::default(),
            connection_limiter: Arc::default(),
            body_files: body_files.map(|files| BodyFiles::new(files, &options.limits)),
            options: Arc::new(options),
            default_tls,
            plugins,
            tallies,
            commands: watch::Sender::new(WorkerCommand::Serve),
        };
        let open_ports = open_ports(&shared.options, &config_watcher, &mut sockets, &tasks);
        let acceptors = shared.client_tls.iter();
        let node_certificates = acceptors.map(|tls| Arc::clone(&tls.node_certificates));
        let samples_requests = shared.options.samples_requests;
        let control = WorkerControl::new(&shared.options, log_files, &metrics, &mut sockets);
        let mut gateway = Gateway {
            body_budget: crate::proxy::client::body_budget::new(
                &shared.options.limits,
                &config_watcher.config,
            ),
            config_watcher,
            lookup,
            bound: addresses,
            metrics,
            commands: shared.commands.clone(),
            workers: Vec::new(),
            control,
            tasks,
            task_spawner,
            test_requests,
            open_ports,
            traffic,
            node_certificates: node_certificates.chain(client_certificate).collect(),
            tail: Arc::default(),
            recent_requests: samples_requests.then(|| RecentRequests::in_budget(Instant::now())),
        };
        gateway.start_workers(&shared, sockets).await?;
        gateway.config_watcher.follow_endpoints();
        let recent = gateway.recent_requests.clone();
        crate::observe::lost_routes::watch(&gateway.config_watcher.config, recent, &gateway.tasks);
        let config_watcher = Arc::clone(&gateway.config_watcher);
        gateway.tasks.spawn(
            "overtake large commits",
            Arc::clone(&config_watcher).overtake_large_commits(),
        );
        gateway.tasks.spawn(
            "follow events",
            async move { config_watcher.follow(served).await },
        );
        Ok(gateway)
    }

    async fn start_workers(
        &mut self,
        shared: &SharedParts,
        sockets: Vec<WorkerSockets>,
    ) -> Result<(), StartError> {
        let mut waiting = Vec::new();
        let memory = MemoryWatch::start(shared.options.limits.memory_max_bytes, &self.tasks);
        let config = Arc::clone(&self.config_watcher.config);
        let watchdog =
            Watchdog::start(&config, sockets.len(), &shared.tallies).map_err(StartError::Worker)?;
        let upstreams: Arc<HasUpstream> = Arc::new(move |name| config.load().upstreams.contains_key(name));
        for (worker_metrics, sockets) in self.metrics.iter().zip(sockets) {
            let parts = WorkerParts {
                options: CurrentOptions::new(self.control.options()),
                config: Arc::clone(&self.config_watcher.config),
                resolver: Arc::clone(&self.config_watcher.resolver),
                lookup: self.lookup.clone().with_upstreams(Arc::clone(&upstreams)),
                deletions: Arc::clone(&self.config_watcher.deletions),
                default_tls: Arc::clone(&shared.default_tls),
                metrics: Arc::clone(worker_metrics),
                tallies: Some(shared.tallies.clone()),
                access_loggers: self.control.loggers(worker_metrics),
                connection_limiter: shared.connection_limiter.clone(),
                body_files: shared.body_files.clone(),
                body_budget: Arc::clone(&self.body_budget),
                connections: Arc::clone(&shared.connections),
                commands: self.commands.subscribe(),
                memory: memory.clone(),
                seed: rand::random(),
                recent_requests: self.recent_requests.clone(),
                tail: Arc::clone(&self.tail),
            };
            let (client_tls, plugins) = (shared.client_tls.clone(), shared.plugins.running());
            let watchdog = watchdog.clone();
            let (ready, started) = oneshot::channel();
            let thread = std::thread::Builder::new()
                .name(format!("worker-{}", self.workers.len()))
                .spawn(move || worker::run(parts, plugins, sockets, client_tls, watchdog, ready))
                .map_err(StartError::Worker)?;
            self.workers.push(thread);
            waiting.push(started);
        }
        for started in waiting {
            started.await.map_err(|_| StartError::WorkerEnded)?;
        }
        Ok(())
    }

    /// Returns a watch on the configuration revision with which new requests are served. The revision never decreases.
    pub fn served(&self) -> watch::Receiver<Revision> {
        self.config_watcher.served.subscribe()
    }

    /// Makes this node take part in roll-outs, starting with the next Raft log entry. Only the options of the first
    /// call are used.
    pub fn follow_rollouts(&self, options: RolloutOptions) -> watch::Receiver<RolloutStatus> {
        let open_ports = Arc::clone(&self.open_ports);
        let context = self.config_watcher.rollouts.get_or_init(|| RolloutContext {
            options,
            lookup: self.lookup.clone(),
            closed_ports: Box::new(move || open_ports.warnings(Revision::ZERO)),
            status: watch::Sender::new(None),
            noted: Default::default(),
            idle_at: Default::default(),
        });
        context.status.subscribe()
    }

    /// Subscribes to the broadcast messages that arrive through the Raft log from now on.
    pub fn broadcasts(&self) -> broadcast::Receiver<Broadcast> {
        self.config_watcher.broadcasts.subscribe()
    }

    /// Returns the bound TCP and Unix socket addresses, in the order of `GatewayOptions::listeners`.
    pub fn addresses(&self) -> &[BoundAddress] {
        &self.bound.addresses
    }

    /// Returns the bound UDP addresses, in the order of `GatewayOptions::datagrams`.
    pub fn datagram_addresses(&self) -> &[SocketAddr] {
        &self.bound.datagrams
    }

    /// Returns a host name resolver for plugins, which is the same resolver that services use.
    pub fn host_names(&self) -> Arc<dyn HostNames> {
        Arc::new(PluginNames(Arc::clone(&self.config_watcher.resolver)))
    }

    /// Returns a read-only view of the gateway for status reports.
    pub fn status(&self) -> GatewayStatus {
        GatewayStatus {
            config_watcher: Arc::clone(&self.config_watcher),
            metrics: self.metrics.clone(),
            test_requests: self.test_requests.clone(),
            open_ports: Arc::clone(&self.open_ports),
            traffic: Arc::clone(&self.traffic),
            body_budget: Arc::clone(&self.body_budget),
        }
    }

    /// Stops accepting connections, closes idle connections, and closes each busy connection after its current
    /// response.
    pub fn drain(&self) {
        self.commands.send_if_modified(|command| {
            let changed = *command == WorkerCommand::Serve;
            if changed {
                *command = WorkerCommand::Drain;
            }
            changed
        });
    }

    /// Drains, waits until the deadline for connections to end, closes the rest, and stops.
    pub async fn join(self, deadline: Duration) -> Drained {
        self.join_until(tokio::time::sleep(deadline)).await
    }

    /// Like [`Gateway::join`], but waits until `enough` resolves.
    pub async fn join_until(mut self, enough: impl Future<Output = ()>) -> Drained {
        self.drain();
        self.bound.files.clear();
        let workers = std::mem::take(&mut self.workers);
        let ended = tokio::task::spawn_blocking(move || workers.into_iter().map(join_worker).sum());
        tokio::pin!(ended);
        let cut = tokio::select! {
            cut = &mut ended => cut,
            () = enough => {
                self.commands.send_replace(WorkerCommand::Stop);
                ended.await
            }
        };
        if let Some(log_files) = self.control.take_logs() {
            let written = tokio::task::spawn_blocking(move || log_files.finish());
            if !matches!(tokio::time::timeout(LOG_TIMEOUT, written).await, Ok(Ok(()))) {
                tracing::error!("access logs not completely written");
            }
        }
        self.task_spawner.close().await;
        if let Some(secrets) = self.config_watcher.secrets() {
            secrets.close().await;
        }
        // Abort the remaining tasks at once. The event feed would end with the store, but the resolver's tasks never
        // end by themselves.
        self.tasks.finish(Duration::ZERO).await;
        Drained {
            connections_cut: cut.unwrap_or_default(),
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // Stop the worker threads, so that they do not outlive a gateway that was dropped without `join`.
        self.commands.send_replace(WorkerCommand::Stop);
    }
}

/// The state that all workers share.
struct SharedParts {
    options: Arc<GatewayOptions>,
    default_tls: Arc<DefaultTls>,
    plugins: Arc<Plugins>,
    tallies: TallySender,
    client_tls: Option<Arc<TlsAcceptors>>,
    connections: Arc<AtomicU64>,
    connection_limiter: Arc<ConnectionLimiter>,
    body_files: Option<Arc<BodyFiles>>,
    commands: watch::Sender<WorkerCommand>,
}

struct BoundAddresses {
    addresses: Vec<BoundAddress>,
    datagrams: Vec<SocketAddr>,
    /// The files of the Unix sockets. They are deleted when the shutdown starts.
    files: Vec<SocketFile>,
}

fn bind(
    options: &GatewayOptions,
    workers: usize,
) -> Result<(BoundAddresses, Vec<WorkerSockets>), ListenError> {
    let mut addresses = BoundAddresses {
        addresses: Vec::new(),
        datagrams: Vec::new(),
        files: Vec::new(),
    };
    let mut sockets: Vec<WorkerSockets> = (0..workers).map(|_| WorkerSockets::default()).collect();
    // One dual-stack socket from systemd serves both `0.0.0.0` and `[::]`. It must have only one reader, because a
    // client's datagrams would otherwise be split between two.
    let mut udp_addresses = HashSet::new();
    for wanted in &options.listeners {
        let (bound, shared, file) = listen(wanted, workers)?;
        if let Some(address) = bound.address.ip().filter(|_| wanted.quic) {
            options.tls.check_quic().map_err(|problem| ListenError {
                address: address.into(),
                source: problem.into(),
            })?;
            let (bound, shared) = bind_udp(address, wanted.ipv6_only, workers)?;
            if udp_addresses.insert(bound) {
                for (worker, socket) in sockets.iter_mut().zip(shared) {
                    worker.quic.push(socket);
                }
            }
        }
        addresses.addresses.push(bound);
        addresses.files.extend(file);
        for (worker, socket) in sockets.iter_mut().zip(shared) {
            worker.listeners.push((socket, wanted.clone()));
        }
    }
    for wanted in &options.datagrams {
        let (bound, shared) = bind_udp(*wanted, true, workers)?;
        addresses.datagrams.push(bound);
        if udp_addresses.insert(bound) {
            for (worker, socket) in sockets.iter_mut().zip(shared) {
                worker.datagrams.push(socket);
            }
        }
    }
    Ok((addresses, sockets))
}

/// Opens the ports that the `listeners` entities need, and updates them after each configuration change.
fn open_ports(
    options: &GatewayOptions,
    config_watcher: &ConfigWatcher,
    sockets: &mut [WorkerSockets],
    tasks: &TaskSet,
) -> Arc<OpenPorts> {
    let (bounds, config) = (
        options.listener_bounds.clone(),
        Arc::clone(&config_watcher.config),
    );
    let (open_ports, queues) = OpenPorts::new(bounds, options.tls.check_quic(), config, sockets.len());
    for (worker, queue) in sockets.iter_mut().zip(queues) {
        worker.of_listeners = Some(queue);
    }
    open_ports.follow_config();
    let following = Arc::clone(&open_ports);
    // `set` cannot fail, because no other code sets this callback.
    let _ = config_watcher
        .on_publish
        .set(Box::new(move || following.follow_config()));
    tasks.spawn("retry ports of listeners", Arc::clone(&open_ports).retry());
    open_ports
}

/// Creates the TLS acceptors for client connections. Returns `None` if no port can use TLS.
fn client_tls(
    options: &GatewayOptions,
    plugins: &Plugins,
    config_watcher: &ConfigWatcher,
) -> Result<Option<Arc<TlsAcceptors>>, CertificateError> {
    let is_needed = options.listeners.iter().any(|listener| listener.tls);
    if !is_needed && !options.listener_bounds.allows_any() {
        return Ok(None);
    }
    let sources = CertificateSources::of(&plugins.own());
    let acceptors = |tls: &TlsOptions| TlsAcceptors::new(tls, &config_watcher.config, &sources).map(Some);
    match acceptors(&options.tls) {
        // An unusable certificate file is not fatal here. No port in the node's settings uses TLS, and a `listeners`
        // entity with TLS may never be created.
        Err(error) if !is_needed => {
            tracing::warn!(%error, "listeners get a self-signed default certificate");
            acceptors(&TlsOptions {
                certificates: Vec::new(),
                ..options.tls.clone()
            })
        }
        acceptors => acceptors,
    }
}

fn set_up(
    options: &GatewayOptions,
    store: Arc<ConfigStore>,
    (plugins, client_keys): (Arc<Plugins>, Option<CurrentKeys>),
    health_checker: Arc<HealthChecker>,
    tasks: &TaskSet,
) -> (Arc<ConfigWatcher>, ConsumerLookup, Arc<TaskSpawner>) {
    let limits = &options.limits;
    let cache = LookupCache::in_budget();
    let resolver = Resolver::new(Handle::current(), &options.dns, Arc::clone(&options.endpoints));
    if options.resolves_for_process {
        resolver.serve_process();
    }
    let reads = DiskReads::new(Handle::current(), limits.store_reads_max, LOOKUP_TIMEOUT);
    let lookup = ConsumerLookup::new(
        Arc::clone(&cache),
        store.clone(),
        Catalog::clone(&plugins.catalog().load()),
        reads.clone(),
    );
    tasks.spawn("recall expired keys", lookup.clone().recall_expired_keys());
    let served = watch::Sender::new(Revision::ZERO);
    let record_writer = RecordWriter::new(
        Arc::clone(&store),
        plugins.catalog().clone(),
        served.subscribe(),
        reads,
    );
    let memory_max_bytes = options.limits.memory_max_bytes;
    let task_spawner = Arc::new(TaskSpawner::new(lookup.clone(), record_writer, memory_max_bytes));
    let plugin_registry = PluginRegistry::new(
        plugins.fixed(),
        Arc::clone(&task_spawner) as Arc<dyn BackgroundTasks>,
    );
    let plugin_registry = plugin_registry
        .with_flavor(options.router_flavor)
        .with_client_keys(client_keys)
        .with_verification(options.upstream_verification.clone())
        .with_secrets(options.secrets.clone())
        .with_vaults(options.vault_env_prefix.as_deref(), options.has_env_vault);
    let config_watcher = ConfigWatcher::new(
        (plugins, plugin_registry),
        (
            LoadGuard::new(
                options.load_note.clone(),
                options.limits.memory_max_bytes,
                &*store,
            ),
            store,
        ),
        cache,
        resolver,
        health_checker,
        served,
        tasks.clone(),
    );
    (Arc::new(config_watcher), lookup, task_spawner)
}

/// Loads the configuration from the store. This can take seconds, so it runs on a blocking thread.
async fn load_config(config_watcher: &Arc<ConfigWatcher>) -> Result<Revision, StartError> {
    let config_watcher = Arc::clone(config_watcher);
    let loaded = tokio::task::spawn_blocking(move || config_watcher.load_all()).await;
    let loaded = loaded.map_err(|panic| StartError::Worker(io::Error::other(panic)))?;
    Ok(loaded?)
}

fn join_worker(worker: JoinHandle<io::Result<u64>>) -> u64 {
    match worker.join() {
        Ok(Ok(cut)) => cut,
        Ok(Err(error)) => {
            tracing::error!(%error, "a worker ended with an error");
            0
        }
        Err(_) => {
            tracing::error!("a worker panicked");
            0
        }
    }
}
