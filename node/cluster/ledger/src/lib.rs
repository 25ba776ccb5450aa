//! The ledger keeps the counts that must outlive a process: quotas, budgets, usage, the last use of credentials, and a
//! month of traffic. It lies outside the Raft log, so that counting needs no quorum.
//!
//! Each process adds only to its own share of a [`row`], so copies of a row can be merged in any order and repeatedly.
//! A node keeps its rows in a [`book`] on disk, and exchanges changed rows with the members every second. Quotas and
//! budgets decide on requests, so those in use are also [`accounts`] in memory, which nodes exchange ten times as often
//! and without the disk. [`Ledger`] ties these parts together.

pub mod accounts;
pub mod book;
pub mod calendar;
mod caller_quotas;
mod codec;
mod gaps;
mod handover;
mod import;
pub mod key;
mod ledger;
mod marker;
mod peers;
pub mod quotas;
mod replication;
pub mod row;
mod runs;
mod saving;
pub mod storage;
mod tasks;
#[cfg(test)]
mod tests;
pub mod upkeep;
pub mod usage;

pub use ledger::{Host, Ledger, Options};
pub use marker::{mark_as_recovered, mark_as_restored};
pub use runs::{Gap, GapKind};
