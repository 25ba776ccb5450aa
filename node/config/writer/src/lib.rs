//! The one path on which entities change: single writes, batches, documents and change sets of any size, each at one
//! revision or not at all, and within the rights of a role. Every way builds a [`Plan`], and nothing else can write
//! an entity to the [`ConfigStore`]. This crate knows nothing of HTTP, Raft or RocksDB.

mod attempts;
mod author;
mod batch;
mod change_sets;
mod config_store;
mod document;
mod error;
pub mod expiry;
pub mod feature_level;
mod growth;
pub mod guards;
mod idempotency;
pub mod managed;
mod pending_writes;
mod plan;
mod reads;
mod request_ids;
pub mod retention;
pub mod roles;
mod rollout_commit;
mod rollout_withdrawal;
mod write_order;
mod write_queues;
mod writer;

pub use attempts::{Prepared, write};
pub use author::Author;
pub use batch::Batch;
pub use change_sets::{ChangeSets, Committing, CompleteChangeSet, OpenChangeSet};
pub use config_store::ConfigStore;
pub use document::{
    Comparison, DocumentAttempts, DocumentResult, DocumentWriter, PlannedDocument, Source, joined,
    loaded_fingerprint, records, stored_fingerprint,
};
pub use error::{ChangeError, no_change};
pub use growth::Growth;
pub use idempotency::{IdempotencyKey, StoredResponse, applied_at, stale_rows};
pub use pending_writes::PendingWrites;
pub use plan::Plan;
pub use reads::Reads;
pub use write_queues::WriteQueues;
pub use writer::Writer;
