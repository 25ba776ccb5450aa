//! Tracks spending against budgets, in accounts of the ledger. Every node keeps all of these accounts in memory.

pub(crate) mod account;
pub mod released_file;
pub(crate) mod spending;
#[cfg(test)]
mod tests;
