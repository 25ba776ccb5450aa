//! Merges the traffic counts from the workers and from edge nodes into this node's counts, on a blocking thread.
//! Workers and the peer port only enqueue their counts, and the health verdict reads a copy, so a slow traffic query
//! blocks none of them.

use crate::observe::traffic::{hangs::Hangs, table::TallySender};
use arc_swap::ArcSwap;
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::ThreadId,
    time::Duration,
};
use tokio::{sync::mpsc, task::spawn_blocking, time::interval};
use troop_api_types::traffic::FailingService;
use troop_backends::{Resolver, UpstreamProblems};
use troop_compiled::{CompiledConfig, Service, ServiceHost};
use troop_runtime::TaskSet;
use troop_stdx::{
    clock::now_s,
    memory::{self, Part},
};
use troop_telemetry::incident::{self, IncidentKind};
use troop_traffic::{
    Failures, LoadQuestion, NodeCounts, NodeLoad, ResponseCounts, ServiceFacts, ServiceTotals, Tally,
    WaitingRequests,
};
use uuid::Uuid;

/// The queue capacity per worker, in batches. A worker sends two batches per second, plus one for every thousand routes
/// or few thousand callers.
const BATCHES_MAX: usize = 16;
/// The queue capacity for deliveries from edge nodes. An edge whose delivery is refused keeps the counts for its next
/// delivery.
const DELIVERIES_MAX: usize = 64;
/// Errors that begin within this many seconds after a change to their service are reported together with that change.
const AFTER_CHANGE_S: u64 = 5;

/// How long a preview waits for the latest counts. The workers tick every 100 ms.
const FLUSH_TIME: Duration = Duration::from_millis(150);

pub struct TrafficCollector {
    counts: Mutex<NodeCounts>,
    /// The sizes of the two histories in `counts` as of the last second, so that a scrape need not wait for the lock.
    history_bytes: AtomicUsize,
    callers_bytes: AtomicUsize,
    totals: Mutex<ServiceTotals>,
    is_scraped: AtomicBool,
    failing: ArcSwap<Vec<FailingService>>,
    upstream_problems: ArcSwap<UpstreamProblems>,
    deliveries: mpsc::Sender<Vec<u8>>,
    has_lost: Arc<AtomicBool>,
    waiting_readers: Arc<AtomicUsize>,
    config: Arc<ArcSwap<CompiledConfig>>,
    resolver: Arc<Resolver>,
}

enum Work {
    Tallies(Vec<Tally>),
    Delivery(Vec<u8>),
    Second,
}

impl TrafficCollector {
    pub(crate) fn start(
        config: &Arc<ArcSwap<CompiledConfig>>,
        resolver: &Arc<Resolver>,
        workers: usize,
        counts_clients: bool,
        tasks: &TaskSet,
    ) -> (Arc<Self>, TallySender) {
        let (batches, from_workers) = mpsc::channel(BATCHES_MAX * workers);
        let (waiting, samples) = mpsc::channel(BATCHES_MAX * workers);
        let (deliveries, from_edges) = mpsc::channel(DELIVERIES_MAX);
        let mut counts = NodeCounts::new(now_s()).with_workers(workers);
        counts.resize_history(memory::max_bytes(Part::TrafficHistory));
        counts.resize_callers(memory::max_bytes(Part::CallerHistory));
        let collector = Arc::new(TrafficCollector {
            counts: Mutex::new(if counts_clients {
                counts
            } else {
                counts.without_clients()
            }),
            history_bytes: AtomicUsize::new(0),
            callers_bytes: AtomicUsize::new(0),
            totals: Mutex::default(),
            is_scraped: AtomicBool::new(false),
            failing: ArcSwap::default(),
            upstream_problems: ArcSwap::default(),
            deliveries,
            has_lost: Arc::default(),
            waiting_readers: Arc::default(),
            config: Arc::clone(config),
            resolver: Arc::clone(resolver),
        });
        memory::track_resizable(
            Part::TrafficHistory,
            &collector,
            |collector| collector.history_bytes.load(Relaxed),
            |collector, max_bytes| collector.counts().resize_history(max_bytes),
        );
        memory::track_resizable(
            Part::CallerHistory,
            &collector,
            |collector| collector.callers_bytes.load(Relaxed),
            |collector, max_bytes| collector.counts().resize_callers(max_bytes),
        );
        tasks.spawn(
            "count traffic",
            Arc::clone(&collector).run(from_workers, samples, from_edges),
        );
        let sender = TallySender {
            batches,
            waiting,
            has_lost: Arc::clone(&collector.has_lost),
            waiting_readers: Arc::clone(&collector.waiting_readers),
        };
        (collector, sender)
    }

    /// Locks this node's traffic counts. This may block behind a query that reads a whole hour of data, so do not call
    /// it on an async runtime thread.
    pub fn counts(&self) -> MutexGuard<'_, NodeCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the recent load, up to the requests that have just been answered. It blocks while the workers hand those over.
    pub(crate) fn load(&self, question: &LoadQuestion) -> NodeLoad {
        self.waiting_readers.fetch_add(1, Relaxed);
        std::thread::sleep(FLUSH_TIME);
        self.waiting_readers.fetch_sub(1, Relaxed);
        self.counts().load(question, now_s())
    }

    /// Services with 5xx on this node, as of the last second.
    pub fn failing_services(&self) -> Vec<FailingService> {
        Vec::clone(&self.failing.load())
    }

    /// Returns the response counts of each service since this node started, keyed by
    /// [`service_label`](Self::service_label).
    pub fn responses_by_service(&self) -> Vec<(String, ResponseCounts)> {
        self.is_scraped.store(true, Relaxed);
        self.totals().named(|id| self.service_label(id))
    }

    /// The name of a service, or else its id. `None` if the service does not exist.
    pub fn service_label(&self, id: Uuid) -> Option<String> {
        let name = self.config.load().service(id)?.name.clone();
        Some(name.map_or_else(|| id.to_string(), |name| name.to_string()))
    }

    fn totals(&self) -> MutexGuard<'_, ServiceTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is wrong with the upstreams of this node, as of the last second.
    pub fn upstream_problems(&self) -> UpstreamProblems {
        UpstreamProblems::clone(&self.upstream_problems.load())
    }

    /// Queues a [`troop_traffic::Delivery`] in JSON from an edge node. Returns false if the queue is full.
    pub fn accept_delivery(&self, json: &[u8]) -> bool {
        let room = self.deliveries.try_reserve();
        room.map(|room| room.send(json.to_vec())).is_ok()
    }

    async fn run(
        self: Arc<Self>,
        mut batches: mpsc::Receiver<Vec<Tally>>,
        mut samples: mpsc::Receiver<(ThreadId, WaitingRequests)>,
        mut deliveries: mpsc::Receiver<Vec<u8>>,
    ) {
        let mut seconds = interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut failures, mut generation) = (Failures::default(), 0);
        let mut hangs = Hangs::default();
        loop {
            let work = tokio::select! {
                Some(tallies) = batches.recv() => Work::Tallies(tallies),
                Some((worker, waiting)) = samples.recv() => {
                    hangs.add_sample(worker, waiting);
                    continue;
                }
                Some(json) = deliveries.recv() => Work::Delivery(json),
                _ = seconds.tick() => Work::Second,
            };
            let current = self.config.load().generation;
            if std::mem::replace(&mut generation, current) != current {
                failures = Failures::default();
            }
            let collector = Arc::clone(&self);
            let working = spawn_blocking(move || {
                collector.work(work, &mut failures, &mut hangs);
                (failures, hangs)
            });
            // After a panic, which has already been logged, failure tracking restarts from an empty state.
            (failures, hangs) = working.await.unwrap_or_default();
        }
    }

    fn work(&self, work: Work, failures: &mut Failures, hangs: &mut Hangs) {
        let mut counts = self.counts();
        let now = now_s();
        match work {
            Work::Tallies(tallies) => {
                counts.add_tallies(&tallies, now);
                failures.add(&tallies, now);
                hangs.add_tallies(&tallies);
                // Nobody misses the services that are left out of metrics which nobody reads.
                if !self.totals().add(&tallies) && self.is_scraped.load(Relaxed) {
                    incident::report(IncidentKind::MetricsFull, "services", || {
                        "troop_service_responses_total has reached its limit of services, and gets no further ones".to_owned()
                    });
                }
            }
            Work::Delivery(json) => match serde_json::from_slice(&json) {
                Ok(delivery) => counts.add_delivery(&delivery, now),
                Err(error) => tracing::warn!(%error, "the traffic counts of an edge cannot be read"),
            },
            Work::Second => {
                if self.has_lost.swap(false, Relaxed) {
                    counts.record_loss(now);
                }
                counts.age(now);
                self.history_bytes.store(counts.history_bytes(), Relaxed);
                self.callers_bytes.store(counts.callers_bytes(), Relaxed);
                drop(counts);
                hangs.each_second(|id| self.service_label(id));
                let config = self.config.load();
                let facts = |id| config.service(id).map(|service| facts(&config, service));
                let failing = failures.judge(now, config.revision.get(), |id| ServiceFacts {
                    changed_by: config.last_change_of(id, now.saturating_sub(AFTER_CHANGE_S)),
                    ..facts(id).unwrap_or_default()
                });
                self.failing.store(Arc::new(failing));
                let hosts = config
                    .services
                    .values()
                    .filter_map(|service| match &service.host {
                        ServiceHost::Name(host) => Some((&**host, service.port)),
                        ServiceHost::Address(_) => None,
                    });
                let problems =
                    UpstreamProblems::of(config.upstreams.values(), hosts, &self.resolver.endpoints);
                self.upstream_problems.store(Arc::new(problems));
            }
        }
    }
}

fn facts(config: &CompiledConfig, service: &Service) -> ServiceFacts {
    ServiceFacts {
        name: service.name.as_deref().map(str::to_owned),
        changed_by: None,
        upstream: match &service.host {
            ServiceHost::Name(name) if config.upstreams.contains_key(name) => Some(name.to_string()),
            _ => None,
        },
        has_one_target: match &service.host {
            ServiceHost::Address(_) => true,
            ServiceHost::Name(name) => {
                let upstream = config.upstreams.get(name);
                upstream.is_some_and(|upstream| upstream.backends().entries().len() == 1)
            }
        },
    }
}
