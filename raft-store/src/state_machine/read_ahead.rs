//! Reads the committed entries that wait behind a large change set, so that a revocation among them need not wait. They
//! are applied in memory to the state before that change set, and nothing is stored. Beyond [`ENTRIES_MAX_BYTES`],
//! further entries simply wait for their turn.

use crate::{
    disk::log::LogReader,
    options::APPLY_MAX_BYTES,
    types::{LogId, Payload},
};
use std::io;
use troop_store::{
    Event, Op, Outcome, Overlay, StateView, Table, Txn, codec, event::event_key, state::Changes,
    state_machine,
};

/// The total size of the entries that are applied in memory. Ten thousand single writes fit.
const ENTRIES_MAX_BYTES: usize = 8 << 20;

pub(super) struct ReadAhead {
    /// The last entry that was read.
    pub(super) last: LogId,
    pub(super) events: Vec<Event>,
    changes: Changes,
    bytes: usize,
}

impl ReadAhead {
    pub(super) fn after(last: LogId) -> Self {
        ReadAhead {
            last,
            events: Vec::new(),
            changes: Changes::new(),
            bytes: 0,
        }
    }

    /// Reads further committed entries, and returns whether there were any. `before` is the state without the large
    /// change set.
    pub(super) fn advance(&mut self, log: &LogReader, before: &dyn StateView) -> io::Result<bool> {
        let unread = self.last.index + 1..log.committed_index() + 1;
        if unread.is_empty() {
            return Ok(false);
        }
        let mut state = Overlay::new(before);
        state.absorb(std::mem::take(&mut self.changes));
        for entry in log.entries(unread, APPLY_MAX_BYTES)? {
            self.last = entry.log_id;
            // An entry that this version cannot decode stops the node when its turn comes.
            if let Payload::Normal(packed) = &entry.payload
                && self.bytes < ENTRIES_MAX_BYTES
                && let Some(txn) = codec::unpack(&packed.0).ok().filter(writes_entities)
            {
                self.bytes += packed.0.len();
                self.apply(&mut state, &txn).map_err(io::Error::other)?;
            }
        }
        self.changes = state.into_changes();
        Ok(true)
    }

    fn apply(&mut self, state: &mut Overlay<'_>, txn: &Txn) -> Result<(), troop_store::StateError> {
        // A repeated request has the outcome of its first entry, whose events are known already.
        if let Outcome::Applied(revision) = state_machine::apply(state, self.last.index, txn)?
            && revision.get() == self.last.index
        {
            let prefix = &event_key(revision, 0)[..size_of::<u64>()];
            for (key, bytes) in state.scan(Table::Events, prefix, None, txn.ops.len())? {
                self.events.push(state_machine::decode_event(&key, &bytes)?);
            }
        }
        Ok(())
    }
}

fn writes_entities(txn: &Txn) -> bool {
    txn.ops
        .iter()
        .any(|op| matches!(op, Op::Put { key, .. } | Op::Delete { key } if key.as_record().is_some()))
}
