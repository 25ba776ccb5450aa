//! Frees the disk space of deleted rows and events. RocksDB does that by itself only during further writes, which a
//! full disk prevents.

use super::OpenState;
use crate::disk::layout::{DiskError, database};
use rocksdb::properties::TOTAL_SST_FILES_SIZE;
use troop_store::{Revision, Table, event::event_key};

/// The disk space that is reserved for flushing all write buffers.
pub(crate) const FLUSH_BYTES: u64 = 32 << 20;
/// The most data that a compaction of events rewrites: two SST files of RocksDB's default size. Files with only deleted
/// events are dropped, and only files that also hold later events are rewritten.
const EVENTS_REWRITTEN_MAX_BYTES: u64 = 128 << 20;

impl OpenState {
    /// Compacts the events and the rows, and blocks until that is done. It skips each step whose new files might not
    /// fit into `free_bytes`, because RocksDB refuses all writes after running out of space. `events_from` is the first
    /// revision whose events are kept.
    pub(crate) fn compact(&self, events_from: Revision, free_bytes: u64) -> Result<(), DiskError> {
        let Some(room) = free_bytes.checked_sub(FLUSH_BYTES) else {
            return Ok(());
        };
        self.flush()?;
        let rewritten = self.file_bytes(Table::Events)?.min(EVENTS_REWRITTEN_MAX_BYTES);
        let Some(room) = room.checked_sub(rewritten) else {
            return Ok(());
        };
        let end = event_key(events_from, 0);
        self.db
            .compact_range_cf(self.family(Table::Events), None::<&[u8]>, Some(end));
        if self.file_bytes(Table::Rows)? <= room {
            self.db
                .compact_range_cf(self.family(Table::Rows), None::<&[u8]>, None::<&[u8]>);
        }
        Ok(())
    }

    fn file_bytes(&self, table: Table) -> Result<u64, DiskError> {
        let bytes = self
            .db
            .property_int_value_cf(self.family(table), TOTAL_SST_FILES_SIZE);
        Ok(bytes
            .map_err(database("measure", self.dir.path()))?
            .unwrap_or(u64::MAX))
    }
}
