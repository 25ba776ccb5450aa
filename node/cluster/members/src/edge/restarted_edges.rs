//! Finds the edges that have stopped, and were started again where they cannot call any member. Such an edge serves clients,
//! so it belongs on the list of nodes, where the status and the usage reports name it as unheard. The member that the edge
//! last followed calls its address for a while. An edge that no member can reach either stays unnoticed.

use crate::{
    edge::absent_edges::EdgeList,
    state::cluster::{CALL_TIMEOUT, Cluster, within},
};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::sleep;
use troop_proto::peer as wire;

/// The stopping process has certainly closed its port after this time, so whatever answers then is a new one.
const STOPPING_MAX: Duration = Duration::from_secs(10);

const CALL_INTERVAL: Duration = Duration::from_secs(2);

/// Most restarts happen within this time. Later, only every [`SELDOM`]th round calls the edge.
const SOON: Duration = Duration::from_secs(600);
const SELDOM: u64 = 30;

/// An edge that is not listed cannot deliver its counts after this time.
const WATCHED_MAX: Duration = Duration::from_secs(3 * 86_400);

pub(crate) async fn run(cluster: &Cluster) {
    for round in 0_u64.. {
        if cluster.is_edge() || cluster.store.status().stopped.is_some() || cluster.has_departed() {
            return;
        }
        sleep(CALL_INTERVAL).await;
        let mut due = cluster.edges.watched(WATCHED_MAX);
        due.retain(|(.., age)| *age >= STOPPING_MAX && (*age < SOON || round % SELDOM == 0));
        join_all(
            due.into_iter()
                .map(|(id, address, _)| check(cluster, id, address)),
        )
        .await;
    }
}

async fn check(cluster: &Cluster, id: u64, address: String) {
    if cluster
        .admitted()
        .is_ok_and(|nodes| nodes.iter().any(|node| node.id == id))
    {
        return cluster.edges.unwatch(id);
    }
    // The connection verifies the edge's id, so another node that has got its address does not count.
    let mut client = cluster.edge_client(id, &address);
    if within(CALL_TIMEOUT, client.report(wire::Empty {})).await.is_err() {
        return;
    }
    let running = wire::EdgeReport {
        node_id: id,
        // The answer is newer than the record of the absence, however far the edge lags behind.
        applied_index: u64::MAX,
        ..wire::EdgeReport::default()
    };
    match EdgeList(cluster).list_again(&[running]).await {
        Ok(()) => cluster.edges.unwatch(id),
        Err(error) => tracing::debug!(error, "cannot list an edge that runs again; retrying"),
    }
}
