//! Reads a snapshot file block by block. Each block is returned once its own checksum is verified. The file is known to
//! be complete only after the last block, so nothing read from it may be used before then.

use crate::format::{BLOCK_MAX_BYTES, Contents, FORMAT, Head, LINE_MAX_BYTES, SHA256_DIGITS, Totals};
use flate2::bufread::DeflateDecoder;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use thiserror::Error;
use troop_store::{Table, block, state::Pair, state_machine};

#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error("it is not a snapshot of troop")]
    Foreign,
    #[error("it was written by a newer version of troop (format {found}): use that version or a newer one")]
    Newer { found: u32 },
    #[error("it is incomplete: it was cut off after {bytes} bytes")]
    Cut { bytes: u64 },
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it cannot be read: {0}")]
    Read(io::Error),
}

pub struct SnapshotReader<R> {
    input: BufReader<R>,
    sha256: Sha256,
    bytes: u64,
    head: Head,
    totals: Totals,
    finished: Option<Contents>,
    ledger: Vec<Pair>,
}

/// The format number of a snapshot file. It is parsed first, because the rest of a newer header may not parse.
#[derive(Deserialize)]
struct Format {
    troop_snapshot: u32,
}

impl<R: Read> SnapshotReader<R> {
    pub fn open(input: R) -> Result<Self, SnapshotError> {
        let mut reader = SnapshotReader {
            input: BufReader::new(input),
            sha256: Sha256::new(),
            bytes: 0,
            head: Head {
                format: FORMAT,
                cluster: String::new(),
                revision: 0,
                taken_at_ms: 0,
                version: String::new(),
                router_flavor: String::new(),
                lacks_usage: false,
            },
            totals: Totals {
                blocks: 0,
                rows: 0,
                events: 0,
                digest: 0,
                chain: 0,
                events_from: 0,
            },
            finished: None,
            ledger: Vec::new(),
        };
        let line = reader.line()?;
        let Format {
            troop_snapshot: found,
        } = serde_json::from_slice(&line).map_err(|_| SnapshotError::Foreign)?;
        if found != FORMAT {
            return Err(SnapshotError::Newer { found });
        }
        reader.head = serde_json::from_slice(&line).map_err(|e| SnapshotError::Damaged(e.to_string()))?;
        Ok(reader)
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Returns the next block of rows, or `None` once the whole file has been read and verified.
    pub fn next_block(&mut self) -> Result<Option<(Table, Vec<Pair>)>, SnapshotError> {
        if self.finished.is_some() {
            return Ok(None);
        }
        let mut length = [0; 4];
        self.fill(&mut length)?;
        let length = u32::from_le_bytes(length);
        if length == 0 {
            self.finish()?;
            return Ok(None);
        }
        let ordinal = self.totals.blocks;
        let damaged = |reason: String| SnapshotError::Damaged(format!("block {ordinal}: {reason}"));
        if length > BLOCK_MAX_BYTES {
            return Err(damaged(format!("a length of {length} bytes is too large")));
        }
        let mut deflated = vec![0; length as usize];
        self.fill(&mut deflated)?;
        let mut rest = &deflated[..];
        let (table, pairs) = inflate(ordinal, &mut rest).map_err(damaged)?;
        self.ledger = if rest.is_empty() {
            Vec::new()
        } else {
            inflate(ordinal, &mut rest).map_err(damaged)?.1
        };
        check_rows(table, &pairs).map_err(|e| damaged(e.to_string()))?;
        self.totals.add(table, &pairs);
        Ok(Some((table, pairs)))
    }

    /// Returns the part of the ledger that came with the last block.
    pub fn take_ledger(&mut self) -> Vec<Pair> {
        std::mem::take(&mut self.ledger)
    }

    /// Returns the description of the file, once [`SnapshotReader::next_block`] has returned `None`.
    pub fn contents(&self) -> Option<&Contents> {
        self.finished.as_ref()
    }

    fn finish(&mut self) -> Result<(), SnapshotError> {
        let line = self.line()?;
        let totals: Totals =
            serde_json::from_slice(&line).map_err(|e| SnapshotError::Damaged(format!("its totals: {e}")))?;
        let sha256 = hex::encode(self.sha256.clone().finalize());
        let mut stored = [0; SHA256_DIGITS + 1];
        self.fill(&mut stored)?;
        if stored[..] != format!("{sha256}\n").into_bytes() {
            return Err(SnapshotError::Damaged("its checksum does not fit".into()));
        }
        let read = Totals {
            chain: totals.chain,
            events_from: totals.events_from,
            ..self.totals.clone()
        };
        if read != totals {
            return Err(SnapshotError::Damaged("its totals do not fit its rows".into()));
        }
        if !self.input.fill_buf().map_err(SnapshotError::Read)?.is_empty() {
            return Err(SnapshotError::Damaged("something follows its end".into()));
        }
        self.finished = Some(Contents {
            head: self.head.clone(),
            totals,
            bytes: self.bytes,
            sha256,
        });
        Ok(())
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        let bytes = self.bytes;
        self.input
            .read_exact(buffer)
            .map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => SnapshotError::Cut { bytes },
                _ => SnapshotError::Read(error),
            })?;
        self.count(buffer);
        Ok(())
    }

    fn line(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let mut line = Vec::new();
        let mut limited = (&mut self.input).take(LINE_MAX_BYTES);
        limited
            .read_until(b'\n', &mut line)
            .map_err(SnapshotError::Read)?;
        self.count(&line);
        match line.last() {
            Some(b'\n') => Ok(line),
            _ if line.starts_with(b"{\"troop_snapshot\"") || !self.head.cluster.is_empty() => {
                Err(SnapshotError::Cut { bytes: self.bytes })
            }
            _ => Err(SnapshotError::Foreign),
        }
    }

    fn count(&mut self, read: &[u8]) {
        self.bytes += read.len() as u64;
        self.sha256.update(read);
    }
}

/// Reads one deflated block, and leaves in `bytes` what follows it.
fn inflate(ordinal: u64, bytes: &mut &[u8]) -> Result<(Table, Vec<Pair>), String> {
    let (mut frame, mut inflating) = (
        Vec::new(),
        DeflateDecoder::new(bytes).take(u64::from(BLOCK_MAX_BYTES)),
    );
    inflating.read_to_end(&mut frame).map_err(|e| e.to_string())?;
    block::decode(ordinal, &frame).map_err(|e| e.to_string())
}

/// Verifies each row's own checksum, which also covers its key, and its format version.
fn check_rows(table: Table, pairs: &[Pair]) -> Result<(), troop_store::StateError> {
    for (key, value) in pairs {
        match table {
            Table::Rows => drop(state_machine::decode_row(key, value)?),
            Table::Events => drop(state_machine::decode_event(key, value)?),
            Table::Sessions | Table::Meta => {}
        }
    }
    Ok(())
}

/// Reads a whole snapshot file to verify it, and returns its description.
pub fn verify(input: impl Read) -> Result<Contents, SnapshotError> {
    let mut reader = SnapshotReader::open(input)?;
    while reader.next_block()?.is_some() {}
    Ok(reader
        .finished
        .expect("invariant: a file whose blocks ended is complete"))
}
