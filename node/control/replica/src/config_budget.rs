//! Keeps the memory budget for the configuration equal to the memory limit of the cluster's smallest node.

use crate::process::Process;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use troop_cluster::{cluster::Cluster, memory_limits::lowest_memory_limit};
use troop_schema::Descriptors;
use troop_stdx::memory::{self, Part};
use troop_store::ConfigBudget;

/// How often the budget is updated. Nodes send their reports at the same interval.
const INTERVAL: Duration = Duration::from_secs(1);

pub fn start(process: &Process<'_>, cluster: &Arc<Cluster>, plugins: Descriptors) -> Arc<ConfigBudget> {
    let local_limit = process.memory_limit_bytes;
    let budget = Arc::new(troop_gateway::config_budget(
        local_limit,
        process.settings.router_flavor,
        plugins,
    ));
    memory::track(Part::Configuration, &budget, |budget| {
        budget.known_bytes() as usize
    });
    let following = follow(Arc::clone(cluster), Arc::clone(&budget), local_limit);
    process.spawn("memory of the smallest node", following);
    budget
}

async fn follow(cluster: Arc<Cluster>, budget: Arc<ConfigBudget>, local_limit: u64) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let lowest = lowest_memory_limit(&cluster).map_or(local_limit, |other| other.min(local_limit));
        budget.memory_bytes.store(lowest, Relaxed);
    }
}
