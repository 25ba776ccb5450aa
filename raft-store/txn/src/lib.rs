//! Transactions on replicated state: the log entry, how it is applied, and the trait through which the rest of troop
//! uses it.
//!
//! A [`Txn`] consists of guards, writes, and conditions that must hold afterwards. Every node applies the same entries
//! in the same order with [`state_machine::apply`] on a [`StateView`], and so reaches the same state. The state machine
//! knows nothing of the gateway's entities and has no clock, randomness or schema, so that two versions of troop cannot
//! apply an entry differently. The effects of a transaction are stored as [`Event`]s together with the rows.
//!
//! [`Store`] is the trait that all higher layers use. [`MemoryStore`] implements it in memory, for tests. The crate
//! `raft-store` implements it with Raft and RocksDB.

mod archive;
pub mod block;
mod budget;
mod budget_total;
pub mod change_note;
pub mod chunk;
pub mod codec;
pub mod entry;
pub mod event;
pub mod feature_level;
pub mod frame;
pub mod history;
pub mod key;
mod large_commit;
pub mod memory;
mod recent_events;
pub mod revision;
pub mod row;
mod skip_ranges;
pub mod stage;
pub mod state;
pub mod state_machine;
pub mod store;
pub mod subscription;

pub use archive::Archive;
pub use budget::{ConfigBudget, Estimate};
pub use change_note::ChangeNote;
pub use entry::{Ensure, FailedCondition, Guard, Op, Outcome, RequestId, Txn};
pub use event::{Event, EventBody, Operation};
pub use history::{EventDecoder, History};
pub use key::{Key, Space};
pub use large_commit::{Deadline, LargeCommit};
pub use memory::MemoryStore;
pub use recent_events::RecentEvents;
pub use revision::Revision;
pub use row::Row;
pub use skip_ranges::SkipRanges;
pub use stage::StageId;
pub use state::{Overlay, StateError, StateView, Table};
pub use store::{
    EventPage, EventsError, ProposeError, ReadError, ReadView, Store, ViewError, WritableStore, read,
    scan_all,
};
pub use subscription::Subscription;
