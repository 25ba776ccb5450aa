//! The state of a node at one revision, and the snapshot file that is written from it.

use crate::{
    format::{Contents, FORMAT, Head},
    writer::SnapshotWriter,
};
use std::io;
use troop_store::{Table, state::Pair, state_machine::StateSummary};

/// The size of a block of the ledger, which is that of a block of rows.
const LEDGER_BLOCK_BYTES: usize = 256 << 10;

/// Reads rows and events block by block.
pub trait Rows: Send {
    fn summary(&self) -> StateSummary;

    /// Returns the next block of rows with its table, or `None` after the last block.
    fn next_pairs(&mut self) -> io::Result<Option<(Table, Vec<Pair>)>>;

    /// Returns the pairs of the node's ledger, as they are stored.
    fn ledger(&self) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        Box::new(std::iter::empty())
    }

    /// Whether [`Rows::ledger`] lacks usage that the cluster has counted.
    fn lacks_usage(&self) -> bool {
        false
    }
}

pub fn head(cluster: &str, rows: &dyn Rows, router_flavor: &str, taken_at_ms: u64) -> Head {
    Head {
        format: FORMAT,
        cluster: cluster.to_owned(),
        revision: rows.summary().revision.get(),
        taken_at_ms,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        router_flavor: router_flavor.to_owned(),
        lacks_usage: rows.lacks_usage(),
    }
}

/// Writes a whole snapshot file.
pub fn write_snapshot<W: io::Write>(rows: &mut dyn Rows, head: Head, out: W) -> io::Result<(W, Contents)> {
    let mut writer = SnapshotWriter::new(out, head, &rows.summary())?;
    while let Some((table, pairs)) = rows.next_pairs()? {
        writer.add(table, &pairs)?;
    }
    let (mut block, mut bytes, mut ledger) = (Vec::new(), 0, rows.ledger().peekable());
    while let Some(pair) = ledger.next().transpose()? {
        bytes += pair.0.len() + pair.1.len();
        block.push(pair);
        if bytes >= LEDGER_BLOCK_BYTES || ledger.peek().is_none() {
            writer.add_ledger(&block)?;
            (block, bytes) = (Vec::new(), 0);
        }
    }
    writer.finish()
}
