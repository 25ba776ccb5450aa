//! An overlay reads like a copy of the state with the same writes.

use bytes::Bytes;
use proptest::prelude::*;
use std::{cell::RefCell, collections::BTreeMap};
use troop_store::{
    Overlay, StateError, StateView, Table,
    state::{Changes, MemoryState, Pair},
};

type TableKey = (Table, Vec<u8>);
type Plain = BTreeMap<TableKey, Vec<u8>>;
/// A value to write, or none to remove.
type Write = (TableKey, Option<Vec<u8>>);

fn table_key() -> impl Strategy<Value = TableKey> {
    let table = prop_oneof![Just(Table::Rows), Just(Table::Events)];
    (
        table,
        prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(255)], 0..4),
    )
}

/// Writes to few keys.
fn writes() -> impl Strategy<Value = Vec<Write>> {
    let value = prop::option::weighted(0.6, prop::collection::vec(any::<u8>(), 0..2));
    prop::collection::vec((table_key(), value), 0..25)
}

fn write(plain: &mut Plain, writes: &[Write]) -> Changes {
    let mut changes = Changes::new();
    for ((table, key), value) in writes {
        match value {
            Some(value) => plain.insert((*table, key.clone()), value.clone()),
            None => plain.remove(&(*table, key.clone())),
        };
        changes.insert((*table, key.clone().into()), value.clone().map(Bytes::from));
    }
    changes
}

fn plain_scan(plain: &Plain, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(Bytes, Bytes)> {
    plain
        .iter()
        .filter(|((table, key), _)| *table == Table::Rows && key.starts_with(prefix))
        .filter(|((_, key), _)| after.is_none_or(|after| key.as_slice() > after))
        .take(limit)
        .map(|((_, key), value)| (key.clone().into(), value.clone().into()))
        .collect()
}

/// Records how many pairs each scan asks for.
struct LimitRecorder<'a> {
    state: &'a MemoryState,
    limits: RefCell<Vec<usize>>,
}

impl StateView for LimitRecorder<'_> {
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
        self.limits.borrow_mut().push(limit);
        self.state.scan(table, prefix, after, limit)
    }
}

#[test]
fn a_scan_in_a_large_batch_reads_no_more_than_a_scan_elsewhere() {
    let state = MemoryState::default();
    let recorder = LimitRecorder {
        state: &state,
        limits: RefCell::default(),
    };
    let mut overlay = Overlay::new(&recorder);
    for key in 0..=255_u8 {
        overlay.put(Table::Rows, vec![key], vec![key]);
    }
    overlay.delete(Table::Rows, vec![0]);
    overlay.delete(Table::Rows, vec![1]);
    let found = overlay.scan(Table::Rows, &[], None, 3).unwrap();
    let keys: Vec<u8> = found.iter().map(|(key, _)| key[0]).collect();
    assert_eq!(keys, [2, 3, 4]);
    // Either of the removed keys might be there.
    assert_eq!(recorder.limits.take(), [5]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reads_through_two_overlays_equal_reads_of_a_copy(
        base in writes(),
        lower in writes(),
        upper in writes(),
        prefix in table_key(),
        after in prop::option::of(table_key()),
        limit in 0..6usize,
        probe in table_key(),
    ) {
        let mut plain = Plain::new();
        let mut state = MemoryState::default();
        state.write(write(&mut plain, &base));
        let mut first = Overlay::new(&state);
        first.absorb(write(&mut plain, &lower));
        let mut second = Overlay::new(&first);
        second.absorb(write(&mut plain, &upper));

        let after = after.as_ref().map(|(_, key)| key.as_slice());
        prop_assert_eq!(
            second.scan(Table::Rows, &prefix.1, after, limit).unwrap(),
            plain_scan(&plain, &prefix.1, after, limit)
        );
        prop_assert_eq!(
            second.get(probe.0, &probe.1).unwrap(),
            plain.get(&probe).cloned().map(Bytes::from)
        );
    }

    #[test]
    fn the_changes_absorbed_last_win_whichever_are_more(earlier in writes(), later in writes()) {
        let (state, mut plain) = (MemoryState::default(), Plain::new());
        let (earlier, later) = (write(&mut plain, &earlier), write(&mut plain, &later));
        let mut expected = earlier.clone();
        expected.extend(later.clone());

        let mut overlay = Overlay::new(&state);
        overlay.absorb(earlier);
        overlay.absorb(later);

        prop_assert_eq!(overlay.into_changes(), expected);
    }

    #[test]
    fn a_written_overlay_reads_as_before(base in writes(), upper in writes()) {
        let mut plain = Plain::new();
        let mut state = MemoryState::default();
        state.write(write(&mut plain, &base));
        let mut overlay = Overlay::new(&state);
        for ((table, key), value) in &upper {
            match value {
                Some(value) => overlay.put(*table, key.clone(), value.clone()),
                None => overlay.delete(*table, key.clone()),
            }
        }
        let shown = overlay.scan(Table::Rows, &[], None, usize::MAX).unwrap();
        let changes = overlay.into_changes();
        state.write(changes);
        prop_assert_eq!(state.scan(Table::Rows, &[], None, usize::MAX).unwrap(), shown);
    }
}
