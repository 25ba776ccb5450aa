//! Resumable transfers of entries and snapshots: after a broken connection, a transfer continues where it stopped.
//!
//! No message is much longer than [`PIECE_BYTES`](crate::options::PIECE_BYTES). The receiver keeps what has arrived, and
//! tells the next sender how much it has.

pub(crate) mod entries;
pub(crate) mod incoming_snapshot;
pub(crate) mod outgoing_snapshot;
pub(crate) mod pieces;
