//! Copies of what other servers own, such as tokens and keys, with their renewal and their health.

mod outside_copy;
mod shared_calls;
mod tasks;

pub use outside_copy::{Expiring, Fetched, Freshness, OutsideCopy, RETRY_INTERVAL, Source};
pub use shared_calls::{Call, SharedCalls};
pub use tasks::{OwnedTasks, Tasks};
