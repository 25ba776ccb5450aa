//! Plugin chains define which plugins run in each phase of a request, and in which order. A chain is compiled for each
//! combination of route, service and consumer, and cached per worker until the plugin instances change.

use crate::{
    in_place::boxed,
    protections::worker_time::{Ticket, WorkerTime},
    proxy::access::identity_headers::{IdentityHeaders, remove_other_spellings},
};
use rustc_hash::FxHashMap;
use std::{
    cell::RefCell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};
use troop_compiled::{
    Blocks, CompiledConfig, PluginEntry, PluginInstances, Position,
    sites::{NO_ROUTE, route_tag, site_id},
};
use troop_http::HeaderTable;
use troop_plugin_api::{AccessResult, Action, Exchange, Phases, PluginError, Reply, Scope, keys};
use uuid::Uuid;

/// The placeholder for the plugin name in the error when a consumer's groups cannot be read.
const GROUPS: &str = "consumer groups";
/// The placeholder for the plugin name in the error when a request is shed because a plugin of its route is too slow
/// for the load.
pub(crate) const SHED: &str = "shed route";
/// The placeholder for the plugin name in the error when the route's timeout has expired.
pub(crate) const LATE: &str = "timeout of the route";
/// The placeholder for the plugin name in the error when the `access` phase ends because the consumer is blocked.
pub(crate) const BLOCKED: &str = "block";

/// The phases that run synchronously once there is a response.
const OF_RESPONSE: Phases = Phases::HEADER_FILTER
    .and(Phases::EXIT)
    .and(Phases::UNFILTERED)
    .and(Phases::LOG);

pub(crate) struct PluginChain {
    /// The current worker's accounting of plugin time.
    time: Rc<WorkerTime>,
    route_tag: u64,
    /// The plugins, sorted by their position in the execution order.
    entries: Vec<PluginEntry>,
    phases: Phases,
    /// Names of query arguments and headers whose values are not logged.
    pub secrets: Arc<Vec<String>>,
    /// The secret values in the plugins' configurations, which are not logged under any name.
    pub configured_secrets: Arc<Vec<String>>,
    pub identity_headers: IdentityHeaders,
    /// Whether members of some consumer group get a different chain on this route. A consumer's groups are looked up
    /// only if so.
    depends_on_groups: bool,
    /// See [`REROUTED_LATER`](troop_plugin_api::keys::REROUTED_LATER).
    reroutes_late: bool,
    compresses: bool,
    /// Whether plugins or compression need the response body. It is a single flag, so that a request that needs neither
    /// pays for only one test.
    pub handles_body: bool,
    /// Whether a plugin [logs details](troop_plugin_api::Handler::logs_details).
    pub logs_details: bool,
    /// Whether a plugin [exports spans](troop_plugin_api::Handler::exports_spans).
    pub exports_spans: bool,
}

impl PluginChain {
    fn new(entries: Vec<PluginEntry>, route_tag: u64, compresses: bool) -> Self {
        let phases = entries.iter().fold(Phases::NONE, |all, entry| all | entry.phases);
        let secrets = entries.iter().flat_map(|entry| entry.handler.secrets());
        let secrets: Vec<String> = secrets.cloned().collect();
        let configured = entries.iter().filter_map(|entry| entry.log_secrets.as_deref());
        let configured_secrets = Arc::new(configured.flatten().cloned().collect());
        let reroutes_late = entries
            .iter()
            .filter(|entry| entry.phases.has(Phases::ACCESS))
            .skip_while(|entry| !entry.handler.phases().has(Phases::AFTER_ACCESS))
            .any(|entry| entry.handler.reroutes());
        PluginChain {
            reroutes_late,
            time: WorkerTime::of_thread(),
            route_tag,
            identity_headers: IdentityHeaders::of(&entries, &secrets),
            logs_details: entries
                .iter()
                .any(|entry| entry.phases.has(Phases::LOG) && entry.handler.logs_details()),
            exports_spans: entries.iter().any(|entry| entry.handler.exports_spans()),
            secrets: Arc::new(secrets),
            configured_secrets,
            entries,
            phases,
            depends_on_groups: false,
            compresses,
            handles_body: compresses || phases.has(Phases::BODY_FILTER) || phases.has(Phases::BODY_READ),
        }
    }

    fn compile(instances: &PluginInstances, scope: Scope, groups: &[Uuid], compresses: bool) -> Rc<Self> {
        let tag = scope.route.map_or(NO_ROUTE, route_tag);
        Rc::new(PluginChain {
            depends_on_groups: instances.depend_on_groups(scope),
            ..PluginChain::new(instances.chain(scope, groups), tag, compresses)
        })
    }

    pub fn with_secrets_of(&self, other: &PluginChain) -> Rc<Self> {
        Rc::new(PluginChain {
            secrets: Arc::new([self.secrets.as_slice(), &other.secrets].concat()),
            ..PluginChain::new(self.entries.clone(), self.route_tag, self.compresses)
        })
    }

    pub fn empty(compresses: bool) -> Rc<Self> {
        Rc::new(PluginChain::new(Vec::new(), NO_ROUTE, compresses))
    }

    pub fn has(&self, phase: Phases) -> bool {
        self.phases.has(phase)
    }

    pub fn has_any(&self, phases: Phases) -> bool {
        self.phases.has_any(phases)
    }

    /// Returns the id of the plugin's instance in this chain. If an `ordering` has put two instances of the plugin into
    /// the chain, the one that runs `access` is chosen.
    pub fn instance_of(&self, plugin: &str) -> Option<Uuid> {
        let entries = self
            .entries
            .iter()
            .filter(|entry| entry.position.plugin() == plugin);
        let deciding = entries.min_by_key(|entry| !entry.phases.has(Phases::ACCESS));
        deciding.map(|entry| entry.id)
    }

    /// Iterates over the plugins that have `phase`. Each plugin is charged for the time until the iterator advances, so
    /// a loop body that awaits must do so through [`watched`](Self::watched).
    pub fn of(&self, phase: Phases) -> impl Iterator<Item = &PluginEntry> {
        let calls = self.time.calls(self.route_tag);
        let entries = self.entries.iter().filter(move |entry| entry.phases.has(phase));
        entries.inspect(move |entry| calls.begin(&entry.handler))
    }

    /// Wraps a plugin's future so that each poll is charged as a call of that plugin. If the plugin is throttled, each
    /// poll first waits in its queue.
    pub fn watched<F: Future + Unpin>(
        &self,
        entry: &PluginEntry,
        mut call: F,
    ) -> impl Future<Output = F::Output> {
        let mut ticket = Ticket::default();
        poll_fn(move |cx| {
            let calls = self.time.calls(self.route_tag);
            calls.begin(&entry.handler);
            if self.is_contended()
                && let Some(site) = self.time.most_used([self.site(entry)].into_iter())
            {
                ready!(self.time.poll_resume(cx, site, &mut ticket));
            }
            Pin::new(&mut call).poll(cx)
        })
    }

    /// Whether plugins may be throttled, because they have recently used up a time slice of the worker.
    #[inline]
    pub fn is_contended(&self) -> bool {
        self.time.is_contended()
    }

    /// Waits until a new request or session may run this chain's throttled plugins. Returns false if the request must
    /// be refused.
    pub async fn admit(&self) -> bool {
        match self.throttled_site(|_| true) {
            Some(site) => self.time.admit(self.route_tag, site).await,
            None => true,
        }
    }

    /// Waits until any throttled plugins of the response phases may run.
    pub async fn turn_for_response(&self) {
        let mut ticket = Ticket::default();
        poll_fn(|cx| self.poll_turn(cx, OF_RESPONSE, &mut ticket)).await;
    }

    /// Waits until a request that is already in progress may run the throttled plugins of `phases`.
    #[cold]
    pub fn poll_turn(&self, cx: &Context<'_>, phases: Phases, ticket: &mut Ticket) -> Poll<()> {
        match self.throttled_site(|entry| entry.phases.has_any(phases)) {
            Some(site) => self.time.poll_resume(cx, site, ticket),
            None => Poll::Ready(()),
        }
    }

    /// Whether any plugin from index `at` on is throttled.
    #[cold]
    pub fn has_throttled_from(&self, at: usize) -> bool {
        let sites = self.entries.iter().skip(at).map(|entry| self.site(entry));
        self.time.most_used(sites).is_some()
    }

    /// Returns the site id of the throttled plugin that the request has to wait for, among the entries that `will_run`
    /// selects.
    #[cold]
    fn throttled_site(&self, will_run: impl Fn(&PluginEntry) -> bool) -> Option<u64> {
        let entries = self.entries.iter().filter(|entry| will_run(entry));
        self.time.most_used(entries.map(|entry| self.site(entry)))
    }

    #[inline]
    fn begin_access<'a>(&self, entry: &'a PluginEntry, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let calls = self.time.calls(self.route_tag);
        calls.begin(&entry.handler);
        entry.handler.access(exchange)
    }

    #[inline]
    fn site(&self, entry: &PluginEntry) -> u64 {
        site_id(self.route_tag, &entry.handler)
    }

    /// Returns a chain without the throttled plugins, which still filters and logs a request that was shed. The secrets
    /// of all plugins stay hidden.
    #[cold]
    pub fn without_throttled(&self) -> Rc<PluginChain> {
        let is_free = |entry: &&PluginEntry| self.time.most_used([self.site(entry)].into_iter()).is_none();
        let others = self.entries.iter().filter(is_free).cloned();
        Rc::new(PluginChain {
            secrets: Arc::clone(&self.secrets),
            ..PluginChain::new(others.collect(), self.route_tag, self.compresses)
        })
    }

    /// Prepares the exchange for this chain, and removes the client's identity headers that no plugin reads. Returns
    /// false if the client has certainly sent no identity header.
    #[inline]
    fn take_over(&self, received: &HeaderTable, exchange: &mut Exchange<'_>) -> bool {
        if self.reroutes_late {
            exchange.shared.set(keys::REROUTED_LATER, ());
        }
        let may_be_forged = self.identity_headers.may_be_in(received);
        if may_be_forged {
            self.identity_headers.remove_before(&mut exchange.request);
        }
        may_be_forged
    }

    /// Runs the `before_access` phase, and returns whether a plugin marked the request as an
    /// [envelope](troop_plugin_api::keys::ENVELOPE).
    #[cold]
    fn before_access(&self, exchange: &mut Exchange<'_>) -> bool {
        for entry in self.of(Phases::BEFORE_ACCESS) {
            entry.handler.before_access(exchange);
        }
        exchange.shared.has(keys::ENVELOPE)
    }

    /// Returns a copy of the chain in which the plugins that skip envelope requests are disabled, with all indexes
    /// unchanged. The copy has no `BEFORE_ACCESS` phase, which distinguishes it from a consumer's chain that has yet to
    /// be converted.
    #[cold]
    fn for_envelope(&self, instances: &PluginInstances) -> Rc<PluginChain> {
        let mut entries = self.entries.clone();
        for entry in &mut entries {
            entry.phases = match instances.skips_envelopes(entry) {
                true => Phases::NONE,
                false => entry.phases.without(Phases::BEFORE_ACCESS),
            };
        }
        Rc::new(PluginChain {
            depends_on_groups: self.depends_on_groups,
            ..PluginChain::new(entries, self.route_tag, self.compresses)
        })
    }

    async fn after_access(&self, exchange: &mut Exchange<'_>) -> PhaseResult {
        for entry in self.of(Phases::AFTER_ACCESS) {
            let result = match entry.handler.before_forward(exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => self.watched(entry, result).await,
            };
            match result {
                Ok(Action::Continue) => {}
                Ok(Action::Respond(reply)) => return Ok(Some((entry.position.plugin(), reply))),
                Err(failure) => return Err((entry.position.plugin(), failure)),
            }
        }
        Ok(None)
    }

    async fn prepare_filters(&self, exchange: &mut Exchange<'_>) {
        for entry in self.of(Phases::PREPARE_FILTERS) {
            if let Some(preparing) = entry.handler.prepare_filters(exchange) {
                self.watched(entry, preparing).await;
            }
        }
    }

    fn index_after(&self, position: Position) -> usize {
        self.entries.partition_point(|entry| entry.position <= position)
    }

    /// Builds a chain from this chain's entries up to `position` and the entries of `rest` after `position`.
    fn spliced(&self, position: Position, rest: &PluginChain) -> PluginChain {
        let head = &self.entries[..self.index_after(position)];
        let (passed, tail) = rest.entries.split_at(rest.index_after(position));
        let mut entries = [head, tail].concat();
        // An `ordering` may have moved a plugin's `access` to a position before the consumer was known. The consumer's
        // instance of that plugin has missed this position, so it runs `access` at the position of its priority
        // instead.
        for entry in &mut entries[head.len()..] {
            let id = entry.id;
            let is_its_access = |other: &PluginEntry| other.id == id && other.phases.has(Phases::ACCESS);
            if passed.iter().any(is_its_access) && !head.iter().any(is_its_access) {
                entry.phases = entry.phases | Phases::ACCESS;
            }
        }
        PluginChain {
            depends_on_groups: rest.depends_on_groups,
            ..PluginChain::new(entries, self.route_tag, self.compresses)
        }
    }

    /// Returns the same chain as [`spliced`](Self::spliced). Usually both chains start with the same entries, so that
    /// `rest` can be returned as it is.
    fn continued_by(&self, position: Position, rest: Rc<PluginChain>) -> Rc<PluginChain> {
        let head = &self.entries[..self.index_after(position)];
        let other = &rest.entries[..rest.index_after(position)];
        let is_same = |(one, other): (&PluginEntry, &PluginEntry)| Arc::ptr_eq(&one.handler, &other.handler);
        if head.len() == other.len() && head.iter().zip(other).all(is_same) {
            return rest;
        }
        Rc::new(self.spliced(position, &rest))
    }
}

pub(crate) struct PluginChains {
    cache: RefCell<ChainCache>,
    /// The cache for the other configuration (committed or pending) while a roll-out applies to a part of the requests.
    /// It is cleared at every tick.
    other: RefCell<ChainCache>,
    empty: Rc<PluginChain>,
    max: usize,
}

#[derive(Default)]
struct ChainCache {
    is_pending: bool,
    epoch: u64,
    /// The chain for [`Scope::GLOBAL`], which every request needs first.
    global: Option<Rc<PluginChain>>,
    chains: FxHashMap<Scope, Rc<PluginChain>>,
    /// The chains for members of consumer groups that have plugin instances, keyed by scope and group ids.
    of_groups: FxHashMap<(Scope, Vec<Uuid>), Rc<PluginChain>>,
}

pub(crate) struct AccessOutcome {
    /// The chain to use for the phases after `access`.
    pub chain: Rc<PluginChain>,
    pub result: PhaseResult,
}

impl AccessOutcome {
    pub fn late(chain: &Rc<PluginChain>) -> Self {
        AccessOutcome {
            chain: Rc::clone(chain),
            result: Err((LATE, PluginError::new(LATE))),
        }
    }
}

/// The result of a plugin phase: the response if a plugin ended the request, or a plugin's error. Both come with the
/// plugin's name.
type PhaseResult = Result<Option<(&'static str, Box<Reply>)>, (&'static str, PluginError)>;

impl PluginChains {
    /// Caches at most `max` chains.
    pub fn new(max: usize, compresses: bool) -> Self {
        PluginChains {
            cache: RefCell::default(),
            other: RefCell::default(),
            empty: PluginChain::empty(compresses),
            max,
        }
    }

    pub fn get(&self, instances: &PluginInstances, scope: Scope) -> Rc<PluginChain> {
        if instances.is_empty() {
            return Rc::clone(&self.empty);
        }
        let mut cache = self.cache.borrow_mut();
        if cache.epoch != instances.epoch || cache.chains.len() >= self.max {
            self.renew(&mut cache, instances);
        }
        if scope == Scope::GLOBAL {
            let compile = || PluginChain::compile(instances, scope, &[], self.empty.compresses);
            return Rc::clone(cache.global.get_or_insert_with(compile));
        }
        let compiled = cache
            .chains
            .entry(scope)
            .or_insert_with(|| PluginChain::compile(instances, scope, &[], self.empty.compresses));
        Rc::clone(compiled)
    }

    #[cold]
    fn renew(&self, cache: &mut ChainCache, instances: &PluginInstances) {
        if cache.is_pending != instances.is_pending {
            std::mem::swap(cache, &mut *self.other.borrow_mut());
            cache.is_pending = instances.is_pending;
        }
        if cache.epoch != instances.epoch || cache.chains.len() >= self.max {
            cache.chains.clear();
            cache.of_groups.clear();
            cache.global = None;
            cache.epoch = instances.epoch;
        }
    }

    /// The chain for the consumer in `scope` and for the consumer groups of the request.
    async fn get_for_groups(
        &self,
        instances: &PluginInstances,
        scope: Scope,
        exchange: &Exchange<'_>,
    ) -> Result<Rc<PluginChain>, PluginError> {
        let groups = exchange.consumer_groups().await;
        let groups = groups.map_err(|error| PluginError::caused_by("consumer group lookup failed", error))?;
        let ids = groups
            .iter()
            .flat_map(|groups| groups.iter())
            .map(|group| group.id);
        let ids: Vec<Uuid> = ids.filter(|id| instances.has_for_group(id)).collect();
        // This call also clears the cache if the plugin instances have changed.
        let without_groups = self.get(instances, scope);
        if ids.is_empty() {
            return Ok(without_groups);
        }
        let of_groups = &mut self.cache.borrow_mut().of_groups;
        if of_groups.len() >= self.max {
            of_groups.clear();
        }
        let compile = |(scope, ids): &(Scope, Vec<Uuid>)| {
            PluginChain::compile(instances, *scope, ids, self.empty.compresses)
        };
        Ok(Rc::clone(
            of_groups.entry((scope, ids)).or_insert_with_key(compile),
        ))
    }

    /// Drops the cached chains if the plugin instances have changed, so that old instances are freed even when no
    /// request arrives.
    pub fn release_old(&self, instances: &PluginInstances) {
        self.other.take();
        let mut cache = self.cache.borrow_mut();
        if cache.epoch != instances.epoch {
            *cache = ChainCache::default();
        }
    }

    /// Runs the `access` phase of `chain`, which is the chain for `scope`. The phase ends as soon as a plugin responds.
    ///
    /// An authentication plugin can change the chain: the plugins after it are then chosen for the consumer and its
    /// groups, while those before it stay. For the many consumers without consumer-specific plugins, the chain stays
    /// the same.
    ///
    /// Kong: the later phases run all plugins that ran or would have run in `access`. So a response from one plugin is
    /// still filtered and logged by the plugins after it.
    ///
    /// `received` holds the headers that the client sent. `before_forward` applies the route's request filters, and is
    /// called only if the chain has an `after_access` phase.
    pub async fn access(
        &self,
        config: &CompiledConfig,
        mut scope: Scope,
        mut chain: Rc<PluginChain>,
        received: &HeaderTable,
        exchange: &mut Exchange<'_>,
        before_forward: impl Fn(&mut Exchange<'_>),
    ) -> AccessOutcome {
        let instances = &config.instances;
        if chain.depends_on_groups {
            // A script may have authenticated the client in `rewrite`.
            match boxed(|| self.get_for_groups(instances, scope, exchange)).await {
                Ok(next) => chain = next,
                Err(failure) => {
                    let result = Err((GROUPS, failure));
                    return AccessOutcome { chain, result };
                }
            }
        }
        let mut may_be_forged = chain.take_over(received, exchange);
        let is_envelope = chain.has(Phases::BEFORE_ACCESS) && chain.before_access(exchange);
        let mut authenticated = scope.consumer;
        let (mut at, mut admitted) = (0, Rc::as_ptr(&chain));
        let result = loop {
            // A consumer's chain may contain throttled plugins that the request has not yet waited for.
            if chain.is_contended() && Rc::as_ptr(&chain) != admitted && chain.has_throttled_from(at) {
                admitted = Rc::as_ptr(&chain);
                if !boxed(|| chain.admit()).await {
                    chain = chain.without_throttled();
                    break Err((SHED, PluginError::new(SHED)));
                }
            }
            if is_envelope && chain.has(Phases::BEFORE_ACCESS) {
                chain = chain.for_envelope(instances);
            }
            let Some(entry) = chain.entries.get(at) else {
                if !chain
                    .phases
                    .has_any(Phases::AFTER_ACCESS.and(Phases::PREPARE_FILTERS))
                {
                    return AccessOutcome {
                        chain,
                        result: Ok(None),
                    };
                }
                if !chain.has(Phases::AFTER_ACCESS) {
                    break Ok(None);
                }
                before_forward(exchange);
                break Box::pin(chain.after_access(exchange)).await;
            };
            at += 1;
            if !entry.phases.has(Phases::ACCESS) {
                continue;
            }
            let result = match chain.begin_access(entry, exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => chain.watched(entry, result).await,
            };
            if may_be_forged {
                chain.identity_headers.remove_after(entry, &mut exchange.request);
                remove_other_spellings(received, &mut exchange.request);
            }
            let plugin = entry.position.plugin();
            let consumer = exchange.identity().map(|identity| identity.consumer.id);
            if chain.depends_on_groups {
                if consumer != authenticated || exchange.shared.consumer_groups().is_some() {
                    authenticated = consumer;
                    scope.consumer = consumer.filter(|consumer| instances.has_for_consumer(consumer));
                    match boxed(|| self.get_for_groups(instances, scope, exchange)).await {
                        Ok(next) => chain = chain.continued_by(entry.position, next),
                        Err(failure) => break Err((GROUPS, failure)),
                    }
                    may_be_forged = chain.take_over(received, exchange);
                }
            } else if consumer != authenticated {
                authenticated = consumer;
                let consumer = consumer.filter(|consumer| instances.has_for_consumer(consumer));
                if consumer != scope.consumer {
                    scope.consumer = consumer;
                    let next = self.get(instances, scope);
                    chain = chain.continued_by(entry.position, next);
                    may_be_forged = chain.take_over(received, exchange);
                }
            }
            match result {
                Ok(Action::Continue) if is_blocked(&config.blocks, exchange) => {
                    break Err((BLOCKED, PluginError::new(BLOCKED)));
                }
                Ok(Action::Continue) => {}
                Ok(Action::Respond(reply)) => break Ok(Some((plugin, reply))),
                Err(failure) => break Err((plugin, failure)),
            }
        };
        if chain.has(Phases::PREPARE_FILTERS) {
            chain.prepare_filters(exchange).await;
        }
        AccessOutcome { chain, result }
    }
}

/// Whether the authenticated consumer is blocked. An anonymous consumer does not count yet, because a later plugin may
/// still authenticate the client.
#[inline]
fn is_blocked(blocks: &Blocks, exchange: &Exchange<'_>) -> bool {
    !blocks.is_empty()
        && exchange.identity().is_some_and(|identity| {
            identity.credential.is_some() && blocks.of_consumer(identity.consumer.id).is_some()
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use troop_plugin_api::Handler;

    struct TestPlugin(Phases);

    impl Handler for TestPlugin {
        fn phases(&self) -> Phases {
            self.0
        }
    }

    fn position(number: i32) -> Position {
        Position::new(-number, "a")
    }

    fn chain(numbers: &[i32]) -> PluginChain {
        let entry = |number: &i32| PluginEntry {
            id: Uuid::nil(),
            position: position(*number),
            phases: Phases::LOG,
            handler: Arc::new(TestPlugin(Phases::LOG)),
            log_secrets: None,
        };
        PluginChain::new(numbers.iter().map(entry).collect(), NO_ROUTE, false)
    }

    fn check(before: &[i32], at: i32, after: &[i32], expected: &[i32]) {
        let spliced = chain(before).spliced(position(at), &chain(after));
        let positions: Vec<_> = spliced.entries.iter().map(|entry| entry.position).collect();
        let expected: Vec<_> = expected.iter().copied().map(position).collect();
        assert_eq!(positions, expected);
    }

    #[test]
    fn plugins_after_authentication_are_chosen_for_the_consumer() {
        check(&[1, 4, 9], 4, &[1, 4, 7, 9], &[1, 4, 7, 9]);
        check(&[1, 4, 9], 4, &[4], &[1, 4]);
        check(&[2, 4], 4, &[1, 4, 5], &[2, 4, 5]);
    }

    #[test]
    fn a_chain_knows_its_phases() {
        let chain = chain(&[1]);
        assert!(chain.has(Phases::LOG) && !chain.has(Phases::ACCESS));
        assert_eq!(
            (chain.of(Phases::LOG).count(), chain.of(Phases::ACCESS).count()),
            (1, 0)
        );
    }
}
