//! Each process that counts usage has a row about itself, and closes it when it stops. A row that stays open tells a report,
//! even months later, for which interval requests may be missing. The process's successor and the members add what they
//! know about that interval.

use crate::{
    book::Book,
    calendar::{DAY_S, Day},
    codec::{decode, encode},
    key::{Key, Kind},
    row::{Columns, Row, Share, Writer},
};
use serde::{Deserialize, Serialize};
use std::io;

/// A node that is not listed any more may still serve requests. Its gap ends after this time, in which it could deliver them.
const UNLISTED_GAP_MAX_S: u64 = 3 * DAY_S;

/// A note about another node's process is dated back by this much, so that the process's own notes win although clocks differ.
const CLOCKS_DIFFER_S: u64 = 60;

/// A node of which some usage may be missing.
#[derive(Clone, Debug)]
pub struct Gap {
    pub id: u64,
    pub name: String,
    pub reason: String,
    /// The first second that may lack requests, or `None` if it is unknown.
    pub from_s: Option<u64>,
    /// The last second that may lack requests, or `None` if the gap is still growing.
    pub until_s: Option<u64>,
    pub is_acknowledged: bool,
}

/// The order matters, because of two notes with the same time the one with the higher bytes wins.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    Open,
    Closed,
    /// The process had no room for some usage. This is noted in a separate row for each day.
    Dropped,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Run {
    pub state: State,
    pub process: u64,
    pub node: u64,
    pub name: String,
}

/// Why the counts of a process may be incomplete. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    Killed,
    Unlisted,
    UsageOff,
    Restored,
    /// The counts exist, but under a later date.
    ClockAhead,
    /// `troop recover` has removed the node. Its counts are lost unless they had reached the recovered member.
    GivenUp,
}

/// A process that did not close its row, as its successor or a member knows it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    pub run: Run,
    pub cause: Cause,
    /// What the process has counted before this time is safe. It is zero if no count is known to be safe.
    pub complete_s: u64,
    /// The process has served no request after this time.
    pub ended_s: Option<u64>,
    /// With [`Cause::ClockAhead`], the latest time that the clock showed while requests were counted.
    pub dated_s: Option<u64>,
}

/// A number that a row holds beside its note, whose form release 0.5.0 fixes. Each is the version of a share without counts,
/// so that the highest value wins. The numbers of the variants are stored.
#[derive(Clone, Copy)]
enum Fact {
    Cause,
    CompleteUntil,
    EndedBy,
    /// The row's [`known_until_s`] when an operator acknowledged its gap. A later gap of the same process is a new one.
    Acknowledged,
    Dated,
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

impl Unfinished {
    pub fn record(&self, book: &Book) -> io::Result<()> {
        let is_hearsay = self.cause == Cause::Unlisted;
        let complete_s = match self.cause {
            // `troop recover` does not open the ledger, which may be encrypted, so the start of the gap is looked up here.
            Cause::GivenUp => latest_known_s(book, self.run.node)?,
            _ => self.complete_s,
        };
        let noted_s = complete_s.saturating_sub(if is_hearsay { CLOCKS_DIFFER_S } else { 0 });
        let (key, mut known) = self.run.row(noted_s * 1_000);
        // A member stores no cause for a node that has vanished, because that node may return and store the true one.
        if !is_hearsay {
            Fact::Cause.set(&mut known, self.cause as u64);
        }
        Fact::CompleteUntil.set(&mut known, complete_s);
        if let Some(ended_s) = self.ended_s {
            Fact::EndedBy.set(&mut known, ended_s);
        }
        if let Some(dated_s) = self.dated_s {
            Fact::Dated.set(&mut known, dated_s);
        }
        book.edit(|edit| {
            edit.update(&key, |row| {
                if is_hearsay && !row.note.bytes.is_empty() {
                    known.note = row.note.clone();
                }
                row.merge(known)
            })
        })
    }
}

impl Fact {
    fn get(self, row: &Row) -> Option<u64> {
        row.share(self.writer()).map(|share| share.version)
    }

    fn set(self, row: &mut Row, value: u64) -> bool {
        row.put(Share {
            writer: self.writer(),
            version: value,
            columns: Columns::default(),
        })
    }

    fn writer(self) -> Writer {
        Writer {
            day: Day::NEVER,
            process: self as u64,
        }
    }
}

pub(crate) fn is_closed(row: &Row) -> bool {
    decode::<Run>(&row.note.bytes).is_ok_and(|run| run.state == State::Closed)
}

pub(crate) fn has_closed(book: &Book, process: u64) -> io::Result<bool> {
    let row = book.row(&Kind::Run.key(0, &process.to_be_bytes()))?;
    Ok(row.is_some_and(|row| is_closed(&row)))
}

/// Returns the node of a row, and the time up to which the row knows its counts.
pub(crate) fn known_of_node(row: &Row) -> Option<(u64, u64)> {
    Some((decode::<Run>(&row.note.bytes).ok()?.node, known_until_s(row)))
}

/// Returns the latest time up to which the book knows the counts of any process of a node, or zero if it knows none.
fn latest_known_s(book: &Book, node: u64) -> io::Result<u64> {
    let mut latest_s = 0;
    for pair in book.rows(Kind::Run.range(0..1)) {
        if let Some((_, known_s)) = known_of_node(&pair?.1).filter(|(of, _)| *of == node) {
            latest_s = latest_s.max(known_s);
        }
    }
    Ok(latest_s)
}

/// Returns the last time that a row tells about.
pub(crate) fn last_s(row: &Row) -> u64 {
    known_until_s(row).max(Fact::EndedBy.get(row).unwrap_or_default())
}

/// Returns the time up to which a process's counts are known. A note from after its end was written with a wrong clock.
fn known_until_s(row: &Row) -> u64 {
    let ended_s = Fact::EndedBy.get(row).unwrap_or(u64::MAX);
    let times = [Some(row.note.at_ms / 1_000), Fact::CompleteUntil.get(row)];
    let plausible = times.into_iter().flatten().filter(|time_s| *time_s <= ended_s);
    plausible.max().unwrap_or(ended_s)
}

/// Returns the gap that a row stands for. `may_run` says whether a process is running, or is named as missing anyway.
pub(crate) fn gap_of(row: &Row, now_s: u64, may_run: impl Fn(&Run) -> bool) -> io::Result<Option<Gap>> {
    let (run, known_s) = (decode::<Run>(&row.note.bytes)?, known_until_s(row));
    let (day, hour, minute) = (Day::of(known_s), known_s / 3_600 % 24, known_s / 60 % 60);
    // Workers keep their counts for a moment before they hand them to the ledger.
    let from_s = known_s.saturating_sub(1);
    let is = |cause: Cause| Fact::Cause.get(row) == Some(cause as u64);
    let (reason, from_s, until_s) = match (run.state, Fact::EndedBy.get(row)) {
        (State::Closed, _) => return Ok(None),
        (State::Dropped, _) => (
            format!("could not store all its counts on {day}"),
            day.start_s(),
            known_s,
        ),
        (State::Open, Some(ended_s)) if is(Cause::UsageOff) => {
            ("had usage_retention set to 0".to_owned(), known_s, ended_s)
        }
        (State::Open, Some(ended_s)) if is(Cause::Restored) => {
            let reason = match known_s {
                0 => "may have served requests that its snapshot lacks",
                _ => "may have served requests after its snapshot was taken",
            };
            (reason.to_owned(), known_s, ended_s)
        }
        (State::Open, Some(ended_s)) if is(Cause::GivenUp) => {
            let reason =
                "was given up in a recovery, and may have served requests that it had not handed over";
            (reason.to_owned(), from_s, ended_s)
        }
        (State::Open, Some(ended_s)) if is(Cause::ClockAhead) => {
            let dated = Day::of(Fact::Dated.get(row).unwrap_or_default());
            (
                format!("counted requests under dates up to {dated} while its clock was ahead"),
                from_s,
                ended_s,
            )
        }
        (State::Open, Some(ended_s)) => {
            let reason = "had a process that ended without handing over its last counts";
            (reason.to_owned(), from_s, ended_s)
        }
        (State::Open, None) if may_run(&run) => return Ok(None),
        (State::Open, None) if Fact::CompleteUntil.get(row).is_some() => {
            let reason = "left the list of nodes without handing over its last counts";
            (
                reason.to_owned(),
                from_s,
                now_s.clamp(known_s, known_s + UNLISTED_GAP_MAX_S),
            )
        }
        (State::Open, None) => (
            format!(
                "had a process that did not hand over its last counts after {day} {hour:02}:{minute:02} UTC"
            ),
            from_s,
            known_s + 2,
        ),
    };
    Ok(Some(Gap {
        id: run.node,
        name: run.name,
        reason,
        from_s: (known_s > 0).then_some(from_s),
        until_s: Some(until_s),
        is_acknowledged: Fact::Acknowledged.get(row) >= Some(known_s),
    }))
}

/// Marks the gap of a row as acknowledged, and returns whether that has changed the row.
pub(crate) fn acknowledge(row: &mut Row) -> bool {
    !row.note.bytes.is_empty() && Fact::Acknowledged.set(row, known_until_s(row))
}
