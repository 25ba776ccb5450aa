//! Opens the peer port, and starts the tasks that every node of a cluster runs. They run on Raft's runtime.

use crate::process::Process;
use anyhow::{Context, Result};
use std::sync::Arc;
use troop_cluster::{
    announce::Announcer,
    bootstrap::Bootstrapped,
    certificates::Pki,
    cluster::Cluster,
    ephemeral::EphemeralNode,
    freshness::FreshnessWatch,
    maintenance, port,
    sockets::Listener,
    startup::{bootstrap_or_register, stay_registered},
};
use troop_runtime::TaskSet;

/// Opens the peer port, and starts certificate renewal, maintenance and the freshness watch. Returns the peer port's
/// task, which ends after all other tasks.
pub(crate) fn open_peer_port(
    process: &Process<'_>,
    cluster: &Arc<Cluster>,
    peer: &dyn Listener,
) -> Result<TaskSet> {
    let _on_raft = process.raft.enter();
    let (incoming, stopping) = (peer.incoming().context("peer_listen")?, process.shutdown.clone());
    let serving = port::serve(cluster, incoming, async move { stopping.stopping().await })?;
    let peer_port = TaskSet::new();
    peer_port.spawn_on("peer port", &process.raft, serving);
    let task_cluster = Arc::clone(cluster);
    process.spawn_on_raft("certificate", async move {
        Pki(&task_cluster).keep_certificate().await
    });
    let maintaining = maintenance::run(Arc::clone(cluster), process.settings.dead_node_timeout.get());
    process.spawn_on_raft("maintenance", maintaining);
    let (task_cluster, staleness_max) = (Arc::clone(cluster), process.settings.ready_max_staleness.get());
    process.spawn_on_raft("freshness", async move {
        FreshnessWatch(&task_cluster).watch_freshness(staleness_max).await
    });
    Ok(peer_port)
}

/// Starts the tasks that create the cluster or register with it, and that find the other members again whenever contact
/// is lost.
pub(crate) fn take_part(process: &Process<'_>, cluster: &Arc<Cluster>, found: Bootstrapped) {
    let task_cluster = Arc::clone(cluster);
    process.spawn_on_raft("registration", async move {
        bootstrap_or_register(Arc::clone(&task_cluster), found.new_authority, found.seeds).await;
        stay_registered(&task_cluster).await;
    });
    let task_cluster = Arc::clone(cluster);
    process.spawn_on_raft("announce", async move {
        Announcer(&task_cluster).keep_announcing().await
    });
    if process.settings.ephemeral {
        let (task_cluster, notice) = (Arc::clone(cluster), process.settings.drain_notice);
        let leaving = async move { EphemeralNode(&task_cluster).leave_when_lost(notice).await };
        process.spawn_on_raft("loss of the cluster", leaving);
    }
}
