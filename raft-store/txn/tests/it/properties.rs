//! The state machine compared with the model, over random histories.

use crate::{
    drafts::{STAGE, TxnDraft, drafts},
    model::Model,
};
use proptest::prelude::*;
use troop_store::{
    Event, Key, Op, Outcome, Overlay, RecentEvents, Revision, Row, StateView, Table, Txn,
    memory::events_of,
    state::{MemoryState, Pair},
    state_machine::{self, StateSummary, chunked},
};
use xxhash_rust::xxh3::xxh3_128;

fn table(state: &MemoryState, table: Table) -> Vec<Pair> {
    state.scan(table, &[], None, usize::MAX).unwrap()
}

fn rows(state: &MemoryState) -> Vec<(Key, Row)> {
    table(state, Table::Rows)
        .into_iter()
        .map(|(key, bytes)| {
            let row = state_machine::decode_row(&key, &bytes).unwrap();
            (Key::from_bytes(key), row)
        })
        .collect()
}

fn events(state: &MemoryState) -> Vec<Event> {
    table(state, Table::Events)
        .iter()
        .map(|(key, bytes)| state_machine::decode_event(key, bytes).unwrap())
        .collect()
}

fn digest(state: &MemoryState) -> u128 {
    table(state, Table::Rows)
        .iter()
        .map(|(key, bytes)| xxh3_128(key).rotate_left(64) ^ xxh3_128(bytes))
        .fold(0, u128::wrapping_add)
}

fn apply_one(state: &mut MemoryState, index: u64, txn: &Txn) -> Outcome {
    let mut batch = Overlay::new(state);
    let outcome = state_machine::apply(&mut batch, index, txn).unwrap();
    let changes = batch.into_changes();
    state.write(changes);
    outcome
}

fn entries(history: &[TxnDraft]) -> Vec<(u64, Txn)> {
    let mut model = Model::default();
    let mut index = 0;
    let mut out = Vec::new();
    for txn_draft in history {
        index += txn_draft.gap;
        let txn = txn_draft.concrete(&model);
        model.apply(index, &txn);
        out.push((index, txn));
    }
    out
}

/// Applies the entries in batches of these sizes; the last size repeats.
fn in_overlays(entries: &[(u64, Txn)], sizes: &[usize]) -> MemoryState {
    let mut state = MemoryState::default();
    let mut sizes = sizes.iter().chain(std::iter::repeat(sizes.last().unwrap()));
    let mut rest = entries;
    while !rest.is_empty() {
        let (overlay, after) = rest.split_at((*sizes.next().unwrap()).min(rest.len()));
        let mut batch = Overlay::new(&state);
        for (index, txn) in overlay {
            state_machine::apply(&mut batch, *index, txn).unwrap();
        }
        let changes = batch.into_changes();
        state.write(changes);
        rest = after;
    }
    state
}

/// Applies entries like a node that is interrupted after every chunk.
fn in_chunks(entries: &[(u64, Txn)]) -> MemoryState {
    let mut state = MemoryState::default();
    for (index, txn) in entries {
        let Some(mut chunked) = chunked::begin(&state, *index, txn).unwrap() else {
            apply_one(&mut state, *index, txn);
            continue;
        };
        loop {
            let mut batch = Overlay::new(&state);
            let outcome = chunked.apply_next(&mut batch).unwrap();
            let changes = batch.into_changes();
            state.write(changes);
            if outcome.is_some() {
                break;
            }
            chunked = chunked::interrupted(&state).unwrap().unwrap();
        }
    }
    state
}

fn summary(state: &MemoryState) -> StateSummary {
    state_machine::summary(state).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_state_machine_agrees_with_the_model(history in drafts(30)) {
        let mut model = Model::default();
        let mut state = MemoryState::default();
        for (index, txn) in entries(&history) {
            let expected = model.apply(index, &txn);
            prop_assert_eq!(apply_one(&mut state, index, &txn), expected);
            prop_assert_eq!(rows(&state), model.rows.clone().into_iter().collect::<Vec<_>>());
            prop_assert_eq!(events(&state), model.events.clone());
            let summary = summary(&state);
            prop_assert_eq!(summary.revision, model.revision);
            prop_assert_eq!(summary.events_from, model.events_from);
            prop_assert_eq!(summary.events_kept, model.events.len() as u64);
            prop_assert_eq!(summary.digest, digest(&state));
        }
    }

    #[test]
    fn an_entry_applied_in_chunks_gives_the_same_state(history in drafts(40)) {
        let mut entries = entries(&history);
        // Most histories have no entry that only unstages, so every one gets one at its end.
        let index = entries.last().map_or(1, |(index, _)| index + 1);
        let mut last = entries[0].1.clone();
        last.request.sequence = u64::MAX;
        last.guards.clear();
        last.ensures.clear();
        last.ops = vec![Op::Unstage { stage: STAGE.chunks() }];
        entries.push((index, last));
        prop_assert_eq!(in_chunks(&entries), in_overlays(&entries, &[1]));
    }

    #[test]
    fn a_refusal_changes_nothing_but_the_sessions(history in drafts(30)) {
        let mut state = MemoryState::default();
        for (index, txn) in entries(&history) {
            let before = state.clone();
            if let Outcome::Refused { revision, .. } = apply_one(&mut state, index, &txn) {
                prop_assert!(revision <= summary(&before).revision);
                for kept in [Table::Rows, Table::Events, Table::Meta] {
                    prop_assert_eq!(table(&state, kept), table(&before, kept));
                }
            }
        }
    }

    #[test]
    fn a_retry_gets_the_first_outcome_and_changes_nothing(history in drafts(30)) {
        let mut state = MemoryState::default();
        let mut model = Model::default();
        for (index, txn) in entries(&history) {
            let retry = model.has_outcome(txn.request);
            let expected = model.apply(index, &txn);
            let before = state.clone();
            let outcome = apply_one(&mut state, index, &txn);
            prop_assert_eq!(outcome, expected);
            if retry {
                prop_assert_eq!(&state, &before);
            }
            let settled = state.clone();
            prop_assert_eq!(apply_one(&mut state, index + 1_000, &txn), outcome);
            prop_assert_eq!(&state, &settled);
        }
    }

    #[test]
    fn batching_does_not_change_the_state(
        history in drafts(30),
        sizes in prop::collection::vec(1..8usize, 1..6),
    ) {
        let entries = entries(&history);
        let one_by_one = in_overlays(&entries, &[1]);
        let batched = in_overlays(&entries, &sizes);
        prop_assert_eq!(summary(&one_by_one), summary(&batched));
        prop_assert_eq!(&one_by_one, &batched);
        prop_assert_eq!(&one_by_one, &in_overlays(&entries, &[entries.len()]));
    }

    #[test]
    fn the_chain_differs_for_histories_that_end_in_equal_rows(history in drafts(30)) {
        let entries = entries(&history);
        let plain = in_overlays(&entries, &[4]);
        let last = entries.last().unwrap().0;
        let mut other = plain.clone();
        let word = crate::history::broadcast(last + 1, "word");
        apply_one(&mut other, last + 1, &word);
        prop_assert_eq!(summary(&plain).digest, summary(&other).digest);
        prop_assert_ne!(summary(&plain).chain, summary(&other).chain);
    }

    #[test]
    fn a_page_from_memory_is_the_page_of_the_state(
        history in drafts(40),
        size in 1..5usize,
        bytes_max in 500..20_000usize,
        limit in 0..9usize,
    ) {
        let (mut state, recent) = (MemoryState::default(), RecentEvents::new(bytes_max));
        let compare = |state: &MemoryState| {
            for after in (0..summary(state).revision.get() + 2).map(Revision::new) {
                if let Some(page) = recent.page(after, limit) {
                    assert_eq!(Some(page), events_of(state, after, limit).ok(), "after {after}");
                }
            }
        };
        for run in entries(&history).chunks(size) {
            let mut batch = Overlay::new(&state);
            for (index, txn) in run {
                state_machine::apply(&mut batch, *index, txn).unwrap();
            }
            let (before, after) = (summary(&state).revision, state_machine::summary(&batch).unwrap());
            let written = recent.record(before, &after, batch.into_changes(), |changes| {
                compare(&state);
                state.write(changes);
                compare(&state);
                Ok::<(), ()>(())
            });
            prop_assert_eq!(written, Ok(()));
            compare(&state);
            let latest = events_of(&state, before, usize::MAX);
            if bytes_max > 10_000 && latest.is_ok_and(|page| page.events.len() < 10) {
                prop_assert!(recent.page(before, limit).is_some());
            }
        }
    }

    #[test]
    fn pages_of_any_size_add_up_to_the_history(history in drafts(40), limit in 1..9usize, after in 0..60u64) {
        let state = in_overlays(&entries(&history), &[5]);
        let from = summary(&state).events_from.get();
        let after = after.max(from.saturating_sub(1));
        let expected: Vec<_> = events(&state).into_iter().filter(|e| e.revision.get() > after).collect();
        let mut position = Revision::new(after);
        let mut received = Vec::new();
        loop {
            let page = events_of(&state, position, limit).unwrap();
            prop_assert!(page.upto >= position);
            prop_assert!(page.events.iter().all(|e| e.revision > position && e.revision <= page.upto));
            let last_page = page.upto >= summary(&state).revision;
            prop_assert!(last_page || page.events.len() >= limit);
            received.extend(page.events);
            if last_page {
                break;
            }
            position = page.upto;
        }
        prop_assert_eq!(received, expected);
    }
}
