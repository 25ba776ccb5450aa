//! Sends this node's rate-limit counters to the other nodes, every tenth of a second once a counter is in
//! use. There is one call per node at a time, so a node that does not respond delays no other.

use super::subjects::{COUNTS, EDGE_COUNTS};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{sync::Arc, time::Instant};
use tokio::time::MissedTickBehavior;
use troop_cluster::{bootstrap::Bootstrapped, cluster::Cluster};
use troop_plugins::{ClusterCounters, CounterSender};
use troop_runtime::Shutdown;
use troop_stdx::clock::now_s;

/// Runs until the node stops.
pub async fn sync_counters(
    cluster: Arc<Cluster>,
    cluster_counters: Arc<ClusterCounters>,
    shutdown: Shutdown,
) {
    tokio::select! {
        () = shutdown.stopping() => {}
        () = sync_repeatedly(cluster, cluster_counters) => {}
    }
}

async fn sync_repeatedly(cluster: Arc<Cluster>, cluster_counters: Arc<ClusterCounters>) {
    cluster_counters.needed().await;
    let mut sender = CounterSender::new(cluster_counters);
    let mut ticks = tokio::time::interval(sender.interval());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut calls = FuturesUnordered::new();
    let is_edge = cluster.is_edge();
    let subject = if is_edge { EDGE_COUNTS } else { COUNTS };
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let others = cluster.others();
                sender.round(&others, Instant::now());
                for node in others {
                    if let Some(update) = sender.update_for(node, now_s(), Instant::now()) {
                        let cluster = Arc::clone(&cluster);
                        calls.push(async move { (node, cluster.query_node(node, subject, update).await) });
                    }
                }
            }
            Some((node, reply)) = calls.next() => match reply {
                Some(reply) if is_edge => sender.delivered_by_edge(node, &reply, Instant::now()),
                Some(reply) => sender.delivered(node, &reply, Instant::now()),
                None => sender.lost(node),
            },
        }
    }
}

/// Counter names are hashed with the cluster id: all nodes know it, and clients do not.
pub fn new_counters(bootstrapped: &Bootstrapped) -> Arc<ClusterCounters> {
    let identity = &bootstrapped.identity;
    Arc::new(ClusterCounters::new(
        identity.node_id(),
        identity.cluster_id().as_u128(),
    ))
}
