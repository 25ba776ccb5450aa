//! Outcomes are kept long enough for retries, but not forever.

use crate::history::broadcast;
use std::cell::RefCell;
use troop_store::{
    Outcome, Overlay, Revision, StateError, StateView, Table, Txn,
    state::{MemoryState, Pair},
    state_machine::{self, SESSION_WINDOW_ENTRIES},
};

fn apply(state: &mut MemoryState, index: u64, txn: &Txn) -> Outcome {
    let mut batch = Overlay::new(state);
    let outcome = state_machine::apply(&mut batch, index, txn).unwrap();
    let changes = batch.into_changes();
    state.write(changes);
    outcome
}

fn applied(index: u64) -> Outcome {
    Outcome::Applied(Revision::new(index))
}

fn kept(state: &MemoryState) -> usize {
    state.scan(Table::Sessions, &[], None, usize::MAX).unwrap().len()
}

#[test]
fn an_outcome_is_kept_for_the_session_window() {
    let mut state = MemoryState::default();
    let first = broadcast(1, "first");
    assert_eq!(apply(&mut state, 1, &first), applied(1));
    // The last entry within the window: the outcome is still there.
    apply(&mut state, SESSION_WINDOW_ENTRIES, &broadcast(2, "second"));
    assert_eq!(apply(&mut state, SESSION_WINDOW_ENTRIES, &first), applied(1));
    // The first one beyond it removes the outcome; the same request then counts as a new one.
    let beyond = SESSION_WINDOW_ENTRIES + 1;
    apply(&mut state, beyond, &broadcast(3, "third"));
    assert_eq!(apply(&mut state, beyond + 1, &first), applied(beyond + 1));
}

#[test]
fn the_session_table_does_not_outgrow_the_window() {
    let mut state = MemoryState::default();
    let gap = SESSION_WINDOW_ENTRIES / 10;
    for step in 1..=50 {
        apply(&mut state, step * gap, &broadcast(step, "word"));
        // Two rows per outcome: by request and by age.
        assert!(kept(&state) <= 2 * 10, "{} rows at step {step}", kept(&state));
    }
}

#[test]
fn a_backlog_of_old_outcomes_is_removed_a_few_at_a_time() {
    let mut state = MemoryState::default();
    for index in 1..=9 {
        apply(&mut state, index, &broadcast(index, "word"));
    }
    let mut counts = Vec::new();
    for step in 0..3 {
        let index = 3 * SESSION_WINDOW_ENTRIES + step;
        apply(&mut state, index, &broadcast(100 + step, "word"));
        counts.push(kept(&state) / 2);
    }
    assert_eq!(counts, [6, 3, 3]);
}

/// Records the key after which each scan for old outcomes starts.
struct ScanRecorder<'a> {
    state: &'a MemoryState,
    scans: RefCell<Vec<Option<Vec<u8>>>>,
}

impl StateView for ScanRecorder<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<bytes::Bytes>, StateError> {
        self.state.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Pair>, StateError> {
        if table == Table::Sessions {
            self.scans.borrow_mut().push(after.map(<[u8]>::to_vec));
        }
        self.state.scan(table, prefix, after, limit)
    }
}

/// On disk, deleted rows slow down scans until they are compacted.
#[test]
fn expired_outcomes_are_not_scanned_again() {
    let mut state = MemoryState::default();
    for index in 1..=9 {
        apply(&mut state, index, &broadcast(index, "word"));
    }
    let mut starts = Vec::new();
    for step in 1..=4 {
        let index = SESSION_WINDOW_ENTRIES + 2 * step;
        let watched = ScanRecorder {
            state: &state,
            scans: RefCell::default(),
        };
        let mut batch = Overlay::new(&watched);
        state_machine::apply(&mut batch, index, &broadcast(100 + step, "word")).unwrap();
        let changes = batch.into_changes();
        let scans = watched.scans.take();
        state.write(changes);
        let begin = |after: &Option<Vec<u8>>| after.as_ref().map(|key| *key.last().unwrap());
        starts.extend(scans.iter().map(begin));
    }
    // Two outcomes expire with each entry: the second scan starts after the second outcome, and so on.
    assert_eq!(starts, [None, Some(2), Some(4), Some(6)]);
}

#[test]
fn outcomes_that_expire_one_by_one_need_no_scan() {
    let mut state = MemoryState::default();
    // Entry 4 is no transaction.
    for index in [1, 2, 3, 5, 6] {
        apply(&mut state, index, &broadcast(index, "word"));
    }
    let mut seen = Vec::new();
    for step in 1..=6 {
        let watched = ScanRecorder {
            state: &state,
            scans: RefCell::default(),
        };
        let mut batch = Overlay::new(&watched);
        let txn = broadcast(100 + step, "word");
        state_machine::apply(&mut batch, SESSION_WINDOW_ENTRIES + step, &txn).unwrap();
        let changes = batch.into_changes();
        let scans = watched.scans.take().len();
        state.write(changes);
        seen.push((scans, kept(&state) / 2));
    }
    assert_eq!(seen, [(1, 5), (0, 5), (0, 5), (0, 6), (1, 6), (0, 6)]);
}
