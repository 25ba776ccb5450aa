//! The gaps of nodes that are not listed any more, as days pass.

use super::*;
use crate::{
    calendar::DAY_S,
    key::Kind,
    runs::{self, Cause, Evidence, Gap, GapKind, LatestKnown, Run, State, Unfinished},
};
use std::time::Duration;

const EDGE: u64 = 7;

struct NobodyListed(LatestKnown);

impl Evidence for NobodyListed {
    fn may_run(&self, _: &Run) -> bool {
        false
    }

    fn has_returned(&self, node: u64, known_s: u64) -> bool {
        self.0.get(node) > known_s
    }
}

fn start_s(days: u32) -> u64 {
    Day(FIRST_DAY.0 + days).start_s()
}

fn run(state: State, process: u64) -> Run {
    Run {
        state,
        process,
        node: EDGE,
        name: "edge".to_owned(),
    }
}

fn unlist(book: &Book, cause: Cause, process: u64, complete_s: u64) {
    let process = Unfinished {
        run: run(State::Open, process),
        cause,
        complete_s,
        ended_s: None,
        dated_s: None,
    };
    process.record(book).unwrap();
}

fn close(book: &Book, process: u64, time_s: u64, may_restart: bool) {
    let (key, mut closed) = run(State::Closed, process).row(time_s * 1_000);
    if may_restart {
        runs::mark_as_stopped_edge(&mut closed);
    }
    book.edit(|edit| edit.update(&key, |row| row.merge(closed)))
        .unwrap();
}

fn gaps(book: &Book, end_s: u64) -> Vec<(Key, Gap)> {
    let evidence = NobodyListed(LatestKnown::read(book).unwrap());
    let rows = book.rows(Kind::Run.all()).map(Result::unwrap);
    rows.filter_map(|(key, row)| Some((key, runs::gap_of(&row, end_s, &evidence).unwrap()?)))
        .collect()
}

/// Lets the upkeep of a day run, and returns the kinds of the gaps that reach into that day.
fn kinds_on(book: &Book, days: u32) -> Vec<GapKind> {
    let upkeep = Upkeep {
        retention: Some(Duration::from_secs(400 * DAY_S)),
        ..upkeep(book, Day::of(start_s(days)))
    };
    upkeep.fold().unwrap();
    let all = gaps(book, start_s(days + 1)).into_iter().map(|(_, gap)| gap);
    all.filter(|gap| gap.until_s.is_none_or(|until_s| until_s >= start_s(days)))
        .map(|gap| gap.kind)
        .collect()
}

fn acknowledge(book: &Book, end_s: u64, now_s: u64) {
    for (key, gap) in gaps(book, end_s) {
        book.edit(|edit| edit.update(&key, |row| runs::acknowledge(row, &gap, end_s, now_s)))
            .unwrap();
    }
}

#[test]
fn a_node_that_left_the_list_is_missing_on_all_later_days_until_the_present_is_acknowledged() {
    for (cause, process) in [(Cause::Unlisted, 1), (Cause::Unheard, EDGE)] {
        let book = open(&Arc::default());
        unlist(&book, cause, process, start_s(0));
        for days in [0, 4, 40, 500] {
            assert_eq!(kinds_on(&book, days), [GapKind::Missing], "{days}");
        }
        acknowledge(&book, start_s(501), start_s(502));
        assert_eq!(kinds_on(&book, 500), [GapKind::Acknowledged]);
        assert_eq!(kinds_on(&book, 502), [GapKind::Missing]);
        acknowledge(&book, start_s(503), start_s(502) + 60);
        assert_eq!(kinds_on(&book, 502), [GapKind::Acknowledged]);
        assert_eq!(kinds_on(&book, 503), []);
    }
}

#[test]
fn the_gap_of_an_unknown_process_ends_for_good_when_its_node_hands_over() {
    let book = open(&Arc::default());
    close(&book, 1, start_s(0), false);
    unlist(&book, Cause::Unheard, EDGE, start_s(0) - 1);
    assert_eq!(kinds_on(&book, 0), [], "another member has taken its counts");
    unlist(&book, Cause::Unheard, EDGE, start_s(0) + 60);
    assert_eq!(kinds_on(&book, 1), [GapKind::Missing]);
    close(&book, 2, start_s(2), false);
    for days in [2, 10, 11] {
        assert_eq!(kinds_on(&book, days), [], "{days}");
    }
}

#[test]
fn a_stopped_edge_is_named_once_until_it_returns_or_five_weeks_have_passed() {
    for is_removed in [false, true] {
        let book = open(&Arc::default());
        close(&book, 1, start_s(0), true);
        assert_eq!(kinds_on(&book, 5), [GapKind::StoppedEdge]);
        close(&book, 2, start_s(6), !is_removed);
        for days in [6, 12, 13, 40] {
            let expected = Vec::from_iter((!is_removed).then_some(GapKind::StoppedEdge));
            assert_eq!(kinds_on(&book, days), expected, "{days}");
        }
        assert_eq!(kinds_on(&book, 42), []);
    }
}
