//! The window counters of a plugin instance, as configured by Kong Enterprise's fields `strategy`, `sync_rate` and
//! `namespace`.
//! The node always counts locally too. While Redis is failing, it decides from its local counters and sends its
//! increments later.

use super::{
    admission::{CounterSets, Policy},
    counters::{Counters, Key},
    eviction::Tag,
    naming::{Naming, Plan},
    pending_counts::PendingCount,
    redis_counts::RedisCounts,
    window::{Rate, Window, WindowCount, write_label},
};
use crate::{config::read_part, redis_client::RedisFailure};
use futures_util::future::{join_all, try_join, try_join_all};
use serde::Deserialize;
use siphasher::sip::SipHasher13;
use std::{hash::Hasher, sync::Arc};
use troop_ledger::quotas::{Callers, QuotaCount};
use troop_plugin_api::{Misconfigured, Setup};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

pub struct WindowCounters {
    counters: Arc<Counters>,
    is_of_cluster: bool,
    redis: Option<RedisCounts>,
    namespace: Namespace,
    plan: Plan,
    tag: Tag,
    instance: Uuid,
    counter_key: Option<String>,
}

/// What the names of all counters of an instance begin with.
#[derive(Clone)]
struct Namespace {
    plugin: &'static str,
    /// The configured namespace. Without one, the instance's scope takes its place.
    given: Option<String>,
    route: Option<Uuid>,
    service: Option<Uuid>,
}

impl Namespace {
    fn prefix(&self, plan: Plan) -> String {
        let ids = [self.route, self.service, plan.consumer, plan.group];
        let of_scope = || {
            ids.map(|id| id.map(|id| id.to_string()).unwrap_or_default())
                .join("/")
        };
        format!("{}:{}:", self.plugin, self.given.clone().unwrap_or_else(of_scope))
    }

    fn write(&self, name: &mut SipHasher13, plan: Plan) {
        name.write(self.prefix(plan).as_bytes());
        name.write(&[0xff]);
    }
}

#[derive(Deserialize)]
struct Options {
    strategy: Option<Policy>,
    sync_rate: Option<f64>,
    namespace: Option<String>,
    counter_key: Option<String>,
}

impl WindowCounters {
    /// Reads `strategy`, `sync_rate` and `namespace`. `group` is the consumer group that the plugin instance is scoped
    /// to.
    pub fn configure(
        setup: &Setup<'_>,
        counter_sets: &CounterSets,
        plugin: &'static str,
        group: Option<Uuid>,
    ) -> Result<Self, Misconfigured> {
        let options: Options = read_part(setup.config)?;
        let policy = if options.sync_rate == Some(-1.0) {
            Policy::Local
        } else {
            options.strategy.unwrap_or(Policy::Cluster)
        };
        let plan = Plan {
            consumer: setup.scope.consumer,
            group,
        };
        let namespace = Namespace {
            plugin,
            given: options.namespace,
            route: setup.scope.route,
            service: setup.scope.service,
        };
        let counters = counter_sets.counters(setup, policy);
        let redis = (policy == Policy::Redis)
            .then(|| counter_sets.redis_counts(setup, namespace.prefix(plan), options.sync_rate));
        Ok(WindowCounters {
            redis: redis.transpose()?,
            is_of_cluster: policy == Policy::Cluster,
            counters,
            namespace,
            plan,
            tag: Tag::new(plugin, setup.id),
            instance: setup.id,
            counter_key: options.counter_key,
        })
    }

    /// Returns the window for a rate. `subject` distinguishes the different things that one plugin instance counts.
    /// `is_by_customer` says whether its identifiers name customers, who keep their counts when their plan changes.
    pub fn window(&self, subject: &str, rate: Rate, is_by_customer: bool) -> Window {
        // The names in Redis and in the cluster's table are those that other nodes expect.
        let is_private = !self.is_of_cluster && self.redis.is_none();
        let plan = if is_by_customer && is_private {
            Plan::default()
        } else {
            self.plan
        };
        let name = self.counters.begin_name(|name| self.namespace.write(name, plan));
        let mut window = Window::new(rate, &self.counters, name, subject, self.tag);
        let about = QuotaCount {
            plugin: self.namespace.plugin.to_owned(),
            plugin_id: self.instance,
            counts: subject.to_owned(),
            window: rate.window_name(),
            limit: rate.limit,
            ..QuotaCount::default()
        };
        let (copy, namespace, label) = (window.clone(), self.namespace.clone(), window.label.clone());
        let naming = Naming {
            plan,
            is_by_customer: is_by_customer && namespace.given.is_none(),
            prefix: Box::new(move |name, plan, unit| {
                namespace.write(name, plan);
                write_label(name, &label, unit);
            }),
        };
        let names = (naming, self.counter_key.clone());
        window.rule = self.counters.publish(about, names, move |identifier, now_ms| {
            let count = copy.count(identifier, now_ms);
            let previous = count.previous.map(|key| (key, count.overlap()));
            (
                count.current.window + rate.size_s,
                previous.into_iter().chain([(count.current, 1.0)]).collect(),
            )
        });
        window
    }

    /// Whether a request has to wait before it can be decided, for a round trip to Redis, for the first
    /// synchronization with the cluster, or for a stored count.
    #[inline]
    pub fn must_wait(&self, counts: &[WindowCount<'_>], now_ms: u64) -> bool {
        let lacks = |redis: &RedisCounts| keys(counts).any(|(_, key)| !redis.has_current_total(key, now_ms));
        self.redis.as_ref().is_some_and(lacks)
            || self.counters.first_sync.is_pending()
            || (counts.iter().any(|count| count.window.rule.is_some())
                && !keys(counts).all(|(_, key)| self.counters.is_ready(key)))
    }

    /// Counts a request and returns whether it is admitted. A refused request is counted only if `counts_refused` is
    /// set.
    #[inline]
    pub fn admit(&self, counts: &mut [WindowCount<'_>], identifier: &[u8], counts_refused: bool) -> bool {
        for count in counts.iter_mut() {
            self.add_locally(count, 1);
        }
        let is_admitted = are_within_limits(counts);
        for count in counts {
            if is_admitted || counts_refused {
                self.send(count, identifier, 1);
            } else {
                self.counters.take_back(count.current, 1);
                count.counted = count.counted.saturating_sub(1);
            }
        }
        is_admitted
    }

    /// Like [`Self::admit`], but first waits for what [`Self::must_wait`] names.
    pub async fn admit_after_sync(
        &self,
        counts: &mut [WindowCount<'_>],
        identifier: &[u8],
        callers: Callers,
        counts_refused: bool,
    ) -> bool {
        let is_exact = self.ask(counts, identifier, callers, 1).await;
        let Some(redis) = self.redis.as_ref().filter(|_| is_exact) else {
            return self.admit(counts, identifier, counts_refused);
        };
        let is_admitted = are_within_limits(counts);
        if is_admitted || counts_refused {
            for count in counts.iter() {
                self.counters.add(count.current, 1);
            }
        } else {
            let name = |count: &WindowCount<'_>| redis_name(redis, count.window, count.current, identifier);
            let taken = join_all(counts.iter().map(|count| redis.take_back(name(count)))).await;
            for (count, taken) in counts.iter_mut().zip(taken) {
                count.counted = count.counted.saturating_sub(taken);
            }
        }
        self.remember(counts);
        is_admitted
    }

    /// Reads the counts without adding to them. This is for costs that are known only after the response, and are then
    /// counted with [`Self::add`].
    pub async fn read(&self, counts: &mut [WindowCount<'_>], identifier: &[u8], callers: Callers) {
        if self.ask(counts, identifier, callers, 0).await {
            self.remember(counts);
        }
        for count in counts {
            count.counted = self.counters.read(count.current);
            count.counted_before = count.previous.map_or(0, |key| self.counters.read(key));
        }
    }

    /// Adds `amount` to a counter even if that exceeds the limit. It does not wait for Redis.
    pub fn add(&self, mut count: WindowCount<'_>, identifier: &[u8], amount: u64) {
        self.add_locally(&mut count, amount);
        self.send(&count, identifier, amount);
    }

    #[inline]
    fn add_locally(&self, count: &mut WindowCount<'_>, amount: u64) {
        count.counted = self.counters.add(count.current, amount);
        count.counted_before = match count.previous {
            None => 0,
            Some(key) => self.counters.read(key),
        };
    }

    #[inline]
    fn send(&self, count: &WindowCount<'_>, identifier: &[u8], amount: u64) {
        let Some(redis) = &self.redis else { return };
        // An increment of 0 is sent for the previous window, so that the reply refreshes its total as well.
        let previous = count.previous.filter(|_| redis.is_synced()).map(|key| (key, 0));
        for (key, by) in [(count.current, amount)].into_iter().chain(previous) {
            redis.send(
                redis_name(redis, count.window, key, identifier),
                PendingCount { key, by },
            );
        }
    }

    /// Calls Redis, or waits for the cluster's counts. Returns `true` if Redis has added `amount` and
    /// `counts` hold its sums. With `sync_rate`, it only refreshes the cached totals and returns `false`.
    async fn ask(
        &self,
        counts: &mut [WindowCount<'_>],
        identifier: &[u8],
        callers: Callers,
        amount: u64,
    ) -> bool {
        let Some(redis) = &self.redis else {
            let lasting = keys(counts).filter_map(|(window, key)| Some((key, window.rule.as_ref()?)));
            self.counters
                .prepare(lasting.collect(), identifier, callers)
                .await;
            return false;
        };
        let asked = if redis.is_synced() {
            let now_ms = now_ms();
            let missing = keys(counts).filter(|(_, key)| !redis.has_current_total(*key, now_ms));
            let read = |(window, key)| redis.read_total(redis_name(redis, window, key, identifier), key);
            try_join_all(missing.map(read)).await.map(|_| false)
        } else {
            let adding = counts
                .iter_mut()
                .map(|count| add_in(redis, count, identifier, amount));
            try_join_all(adding).await.map(|_| true)
        };
        asked.unwrap_or_else(|error| {
            tracing::debug!(%error, "a request is decided by the counters of this node");
            false
        })
    }

    /// Saves the other nodes' share of each count in the local table, as a fallback for when Redis fails.
    fn remember(&self, counts: &[WindowCount<'_>]) {
        for count in counts {
            let previous = count.previous.map(|key| (key, count.counted_before));
            for (key, sum) in [(count.current, count.counted)].into_iter().chain(previous) {
                let others = sum.saturating_sub(self.counters.local_count(key));
                self.counters.set_others(key, others);
            }
        }
    }
}

fn are_within_limits(counts: &[WindowCount<'_>]) -> bool {
    counts.iter().all(|count| count.left() >= 0.0)
}

fn keys<'a>(counts: &'a [WindowCount<'a>]) -> impl Iterator<Item = (&'a Window, Key)> {
    counts.iter().flat_map(|count| {
        let keys = [count.current].into_iter().chain(count.previous);
        keys.map(|key| (count.window, key))
    })
}

fn redis_name(redis: &RedisCounts, window: &Window, key: Key, identifier: &[u8]) -> Vec<u8> {
    let start = format!("{}{}:{}:", redis.prefix(), window.label, key.window);
    [start.as_bytes(), identifier].concat()
}

/// Increments the current window in Redis and reads the previous window. These are separate commands in one round trip,
/// so the keys may be on different Redis Cluster shards.
async fn add_in(
    redis: &RedisCounts,
    count: &mut WindowCount<'_>,
    identifier: &[u8],
    amount: u64,
) -> Result<(), RedisFailure> {
    let name = |key| redis_name(redis, count.window, key, identifier);
    let adding = redis.add_now(name(count.current), count.current, amount);
    let previous = count.previous.map(name);
    let (counted, before) = try_join(adding, redis.read(previous.as_slice())).await?;
    (count.counted, count.counted_before) = (counted, before.into_iter().sum());
    Ok(())
}
