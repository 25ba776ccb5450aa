//! The log is limited in bytes, and the space of what was deleted comes back.

use crate::{
    cluster::{Cluster, key, txn, value_of, write},
    until::{DEADLINE, until},
};
use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt as _, path::Path};
use troop_raft_store::RaftStore;
use troop_store::{Op, Revision, WritableStore};

const ENTRY_BYTES: usize = 900_000;
const MIB: u64 = 1 << 20;

/// Overwrites one record with values that cannot be compressed.
async fn write_large(store: &RaftStore, count: u64) -> Revision {
    let mut value = vec![0_u8; ENTRY_BYTES];
    rand::fill(&mut value[..]);
    let mut last = Revision::ZERO;
    for sequence in 1..=count {
        value.rotate_left(100_003);
        last = write(store, sequence, "large", value.clone()).await;
    }
    last
}

/// The bytes of all files below a directory. Hard links count once.
fn bytes_in(directory: &Path) -> u64 {
    let (mut sizes, mut directories) = (BTreeMap::new(), vec![directory.to_owned()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => directories.push(entry.path()),
                Ok(found) => drop(sizes.insert(found.ino(), found.len())),
                Err(_) => {}
            }
        }
    }
    sizes.values().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_comes_back_when_records_and_history_are_deleted_on_a_full_disk() {
    let mut cluster = Cluster::of(1).await;
    let last = write_large(cluster.store(1), 40).await;
    cluster.stop(1).await;
    assert!(bytes_in(&cluster.dir(1)) > 60 * MIB);
    cluster
        .start_with(1, |options| options.disk_reserve_bytes = u64::MAX)
        .await;
    let store = cluster.store(1);
    let below = Revision::new(last.get() + 100);
    let deletes = [Op::Delete { key: key("large") }, Op::CompactEvents { below }];
    for (sequence, op) in (100..).zip(deletes) {
        store
            .propose(txn(sequence, Vec::new(), vec![op]), DEADLINE)
            .await
            .unwrap();
    }
    until("the space is free", async || {
        (bytes_in(&cluster.dir(1)) < 12 * MIB).then_some(())
    })
    .await;
    cluster.stop(1).await;
    cluster.start(1).await;
    write(cluster.store(1), 200, "after", "1").await;
    assert_eq!(value_of(cluster.store(1), "large"), None);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_few_large_entries_is_purged_and_a_member_that_was_away_gets_the_state() {
    let mut cluster = Cluster::with(3, |options| options.log_keep_bytes = 2 << 20).await;
    let (away, log_end) = (cluster.follower().await, cluster.log_end());
    cluster.stop(away).await;
    let last = write_large(cluster.store(cluster.leader().await), 16).await;
    for id in cluster.ids() {
        until("the log is purged, and its files are small", async || {
            let is_small = bytes_in(&cluster.dir(id).join("raft")) < 10 * MIB;
            (is_small && cluster.store(id).purged_index() > log_end).then_some(())
        })
        .await;
        assert!(cluster.store(id).purged_index() < last.get());
    }
    cluster.start(away).await;
    cluster.wait_converged().await;
    cluster.end().await;
}
