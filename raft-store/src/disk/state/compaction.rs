//! Frees the space of deleted rows and events. RocksDB does that only while more is written, which a full disk prevents.

use super::OpenState;
use crate::disk::layout::{DiskError, database};
use rocksdb::properties::TOTAL_SST_FILES_SIZE;
use troop_store::{Revision, Table, event::event_key};

/// Room for the flush of all write buffers.
const FLUSH_BYTES: u64 = 32 << 20;
/// Of the files with removed events, only those that also have later events are written again: two of RocksDB's size.
const EVENTS_REWRITTEN_MAX_BYTES: u64 = 128 << 20;

impl OpenState {
    /// Leaves out each step whose new files may not fit into `free_bytes`, because RocksDB takes no more writes after it
    /// has run out of space. `events_from` is the first revision whose events are kept. Waits for the disk.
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
