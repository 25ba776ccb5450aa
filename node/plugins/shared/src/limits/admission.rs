//! The rate limiting policies `local`, `cluster` and `redis`: where requests are counted, and whether they are admitted
//! while the counters are unavailable.

use super::{
    cluster_counters::ClusterCounters,
    counters::{Counters, ROW},
    redis_counts::RedisCounts,
    redis_totals::ReadTimes,
};
use crate::{
    config::read_part,
    redis_client::{RedisClients, RedisFailure},
};
use serde::Deserialize;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Misconfigured, PluginError, Setup};
use troop_telemetry::Exposition;

/// The counter tables of a plugin, one for each policy. A table is allocated when the first instance needs it, so a
/// process that only reads schemas allocates none.
#[derive(Clone, Default)]
pub struct CounterSets {
    local: Arc<OnceLock<Arc<Counters>>>,
    cluster_counters: Arc<ClusterCounters>,
    /// The local table for the `redis` policy.
    redis: Arc<OnceLock<Arc<Counters>>>,
    read_times: Arc<ReadTimes>,
    redis_clients: RedisClients,
}

impl CounterSets {
    /// Creates the counter sets. The `cluster` policy will use `cluster_counters`, and the `redis` policy will use
    /// `redis_clients`.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        CounterSets {
            cluster_counters: Arc::clone(cluster_counters),
            redis_clients: redis_clients.clone(),
            ..CounterSets::default()
        }
    }

    pub fn counters(&self, setup: &Setup<'_>, policy: Policy) -> Arc<Counters> {
        match policy {
            // A handler that is built only for validation gets a minimal table, because a full table takes 12 MiB.
            _ if setup.background_tasks.is_for_validation() => Arc::new(Counters::shared(ROW, 0)),
            Policy::Cluster => self.cluster_counters.counters(),
            Policy::Local => Arc::clone(self.local.get_or_init(Arc::default)),
            Policy::Redis => Arc::clone(self.redis.get_or_init(Arc::default)),
        }
    }

    /// Builds the Redis-backed counters from the plugin's `redis` field. Their keys in Redis begin with `prefix`.
    pub fn redis_counts(
        &self,
        setup: &Setup<'_>,
        prefix: String,
        sync_rate: Option<f64>,
    ) -> Result<RedisCounts, Misconfigured> {
        let counters = self.counters(setup, Policy::Redis);
        RedisCounts::configure(
            setup,
            &self.redis_clients,
            prefix,
            sync_rate,
            &counters,
            &self.read_times,
        )
    }

    pub fn cluster_counters(&self) -> &Arc<ClusterCounters> {
        &self.cluster_counters
    }

    /// Writes the metrics of the plugin's `local` and `redis` tables, and returns the bytes in use of each table that
    /// is allocated.
    pub fn report(&self, plugin: &str, out: &mut Exposition) -> Vec<u64> {
        let tables = [("local", &self.local), ("redis", &self.redis)].into_iter();
        tables
            .filter_map(|(policy, table)| table.get().map(|table| table.report(plugin, policy, out)))
            .collect()
    }
}

/// The counters of a plugin instance, with its policy for requests that arrive while the counters are unavailable.
pub struct Admission {
    pub counters: Arc<Counters>,
    /// The counters in Redis, if the policy is `redis`.
    pub redis: Option<Box<RedisCounts>>,
    policy: Policy,
    cluster_counters: Arc<ClusterCounters>,
    fault_tolerant: bool,
}

#[derive(Deserialize)]
struct Options {
    policy: Option<Policy>,
    fault_tolerant: bool,
    sync_rate: Option<f64>,
}

impl Admission {
    /// Reads the fields `policy`, `redis` and `fault_tolerant`. `name` is the prefix of the counters' keys in Redis.
    pub fn configure(
        setup: &Setup<'_>,
        counter_sets: &CounterSets,
        name: &str,
    ) -> Result<Self, Misconfigured> {
        let options: Options = read_part(setup.config)?;
        let policy = options.policy.unwrap_or(Policy::Cluster);
        let counters = counter_sets.counters(setup, policy);
        let [route, service] = [setup.scope.route, setup.scope.service].map(Option::unwrap_or_default);
        let redis = (policy == Policy::Redis)
            .then(|| {
                counter_sets.redis_counts(setup, format!("{name}:{route}:{service}:"), options.sync_rate)
            })
            .transpose()?;
        Ok(Admission {
            counters,
            redis: redis.map(Box::new),
            policy,
            cluster_counters: Arc::clone(counter_sets.cluster_counters()),
            fault_tolerant: options.fault_tolerant,
        })
    }

    /// Fails if the shared counters are unavailable and `fault_tolerant` is off. Kong: with `fault_tolerant`, a node
    /// that cannot reach the other nodes or Redis continues with its local counters.
    #[inline]
    pub fn check(&self) -> Result<(), PluginError> {
        if self.fault_tolerant {
            return Ok(());
        }
        if self.policy == Policy::Cluster && self.cluster_counters.is_cut_off() {
            return Err(PluginError::new(
                "rate limit counters of the other nodes are unknown: no majority of nodes responds",
            ));
        }
        match &self.redis {
            Some(redis) if redis.is_synced() && redis.is_down() => Err(PluginError::new(
                "rate limit counters of the other nodes are unknown: Redis is down",
            )),
            _ => Ok(()),
        }
    }

    /// Handles a request that Redis failed to count. With `fault_tolerant`, the request is admitted.
    ///
    /// # Errors
    /// `fault_tolerant` is off.
    pub fn tolerate(&self, error: RedisFailure) -> Result<(), PluginError> {
        if !self.fault_tolerant {
            return Err(PluginError::caused_by(
                "rate limit counters are unavailable",
                error,
            ));
        }
        tracing::debug!(%error, "a request is admitted without being counted");
        Ok(())
    }
}

/// Where requests are counted. The values are those of Kong's `policy` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Policy {
    /// Each node counts separately.
    Local,
    /// All nodes count together.
    Cluster,
    /// A Redis server has the counters.
    Redis,
}
