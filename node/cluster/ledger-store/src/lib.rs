//! The ledger's place on the disk: a RocksDB in the folder `ledger` of the data directory. It has its own write-ahead log,
//! so its writes and stalls never hold up the Raft log.

mod database;
mod sealed;

pub use database::{Database, FOLDER};
pub use sealed::Sealed;
