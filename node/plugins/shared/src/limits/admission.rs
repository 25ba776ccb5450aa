//! The policies: where requests are counted, and whether they are admitted while the counters are unavailable.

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

/// The counters of a plugin. They are allocated when the first instance needs them, so a process that only
/// reads schemas has none.
#[derive(Clone, Default)]
pub struct CounterSets {
    own: Arc<OnceLock<Arc<Counters>>>,
    cluster_counters: Arc<ClusterCounters>,
    /// Those of the policy `redis`.
    redis: Arc<OnceLock<Arc<Counters>>>,
    read_times: Arc<ReadTimes>,
    redis_clients: RedisClients,
}

impl CounterSets {
    /// Uses these counters for the policy `cluster`, and these clients for `redis`.
    pub fn with(cluster_counters: &Arc<ClusterCounters>, redis_clients: &RedisClients) -> Self {
        CounterSets {
            cluster_counters: Arc::clone(cluster_counters),
            redis_clients: redis_clients.clone(),
            ..CounterSets::default()
        }
    }

    pub fn counters(&self, setup: &Setup<'_>, policy: Policy) -> Arc<Counters> {
        match policy {
            // A whole table has 12 MiB.
            _ if setup.background_tasks.is_for_validation() => Arc::new(Counters::shared(ROW, 0)),
            Policy::Cluster => self.cluster_counters.counters(),
            Policy::Local => Arc::clone(self.own.get_or_init(Arc::default)),
            Policy::Redis => Arc::clone(self.redis.get_or_init(Arc::default)),
        }
    }

    /// Reads `redis`. The names of the counters in Redis begin with `prefix`.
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

    /// Writes the metrics of the plugin's own tables, and returns the bytes in use of each that is allocated.
    pub fn report(&self, plugin: &str, out: &mut Exposition) -> Vec<u64> {
        let tables = [("local", &self.own), ("redis", &self.redis)].into_iter();
        tables
            .filter_map(|(policy, table)| table.get().map(|table| table.report(plugin, policy, out)))
            .collect()
    }
}

/// The counters of an instance, and whether requests may be counted now.
pub struct Admission {
    pub counters: Arc<Counters>,
    /// With the policy `redis`.
    pub redis: Option<RedisCounts>,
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
    /// Reads `policy`, `redis` and `fault_tolerant`. `name` is how the names of counters in Redis begin.
    pub fn configure(
        setup: &Setup<'_>,
        counter_sets: &CounterSets,
        name: &str,
    ) -> Result<Self, Misconfigured> {
        let options: Options = read_part(setup.config)?;
        let policy = options.policy.unwrap_or(Policy::Local);
        let counters = counter_sets.counters(setup, policy);
        let [route, service] = [setup.scope.route, setup.scope.service].map(Option::unwrap_or_default);
        let redis = (policy == Policy::Redis)
            .then(|| {
                counter_sets.redis_counts(setup, format!("{name}:{route}:{service}:"), options.sync_rate)
            })
            .transpose()?;
        Ok(Admission {
            counters,
            redis,
            policy,
            cluster_counters: Arc::clone(counter_sets.cluster_counters()),
            fault_tolerant: options.fault_tolerant,
        })
    }

    /// Kong: without `fault_tolerant` a request is refused while the counters are unavailable. With it, a
    /// node that cannot reach the others, or Redis, continues with its own counters.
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

    /// Redis did not count a request.
    ///
    /// # Errors
    /// Without `fault_tolerant`.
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

/// Kong's policies.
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
