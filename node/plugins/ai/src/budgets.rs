//! What has been spent of budgets: kept by every node, on its disk too, and exchanged with the others outside Raft.
//! Each process counts its own share of an account, and only it changes that. So shares can be copied in any order, any
//! number of times and by way of any node, and the newest version of each always wins.

pub(crate) mod account;
pub mod budget_sync;
pub(crate) mod ledger;
pub(crate) mod ledger_file;
pub(crate) mod ledger_sync;
mod share;
#[cfg(test)]
mod tests;
