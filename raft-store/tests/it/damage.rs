//! Damage to the log on disk, and how the next start handles it.

use bytes::Bytes;
use openraft::{
    RaftLogReader,
    storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::Write,
    ops::Range,
    path::{Path, PathBuf},
};
use tempfile::TempDir;
use troop_raft_store::{
    disk::{DiskError, Layout, LogStore, StateDb},
    state_machine::StateMachine,
    types::{
        CommittedLeaderId, Entry, LogId, Membership, Packed, Payload, Peer, SnapshotMeta, StoredMembership,
        Vote,
    },
};

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId { term: 1, node_id: 1 }, index)
}

fn entry(index: u64) -> Entry {
    let text = format!("the text of entry {index}");
    Entry {
        log_id: log_id(index),
        payload: Payload::Normal(Packed(Bytes::from(text))),
    }
}

fn open(dir: &Path) -> Result<LogStore, DiskError> {
    let layout = Layout::open(dir)?;
    LogStore::open(&layout, StateDb::open(&layout)?)
}

/// A directory whose log holds the acknowledged entries 0 to 9.
async fn ten_entries() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    log.blocking_append((0..10).map(entry)).await.unwrap();
    dir
}

/// RocksDB's write-ahead log, which still holds all entries.
fn wal(dir: &TempDir) -> PathBuf {
    let files = fs::read_dir(dir.path().join("raft")).unwrap().flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|e| e == "log"));
    logs.map(|file| file.path()).max().unwrap()
}

fn place_of(bytes: &[u8], text: &str) -> usize {
    let mut windows = bytes.windows(text.len());
    windows.position(|window| window == text.as_bytes()).unwrap()
}

fn refused(dir: &TempDir) -> String {
    let Err(error) = open(dir.path()) else {
        panic!("a damaged log was opened")
    };
    assert!(matches!(error, DiskError::Damaged { .. }), "{error}");
    let message = error.to_string();
    assert!(message.contains("troop node remove"), "{message}");
    message
}

#[tokio::test]
async fn a_record_torn_by_a_power_failure_is_dropped() {
    let dir = ten_entries().await;
    let mut file = OpenOptions::new().append(true).open(wal(&dir)).unwrap();
    // Checksum, length 200, type "full record"; then too few bytes.
    file.write_all(&[1, 2, 3, 4, 200, 0, 1, 9, 9, 9]).unwrap();
    let log = open(dir.path()).unwrap();
    assert_eq!(log.last_log_id().unwrap(), Some(log_id(9)));
}

/// The unit in which a disk writes, or fails to.
const SECTOR_BYTES: usize = 512;

/// A log whose last entries were written but not acknowledged when the power failed.
struct InterruptedLog {
    dir: TempDir,
    acknowledged: Vec<Entry>,
    /// The length of the write-ahead log at the last sync.
    synced_bytes: usize,
}

impl InterruptedLog {
    async fn generate(random: &mut StdRng) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path()).unwrap();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        let count = random.random_range(1..6);
        let acknowledged = Vec::from_iter((0..count).map(|index| large_entry(index, random)));
        for entry in &acknowledged {
            log.blocking_append([entry.clone()]).await.unwrap();
        }
        let synced_bytes = fs::read(wal(&dir)).unwrap().len();
        let record = fs::read(dir.path().join("SYNCED")).unwrap();
        for index in count..count + random.random_range(1..4) {
            log.blocking_append([large_entry(index, random)]).await.unwrap();
        }
        drop(log);
        fs::write(dir.path().join("SYNCED"), record).unwrap();
        InterruptedLog {
            dir,
            acknowledged,
            synced_bytes,
        }
    }

    /// Makes the write-ahead log read as zeros from a random sector on that begins within `range`: up to its end, or for
    /// one page. Returns the file's new content.
    fn tear(&self, range: impl FnOnce(usize) -> Range<usize>, random: &mut StdRng) -> Vec<u8> {
        let mut bytes = fs::read(wal(&self.dir)).unwrap();
        let range = range(bytes.len());
        let sectors = range.start.div_ceil(SECTOR_BYTES)..range.end.div_ceil(SECTOR_BYTES);
        let from = random.random_range(sectors) * SECTOR_BYTES;
        let lost_bytes = if random.random_ratio(2, 3) {
            usize::MAX
        } else {
            4_096
        };
        bytes[from..]
            .iter_mut()
            .take(lost_bytes)
            .for_each(|byte| *byte = 0);
        fs::write(wal(&self.dir), &bytes).unwrap();
        bytes
    }
}

/// An entry of a few sectors, or of several blocks of the write-ahead log.
fn large_entry(index: u64, random: &mut StdRng) -> Entry {
    let bytes_max = if random.random() { 6_000 } else { 90_000 };
    let bytes = random.random_range(2 * SECTOR_BYTES..bytes_max);
    Entry {
        log_id: log_id(index),
        payload: Payload::Normal(Packed(vec![random.random_range(1..=u8::MAX); bytes].into())),
    }
}

fn contents(entries: &[Entry]) -> Vec<(u64, Bytes)> {
    let content = |entry: &Entry| match &entry.payload {
        Payload::Normal(packed) => (entry.log_id.index, packed.0.clone()),
        _ => panic!("no such entry was written"),
    };
    entries.iter().map(content).collect()
}

#[tokio::test]
async fn a_log_with_any_tear_after_its_last_sync_opens_with_all_acknowledged_entries() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let torn = InterruptedLog::generate(random).await;
        torn.tear(|end| torn.synced_bytes..end, random);
        let mut log = open(torn.dir.path()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let mut found = log.reader().try_get_log_entries(0..100).await.unwrap();
        assert!(
            contents(&found).starts_with(&contents(&torn.acknowledged)),
            "seed {seed}"
        );
        // What is written after the tear must not be dropped with it at the next start.
        let next = entry(found.len() as u64);
        log.blocking_append([next.clone()]).await.unwrap();
        found.push(next);
        drop(log);
        let log = open(torn.dir.path()).unwrap();
        let reopened = log.reader().try_get_log_entries(0..100).await.unwrap();
        assert!(contents(&reopened) == contents(&found), "seed {seed}");
    }
}

#[tokio::test]
async fn a_log_with_any_tear_before_its_last_sync_is_refused_and_left_as_it_is() {
    for seed in 0..20 {
        let random = &mut StdRng::seed_from_u64(seed);
        let torn = InterruptedLog::generate(random).await;
        let bytes = torn.tear(|_| SECTOR_BYTES..torn.synced_bytes - SECTOR_BYTES, random);
        let file = wal(&torn.dir);
        refused(&torn.dir);
        assert!(fs::read(file).unwrap() == bytes, "seed {seed}");
    }
}

#[tokio::test]
async fn without_the_record_of_the_last_sync_a_tear_is_refused() {
    let random = &mut StdRng::seed_from_u64(0);
    let torn = InterruptedLog::generate(random).await;
    torn.tear(|_| SECTOR_BYTES..2 * SECTOR_BYTES, random);
    fs::remove_file(torn.dir.path().join("SYNCED")).unwrap();
    refused(&torn.dir);
}

#[tokio::test]
async fn a_damaged_acknowledged_entry_stops_the_start_with_advice() {
    let dir = ten_entries().await;
    let file = wal(&dir);
    let mut bytes = fs::read(&file).unwrap();
    let at = place_of(&bytes, "the text of entry 4");
    bytes[at] ^= 1;
    fs::write(&file, bytes).unwrap();
    refused(&dir);
}

/// To RocksDB this looks like a torn record at the end.
#[tokio::test]
async fn a_lost_acknowledged_entry_stops_the_start_with_advice() {
    let dir = ten_entries().await;
    let file = wal(&dir);
    let bytes = fs::read(&file).unwrap();
    let at = place_of(&bytes, "the text of entry 7");
    fs::write(&file, &bytes[..at]).unwrap();
    let message = refused(&dir);
    assert!(message.contains("the disk lost its end"), "{message}");
}

#[tokio::test]
async fn truncation_and_purge_survive_a_restart() {
    let dir = ten_entries().await;
    let mut log = open(dir.path()).unwrap();
    log.truncate_after(Some(log_id(7))).await.unwrap();
    log.purge(log_id(2)).await.unwrap();
    drop(log);
    let mut log = open(dir.path()).unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (Some(log_id(2)), Some(log_id(7)))
    );
    let entries = log.reader().try_get_log_entries(0..100).await.unwrap();
    let indexes: Vec<_> = entries.iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, [3, 4, 5, 6, 7]);
    // The first entry of the range is gone: the rest must not be returned as the whole range.
    assert!(
        log.reader()
            .limited_get_log_entries(1, 6)
            .await
            .unwrap()
            .is_empty()
    );
    log.truncate_after(None).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(2)));
}

#[tokio::test]
async fn a_log_that_starts_after_the_state_ends_is_refused() {
    let dir = ten_entries().await;
    let mut log = open(dir.path()).unwrap();
    log.purge(log_id(5)).await.unwrap();
    for (applied, fits) in [(None, false), (Some(4), false), (Some(5), true), (Some(9), true)] {
        assert_eq!(
            log.check_continuity(applied.map(log_id)).is_ok(),
            fits,
            "{applied:?}"
        );
    }
}

#[tokio::test]
async fn a_snapshot_with_wrong_metadata_is_refused_and_the_old_state_stays() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDb::open(&Layout::open(dir.path()).unwrap()).unwrap();
    let mut state_machine = StateMachine::open(state.clone()).unwrap();
    let nodes = BTreeMap::from([(1, Peer::default())]);
    let members = Membership::new(vec![[1].into()], nodes).unwrap();
    let meta = |index| SnapshotMeta {
        last_log_id: Some(log_id(index)),
        last_membership: StoredMembership::new(Some(log_id(1)), members.clone()),
    };
    let before = state.current().path();
    let empty = state.checkpoint().unwrap();
    let refused = state_machine.install_snapshot(&meta(9), empty).await.unwrap_err();
    assert!(refused.to_string().contains("the snapshot says"), "{refused}");
    assert_eq!(state.current().path(), before);
    drop((state_machine, state));
    let state = StateDb::open(&Layout::open(dir.path()).unwrap()).unwrap();
    assert_eq!(state.current().path(), before);
}
