//! Options of one store, and its limits. The sizes of its caches and write buffers are in [`troop_stdx::memory`].

use crate::{simulated_disk::SimulatedDisk, timing::PinnedTiming};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// A disk write or sync that has not returned after this time counts as hanging. Working disks take at most a second.
/// An Admin API write has a five-second deadline, within which it must still reach the next leader.
pub const DISK_HANGS_AFTER: Duration = Duration::from_secs(3);
/// A node that has synced nothing for this long syncs a small probe file, so that a hanging disk is detected even
/// without writes.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a member may take to reply to a ping or a heartbeat, or to accept a replication stream. It allows for a new
/// connection and one call at the longest round trip. A shorter timeout would gain nothing, since the next call would
/// use the same connection.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of threads in Raft's dedicated runtime: one for the core and one for the network, so that neither waits
/// behind proxy traffic.
pub const RUNTIME_THREADS: usize = 2;
/// The number of entries that are kept before a snapshot, so that a live follower never needs a snapshot. An installed
/// snapshot can overtake entries that the follower has not applied yet, which openraft may not survive
/// (databendlabs/openraft#2116). Installation also waits for such entries; see [`INSTALL_WAIT`].
pub const LOG_KEEP_MIN: u64 = 50_000;
/// Keeping fewer entries than this is allowed, for tests that force snapshots, but logs a warning. A node that was
/// briefly offline, or that applies slowly, would be sent the whole state.
pub const LOG_KEEP_LOW: u64 = 5_000;
/// The most bytes of the log that a purge keeps, even if that is fewer entries than [`Options::log_keep_entries`]. Both
/// limits meet at 1.3 KB per entry, which is more than most changes to one entity. The log is purged when it reaches
/// twice this size.
pub const LOG_KEEP_BYTES: usize = 64 << 20;
/// The most bytes of the log that a purge keeps while disk space is low. It is the size of one append message.
pub const LOG_KEEP_SHORT_BYTES: usize = 4 << 20;
/// The most entries in one append message. [`APPEND_MAX_BYTES`] also applies.
pub const APPEND_MAX_ENTRIES: u64 = 512;
/// The most bytes of entries in one append message. At 100 Mbit/s they take a third of a second, well below the
/// election timeout.
pub const APPEND_MAX_BYTES: usize = 4 << 20;
/// The size limit of a message between nodes. It fits a full append whose last entry has the maximum size, plus the
/// envelope.
pub const MESSAGE_MAX_BYTES: usize = 16 << 20;
/// The most entries that are applied in one write batch. This bounds the batch's memory, and how long a reader waits
/// for the next revision.
pub const APPLY_MAX_ENTRIES: usize = 512;
/// The most bytes of entries that are applied in one write batch; [`APPLY_MAX_ENTRIES`] also applies. The resulting
/// rows, their events and the replaced values take a few times as much memory.
pub const APPLY_MAX_BYTES: usize = 4 << 20;
/// The target size of the rows in one block of a snapshot stream.
pub const SNAPSHOT_BLOCK_BYTES: usize = 256 << 10;
/// The most bytes of entries or of a snapshot block in one message, and so the most that a broken connection loses.
/// They take one second at 256 kbit/s.
pub const PIECE_BYTES: usize = 32 << 10;
/// How many parts of a snapshot are read ahead of the network: the pieces of one block.
pub const SNAPSHOT_PARTS_AHEAD: usize = SNAPSHOT_BLOCK_BYTES / PIECE_BYTES;
/// The longest that one connection may take to send a snapshot. It allows for 2 GB at 256 kbit/s, which is a history of
/// the default size plus as much configuration. A dead sender or receiver is detected much sooner.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest wait for the next part of a snapshot. It only ends a transfer whose sender is stuck, because the
/// connection of a dead sender is closed much sooner.
pub const SNAPSHOT_PART_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a received snapshot waits for entries that this node is still applying. It allows for several write
/// batches. After a timeout, the sender tries again.
pub const INSTALL_WAIT: Duration = Duration::from_secs(2);
/// How long the log is retained for a node that makes no visible progress with a snapshot or the entries after it. The
/// node may need this time to read 2 MiB in transit at 256 kbit/s, to install the snapshot and to reconnect.
pub const LOG_HOLD_TIME: Duration = Duration::from_secs(150);
/// How many bytes the log may grow after the last snapshot while it is retained for nodes that are catching up. At
/// 1,000 one-kilobyte changes per second, this lasts eight minutes; at 100 per second, it lasts longer than most
/// snapshots take.
pub const LOG_HELD_MAX_BYTES: usize = 512 << 20;
/// The most bytes of proposals in flight on this node. Further proposals wait.
pub const PROPOSALS_MAX_BYTES: usize = 64 << 20;
/// The smallest size that a proposal counts as against `PROPOSALS_MAX_BYTES`. This limits the proposals in flight to
/// 4,096.
pub const PROPOSAL_MIN_BYTES: usize = 16 << 10;
/// The most proposals that are appended or forwarded in one batch. Only proposals of up to [`PROPOSAL_MIN_BYTES`] are
/// forwarded in batches, so such a call has at most 2 MiB.
pub const BATCH_MAX_PROPOSALS: usize = 128;
/// The longest that a proposal waits for the previous batch to complete. The limit lets several batches be in flight on
/// a slow disk or network.
pub const BATCH_WAIT: Duration = Duration::from_millis(2);
/// The most proposals that a batch waits for. At this size, the fixed cost of a batch is small compared with that of
/// its proposals, and further clients can fill the next batch meanwhile.
pub const BATCH_EXPECTED_MAX: usize = 32;
/// How long a batch waits for each proposal that it expects. This is about the time that one write costs a cluster of
/// three members.
pub const BATCH_WAIT_PER_PROPOSAL: Duration = Duration::from_micros(250);
/// The longest wait for a membership change to be committed. After a timeout, the change may still be committed later.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of entries that an edge gets in one batch.
pub const FEED_BATCH_BYTES: usize = 1 << 20;
/// The most edges that are served from disk at once, so that they do not starve the log's writes.
pub const FEED_DISK_READS: usize = 2;
/// The pause between two messages to one edge is this time multiplied by the number of edges that follow this node. All
/// edges together then get at most 2,000 messages a second, which leaves the CPU to writes.
pub const FEED_PAUSE_PER_EDGE: Duration = Duration::from_micros(500);
/// The longest pause between two messages to an edge. It adds up to this much time to a write with `?wait=all`.
pub const FEED_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Below this much free disk space, the leader accepts only deletes and blocks.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;
/// How many empty entries a recovery appends after the new membership. The lost members may have acknowledged changes
/// at those revisions, and one revision must never stand for two states, because clients compare entities by revision.
/// The value is more than the other members write while one node is briefly offline, and takes a second to write and
/// apply.
pub const RECOVERY_SKIPS_REVISIONS: usize = 100_000;

#[derive(Clone, Debug)]
pub struct Options {
    pub data_dir: PathBuf,
    pub node_id: u64,
    /// A snapshot is taken after this many entries.
    pub snapshot_every_entries: u64,
    /// How many entries before a snapshot are kept in the log. Only tests that force snapshots set it below
    /// [`LOG_KEEP_MIN`].
    pub log_keep_entries: u64,
    /// The approximate size limit of the entries that a purge keeps. Only tests set it below [`LOG_KEEP_BYTES`].
    pub log_keep_bytes: usize,
    /// How long the log is retained for a catching-up node that makes no progress. Only tests that force snapshots set
    /// it below [`LOG_HOLD_TIME`].
    pub log_hold_time: Duration,
    /// Below this much free disk space, the leader accepts only deletes and blocks.
    pub disk_reserve_bytes: u64,
    /// The kinds of entities that block clients, and can therefore be written while the disk is nearly full.
    pub urgent_entities: &'static [&'static str],
    /// The node follows the log without being a member. See [`crate::edge`].
    pub is_edge: bool,
    /// The Raft timeouts that are fixed instead of being derived from measured network delays.
    pub pinned_timing: PinnedTiming,
    /// How many revisions a recovery skips. Only tests set it below [`RECOVERY_SKIPS_REVISIONS`].
    pub recovery_skips_revisions: usize,
    /// A disk with simulated sync times. Only the cluster simulation sets this.
    pub simulated_disk: Option<Arc<dyn SimulatedDisk>>,
}

impl Options {
    pub fn new(data_dir: PathBuf, node_id: u64) -> Self {
        Options {
            data_dir,
            node_id,
            snapshot_every_entries: 10_000,
            log_keep_entries: LOG_KEEP_MIN,
            log_keep_bytes: LOG_KEEP_BYTES,
            log_hold_time: LOG_HOLD_TIME,
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            urgent_entities: &[],
            is_edge: false,
            pinned_timing: PinnedTiming::default(),
            recovery_skips_revisions: RECOVERY_SKIPS_REVISIONS,
            simulated_disk: None,
        }
    }
}
