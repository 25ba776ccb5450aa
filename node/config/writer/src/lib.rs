//! The only code path that changes entities. It handles single writes, batches, declarative configurations and change
//! sets of any size. Each is applied atomically at one revision, within the permissions of a role. Every kind of write
//! builds a [`Plan`], and nothing else can write an entity to the [`ConfigStore`]. This crate does not depend on HTTP,
//! Raft or RocksDB.

mod access_check;
mod attempts;
mod author;
mod batch;
mod change_sets;
mod config_store;
mod document;
pub mod downgrade;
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

pub use access_check::AccessCheck;
pub use attempts::{Prepared, write};
pub use author::{Author, Origin};
pub use batch::Batch;
pub use change_sets::{ChangeSets, Committing, CompleteChangeSet, KeptWrites, OpenChangeSet};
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
