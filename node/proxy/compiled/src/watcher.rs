//! Follows the store's event log, and publishes a new compiled configuration for each change.
//!
//! It first evicts changed entries from the lookup cache, then swaps the configuration, and then announces the revision
//! as served. Every request that starts after that uses it. A record that cannot be compiled is logged and counted, but
//! still replaces its previous version, so whatever depends on such a plugin or certificate fails.

mod full_load;
mod overtaking;
mod serving;

use crate::{
    blocks::BlockRecord,
    builder::ConfigBuilder,
    config::CompiledConfig,
    deletions::Deletions,
    first_reads::FirstReads,
    load_guard::{LoadGuard, Step},
    lookup::{cache::LookupCache, record_writer::plugin_of_channel},
    metrics::ConfigMetrics,
    plugin_registry::PluginRegistry,
    plugin_set::{PluginSet, Plugins},
    preview,
    records::CONFIG_ENTITIES,
    revocations::Backlog,
    rollout::{Attempt, RolloutContext},
};
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures_util::FutureExt as _;
use std::{
    cell::LazyCell,
    collections::{BTreeMap, VecDeque},
    error::Error,
    ops::RangeInclusive,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::{broadcast, watch};
use troop_backends::{
    HealthChecker, Resolver, Upstream, endpoint_changes::follow_endpoints, upstream::keep_resolved,
};
use troop_balancer::HealthOverride;
use troop_impact::{Change, Routing, SeenBackend, UpstreamQuestions};
use troop_model::{ENTITIES, Snapshot, Subject};
use troop_runtime::{TaskSet, blocking, coarse_ms};
use troop_stdx::{Backoff, LargeChange, clock::now_s};
use troop_store::{
    ChangeNote, Event, EventBody, EventPage, EventsError, LargeCommit, Operation, Revision, Store,
    Subscription,
};
use troop_vault::Secrets;
use uuid::Uuid;

/// A page with this many events counts as a large change. Only a large revision produces one, and with its compiled
/// records it takes several MiB.
const LARGE_PAGE_EVENTS: usize = 2_048;

/// The first retry delay after this node's storage has failed. The delay grows up to `RETRY_MAX`.
const RETRY_FIRST: Duration = Duration::from_millis(100);

const RETRY_MAX: Duration = Duration::from_secs(10);

/// How many broadcasts a slow receiver may lag behind before it loses the oldest. Broadcasts are rare, because
/// operators trigger them.
const BROADCASTS_MAX: usize = 64;

/// How long to wait after a secret changes, so that secrets that were written together are compiled together.
const ROTATION_DELAY: Duration = Duration::from_millis(50);

/// The number of recent changes whose problems are remembered, which is two full batches. Writers ask for them as soon
/// as their change is served.
const PROBLEM_CHANGES_MAX: usize = 256;

/// How often a node that serves a pending change rechecks its health when no log entries arrive. This interval adds to
/// the time for which a bad change can keep workers stuck.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// A message broadcast to all nodes. Every node receives broadcasts in log order.
#[derive(Clone, Debug)]
pub struct Broadcast {
    pub channel: Arc<str>,
    pub data: Bytes,
}

/// For each revision in a page of events, the entities of the model that the revision has written or deleted.
type Written = BTreeMap<Revision, Vec<Subject>>;

pub struct ConfigWatcher {
    /// The configuration that requests use.
    pub config: Arc<ArcSwap<CompiledConfig>>,
    /// The committed configuration, without the pending change of any roll-out.
    pub committed: Arc<ArcSwap<CompiledConfig>>,
    /// The model of `committed`, together with the served revision. It is `None` until the configuration has been
    /// loaded.
    pub snapshot: ArcSwapOption<Snapshot>,
    pub rollouts: OnceLock<RolloutContext>,
    attempt: Mutex<Option<Attempt>>,
    commits: watch::Receiver<LargeCommit>,
    backlog: Mutex<Backlog>,
    /// The blocks that are in force although their changes wait behind a large change set.
    blocks_ahead: ArcSwap<Vec<BlockRecord>>,
    pub lookup_cache: Arc<LookupCache>,
    pub deletions: Arc<Deletions>,
    pub resolver: Arc<Resolver>,
    pub served: watch::Sender<Revision>,
    pub broadcasts: broadcast::Sender<Broadcast>,
    /// The number of records that have failed to compile so far.
    pub records_skipped: AtomicU64,
    pub metrics: ConfigMetrics,
    pub plugins: Arc<Plugins>,
    /// A callback that runs after each new configuration is in place, and before its revision is announced.
    pub on_publish: OnceLock<Box<dyn Fn() + Send + Sync>>,
    plugin_registry: ArcSwap<PluginRegistry>,
    /// The warnings about entities that recent changes made unusable, by the revisions of those changes.
    problems: Mutex<VecDeque<(RangeInclusive<Revision>, Vec<String>)>>,
    store: Arc<dyn Store>,
    guard: LoadGuard,
    /// Whether the first load is over. Later loads read all private keys.
    is_following: AtomicBool,
    health_checker: Arc<HealthChecker>,
    tasks: TaskSet,
}

impl ConfigWatcher {
    /// Starts with an empty configuration.
    pub fn new(
        (plugins, plugin_registry): (Arc<Plugins>, PluginRegistry),
        (guard, store): (LoadGuard, Arc<dyn Store>),
        cache: Arc<LookupCache>,
        resolver: Arc<Resolver>,
        health_checker: Arc<HealthChecker>,
        served: watch::Sender<Revision>,
        tasks: TaskSet,
    ) -> Self {
        let missing = Arc::new(CompiledConfig {
            is_missing: true,
            ..CompiledConfig::default()
        });
        ConfigWatcher {
            config: Arc::new(ArcSwap::new(Arc::clone(&missing))),
            committed: Arc::new(ArcSwap::new(missing)),
            snapshot: ArcSwapOption::empty(),
            rollouts: OnceLock::new(),
            attempt: Mutex::default(),
            commits: store.large_commits(),
            backlog: Mutex::default(),
            blocks_ahead: ArcSwap::default(),
            lookup_cache: cache,
            deletions: Arc::default(),
            resolver,
            served,
            broadcasts: broadcast::Sender::new(BROADCASTS_MAX),
            records_skipped: AtomicU64::new(0),
            metrics: ConfigMetrics::default(),
            plugins,
            on_publish: OnceLock::new(),
            plugin_registry: ArcSwap::from_pointee(plugin_registry),
            problems: Mutex::default(),
            store,
            guard,
            is_following: AtomicBool::new(false),
            health_checker,
            tasks,
        }
    }

    /// Returns the router as it is now and as it would be after `changes`, without applying them.
    pub fn routers(&self, changes: &[Change]) -> Result<[Box<dyn Routing>; 2], String> {
        preview::routers(
            &self.committed.load_full(),
            self.plugin_registry.load_full(),
            changes,
        )
    }

    /// Returns the backends of the upstreams that a preview asks about.
    pub async fn previewed_backends(&self, questions: UpstreamQuestions) -> BTreeMap<Uuid, Vec<SeenBackend>> {
        preview::backends(&self.committed.load_full(), &self.health_checker, questions).await
    }

    /// Returns why each reference has no value in the vaults of the committed configuration.
    pub async fn missing_secrets(&self, references: &[(String, String)]) -> Vec<String> {
        let vaults = self.committed.load().vaults.clone();
        vaults.missing(references).await
    }

    /// Applies the events after `from` until the store closes.
    pub async fn follow(self: Arc<Self>, from: Revision) {
        let retired = Arc::clone(&self.plugin_registry.load().retired);
        tokio::select! {
            () = self.follow_events(from) => {}
            () = retired.drop_unused() => {}
            () = self.guard.keep_reporting() => {}
        }
    }

    async fn follow_events(self: &Arc<Self>, from: Revision) {
        let mut subscription = Subscription::since_start(Arc::clone(&self.store), from);
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut secrets = self.secrets().map(|secrets| secrets.changes());
        // Secrets may have changed between the initial load and this subscription.
        secrets.iter_mut().for_each(watch::Receiver::mark_changed);
        self.is_following.store(true, Relaxed);
        let mut unusable_keys = pin!(self.find_unusable_keys().fuse());
        loop {
            let generation = subscription.generation();
            let (upto, has_overlay) = (subscription.position(), self.config.load().pending().is_some());
            let next = async {
                tokio::select! {
                    is_open = subscription.wait() => {
                        Some(is_open.then(|| self.off_runtime_if_loading(|| subscription.read())).transpose())
                    }
                    () = self.guard.retry_due() => None,
                    () = &mut unusable_keys => None,
                    () = tokio::time::sleep(REVIEW_INTERVAL), if has_overlay => {
                        Some(Ok(Some(EventPage { events: Vec::new(), upto })))
                    }
                }
            };
            let next = self.rotating_secrets(&mut secrets, next).await;
            let mut has_gap = false;
            let step = match next {
                None => Step::Reload,
                Some(Ok(Some(page))) => {
                    backoff.reset();
                    self.take_events(page).await
                }
                Some(Err(_)) if subscription.generation() != generation => {
                    self.forget_revisions();
                    has_gap = true;
                    Step::Reload
                }
                Some(Ok(None)) => return self.leave_rollout(),
                Some(Err(EventsError::Compacted { after, floor })) => {
                    tracing::warn!(%after, %floor, "events compacted; rebuilding the configuration");
                    has_gap = true;
                    Step::Reload
                }
                Some(Err(EventsError::View(error))) => {
                    self.leave_rollout();
                    self.back_off(&error, &mut backoff).await;
                    continue;
                }
            };
            if step == Step::Reload {
                self.leave_rollout();
                let (seen, loaded) = (subscription.position(), self.reload(&mut backoff).await);
                if has_gap || loaded != seen {
                    self.deletions.record_gap();
                }
                subscription.skip_to(loaded);
            }
        }
    }

    /// Forgets all revision numbers after the store's state has been replaced. Requests keep using the old
    /// configuration, which is reported as revision 0, until the new one is loaded.
    fn forget_revisions(&self) {
        self.served.send_replace(Revision::ZERO);
        self.plugins.forget_revisions();
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        problems.clear();
    }

    /// Runs `work`, which takes seconds for a large change set, and must not hold up the Admin API meanwhile.
    fn off_runtime_if_loading<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.is_loading() {
            blocking::in_place(work)
        } else {
            work()
        }
    }

    async fn take_events(self: &Arc<Self>, page: EventPage) -> Step {
        let _large = (page.events.len() >= LARGE_PAGE_EVENTS).then(LargeChange::begin);
        let catalog = self.plugins.catalog().load();
        let step = self.off_runtime_if_loading(|| {
            self.deletions
                .record(catalog.registry(), &page.events, coarse_ms());
            self.guard.step(&page)
        });
        if step == Step::Compile {
            let reads = FirstReads::of_events(&self.committed.load().vaults, &page);
            reads.wait().await;
            let plugins = self.compile_plugins(&page).await;
            self.off_runtime_if_loading(|| self.apply_events(page, plugins));
            self.begin_rollout().await;
            return step;
        }
        self.review_rollout(&page);
        self.leave_rollout();
        // Even when compilation is skipped, credentials must be revoked, and the Admin API needs the current schemas to
        // accept writes.
        for event in &page.events {
            self.lookup_cache.invalidate_after(&event.body);
            self.handle_broadcast(&event.body);
        }
        if let Some(plugins) = self.compile_plugins(&page).await {
            self.plugins.publish(&plugins);
        }
        step
    }

    /// Loads the whole configuration, retrying until the store can be read. This takes seconds for a large
    /// configuration.
    async fn reload(self: &Arc<Self>, backoff: &mut Backoff) -> Revision {
        loop {
            self.plugins.messages_lost();
            let watcher = Arc::clone(self);
            match tokio::task::spawn_blocking(move || watcher.load_all()).await {
                Ok(Ok(revision)) => return revision,
                Ok(Err(error)) => self.back_off(&error, backoff).await,
                Err(error) => self.back_off(&error, backoff).await,
            }
        }
    }

    /// Starts the task that applies changes of discovered endpoints to upstreams.
    pub fn follow_endpoints(&self) {
        let (table, config) = (Arc::clone(&self.resolver.endpoints), Arc::clone(&self.config));
        let committed = Arc::clone(&self.committed);
        let following = follow_endpoints(table, move || {
            let (served, mut all) = (config.load(), committed.load().upstreams.clone());
            for (name, upstream) in served
                .pending()
                .into_iter()
                .flat_map(|pending| &pending.upstreams)
            {
                all.insert(format!("pending {name}").into(), Arc::clone(upstream));
            }
            all
        });
        self.tasks.spawn("follow endpoints", following);
    }

    pub fn secrets(&self) -> Option<Arc<Secrets>> {
        self.plugin_registry.load().vault_settings().secrets.clone()
    }

    /// Returns warnings about the entities that the change at `revision` made unusable. An entity that was not itself
    /// written is attributed to all changes that were compiled together.
    pub fn problems_of(&self, revision: Revision) -> Vec<String> {
        let problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        let found = problems
            .iter()
            .filter(|(revisions, _)| revisions.contains(&revision));
        found.flat_map(|(_, problems)| problems.clone()).collect()
    }

    /// Waits for `next`, and meanwhile publishes configurations with rotated secrets. One task handles both events and
    /// secrets, so that neither update overwrites the other.
    async fn rotating_secrets<T>(
        &self,
        changes: &mut Option<watch::Receiver<()>>,
        next: impl Future<Output = T>,
    ) -> T {
        let Some(changes) = changes else {
            return next.await;
        };
        let mut next = pin!(next);
        loop {
            tokio::select! {
                next = &mut next => return next,
                Ok(()) = changes.changed() => {}
            }
            tokio::time::sleep(ROTATION_DELAY).await;
            changes.mark_unchanged();
            let config = CompiledConfig::clone(&self.committed.load());
            let revision = config.revision;
            let mut builder = ConfigBuilder::new(config, self.plugin_registry.load_full());
            let is_outdated = |pending: &CompiledConfig| !pending.vaults.outdated().is_empty();
            if builder.rotate_secrets() {
                self.publish(builder, revision, &Written::new());
            } else if self.config.load().pending().is_some_and(is_outdated) {
                self.recompile_and_serve();
            }
        }
    }

    fn keep_problems(&self, page: &EventPage, written: &Written, before: &CompiledConfig) {
        let writers = LazyCell::new(|| {
            let pairs = written
                .iter()
                .flat_map(|(revision, all)| all.iter().map(|one| (*one, *revision)));
            BTreeMap::from_iter(pairs)
        });
        let writer = |entity: &Subject| writers.get(entity).copied();
        let first = page.events.first().map_or(page.upto, |event| event.revision);
        for (revision, new) in self.committed.load().unusable.set_since(&before.unusable, writer) {
            let revisions = revision.map_or(first..=page.upto, |written_at| written_at..=written_at);
            let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
            problems.truncate(PROBLEM_CHANGES_MAX - 1);
            problems.push_front((revisions, new.warnings()));
        }
    }

    async fn back_off(&self, error: &(dyn Error + Sync), backoff: &mut Backoff) {
        troop_telemetry::background::retrying("the proxy cannot read changes", &error);
        tracing::error!(%error, "store cannot be read; serving the last configuration");
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
    }

    /// Returns the new plugin set if these events change plugin code. Compiling is slow, so it runs on a blocking
    /// thread.
    async fn compile_plugins(&self, page: &EventPage) -> Option<Arc<PluginSet>> {
        if !page.events.iter().any(Plugins::changes_code) {
            return None;
        }
        let (plugins, events) = (Arc::clone(&self.plugins), page.events.clone());
        let compiled = tokio::task::spawn_blocking(move || plugins.after(&events)).await;
        if let Err(error) = &compiled {
            tracing::error!(%error, "plugins from the cluster not compiled; keeping the former ones");
        }
        compiled.ok()
    }

    /// Updates the plugin registry with the replaceable plugins of `plugins`, and returns it.
    fn plugin_registry_of(&self, plugins: &PluginSet) -> Arc<PluginRegistry> {
        let registry = Arc::new(self.plugin_registry.load().with_changed(plugins.running()));
        self.plugin_registry.store(Arc::clone(&registry));
        registry
    }

    fn apply_events(&self, page: EventPage, plugins: Option<Arc<PluginSet>>) {
        let started = Instant::now();
        let (mut builder, mut written) = (None, Written::new());
        if let Some(plugins) = &plugins {
            let registry = self.plugin_registry_of(plugins);
            let config = CompiledConfig::clone(&self.committed.load());
            let builder = builder.insert(ConfigBuilder::new(config, registry));
            for name in plugins.changed() {
                let instances = builder.replace_plugin(name);
                written.entry(page.upto).or_default().extend(instances);
            }
        }
        for event in &page.events {
            self.lookup_cache.invalidate_after(&event.body);
            if let Some(subject) = self.apply_event(&mut builder, event) {
                written.entry(event.revision).or_default().push(subject);
            }
        }
        let has_rollout_changed = self.review_rollout(&page);
        if let Some(builder) = builder {
            let before = self.committed.load_full();
            self.publish(builder, page.upto, &written);
            self.keep_problems(&page, &written, &before);
            self.metrics.build.observe(started.elapsed());
        } else if has_rollout_changed {
            self.serve();
        }
        if let Some(plugins) = &plugins {
            self.plugins.publish(plugins);
        }
        page.events
            .iter()
            .for_each(|event| self.handle_broadcast(&event.body));
        self.announce(page.upto);
        self.record_propagation(&page);
    }

    /// Records how long each revision in the page took from being applied to being served.
    fn record_propagation(&self, page: &EventPage) {
        let mut revisions: Vec<Revision> = page.events.iter().map(|event| event.revision).collect();
        revisions.dedup();
        for applied in revisions
            .into_iter()
            .filter_map(|revision| self.store.applied_at(revision))
        {
            self.metrics.propagation.observe(applied.elapsed());
        }
    }

    /// Handles a broadcast event: applies a health override to its upstream, delivers a plugin's message, and passes
    /// every broadcast on to the subscribers.
    fn handle_broadcast(&self, body: &EventBody) {
        let EventBody::Broadcast { channel, data, .. } = body else {
            return;
        };
        // Skip change notes. Every record change has one, so they would push other messages out of the queue.
        if ChangeNote::is_in(body) {
            return;
        }
        if channel == HealthOverride::CHANNEL {
            self.handle_health_override(data);
        }
        if let Some(name) = plugin_of_channel(channel) {
            self.plugins.receive(name, data);
        }
        // An error means that there are no subscribers.
        let _ = self.broadcasts.send(Broadcast {
            channel: channel.as_str().into(),
            data: data.clone(),
        });
    }

    fn handle_health_override(&self, data: &[u8]) {
        match HealthOverride::from_bytes(data) {
            Ok(health_override) => {
                let (committed, served) = (self.committed.load_full(), self.config.load_full());
                let sides = served.pending().into_iter().chain([&*committed]);
                for upstream in sides.filter_map(|config| config.upstream(health_override.upstream)) {
                    upstream.apply_override(&health_override);
                }
            }
            Err(error) => {
                tracing::error!(%error, "invalid health override ignored")
            }
        }
    }

    /// Applies one event to the builder, and returns the changed entity if it is part of the model. The first event
    /// that affects the configuration creates the builder.
    fn apply_event(&self, builder: &mut Option<ConfigBuilder>, event: &Event) -> Option<Subject> {
        let EventBody::Crud {
            schema,
            operation,
            id,
            entity,
            ..
        } = &event.body
        else {
            return None;
        };
        if !CONFIG_ENTITIES.contains(&schema.as_str()) {
            return None;
        }
        let builder = builder.get_or_insert_with(|| {
            let config = CompiledConfig::clone(&self.committed.load());
            ConfigBuilder::new(config, self.plugin_registry.load_full())
        });
        let id = Uuid::from_slice(id).unwrap_or_default();
        let written = entity
            .as_deref()
            .filter(|_| matches!(operation, Operation::Create | Operation::Update));
        self.apply_record(builder, schema, id, written, event.revision);
        Some((ENTITIES.into_iter().find(|known| known == schema)?, id))
    }

    fn apply_record(
        &self,
        builder: &mut ConfigBuilder,
        schema: &str,
        id: Uuid,
        written: Option<&[u8]>,
        revision: Revision,
    ) {
        if builder.apply_committed(schema, id, written, revision).is_err() {
            self.records_skipped.fetch_add(1, Relaxed);
        }
    }

    fn publish(&self, builder: ConfigBuilder, revision: Revision, written: &Written) {
        let (mut config, rebuilt) = builder.finish(revision, &self.resolver);
        for (revision, entities) in written {
            config.note_change(&self.committed.load(), entities, *revision, now_s());
        }
        self.committed.store(Arc::new(config));
        self.recompile_and_serve();
        self.start_upstreams(&rebuilt);
    }

    /// Announces `revision` as served. The snapshot is stored first, so that a caller that waited for the revision
    /// finds its model.
    fn announce(&self, revision: Revision) {
        let config = self.committed.load();
        self.snapshot.store(Some(Arc::new(Snapshot {
            model: config.model.clone(),
            generation: config.generation,
            revision,
        })));
        self.end_overtaking(revision);
        self.served.send_replace(revision);
    }

    fn start_upstreams(&self, rebuilt: &[Arc<Upstream>]) {
        for upstream in rebuilt {
            // An endpoint change during compilation was only applied to the previous version of the upstream.
            upstream.refresh_endpoints();
            self.keep_resolved(upstream);
            self.start_health_checks(upstream);
        }
    }

    fn keep_resolved(&self, upstream: &Arc<Upstream>) {
        if upstream.has_names() {
            let resolver = Arc::clone(&self.resolver);
            self.tasks.spawn(
                "resolve upstream targets",
                keep_resolved(Arc::downgrade(upstream), resolver),
            );
        }
    }

    fn start_health_checks(&self, upstream: &Arc<Upstream>) {
        if let Some(checks) = self.health_checker.follow(upstream) {
            self.tasks.spawn("check upstream health", checks);
        }
    }
}
