//! The data directory.
//!
//! ```text
//! <data>/raft/              RocksDB: log, vote, marks. Small synced writes.
//! <data>/raft/PROBE         synced by an idle node, to find out whether the disk works
//! <data>/state-<n>/         RocksDB: rows, events, sessions, meta. Not synced when entries are applied.
//! <data>/STATE              name of the current state-<n>; replaced by rename
//! <data>/SYNCED             how far raft/ was synced: what must be there at the next start
//! <data>/CREATED            its own time of birth, which tells this directory from a copy
//! <data>/LOCK               held while anything here is open
//! <data>/reserve/           space for the case of a full disk; see `troop_runtime::disk_reserve`
//! <data>/checkpoint-<n>/    hard links of a state at a log id, source of a snapshot
//! <data>/copy-<n>/          hard links of a state, source of a snapshot file
//! <data>/incoming-<n>/      a snapshot while it is received
//! ```
//!
//! There are two RocksDB instances because the log syncs often and is purged soon, while the state is kept
//! and not synced; and because a received snapshot replaces the whole state, by a rename, without touching
//! the vote.

pub mod copy_mark;
mod database_memory;
pub mod flusher;
pub mod layout;
mod library;
pub mod log;
mod log_sizes;
mod log_tail;
mod log_writer;
pub mod snapshot;
pub mod state;
pub mod stored;
pub mod stream;
pub mod synced;
pub mod watchdog;

pub use layout::{DiskError, Layout};
pub use log::LogStore;
pub use snapshot::{Snapshot, SnapshotDir};
pub use state::StateDb;
