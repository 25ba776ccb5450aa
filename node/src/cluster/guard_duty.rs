//! Looks after guarded changes. Every node keeps their time, so that a new leader goes on where the last one stopped.

use std::{sync::Arc, time::Duration};
use troop_admin::Admin;
use troop_cluster::cluster::Cluster;

/// Nodes publish their counts of requests once a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until Raft stops.
pub async fn run(cluster: Arc<Cluster>, admin: Arc<Admin>) {
    loop {
        let raft = cluster.raft_status();
        if raft.stopped.is_some() {
            return;
        }
        let is_leader = raft.leader == Some(cluster.node_id()) && raft.quorum;
        admin.check_guards(is_leader).await;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
