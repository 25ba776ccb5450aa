//! The per-worker state that requests use: connection pools, timers, metrics and a handle to the configuration.
//!
//! Only the parts behind an `Arc` are shared with other workers.

use crate::{
    observe::{
        access_log::loggers::AccessLoggers,
        metrics::WorkerMetrics,
        tail::Tail,
        traffic::{
            table::{TallySender, TrafficTable},
            usage::UsageTable,
        },
    },
    options::{CurrentOptions, GatewayOptions},
    protections::{
        admission::{Admission, Holder, memory::MemoryWatch, shares::Share},
        overload::OverloadDetector,
        worker_time::WorkerTime,
    },
    proxy::{
        access::plugins::{PluginChain, PluginChains},
        client::connection_limit::ConnectionLimiter,
        forward::mirror_load::MirrorLoads,
    },
    upstream::{context::UpstreamContext, http2::pool::Http2Pool, pool::Http1Pool},
};
use arc_swap::{ArcSwap, Cache};
use std::{
    cell::{Cell, RefCell},
    net::IpAddr,
    ops::Deref,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{sync::watch, time::MissedTickBehavior};
use troop_backends::{DefaultTls, Resolver};
use troop_compiled::{CompiledConfig, ConsumerLookup, Deletions};
use troop_endpoints::Removals;
use troop_http::{
    BodyFiles, Compressors, ConnectionTimer, InterimResponses, Refusal, RequestIdGenerator, SlowBodies,
    Timers, WallClock, timer::TICK,
};
use troop_impact::{RecentRequests, Sampler};
use troop_runtime::coarse_ms;
use troop_stdx::{ClientAddr, budget::Budget, clock::now_us, descriptors};

/// The length of an HTTP date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
const DATE_LENGTH: usize = 29;
/// How long a worker that ends waits for its WebSockets to answer their close frames.
const CLOSE_FRAMES_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WorkerCommand {
    #[default]
    Serve,
    /// Finish open requests, accept no connections.
    Drain,
    Stop,
}

/// The inputs from which a worker is created.
pub(crate) struct WorkerParts {
    pub options: CurrentOptions,
    pub config: Arc<ArcSwap<CompiledConfig>>,
    pub resolver: Arc<Resolver>,
    pub lookup: ConsumerLookup,
    pub deletions: Arc<Deletions>,
    pub metrics: Arc<WorkerMetrics>,
    /// The channel for traffic counts, or `None` if this worker's requests are not client traffic, as with test
    /// requests.
    pub tallies: Option<TallySender>,
    pub default_tls: Arc<DefaultTls>,
    pub access_loggers: AccessLoggers,
    /// The limiter for connections per client address, which all workers share.
    pub connection_limiter: Arc<ConnectionLimiter>,
    /// The temporary files for bodies, which all workers share. If this is `None`, bodies are buffered only in memory.
    pub body_files: Option<Arc<BodyFiles>>,
    pub body_budget: Arc<Budget>,
    /// The number of connections that all workers have accepted since startup.
    pub connections: Arc<AtomicU64>,
    pub commands: watch::Receiver<WorkerCommand>,
    pub memory: MemoryWatch,
    pub seed: u128,
    /// The sample of recent requests that all workers share, or `None` if sampling is off.
    pub recent_requests: Option<Arc<RecentRequests>>,
    pub tail: Arc<Tail>,
}

pub(crate) struct Worker {
    pub options: CurrentOptions,
    pub plugin_chains: PluginChains,
    /// The empty chain, for requests on which no plugin runs.
    pub no_plugins: Rc<PluginChain>,
    /// The plugin chains for TCP, TLS and UDP sessions. They are cached separately, because their plugin instances
    /// change independently of those for HTTP.
    pub session_chains: PluginChains,
    pub http1_pool: Http1Pool,
    pub http2_pool: Rc<Http2Pool>,
    pub resolver: Arc<Resolver>,
    pub lookup: ConsumerLookup,
    pub deletions: Arc<Deletions>,
    pub request_ids: RequestIdGenerator,
    pub metrics: Arc<WorkerMetrics>,
    pub traffic: TrafficTable,
    pub usage: Option<Rc<UsageTable>>,
    /// The default upstream TLS settings. They apply when a plugin switches a service without TLS settings to TLS.
    pub default_tls: Arc<DefaultTls>,
    pub admission: Admission,
    pub timers: Timers,
    pub sampler: Sampler,
    pub slow_bodies: Rc<SlowBodies>,
    pub mirror_loads: MirrorLoads,
    pub connection_limiter: Arc<ConnectionLimiter>,
    pub body_files: Option<Arc<BodyFiles>>,
    pub body_budget: Arc<Budget>,
    pub compressors: Rc<Compressors>,
    overload: OverloadDetector,
    pub access_loggers: RefCell<AccessLoggers>,
    pub tail: Arc<Tail>,
    /// Whether `tail` had a watch at the last tick.
    pub is_tailed: Cell<bool>,
    /// Whether an access log or a `troop tail` watch is active. It is a single flag, so that requests pay for only one
    /// test if both are off.
    pub logs_requests: Cell<bool>,
    /// Whether the access log or `Kong-Debug` needs the names of routes. It is a single flag, so that requests pay for
    /// only one test if neither does.
    pub names_routes: Cell<bool>,
    /// The `Via` values, one for each HTTP version of the forwarded message.
    pub via_10: String,
    pub via_11: String,
    pub via_2: String,
    pub via_3: String,
    config: RefCell<ConfigCache>,
    connections: Arc<AtomicU64>,
    commands: watch::Receiver<WorkerCommand>,
    command: Cell<WorkerCommand>,
    stops_accepting: Cell<bool>,
    is_ending: watch::Sender<bool>,
    /// A counter of the open WebSockets, each of which holds a clone.
    websockets: Rc<()>,
    /// Converts an `Instant` to the time of day.
    pub clock: WallClock,
    date: Cell<[u8; DATE_LENGTH]>,
}

/// The latest configuration, and this worker's handle on it.
struct ConfigCache {
    latest: Cache<Arc<ArcSwap<CompiledConfig>>, Arc<CompiledConfig>>,
    current: Rc<ConfigHandle>,
}

/// A per-worker wrapper around the shared configuration. Requests clone an `Rc` of this wrapper, so that workers do not
/// contend for the `Arc`'s reference count.
pub(crate) struct ConfigHandle(Arc<CompiledConfig>);

impl Deref for ConfigHandle {
    type Target = CompiledConfig;

    fn deref(&self) -> &CompiledConfig {
        &self.0
    }
}

impl Worker {
    pub fn new(parts: WorkerParts) -> Rc<Self> {
        // The worker for test requests sends no tallies, and its requests are nobody's usage.
        let intake = parts.options.usage.clone().filter(|_| parts.tallies.is_some());
        let usage = intake.map(|intake| Rc::new(UsageTable::new(intake)));
        let token = &parts.options.token;
        let mut latest = Cache::new(parts.config);
        let current = Rc::new(ConfigHandle(Arc::clone(latest.load())));
        let command = *parts.commands.borrow();
        let logger = parts.access_loggers.requests.as_ref();
        let logs_routes = logger.is_some_and(|logger| logger.uses_entities());
        let compresses = parts.options.compression.is_some();
        let admission = Admission::new(&parts.options, &parts.metrics, parts.memory);
        Rc::new(Worker {
            plugin_chains: PluginChains::new(parts.options.limits.chains_max, compresses),
            no_plugins: PluginChain::empty(compresses),
            session_chains: PluginChains::new(parts.options.limits.chains_max, false),
            http1_pool: Http1Pool::new(parts.options.keepalive),
            http2_pool: Http2Pool::new(
                parts.options.keepalive,
                parts.options.limits.response_head_max_bytes,
                Rc::clone(&admission.transfer_memory),
            ),
            admission,
            resolver: parts.resolver,
            lookup: parts.lookup,
            deletions: parts.deletions,
            request_ids: RequestIdGenerator::new(parts.seed),
            metrics: parts.metrics,
            traffic: TrafficTable::new(parts.tallies).with_usage(usage.clone()),
            usage,
            default_tls: parts.default_tls,
            timers: Timers::default(),
            sampler: Sampler::new(parts.recent_requests, Instant::now()),
            slow_bodies: SlowBodies::new(parts.options.limits.slow_bodies_max),
            connection_limiter: parts.connection_limiter,
            body_files: parts.body_files,
            body_budget: parts.body_budget,
            mirror_loads: MirrorLoads::default(),
            compressors: Rc::default(),
            overload: OverloadDetector::new(parts.options.limits.overload_lag),
            names_routes: Cell::new(parts.options.allows_debug_header || logs_routes),
            tail: parts.tail,
            is_tailed: Cell::new(false),
            logs_requests: Cell::new(logger.is_some()),
            access_loggers: RefCell::new(parts.access_loggers),
            via_10: format!("1.0 {token}"),
            via_11: format!("1.1 {token}"),
            via_2: format!("2 {token}"),
            via_3: format!("3 {token}"),
            config: RefCell::new(ConfigCache { latest, current }),
            connections: parts.connections,
            command: Cell::new(command),
            stops_accepting: Cell::new(command != WorkerCommand::Serve),
            commands: parts.commands,
            is_ending: watch::Sender::new(false),
            websockets: Rc::default(),
            clock: WallClock::new(now_us()),
            date: Cell::new(formatted_date()),
            options: parts.options,
        })
    }

    /// Creates a temporary worker on the same thread that serves one request with a separate configuration.
    pub fn with_config(&self, config: CompiledConfig) -> Rc<Self> {
        Worker::new(WorkerParts {
            options: self.options.clone(),
            config: Arc::new(ArcSwap::from_pointee(config)),
            resolver: Arc::clone(&self.resolver),
            lookup: self.lookup.clone(),
            deletions: Arc::clone(&self.deletions),
            metrics: Arc::clone(&self.metrics),
            tallies: None,
            default_tls: Arc::clone(&self.default_tls),
            access_loggers: AccessLoggers::default(),
            connection_limiter: Arc::clone(&self.connection_limiter),
            body_files: self.body_files.clone(),
            body_budget: Arc::clone(&self.body_budget),
            connections: Arc::clone(&self.connections),
            commands: self.commands.clone(),
            memory: MemoryWatch::default(),
            seed: rand::random(),
            recent_requests: None,
            tail: Arc::default(),
        })
    }

    /// Applies reloaded options to this worker. Open connections pick them up at their next request.
    pub fn reload(&self, options: &'static GatewayOptions, loggers: Option<AccessLoggers>) {
        self.options.follow(&CurrentOptions::new(options));
        self.overload.set_lag_max(options.limits.overload_lag);
        self.admission.reload(&options.limits);
        self.body_budget.set_enforced(options.limits.protects_memory);
        self.http2_pool
            .set_head_max(options.limits.response_head_max_bytes);
        if let Some(loggers) = loggers {
            let logger = loggers.requests.as_ref();
            let logs_routes = logger.is_some_and(|logger| logger.uses_entities());
            self.names_routes.set(options.allows_debug_header || logs_routes);
            self.logs_requests.set(logger.is_some() || self.is_tailed.get());
            self.access_loggers.replace(loggers);
        }
    }

    /// Returns the address under which a client is counted in the traffic statistics. Returns `None` for a Unix socket,
    /// or if client addresses are not counted.
    #[inline]
    pub fn counted_address(&self, client: ClientAddr) -> Option<IpAddr> {
        client
            .ip()
            .filter(|_| self.options.counts_clients)
            .map(|address| address.to_canonical())
    }

    /// Whether the next request gets a line in the access log.
    pub fn should_log_next(&self) -> bool {
        self.logs_requests.get()
            && self
                .access_loggers
                .borrow()
                .requests
                .as_ref()
                .is_some_and(|logger| logger.should_log_next())
    }

    /// Returns the current configuration. While it is unchanged, this costs one comparison.
    pub fn config(&self) -> Rc<ConfigHandle> {
        let mut cache = self.config.borrow_mut();
        let ConfigCache { latest, current } = &mut *cache;
        let now = latest.load();
        if !Arc::ptr_eq(now, &current.0) {
            *current = Rc::new(ConfigHandle(Arc::clone(now)));
        }
        Rc::clone(current)
    }

    /// Returns the configuration for the connection with this number, which is the pending one if a roll-out has
    /// selected the connection.
    #[inline]
    pub fn config_of(&self, connection: u64) -> Rc<ConfigHandle> {
        self.config_of_request(connection, 1)
    }

    /// Returns the configuration for a request on a connection, taking a roll-out into account. The first request gets
    /// the same configuration as the connection's handshake.
    #[inline]
    pub fn config_of_request(&self, connection: u64, request: u64) -> Rc<ConfigHandle> {
        let config = self.config();
        match config.share_of(connection, request) {
            Some(pending) => Rc::new(ConfigHandle(Arc::clone(pending))),
            None => config,
        }
    }

    /// Returns the consumer lookup that belongs to `config`.
    #[inline]
    pub fn lookup_for<'a>(&'a self, config: &'a CompiledConfig) -> &'a ConsumerLookup {
        config.lookup.as_ref().unwrap_or(&self.lookup)
    }

    /// Whether the worker has finished draining. Connections that began to drain before the worker did are not waited
    /// for, because they have already had their grace period.
    fn is_drained(&self) -> bool {
        self.metrics.open() <= self.timers.draining_count()
    }

    pub fn is_draining(&self) -> bool {
        self.command.get() != WorkerCommand::Serve
    }

    pub fn is_full(&self) -> bool {
        self.check_files();
        self.admission.is_full()
    }

    #[inline(always)]
    pub fn admit(&self, holder: Holder<'_>) -> Result<Share, Refusal> {
        self.check_files();
        self.admission.admit(holder)
    }

    /// Reacts to a shortage of file descriptors. Idle upstream connections are closed first, and the capacity is
    /// reduced only if there are none.
    #[inline]
    pub fn check_files(&self) {
        if descriptors::take_shortage() && !self.http1_pool.shrink_to(0) {
            self.admission.files_are_short();
        }
    }

    /// Whether new requests get 503 because the worker is overloaded.
    pub fn should_shed(&self) -> bool {
        let max = self.options.limits.exchanges_per_worker_max;
        self.overload.is_overloaded() || max.is_some_and(|max| self.metrics.writing.get() > max)
    }

    /// Waits until the worker is told to drain or to stop.
    pub async fn until_draining(&self) {
        let mut commands = self.commands.clone();
        // A closed channel also counts as a command to drain.
        let _ = commands
            .wait_for(|command| *command != WorkerCommand::Serve)
            .await;
        self.stops_accepting.set(true);
    }

    /// Waits until [`Worker::end_connections`] is called.
    pub async fn until_ending(&self) {
        // Waiting cannot fail, because the worker holds the sender.
        _ = self.is_ending.subscribe().wait_for(|is_ending| *is_ending).await;
    }

    /// Tells the clients that are still connected that the worker ends. The kernel does that for TCP, but a client of
    /// QUIC would wait for its timeout, and a WebSocket would report an error.
    pub async fn end_connections(&self) {
        self.is_ending.send_replace(true);
        self.timers.end_tunnels();
        let deadline = Instant::now() + CLOSE_FRAMES_TIMEOUT;
        while self.metrics.open() > 0 {
            tokio::time::sleep(TICK).await;
            if Rc::strong_count(&self.websockets) == 1 || Instant::now() >= deadline {
                break;
            }
        }
    }

    /// Returns a guard that counts a WebSocket as open until it is dropped.
    pub fn open_websocket(&self) -> Rc<()> {
        Rc::clone(&self.websockets)
    }

    /// Whether the worker is about to stop accepting connections, so that responses must announce that their connection
    /// closes. It becomes true before the first listener closes, up to one tick earlier than [`Worker::is_draining`].
    pub fn stops_accepting(&self) -> bool {
        self.stops_accepting.get()
    }

    /// Returns the number for a new connection. Numbers start at 1 and are unique across all workers.
    pub fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Relaxed) + 1
    }

    /// Converts `moment` to microseconds since the Unix epoch.
    pub fn unix_us_at(&self, moment: Instant) -> u64 {
        self.clock.unix_us_at(moment)
    }

    /// Returns the value for the `Date` header, which is updated at each tick.
    pub fn date(&self) -> [u8; DATE_LENGTH] {
        self.date.get()
    }

    /// Closes the pooled connections to endpoints that have been removed. A backend that is shutting down may wait for
    /// them to close, and its address may be reassigned to another backend.
    fn close_removed_endpoints(&self, removals: &mut Removals) {
        let removed = removals.take();
        if !removed.is_empty() {
            self.http1_pool.close(&removed);
            self.http2_pool.close(&removed);
        }
    }

    /// Runs timeouts, prunes idle connections and flushes logs, once per tick. Returns when the worker has
    /// stopped or has finished draining.
    pub async fn run_ticks(&self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut removals = self.resolver.endpoints.removals();
        let (time, metrics) = (WorkerTime::of_thread(), Arc::clone(&self.metrics));
        tokio::task::spawn_local(Rc::clone(&time).run(move || metrics.requests.get()));
        loop {
            if ticks.tick().await.elapsed() > TICK {
                // When a suspended process resumes, its timers fire before it has polled its sockets. Yield so that
                // data which arrived meanwhile is read first, and no response is mistaken for a timeout.
                tokio::task::yield_now().await;
            }
            let is_enforced = self.options.limits.protects_worker_time;
            let throttled_time = time.tick(is_enforced, self.admission.has_several_services(), coarse_ms());
            self.overload.tick(Instant::now(), throttled_time);
            self.timers.tick();
            self.sampler.tick(Instant::now());
            self.is_tailed.set(self.tail.tick(Instant::now()));
            let has_log = self.access_loggers.borrow().requests.is_some();
            self.logs_requests.set(has_log || self.is_tailed.get());
            self.date.set(formatted_date());
            // Release removed plugin instances here, so that an idle worker does not keep them alive.
            self.plugin_chains.release_old(&self.config().instances);
            self.session_chains.release_old(&self.config().streams.instances);
            self.close_removed_endpoints(&mut removals);
            self.http1_pool.prune(self.timers.now_ms());
            self.http2_pool.prune(self.timers.now_ms());
            self.admission.tick(|| self.config().has_one_service());
            if self.admission.is_nearly_full() {
                self.admission.udp_sessions.close_finished(self.timers.now_ms());
            }
            self.http1_pool.shrink_to(self.admission.idle_sockets_max());
            self.metrics.upstream_idle.set(self.http1_pool.idle_count());
            self.access_loggers.borrow().flush();
            self.timers
                .tick_requests(|routing, late| self.traffic.signal(routing, late));
            self.traffic.tick(|| self.timers.waiting_requests());
            let command = *self.commands.borrow();
            if self.command.replace(command) == WorkerCommand::Serve && command != WorkerCommand::Serve {
                self.stops_accepting.set(true);
                self.timers.wake_all();
            }
            if command == WorkerCommand::Stop || (command == WorkerCommand::Drain && self.is_drained()) {
                return;
            }
        }
    }
}

fn formatted_date() -> [u8; DATE_LENGTH] {
    let mut date = [0; DATE_LENGTH];
    date.copy_from_slice(httpdate::fmt_http_date(troop_stdx::clock::now()).as_bytes());
    date
}

impl Worker {
    pub fn upstream_context<'a>(
        &'a self,
        timer: &'a Rc<ConnectionTimer>,
        hints: Option<&'a InterimResponses>,
    ) -> UpstreamContext<'a> {
        UpstreamContext {
            pool: &self.http1_pool,
            http2_pool: &self.http2_pool,
            resolver: &self.resolver,
            metrics: &self.metrics,
            clock: &self.clock,
            limits: &self.options.limits,
            timer,
            hints,
        }
    }
}
