//! An edge goes on with a snapshot whose transfer was interrupted. The simulation has the same over broken connections.

use crate::{
    cluster::{Cluster, FIRST_EDGE, TRANSFER_DEADLINE, with_steady_leader, write},
    until::until,
};
use futures_util::{StreamExt as _, stream::iter};
use troop_proto::peer::{SnapshotPart, snapshot_part::Part};
use troop_raft_store::RaftStore;
use troop_store::Store as _;

/// This is more than one block, and ends in the middle of the next.
const FIRST_PARTS: usize = 14;

/// An election would add a log entry, after which the snapshots of two members are no longer the same.
async fn with_large_rows() -> (Cluster, u64) {
    let cluster = Cluster::with(3, with_steady_leader).await;
    let leader = cluster.leader().await;
    for sequence in 1..=4 {
        write(
            cluster.store(leader),
            sequence,
            &sequence.to_string(),
            vec![7; 300_000],
        )
        .await;
    }
    cluster.wait_converged().await;
    (cluster, leader)
}

async fn current_parts(source: &RaftStore, edge: &RaftStore) -> Vec<SnapshotPart> {
    let request = edge.fetch_request(source.node_id()).await;
    source
        .current_parts(FIRST_EDGE, &request)
        .await
        .unwrap()
        .collect()
        .await
}

/// Returns the number of pieces in the whole snapshot.
async fn interrupt(source: &RaftStore, edge: &RaftStore) -> usize {
    let parts = current_parts(source, edge).await;
    let whole = pieces(&parts);
    edge.replace_state(iter(parts).take(1 + FIRST_PARTS).map(Ok))
        .await
        .unwrap_err();
    whole
}

fn pieces(parts: &[SnapshotPart]) -> usize {
    parts
        .iter()
        .filter(|part| matches!(part.part, Some(Part::Piece(_))))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_source_with_the_same_state_sends_only_the_rest() {
    let (cluster, _) = with_large_rows().await;
    let edge = cluster.open_edge(FIRST_EDGE).await;
    let whole = interrupt(cluster.store(1), &edge).await;
    let rest = current_parts(cluster.store(2), &edge).await;
    assert_eq!(pieces(&rest), whole - FIRST_PARTS);
    edge.replace_state(iter(rest).map(Ok)).await.unwrap();
    assert_eq!(edge.summary().unwrap(), cluster.wait_converged().await);
    edge.stop().await;
    cluster.end().await;
}

/// An election adds a log entry, so another member's snapshot no longer matches the part that the edge has received.
#[tokio::test(flavor = "multi_thread")]
async fn after_an_election_only_the_first_source_has_the_rest() {
    let (cluster, _) = with_large_rows().await;
    let edge = cluster.open_edge(FIRST_EDGE).await;
    let whole = interrupt(cluster.store(1), &edge).await;
    let log_end = cluster.log_end();
    until("another node takes over", async || {
        let (old, chosen) = (cluster.leader().await, cluster.follower().await);
        cluster
            .store(old)
            .transfer_leader(chosen, TRANSFER_DEADLINE)
            .await
            .ok()
    })
    .await;
    until("the new leader appends an entry", async || {
        (cluster.log_end() > log_end).then_some(())
    })
    .await;
    cluster.wait_converged().await;
    let request = edge.fetch_request(2).await;
    assert!(
        cluster
            .store(2)
            .current_parts(FIRST_EDGE, &request)
            .await
            .is_err()
    );
    let rest = current_parts(cluster.store(1), &edge).await;
    assert_eq!(pieces(&rest), whole - FIRST_PARTS);
    edge.stop().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_write_only_the_first_source_has_the_rest() {
    let (cluster, leader) = with_large_rows().await;
    let (edge, before) = (
        cluster.open_edge(FIRST_EDGE).await,
        cluster.wait_converged().await,
    );
    let whole = interrupt(cluster.store(1), &edge).await;
    write(cluster.store(leader), 5, "later", "1").await;
    cluster.wait_converged().await;
    let mut request = edge.fetch_request(2).await;
    request.only_continues = true;
    assert!(
        cluster
            .store(2)
            .current_parts(FIRST_EDGE, &request)
            .await
            .is_err()
    );
    let rest = current_parts(cluster.store(1), &edge).await;
    assert_eq!(pieces(&rest), whole - FIRST_PARTS);
    edge.replace_state(iter(rest).map(Ok)).await.unwrap();
    assert_eq!(edge.summary().unwrap(), before);
    edge.stop().await;
    cluster.end().await;
}
