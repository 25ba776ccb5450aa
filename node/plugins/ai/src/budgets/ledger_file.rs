//! The ledger on disk: a head with the version, then blocks of shares, each with its length and a checksum.
//! Changes are appended. The file is written anew after a start, after an error, and when it has doubled.
//! A block that is damaged or cut off is skipped with a warning; the other nodes have its shares too.

use super::{ledger::Ledger, share};
use bytes::{Buf, BufMut};
use siphasher::sip::SipHasher13;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

const HEAD: &[u8] = b"troop budgets 1\n";

/// What is written survives the process at once, and a power failure after this time. Raft needs the same disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// A file may grow by this much in any case before it is written anew.
const GROWTH_MIN_BYTES: usize = 1 << 20;

/// Replaces a file, so that after a power failure either the old or the new content is there.
pub type Replace = fn(&Path, &[u8]) -> io::Result<()>;

pub struct LedgerFile {
    path: PathBuf,
    ledger: Arc<Ledger>,
    replace: Replace,
    /// `None` if the file has to be written anew.
    appending: Option<File>,
    /// What may still be appended.
    room_bytes: usize,
    /// When the oldest block was written that may not be on the disk yet.
    unsynced_since: Option<Instant>,
}

impl LedgerFile {
    /// Reads the file into the ledger, if there is one.
    ///
    /// # Errors
    /// It cannot be read, or is not of this version.
    pub fn open(path: PathBuf, ledger: Arc<Ledger>, replace: Replace) -> io::Result<Self> {
        match fs::read(&path) {
            Ok(bytes) => {
                let unknown = || {
                    io::Error::new(
                        ErrorKind::InvalidData,
                        "it is damaged, or of a newer version of troop",
                    )
                };
                let skipped_bytes = read_blocks(bytes.strip_prefix(HEAD).ok_or_else(unknown)?, &ledger);
                if skipped_bytes > 0 {
                    let path = path.display();
                    tracing::warn!(%path, skipped_bytes, "a part of the stored spending of budgets is damaged");
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(LedgerFile {
            path,
            ledger,
            replace,
            appending: None,
            room_bytes: 0,
            unsynced_since: None,
        })
    }

    /// Whether [`LedgerFile::save`] has anything to do.
    pub fn is_due(&self) -> bool {
        self.unsynced_since.is_some() || !self.ledger.is_saved()
    }

    /// Writes what has changed. With `is_last`, it is on the disk afterwards. It blocks.
    ///
    /// # Errors
    /// The next call writes all again.
    pub fn save(&mut self, is_last: bool) -> io::Result<()> {
        let appending = self.appending.take().filter(|_| self.room_bytes > 0);
        let Some(mut file) = appending else {
            let mut bytes = HEAD.to_vec();
            let position = self.write_blocks(0, &mut bytes);
            (self.replace)(&self.path, &bytes)?;
            self.appending = Some(OpenOptions::new().append(true).open(&self.path)?);
            (self.room_bytes, self.unsynced_since) = (bytes.len().max(GROWTH_MIN_BYTES), None);
            self.ledger.saved.store(position, SeqCst);
            return Ok(());
        };
        let mut bytes = Vec::new();
        let position = self.write_blocks(self.ledger.saved.load(SeqCst), &mut bytes);
        if !bytes.is_empty() {
            file.write_all(&bytes)?;
            self.room_bytes = self.room_bytes.saturating_sub(bytes.len());
            self.unsynced_since.get_or_insert_with(Instant::now);
        }
        self.ledger.saved.store(position, SeqCst);
        if self
            .unsynced_since
            .is_some_and(|since| is_last || since.elapsed() >= SYNC_INTERVAL)
        {
            file.sync_data()?;
            self.unsynced_since = None;
        }
        self.appending = Some(file);
        Ok(())
    }

    /// Returns the position that they lead to.
    fn write_blocks(&self, mut position: u64, out: &mut Vec<u8>) -> u64 {
        loop {
            let (changes, mut block) = (self.ledger.changes_since(position), Vec::new());
            share::write(&changes.shares, &mut block);
            if !block.is_empty() {
                out.put_u32_le(block.len() as u32);
                out.put_u64_le(SipHasher13::new().hash(&block));
                out.put_slice(&block);
            }
            position = changes.position;
            if !changes.has_more {
                return position;
            }
        }
    }
}

/// Returns how many bytes could not be used.
fn read_blocks(mut bytes: &[u8], ledger: &Ledger) -> usize {
    let mut skipped_bytes = 0;
    while let Some((checksum, block, rest)) = split_block(bytes) {
        let is_intact = SipHasher13::new().hash(block) == checksum;
        match share::read(block).filter(|_| is_intact) {
            Some(shares) => ledger.merge(shares),
            None => skipped_bytes += bytes.len() - rest.len(),
        }
        bytes = rest;
    }
    skipped_bytes + bytes.len()
}

fn split_block(mut bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (length, checksum) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u64_le().ok()?);
    let (block, rest) = bytes.split_at_checked(length as usize)?;
    Some((checksum, block, rest))
}
