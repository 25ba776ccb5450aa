//! Snapshots for nodes that are behind the start of the log.

use crate::{
    cluster::{CLUSTER, Cluster, FIRST_EDGE, put, txn, value_of, with_steady_leader, write},
    until::{DEADLINE, until},
};
use bytes::Bytes;
use futures_util::StreamExt;
use std::fs;
use tokio_stream::iter;
use tonic::Code;
use troop_proto::peer::{
    LogId, Member, Membership, Piece, SnapshotEnd, SnapshotHeader, SnapshotPart, StoredMembership, Vote,
    VoterSet, snapshot_part::Part,
};
use troop_raft_store::{
    Options,
    disk::stream::FORMAT,
    failpoints::{Failpoint, Timing},
};
use troop_store::{EventBody, EventsError, Op, Revision, Store, Subscription, WritableStore};

/// Takes snapshots often and keeps a very short log.
fn with_short_log(options: &mut Options) {
    options.snapshot_every_entries = 20;
    options.log_keep_entries = 2;
}

/// Stops a node, runs `change` and restarts the node, which then needs a snapshot. Returns the cluster, the
/// node, and its revision before.
async fn away_while(change: impl AsyncFnOnce(&Cluster)) -> (Cluster, u64, Revision) {
    let mut cluster = Cluster::with(3, |options| {
        with_short_log(options);
        with_steady_leader(options);
    })
    .await;
    let away = cluster.follower().await;
    let first = cluster.ids()[0];
    write(cluster.store(first), 1, "before", "1").await;
    let seen = cluster.wait_converged().await.revision;
    let log_end = cluster.log_end();
    cluster.stop(away).await;
    change(&cluster).await;
    cluster.purge_beyond(log_end).await;
    cluster.start(away).await;
    cluster.wait_converged().await;
    assert_eq!(
        current_state(&cluster, away),
        "state-2",
        "it came back without a snapshot"
    );
    (cluster, away, seen)
}

fn current_state(cluster: &Cluster, id: u64) -> String {
    fs::read_to_string(cluster.dir(id).join("STATE")).unwrap()
}

async fn write_many(cluster: &Cluster) {
    let here = cluster.store(cluster.ids()[0]);
    for sequence in 100..160 {
        write(here, sequence, &sequence.to_string(), "1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_behind_the_log_gets_a_snapshot_and_ends_with_equal_state() {
    let (mut cluster, away, _) = away_while(write_many).await;
    assert_eq!(value_of(cluster.store(away), "159"), Some("1".into()));
    // The recorded outcomes must be equal, too; a retry shows that.
    let retried = write(cluster.store(away), 130, "130", "again").await;
    assert!(
        retried < cluster.wait_converged().await.revision,
        "a retried request was applied again"
    );
    write(cluster.store(away), 200, "after", "1").await;
    let before = cluster.wait_converged().await;
    cluster.stop(away).await;
    cluster.start(away).await;
    assert_eq!(cluster.wait_converged().await, before);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_needs_one_snapshot_however_much_is_written_meanwhile() {
    let mut cluster = Cluster::with(3, |options| {
        with_short_log(options);
        with_steady_leader(options);
    })
    .await;
    let (leader, away) = (cluster.leader().await, cluster.follower().await);
    let log_end = cluster.log_end();
    cluster.stop(away).await;
    write_many(&cluster).await;
    cluster.purge_beyond(log_end).await;
    // Another node may lead by then.
    let senders = cluster.ids();
    let sending: Vec<String> = senders
        .iter()
        .map(|id| Failpoint::Send.name(Timing::After, &cluster.dir(*id)))
        .collect();
    for point in &sending {
        fail::cfg(point, "pause").unwrap();
    }
    cluster.start(away).await;
    until("it is being sent a snapshot", async || {
        cluster.dir(away).join("incoming-1").exists().then_some(())
    })
    .await;
    for sequence in 200..300 {
        write(cluster.store(leader), sequence, &sequence.to_string(), "1").await;
    }
    sending.iter().for_each(fail::remove);
    cluster.wait_converged().await;
    assert_eq!(current_state(&cluster, away), "state-2", "it got more than one");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_are_removed_from_the_log_on_request() {
    let mut cluster = Cluster::of(3).await;
    let first = cluster.ids()[0];
    let upto = write(cluster.store(first), 1, "before", "1").await.get();
    cluster.wait_converged().await;
    for id in cluster.ids() {
        let store = cluster.store(id);
        assert!(store.purged_index() < upto);
        until("the entry is gone", async || {
            store.purge_log(upto).await;
            (store.purged_index() >= upto).then_some(())
        })
        .await;
    }
    // The cluster goes on, and a node starts with what is left.
    write(cluster.store(first), 2, "after", "1").await;
    let before = cluster.wait_converged().await;
    cluster.stop(first).await;
    cluster.start(first).await;
    assert_eq!(cluster.wait_converged().await, before);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_every_event_across_a_snapshot() {
    let (cluster, away, seen) = away_while(write_many).await;
    let mut subscription = Subscription::new(cluster.dyn_store(away), seen);
    let upto = cluster.store(away).summary().unwrap().revision;
    let mut received_events = Vec::new();
    while subscription.position() < upto {
        let page = tokio::time::timeout(DEADLINE, subscription.next()).await;
        received_events.extend(page.unwrap().unwrap().unwrap().events);
    }
    let ids = received_events.iter().map(|event| match &event.body {
        EventBody::Crud { id, .. } => String::from_utf8(id.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    });
    let written = (100..160).map(|sequence: u64| sequence.to_string());
    assert_eq!(ids.collect::<Vec<_>>(), written.collect::<Vec<_>>());
    drop(subscription);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_whose_position_was_compacted_gets_an_error() {
    let (cluster, away, seen) = away_while(async |cluster| {
        write_many(cluster).await;
        let here = cluster.store(cluster.ids()[0]);
        let below = here.summary().unwrap().revision;
        let compact = txn(300, Vec::new(), vec![Op::CompactEvents { below }]);
        here.propose(compact, DEADLINE).await.unwrap();
        // So that the snapshot contains the compaction or precedes it.
        write(here, 301, "a", "1").await;
    })
    .await;
    let error = cluster.store(away).events(seen, 10).unwrap_err();
    assert!(matches!(error, EventsError::Compacted { .. }), "{error}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_carries_records_as_large_as_an_entry() {
    let large = |n: u8| Bytes::from(vec![n; 1_000_000]);
    let (cluster, away, _) = away_while(async |cluster| {
        let here = cluster.store(cluster.ids()[0]);
        for n in 0..12 {
            // Twice: the event of the second write holds both values.
            write(here, 400 + u64::from(n), &n.to_string(), large(n)).await;
            write(here, 500 + u64::from(n), &n.to_string(), large(n + 1)).await;
        }
        write_many(cluster).await;
    })
    .await;
    for n in 0..12 {
        assert_eq!(value_of(cluster.store(away), &n.to_string()), Some(large(n + 1)));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_an_earlier_process_are_removed() {
    let mut cluster = Cluster::of(1).await;
    write(cluster.store(1), 1, "a", "1").await;
    cluster.stop(1).await;
    let leftovers = ["incoming-3", "checkpoint-2", "state-7"].map(|name| cluster.dir(1).join(name));
    for dir in &leftovers {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("CURRENT"), "half").unwrap();
    }
    cluster.start(1).await;
    assert!(leftovers.iter().all(|dir| !dir.exists()));
    assert_eq!(value_of(cluster.store(1), "a"), Some("1".into()));
    cluster.end().await;
}

const LAST: LogId = LogId {
    term: 50,
    node_id: 2,
    index: 10_000,
};

/// A header as node 2 would send it as the leader of `term`.
pub fn header(term: u64, last: LogId) -> Part {
    let membership = Membership {
        configs: vec![VoterSet { node_ids: vec![1] }],
        members: vec![Member {
            node_id: 1,
            address: "node-1".into(),
        }],
    };
    Part::Header(SnapshotHeader {
        vote: Some(Vote {
            term,
            node_id: 2,
            committed: true,
        }),
        last_log_id: Some(last),
        membership: Some(StoredMembership {
            log_id: Some(last),
            membership: Some(membership),
        }),
        format: FORMAT,
        ..SnapshotHeader::default()
    })
}

fn invalid_block() -> Part {
    let data = Bytes::from_static(b"not a block");
    Part::Piece(Piece {
        hash: Bytes::copy_from_slice(&xxhash_rust::xxh3::xxh3_128(&data).to_be_bytes()),
        length: data.len() as u64,
        offset: 0,
        data,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_snapshot_is_refused_and_leaves_nothing_behind() {
    let cluster = Cluster::of(1).await;
    write(cluster.store(1), 1, "a", "1").await;
    let end = Part::End(SnapshotEnd { blocks: 3, rows: 3 });
    let newer = Part::Header(SnapshotHeader {
        format: FORMAT + 1,
        ..SnapshotHeader::default()
    });
    for (parts, code) in [
        (vec![end.clone()], Code::InvalidArgument),
        (vec![newer], Code::FailedPrecondition),
        (vec![header(50, LAST), invalid_block()], Code::Internal),
        (vec![header(50, LAST), header(50, LAST)], Code::InvalidArgument),
        (vec![header(50, LAST), end], Code::Internal),
        (vec![header(50, LAST)], Code::DataLoss),
    ] {
        let parts: Vec<_> = parts
            .into_iter()
            .map(|part| SnapshotPart { part: Some(part) })
            .collect();
        let refused = cluster
            .client(CLUSTER, 2, 1)
            .snapshot(iter(parts))
            .await
            .unwrap_err();
        assert_eq!(refused.code(), code, "{refused}");
    }
    let left = || fs::read_dir(cluster.dir(1)).unwrap().flatten();
    let incoming = || left().any(|entry| entry.file_name().to_string_lossy().starts_with("incoming"));
    until("what was received is removed", async || {
        (!incoming()).then_some(())
    })
    .await;
    write(cluster.store(1), 2, "a", "2").await;
    cluster.end().await;
}

/// As after the other nodes were restored from old copies of their disks.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_without_a_change_that_its_receiver_has_is_not_installed() {
    let (cluster, other) = (Cluster::of(1).await, Cluster::of(1).await);
    write(cluster.store(1), 1, "lost", "1").await;
    for sequence in 1..=20 {
        write(other.store(1), sequence, "a", "1").await;
    }
    let parts = other
        .store(1)
        .snapshot_parts(FIRST_EDGE, &Default::default())
        .await
        .unwrap();
    let mut parts: Vec<_> = parts.collect().await;
    if let Some(Part::Header(header)) = &mut parts[0].part {
        header.vote = Some(Vote {
            term: 50,
            node_id: 2,
            committed: true,
        });
    }
    // The reply may be lost because the core stops.
    let _ = cluster.client(CLUSTER, 2, 1).snapshot(iter(parts)).await;
    let store = cluster.store(1);
    let reason = until("it is known that it stopped", async || store.status().stopped).await;
    assert!(reason.contains("the cluster has lost"), "{reason}");
    assert_eq!(value_of(store, "lost"), Some("1".into()));
    cluster.end().await;
    other.end().await;
}

/// The sender has given the first stream up, and its receiver has not learned of that.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_snapshot_takes_the_place_of_one_that_has_stalled() {
    let cluster = Cluster::of(1).await;
    let (parts, receiver) = tokio::sync::mpsc::channel(4);
    parts
        .send(SnapshotPart {
            part: Some(header(50, LAST)),
        })
        .await
        .unwrap();
    let mut client = cluster.client(CLUSTER, 2, 1);
    let sending = tokio::spawn(async move {
        client
            .snapshot(tokio_stream::wrappers::ReceiverStream::new(receiver))
            .await
    });
    let incoming = cluster.dir(1).join("incoming-1");
    until("it is being received", async || incoming.exists().then_some(())).await;
    let refused = cluster
        .client(CLUSTER, 2, 1)
        .snapshot(iter(Vec::new()))
        .await
        .unwrap_err();
    assert_eq!(
        refused.code(),
        Code::DataLoss,
        "it is read, and found empty: {refused}"
    );
    assert_eq!(sending.await.unwrap().unwrap_err().code(), Code::Aborted);
    assert!(!incoming.exists());
    write(cluster.store(1), 1, "a", "1").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_in_flight_while_snapshots_are_taken_all_complete() {
    let cluster = Cluster::with(1, with_short_log).await;
    let store = cluster.store(1);
    let writes =
        (1..=200).map(|n| store.propose(txn(n, Vec::new(), vec![put("a", n.to_string())]), DEADLINE));
    for outcome in futures_util::future::join_all(writes).await {
        outcome.unwrap();
    }
    cluster.end().await;
}
