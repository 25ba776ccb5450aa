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
use std::{collections::HashMap, io};

/// How long reports name an edge that has stopped and not returned. A fleet can leave a thousand such rows a day.
const STOPPED_EDGE_NAMED_S: u64 = 35 * DAY_S;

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
    pub kind: GapKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapKind {
    Missing,
    Acknowledged,
    /// An edge has stopped after handing over all its counts. No member can tell whether it is off, or was started again
    /// where it reaches none of them.
    StoppedEdge,
}

/// What a report knows apart from the row of one process.
pub(crate) trait Evidence {
    /// Whether the process is still running, or the report already lists its node as missing.
    fn may_run(&self, run: &Run) -> bool;

    /// Whether a node is listed, or has a row that tells of a time after `known_s`.
    fn has_returned(&self, node: u64, known_s: u64) -> bool;
}

/// For each node, the latest time up to which the book knows the counts of one of its processes.
pub(crate) struct LatestKnown(HashMap<u64, u64>);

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
    /// The node has left the list, and its last process is unknown. Its row has the node's id in place of a process's, and
    /// counts only until the node returns. [`Unfinished::complete_s`] is the time since which the member has missed the node.
    Unheard,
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
    /// The closed row is that of an edge, which may be started again.
    StoppedEdge,
    /// The end of the latest period for which an operator has acknowledged a gap that was still growing.
    AcknowledgedUntil,
}

impl Run {
    /// See [`Cause::Unheard`]. The row of a restored snapshot has no node.
    fn is_of_unknown_process(&self) -> bool {
        self.process == self.node && self.node != 0
    }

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
        let is_hearsay = matches!(self.cause, Cause::Unlisted | Cause::Unheard);
        let complete_s = match self.cause {
            // `troop recover` does not open the ledger, which may be encrypted, so the start of the gap is looked up here.
            Cause::GivenUp => LatestKnown::read(book)?.get(self.run.node),
            // The node may have handed its counts to another member.
            Cause::Unheard if has_closed_since(book, self.run.node, self.complete_s)? => return Ok(()),
            Cause::Unheard => LatestKnown::read(book)?.get(self.run.node),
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

impl LatestKnown {
    pub fn read(book: &Book) -> io::Result<Self> {
        let mut latest = HashMap::new();
        for pair in book.rows(Kind::Run.range(0..1)) {
            let row = pair?.1;
            if let Ok(run) = decode::<Run>(&row.note.bytes) {
                let known_s: &mut u64 = latest.entry(run.node).or_default();
                *known_s = known_until_s(&row).max(*known_s);
            }
        }
        Ok(LatestKnown(latest))
    }

    /// Returns zero if the book knows no count of the node.
    pub fn get(&self, node: u64) -> u64 {
        self.0.get(&node).copied().unwrap_or(0)
    }
}

/// Marks the closed row of a process as that of an edge which may be started again.
pub(crate) fn mark_as_stopped_edge(row: &mut Row) {
    Fact::StoppedEdge.set(row, 1);
}

pub(crate) fn is_readable(row: &Row) -> bool {
    decode::<Run>(&row.note.bytes).is_ok()
}

pub(crate) fn has_closed(book: &Book, process: u64) -> io::Result<bool> {
    let row = book.row(&Kind::Run.key(0, &process.to_be_bytes()))?;
    Ok(row.is_some_and(|row| decode::<Run>(&row.note.bytes).is_ok_and(|run| run.state == State::Closed)))
}

fn has_closed_since(book: &Book, node: u64, since_s: u64) -> io::Result<bool> {
    for pair in book.rows(Kind::Run.range(0..1)) {
        let note = pair?.1.note;
        let is_closed =
            decode::<Run>(&note.bytes).is_ok_and(|run| run.node == node && run.state == State::Closed);
        if is_closed && note.at_ms / 1_000 >= since_s {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a row is no longer needed. A row without a gap is kept from `folded_s` on, and one with a gap from `kept_s` on.
pub(crate) fn has_expired(row: &Row, latest: &LatestKnown, now_s: u64, [folded_s, kept_s]: [u64; 2]) -> bool {
    let known_s = known_until_s(row);
    let last_s = known_s.max(Fact::EndedBy.get(row).unwrap_or_default());
    let Ok(run) = decode::<Run>(&row.note.bytes) else {
        return last_s < kept_s;
    };
    let is_latest = known_s >= latest.get(run.node);
    match run.state {
        State::Closed if is_latest && Fact::StoppedEdge.get(row).is_some() => {
            last_s + STOPPED_EDGE_NAMED_S < now_s
        }
        State::Closed => last_s < folded_s,
        // This row must not outlive the later one that has disproved it.
        State::Open if run.is_of_unknown_process() && !is_latest => true,
        // The node may still serve requests, however long ago it was last heard.
        State::Open if is_unlisted(row) && is_latest && Fact::Acknowledged.get(row) < Some(known_s) => false,
        State::Open | State::Dropped => last_s.max(Fact::AcknowledgedUntil.get(row).unwrap_or(0)) < kept_s,
    }
}

/// Whether an open row is that of a node which has left the list, and has not told how its process ended.
fn is_unlisted(row: &Row) -> bool {
    Fact::CompleteUntil.get(row).is_some() && Fact::EndedBy.get(row).is_none()
}

/// Returns the time up to which a process's counts are known. A note from after its end was written with a wrong clock.
fn known_until_s(row: &Row) -> u64 {
    let ended_s = Fact::EndedBy.get(row).unwrap_or(u64::MAX);
    let times = [Some(row.note.at_ms / 1_000), Fact::CompleteUntil.get(row)];
    let plausible = times.into_iter().flatten().filter(|time_s| *time_s <= ended_s);
    plausible.max().unwrap_or(ended_s)
}

/// Returns the gap that a row stands for in a report whose period ends at `end_s`.
pub(crate) fn gap_of(row: &Row, end_s: u64, evidence: &impl Evidence) -> io::Result<Option<Gap>> {
    let (run, known_s) = (decode::<Run>(&row.note.bytes)?, known_until_s(row));
    let (day, hour, minute) = (Day::of(known_s), known_s / 3_600 % 24, known_s / 60 % 60);
    // Workers keep their counts for a moment before they hand them to the ledger.
    let from_s = known_s.saturating_sub(1);
    let is = |cause: Cause| Fact::Cause.get(row) == Some(cause as u64);
    let (reason, from_s, until_s) = match (run.state, Fact::EndedBy.get(row)) {
        (State::Closed, _)
            if Fact::StoppedEdge.get(row).is_some() && !evidence.has_returned(run.node, known_s) =>
        {
            let gap = growing_gap(row, run, "has stopped and not returned", end_s);
            return Ok((gap.kind == GapKind::Missing).then_some(Gap {
                kind: GapKind::StoppedEdge,
                ..gap
            }));
        }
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
        (State::Open, None) if evidence.may_run(&run) => return Ok(None),
        (State::Open, None) if run.is_of_unknown_process() && evidence.has_returned(run.node, known_s) => {
            return Ok(None);
        }
        (State::Open, None) if is_unlisted(row) => {
            let reason = "left the list of nodes without handing over its last counts";
            return Ok(Some(growing_gap(row, run, reason, end_s)));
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
        kind: if Fact::Acknowledged.get(row) >= Some(known_s) {
            GapKind::Acknowledged
        } else {
            GapKind::Missing
        },
    }))
}

/// Returns the gap of a node that is not listed, and may still serve requests. Only its return or an operator ends that gap.
fn growing_gap(row: &Row, run: Run, reason: &str, end_s: u64) -> Gap {
    let known_s = known_until_s(row);
    let has_ended = Fact::Acknowledged.get(row) >= Some(known_s);
    let acknowledged_s = Fact::AcknowledgedUntil.get(row).unwrap_or(0);
    Gap {
        id: run.node,
        name: run.name,
        reason: reason.to_owned(),
        from_s: known_s.checked_sub(1),
        until_s: has_ended.then_some(acknowledged_s.max(known_s)),
        kind: if has_ended || acknowledged_s >= end_s {
            GapKind::Acknowledged
        } else {
            GapKind::Missing
        },
    }
}

/// Marks the gap of a row as acknowledged for a period that ends at `end_s`, and returns whether that has changed the row. A
/// gap that is still growing goes on after a past period, and ends with a period that includes the present.
pub(crate) fn acknowledge(row: &mut Row, gap: &Gap, end_s: u64, now_s: u64) -> bool {
    if row.note.bytes.is_empty() {
        return false;
    }
    let is_growing = gap.until_s.is_none();
    let mut is_changed = is_growing && Fact::AcknowledgedUntil.set(row, end_s.min(now_s));
    if !is_growing || end_s > now_s {
        is_changed |= Fact::Acknowledged.set(row, known_until_s(row));
    }
    is_changed
}
