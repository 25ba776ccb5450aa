//! Limits the log's size in bytes, since openraft counts only entries, and frees the disk space of purged entries.
//!
//! While disk space is low, the log is kept much shorter, and the state is compacted after deletions. Entries that are
//! still being sent to a node are kept up to [`LOG_HELD_MAX_BYTES`], unless the disk is full.

use super::{DiskSpace, RaftStore, measuring::running};
use crate::{
    disk::{DiskError, state::compaction},
    options::{LOG_HELD_MAX_BYTES, LOG_KEEP_SHORT_BYTES},
};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use troop_runtime::blocking;
use troop_store::{Store as _, state_machine::StateSummary};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between triggering a snapshot and the purge that depends on it.
const PURGE_PAUSE: Duration = Duration::from_millis(200);
/// The log is compacted only if the free space exceeds the log's size by this much, which leaves room to flush its
/// write buffer.
const LOG_FLUSH_BYTES: u64 = 16 << 20;
/// The shortest pause between two compactions of the state. A history purge takes many log entries, and one compaction
/// should cover them all.
const COMPACTION_PAUSE_MIN: Duration = Duration::from_secs(5);
/// The pause after a compaction is at least this many times its duration, so that the disk has time for writes.
const COMPACTION_PAUSE_FACTOR: u32 = 20;

impl RaftStore {
    /// Spawns the tasks that limit the log's size and compact the databases. They run until Raft stops.
    pub(super) fn reclaim_space(self: &Arc<Self>) {
        tokio::spawn(limit_log(Arc::downgrade(self)));
        tokio::spawn(compact(Arc::downgrade(self)));
    }

    /// Returns the index up to which the log should be purged, or `None` until the log has grown to twice its retained
    /// size.
    fn purge_point(&self) -> Option<u64> {
        let disk = self.disk_space();
        let mut kept_bytes = self.options.log_keep_bytes;
        if disk.is_some_and(|disk| disk.is_short()) {
            kept_bytes = kept_bytes.min(LOG_KEEP_SHORT_BYTES);
        }
        let log = self.log.store();
        let sizes = log.sizes();
        let due = sizes.last_beyond(kept_bytes.saturating_mul(2))?;
        let mut upto = sizes.last_beyond(kept_bytes)?.min(self.progress.applied_index());
        if sizes.bytes() < LOG_HELD_MAX_BYTES && !disk.is_some_and(|disk| disk.is_full()) {
            upto = upto.min(self.holds.needed_after().unwrap_or(upto));
        }
        (upto >= due).then_some(upto)
    }
}

async fn limit_log(weak: Weak<RaftStore>) {
    let mut pause = POLL_INTERVAL;
    loop {
        sleep(pause).await;
        let Some(store) = running(&weak) else { return };
        pause = POLL_INTERVAL;
        if let Some(upto) = store.purge_point() {
            store.purge_log(upto).await;
            pause = PURGE_PAUSE;
        }
    }
}

/// Compacts the log and the state when that would free space. It holds no reference to the store during a compaction,
/// which can take minutes.
async fn compact(weak: Weak<RaftStore>) {
    let (mut deletions, mut not_before) = (Deletions::default(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(store) = running(&weak) else { return };
        let (Some(disk), Ok(summary)) = (store.disk_space(), store.summary()) else {
            continue;
        };
        let (log, state) = (store.log.store(), store.state.clone());
        drop(store);
        let has_room = disk.free_bytes >= log.sizes().bytes() as u64 + LOG_FLUSH_BYTES;
        if has_room && log.sizes().take_purged(LOG_KEEP_SHORT_BYTES) {
            run(move || log.compact()).await;
            continue;
        }
        deletions.record(summary, disk);
        // Without room for a flush nothing is compacted, and the snapshot below would use up the reserve.
        if disk.free_bytes < compaction::FLUSH_BYTES {
            continue;
        }
        if !disk.is_short() || Instant::now() < not_before || !std::mem::take(&mut deletions.are_pending) {
            continue;
        }
        let begun = Instant::now();
        run(move || state.current().compact(summary.events_from, disk.free_bytes)).await;
        not_before = Instant::now() + COMPACTION_PAUSE_MIN.max(begun.elapsed() * COMPACTION_PAUSE_FACTOR);
        // The last snapshot keeps the compacted files alive through hard links, so a new snapshot must replace it.
        // An error means that Raft has stopped.
        if let Some(raft) = running(&weak).map(|store| store.raft()) {
            let _ = raft.trigger().snapshot().await;
        }
    }
}

async fn run(compaction: impl FnOnce() -> Result<(), DiskError> + Send + 'static) {
    if let Ok(Err(error)) = blocking::spawn(compaction).await {
        tracing::warn!(%error, "cannot free the disk space of deleted data");
    }
}

/// Compares successive summaries of the state to find out whether a compaction could free space.
#[derive(Default)]
struct Deletions {
    last: Option<StateSummary>,
    are_pending: bool,
}

impl Deletions {
    fn record(&mut self, now: StateSummary, disk: DiskSpace) {
        // The first check always requests a compaction, because the previous process may have exited before it could
        // run one.
        self.are_pending |= self.last.replace(now).is_none_or(|last| {
            let has_lost_events = now.events_from != last.events_from || now.events_kept < last.events_kept;
            has_lost_events || (disk.is_full() && now.revision != last.revision)
        });
    }
}
