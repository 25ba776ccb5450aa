//! Graceful shutdown of a node. Leadership is transferred, load balancers get time to notice (`drain_notice`), open
//! requests finish (`drain_timeout`), and then Raft stops. A second signal ends all waits. The sole member of a cluster
//! keeps accepting new connections until the connections that were open have ended. The remaining steps take
//! milliseconds, and a task that takes longer is cancelled and logged.

use crate::admin::api_servers::{ApiServers, HeldSockets};
use std::time::Duration;
use troop_cluster::leadership::Leadership;
use troop_gateway::Gateway;
use troop_replica::{Process, Replica};

#[derive(Clone, Copy)]
pub struct DrainTimes {
    /// New connections are still accepted for this long, while the node reports that it is not ready.
    pub notice: Duration,
    /// After the notice period, requests in progress have this long to finish.
    pub timeout: Duration,
}

/// Stops a running node.
pub async fn stop(
    times: DrainTimes,
    process: &Process<'_>,
    replica: Replica,
    gateway: Gateway,
    api_servers: ApiServers,
) -> HeldSockets {
    let (cluster, store, shutdown) = (&*replica.cluster, &replica.store, &process.shutdown);
    tokio::select! {
        // Transfer leadership first, so that the other nodes do not have to wait for an election timeout.
        transferred = Leadership(cluster).transfer_leadership() => if let Err(error) = transferred {
            tracing::info!(%error, "leadership not transferred; an election will follow");
        },
        () = shutdown.stopping() => {}
    }
    tokio::select! {
        () = tokio::time::sleep(times.notice) => {}
        () = shutdown.stopping() => {}
    }
    if !cluster.is_edge() && !store.has_other_members() {
        tokio::select! {
            _ = tokio::time::timeout(times.timeout, gateway.control.drain_open()) => {}
            () = shutdown.stopping() => {}
        }
    }
    let drained = gateway
        .join_until(async {
            tokio::select! {
                () = tokio::time::sleep(times.timeout) => {}
                () = shutdown.stopping() => {}
            }
        })
        .await;
    if drained.connections_cut > 0 {
        tracing::warn!(
            connections = drained.connections_cut,
            "connections closed at the end of the drain timeout"
        );
    }
    let (unfinished, held) = api_servers.close(times.timeout, shutdown).await;
    if !unfinished.is_empty() {
        tracing::warn!(?unfinished, "requests to the Admin or status API cancelled");
    }
    replica.end(process).await;
    held
}
