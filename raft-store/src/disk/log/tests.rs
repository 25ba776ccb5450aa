//! Tests for entries that the sync thread has not written yet: which readers see them, and when other code writes them
//! instead.

use super::*;
use crate::types::{CommittedLeaderId, Packed, Payload};
use futures_util::TryStreamExt;
use std::{fs, os::unix::fs::MetadataExt};
use tempfile::TempDir;

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId { term, node_id: 1 }, index)
}

fn open() -> (LogStore, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let layout = Layout::open(dir.path()).expect("a layout");
    let state = StateDb::open(&layout).expect("a state");
    (LogStore::open(&layout, state).expect("a log"), dir)
}

/// Appends, but does not wake the sync thread.
fn enqueue(log: &LogStore, term: u64, indexes: Range<u64>, size: usize) {
    let entries = indexes.map(|index| Entry {
        log_id: log_id(term, index),
        payload: Payload::Normal(Packed(Bytes::from(vec![0; size]))),
    });
    log.enqueue(log.frames_of(entries).expect("frames"))
        .expect("queued");
}

fn ids(entries: impl IntoIterator<Item = Entry>) -> Vec<(u64, u64)> {
    let ids = entries.into_iter().map(|entry| entry.log_id);
    ids.map(|id| (id.leader_id.term, id.index)).collect()
}

/// Returns the entries in the database, which is what a restart would find if the process were killed now.
fn written(log: &LogStore) -> Vec<(u64, u64)> {
    ids((0..10).filter_map(|index| log.entry(index).expect("readable")))
}

#[tokio::test]
async fn queued_entries_are_replicated_at_once_and_written_before_they_are_applied() {
    let (mut log, _dir) = open();
    let mut reader = log.reader();
    enqueue(&log, 1, 0..2, 10);
    log.save_committed(Some(log_id(1, 1))).await.unwrap();
    let sent = reader.limited_get_log_entries(0, 2).await.unwrap();
    assert_eq!(ids(sent), [(1, 0), (1, 1)]);
    assert_eq!(log.last_log_id().unwrap(), Some(log_id(1, 1)));
    assert_eq!(log.db.latest_sequence_number(), 0);
    let applied: Vec<Entry> = reader.entries_stream(0..2).await.try_collect().await.unwrap();
    assert_eq!(written(&log), ids(applied));
    assert_eq!(written(&log), [(1, 0), (1, 1)]);
    assert_eq!(
        log.mark::<StoredLogId>(COMMITTED).unwrap(),
        Some(log_id(1, 1).into())
    );
}

#[tokio::test]
async fn truncation_purge_and_vote_come_after_what_was_queued_before_them() {
    let (mut log, _dir) = open();
    enqueue(&log, 1, 0..5, 10);
    log.truncate_after(Some(log_id(1, 1))).await.unwrap();
    assert_eq!(log.last_log_id().unwrap(), Some(log_id(1, 1)));
    enqueue(&log, 2, 2..3, 10);
    log.save_vote(&Vote::new(3, 1)).await.unwrap();
    assert_eq!(written(&log), [(1, 0), (1, 1), (2, 2)]);
    enqueue(&log, 3, 3..5, 10);
    log.purge(log_id(3, 3)).await.unwrap();
    assert_eq!(written(&log), [(3, 4)]);
    assert_eq!(ids(log.reader().entries(0..10, usize::MAX).unwrap()), [(3, 4)]);
}

#[test]
fn a_full_queue_is_written_and_what_left_the_memory_is_read_from_the_database() {
    let (log, _dir) = open();
    enqueue(&log, 1, 0..2, 600 << 10);
    enqueue(&log, 1, 2..3, 10);
    assert_eq!(written(&log), [(1, 0), (1, 1)]);
    let all = log.reader().entries(0..3, usize::MAX).unwrap();
    assert_eq!(ids(all), [(1, 0), (1, 1), (1, 2)]);
}

#[tokio::test]
async fn a_large_transaction_is_not_held_in_memory_before_it_is_applied() {
    let (log, _dir) = open();
    let mut reader = log.reader();
    enqueue(&log, 1, 0..1, READ_AHEAD_ENTRY_MAX_BYTES);
    enqueue(&log, 1, 1..2, READ_AHEAD_ENTRY_MAX_BYTES + 1);
    let whole = reader.entries(0..2, usize::MAX).unwrap();
    let mut ahead: Vec<Entry> = reader.entries_stream(0..2).await.try_collect().await.unwrap();
    assert_eq!(ahead[0].payload, whole[0].payload);
    assert_eq!(ahead[1].payload, Payload::Normal(Packed(Bytes::new())));
    reader.fill_in(&mut ahead[1]).unwrap();
    assert_eq!(ahead[1].payload, whole[1].payload);
}

#[test]
fn the_first_write_preallocates_about_one_buffer() {
    let (log, _dir) = open();
    log.begin_after(log_id(1, 0)).unwrap();
    let files = fs::read_dir(&log.path).unwrap().flatten();
    let files = files.filter_map(|file| file.metadata().ok());
    let bytes: u64 = files.map(|file| file.blocks() * 512).sum();
    assert!(bytes < 2 * buffer_bytes() as u64, "{bytes}");
}

#[test]
fn a_log_without_the_last_entry_of_the_state_continues_after_that_entry() {
    // The log has the entries 0 to 4 of term 3. The state's last applied entry is one of them, conflicts with one of
    // them, or lies beyond them.
    for (applied, remaining) in [
        (log_id(3, 2), 5),
        (log_id(4, 3), 0),
        (log_id(2, 3), 0),
        (log_id(2, 7), 0),
    ] {
        let (log, _dir) = open();
        enqueue(&log, 3, 0..5, 10);
        log.write(|_| {}).unwrap();
        log.align_with(Some(applied)).unwrap();
        assert_eq!(written(&log).len(), remaining, "{applied}");
        let last = if remaining == 0 { applied } else { log_id(3, 4) };
        assert_eq!(log.last_log_id().unwrap(), Some(last));
    }
}
