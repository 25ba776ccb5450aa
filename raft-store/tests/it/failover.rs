//! Loss and transfer of leadership, and loss of the quorum.

use crate::{
    cluster::{CLUSTER, Cluster, SHORT_DEADLINE, TRANSFER_DEADLINE, put, txn, value_of, write},
    until::until,
};
use std::time::{Duration, Instant};
use troop_proto::peer::{Vote, VoteRequest};
use troop_store::{ProposeError, ReadError, Store, WritableStore};

/// Shorter than any election.
const MOMENT: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread")]
async fn when_the_leader_is_killed_another_leads_and_writes_resume() {
    let mut cluster = Cluster::of(3).await;
    write(cluster.store(1), 1, "a", "1").await;
    let old = cluster.leader().await;
    cluster.kill(old).await;
    let survivor = cluster.ids()[0];
    write(cluster.store(survivor), 2, "b", "1").await;
    let new = cluster.leader().await;
    assert_ne!(new, old);
    cluster.start(old).await;
    cluster.wait_converged().await;
    for id in ["a", "b"] {
        assert_eq!(value_of(cluster.store(old), id), Some("1".into()));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_leadership_transfer_the_old_leader_forwards_writes() {
    let cluster = Cluster::of(3).await;
    let old = until("another node takes over", async || {
        let (old, chosen) = (cluster.leader().await, cluster.follower().await);
        let transferred = cluster
            .store(old)
            .transfer_leader(chosen, TRANSFER_DEADLINE)
            .await;
        transferred.is_ok().then_some(old)
    })
    .await;
    write(cluster.store(old), 1, "a", "1").await;
    cluster.wait_converged().await;
    cluster.end().await;
}

/// No release says from whom it takes over. The lease of an only voter never ends by itself.
#[tokio::test(flavor = "multi_thread")]
async fn the_flag_of_a_transfer_alone_gets_a_vote_during_a_lease() {
    let cluster = Cluster::of(1).await;
    let store = cluster.store(1);
    until("it reports that it leads", async || store.status().leader).await;
    for leadership_transfer in [false, true] {
        let request = VoteRequest {
            vote: Some(Vote {
                term: store.status().term + 1,
                node_id: 2,
                committed: false,
            }),
            last_log_id: store.last_entry().unwrap(),
            leadership_transfer,
        };
        let reply = cluster.client(CLUSTER, 2, 1).request_vote(request).await;
        assert_eq!(reply.unwrap().into_inner().granted, leadership_transfer);
    }
    cluster.end().await;
}

/// The old leader takes no writes after the transfer.
#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_dead_node_costs_an_election_and_no_write() {
    let mut cluster = Cluster::of(3).await;
    write(cluster.store(1), 1, "a", "1").await;
    let dead = cluster.follower().await;
    cluster.kill(dead).await;
    let leader = cluster.leader().await;
    let refused = cluster
        .store(leader)
        .transfer_leader(dead, MOMENT)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("did not take over"), "{refused}");
    write(cluster.store(leader), 2, "b", "1").await;
    cluster.start(dead).await;
    cluster.wait_converged().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_writes_and_linearizable_reads_end_by_their_deadline_and_local_reads_go_on() {
    let mut cluster = Cluster::of(3).await;
    write(cluster.store(1), 1, "a", "1").await;
    cluster.wait_converged().await;
    for id in [2, 3] {
        cluster.kill(id).await;
    }
    let store = cluster.store(1);
    // It may still win an election with a vote that was given before, and then lead for as long as a lease.
    let mut sequence = 1;
    until("the last node knows that it is alone", async || {
        sequence += 1;
        let lost = txn(sequence, Vec::new(), vec![put("lost", "1")]);
        let refused = store.propose(lost, SHORT_DEADLINE).await.unwrap_err();
        matches!(refused, ProposeError::Unavailable(_)).then_some(())
    })
    .await;
    let begun = Instant::now();
    let refused = store
        .propose(txn(1_000, Vec::new(), vec![put("b", "1")]), SHORT_DEADLINE)
        .await;
    // It may win another such lease meanwhile; then the outcome is unknown, and it must not report that
    // nothing happened.
    assert!(
        matches!(
            refused,
            Err(ProposeError::Unavailable(_) | ProposeError::Unknown { .. })
        ),
        "{refused:?}"
    );
    let refused = store.linearize(SHORT_DEADLINE).await.unwrap_err();
    assert!(matches!(refused, ReadError::Unavailable(_)), "{refused}");
    assert!(
        begun.elapsed() < 50 * SHORT_DEADLINE,
        "the deadlines were overrun: {:?}",
        begun.elapsed()
    );
    assert_eq!(value_of(store, "a"), Some("1".into()));
    assert_eq!(value_of(store, "b"), None);
    cluster.start(2).await;
    write(cluster.store(1), 1_000, "b", "1").await;
    cluster.wait_converged().await;
    cluster.end().await;
}
