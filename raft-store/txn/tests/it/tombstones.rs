//! RocksDB keeps a removed key as a tombstone for a while, and a scan walks over those in its range. Work that is done in
//! many steps must not walk over what its earlier steps removed.

use crate::history::{emit, txn_with};
use bytes::Bytes;
use std::{cell::Cell, collections::BTreeSet};
use troop_store::{
    Op, Overlay, StageId, StateError, StateView, Table, Txn, stage,
    state::{Changes, MemoryState, Pair},
    state_machine::{self, chunked},
};

#[derive(Default)]
struct StateWithTombstones {
    state: MemoryState,
    tombstones: BTreeSet<(Table, Bytes)>,
    walked: Cell<usize>,
}

impl StateWithTombstones {
    fn write(&mut self, changes: Changes) {
        let removed = changes.iter().filter(|(_, value)| value.is_none());
        self.tombstones.extend(removed.map(|(key, _)| key.clone()));
        self.state.write(changes);
    }

    fn apply(&mut self, txn: &Txn) {
        let mut batch = Overlay::new(self);
        state_machine::apply(&mut batch, txn.request.sequence, txn).unwrap();
        self.write(batch.into_changes());
    }
}

impl StateView for StateWithTombstones {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.state.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Pair>, StateError> {
        // All that this test removes lies before what is left.
        let walked = self.tombstones.iter().filter(|(of, key)| {
            *of == table && key.starts_with(prefix) && after.is_none_or(|after| key[..] > *after)
        });
        self.walked.set(self.walked.get() + walked.count());
        self.state.scan(table, prefix, after, limit)
    }
}

#[test]
fn a_change_set_is_applied_without_walking_over_removed_chunks() {
    let (mut state, id) = (StateWithTombstones::default(), StageId::new(5, 1));
    for number in 0..9 {
        let (key, value) = (id.chunk_key(number), stage::pack(&[emit("word")]).unwrap());
        state.apply(&txn_with(u64::from(number) + 1, vec![Op::Put { key, value }]));
    }
    let unstage = txn_with(10, vec![Op::Unstage { stage: id.chunks() }]);
    let mut progress = chunked::begin(&state, 10, &unstage).unwrap().unwrap();
    let mut outcome = None;
    while outcome.is_none() {
        let mut batch = Overlay::new(&state);
        outcome = progress.apply_next(&mut batch).unwrap();
        state.write(batch.into_changes());
    }
    assert_eq!(state_machine::summary(&state).unwrap().events_kept, 9);
    assert_eq!(state.walked.get(), 0);
}
