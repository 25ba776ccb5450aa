//! Writes a snapshot file. It holds at most one block in memory.

use crate::format::{Contents, Head, Totals};
use flate2::{Compression, write::DeflateEncoder};
use sha2::{Digest, Sha256};
use std::io::{self, Write};
use troop_store::{
    Table, block,
    state::{Pair, StateSummary},
    state_machine::fingerprint,
};

pub struct SnapshotWriter<W> {
    out: Hashed<W>,
    head: Head,
    totals: Totals,
}

struct Hashed<W> {
    out: W,
    sha256: Sha256,
    bytes: u64,
}

impl<W: Write> Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sha256.update(bytes);
        self.bytes += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    fn write_line(&mut self, value: &impl serde::Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        self.write(&line)
    }
}

impl<W: Write> SnapshotWriter<W> {
    /// Starts a file and writes its header. `summary` describes the state. Its digest is recomputed instead of copied,
    /// because the file may leave out rows.
    pub fn new(out: W, head: Head, summary: &StateSummary) -> io::Result<Self> {
        let mut out = Hashed {
            out,
            sha256: Sha256::new(),
            bytes: 0,
        };
        out.write_line(&head)?;
        let totals = Totals {
            blocks: 0,
            rows: 0,
            events: 0,
            digest: 0,
            chain: summary.chain,
            events_from: summary.events_from.get(),
        };
        Ok(SnapshotWriter { out, head, totals })
    }

    pub fn add(&mut self, table: Table, pairs: &[Pair]) -> io::Result<()> {
        self.write_block(&self.deflated(table, pairs)?)?;
        self.totals.add(table, pairs);
        Ok(())
    }

    pub fn add_ledger(&mut self, pairs: &[Pair]) -> io::Result<()> {
        self.write_block(
            &[
                self.deflated(Table::Rows, &[])?,
                self.deflated(Table::Rows, pairs)?,
            ]
            .concat(),
        )?;
        self.totals.add(Table::Rows, &[]);
        Ok(())
    }

    fn deflated(&self, table: Table, pairs: &[Pair]) -> io::Result<Vec<u8>> {
        let frame = block::encode(self.totals.blocks, table, pairs).map_err(io::Error::other)?;
        let mut deflated = DeflateEncoder::new(Vec::new(), Compression::fast());
        deflated.write_all(&frame)?;
        deflated.finish()
    }

    fn write_block(&mut self, deflated: &[u8]) -> io::Result<()> {
        let length = u32::try_from(deflated.len()).map_err(io::Error::other)?;
        self.out.write(&length.to_le_bytes())?;
        self.out.write(deflated)
    }

    /// Completes the file and returns what was written.
    pub fn finish(mut self) -> io::Result<(W, Contents)> {
        self.out.write(&0u32.to_le_bytes())?;
        self.out.write_line(&self.totals)?;
        let Hashed {
            mut out,
            sha256,
            bytes,
        } = self.out;
        let sha256 = hex::encode(sha256.finalize());
        writeln!(out, "{sha256}")?;
        out.flush()?;
        let contents = Contents {
            head: self.head,
            totals: self.totals,
            bytes: bytes + sha256.len() as u64 + 1,
            sha256,
        };
        Ok((out, contents))
    }
}

impl Totals {
    pub(crate) fn add(&mut self, table: Table, pairs: &[Pair]) {
        self.blocks += 1;
        match table {
            Table::Rows => {
                self.rows += pairs.len() as u64;
                for (key, value) in pairs {
                    self.digest = self.digest.wrapping_add(fingerprint(key, value));
                }
            }
            Table::Events => self.events += pairs.len() as u64,
            Table::Sessions | Table::Meta => {}
        }
    }
}
