//! Each process that counts usage keeps a row about itself, and closes it when it stops. A row that stays open tells a
//! report, even months later, whose last requests may be missing.

use crate::{
    book::Book,
    calendar::Day,
    codec::{decode, encode},
    key::{Key, Kind},
    row::Row,
};
use serde::{Deserialize, Serialize};
use std::{io, ops::Range};

/// A node of which some usage may be missing.
pub struct Gap {
    pub id: u64,
    pub name: String,
    pub reason: String,
}

/// The order matters, because of two notes with the same time the one with the higher bytes wins.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    Open,
    Closed,
    /// The process had no room for some usage. This is noted in a separate row for each day.
    Dropped,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    pub state: State,
    pub process: u64,
    pub node: u64,
    pub name: String,
}

impl Run {
    pub fn row(&self, now_ms: u64) -> (Key, Row) {
        let day_s = if self.state == State::Dropped {
            Day::of(now_ms / 1_000).start_s()
        } else {
            0
        };
        (
            Kind::Run.key(day_s, &self.process.to_be_bytes()),
            Row::of_note(now_ms, encode(self)),
        )
    }
}

pub(crate) fn is_closed(row: &Row) -> bool {
    decode::<Run>(&row.note.bytes).is_ok_and(|run| run.state == State::Closed)
}

/// Returns the processes that may have lost usage within `times_s`, apart from those that are `running`.
pub(crate) fn with_losses(book: &Book, times_s: &Range<u64>, running: &[u64]) -> io::Result<Vec<Gap>> {
    let mut missing = Vec::new();
    for pair in book.rows(Kind::Run.all()) {
        let note = pair?.1.note;
        let (run, at_s) = (decode::<Run>(&note.bytes)?, note.at_ms / 1_000);
        let (day, hour, minute) = (Day::of(at_s), at_s / 3_600 % 24, at_s / 60 % 60);
        let reason = match run.state {
            _ if !times_s.contains(&at_s) => continue,
            State::Open if !running.contains(&run.process) => {
                format!(
                    "had a process that did not hand over its last counts after {day} {hour:02}:{minute:02} UTC"
                )
            }
            State::Dropped => format!("could not store all its counts on {day}"),
            State::Open | State::Closed => continue,
        };
        missing.push(Gap {
            id: run.node,
            name: run.name,
            reason,
        });
    }
    Ok(missing)
}
