//! The marker is a small file that exists while a process may serve requests. If the process is killed before it has written
//! any count, or its disk refuses the ledger's writes, its successor learns from the marker which interval is missing. An idle
//! node thus needs no rows. The marker also keeps the gaps of earlier processes until their rows are on the disk.

use crate::{
    book::Book,
    calendar::Day,
    codec::{decode, encode},
    runs::{Cause, Run, State, Unfinished},
    storage::Storage,
};
use std::{io, time::Duration};
use troop_stdx::clock::now_s;

/// How often the marker is renewed. This is how exact the interval of a gap is if the node was idle or stayed off.
pub(crate) const RENEWAL: Duration = Duration::from_secs(60);

/// A node whose disk stays full joins its oldest gaps, so that the marker has at most this many.
const EARLIER_MAX: usize = 32;

/// A clock that goes back by more than this was wrong. A smaller step is an ordinary correction.
const STEP_MAX_S: u64 = 60;

#[derive(Default)]
pub(crate) struct Marker {
    earlier: Vec<Unfinished>,
    own: Option<Unfinished>,
    /// Usage was counted under a day that the trusted clock has not reached. That is right if the node was off for long,
    /// and it becomes a gap if the clock goes back.
    unconfirmed: Option<Unfinished>,
}

impl Marker {
    /// Reads what earlier processes have left.
    pub fn read(storage: &dyn Storage) -> io::Result<Marker> {
        let mut earlier = stored_in(storage)?;
        let unconfirmed = earlier.pop_if(|last| last.cause == Cause::ClockAhead && last.ended_s.is_none());
        for process in &mut earlier {
            process.ended_s = process.ended_s.min(Some(now_s()));
        }
        if earlier.len() > EARLIER_MAX {
            let second = earlier.remove(1);
            earlier[0].ended_s = second.ended_s;
        }
        Ok(Marker {
            earlier,
            own: None,
            unconfirmed,
        })
    }

    /// Writes a row for each earlier process of this node whose counts may be incomplete.
    pub fn record(&self, book: &Book) -> io::Result<()> {
        self.earlier.iter().try_for_each(|process| process.record(book))
    }

    /// Notes that this process is about to serve requests.
    pub fn begin(&mut self, run: Run, counts_usage: bool) {
        let continued = (self.earlier).pop_if(|last| last.cause == Cause::UsageOff && !counts_usage);
        self.own = continued.or(Some(Unfinished {
            run,
            cause: if counts_usage {
                Cause::Killed
            } else {
                Cause::UsageOff
            },
            complete_s: now_s(),
            ended_s: None,
            dated_s: None,
        }));
    }

    /// Notes that usage was counted while the clock showed `dated_s`. Returns whether the marker has to be written before
    /// that usage.
    pub fn note_date(&mut self, run: impl FnOnce() -> Run, dated_s: u64, trusted_s: u64) -> bool {
        if dated_s <= trusted_s + STEP_MAX_S || Day::of(dated_s) == Day::of(trusted_s) {
            return false;
        }
        let unconfirmed = self.unconfirmed.get_or_insert_with(|| Unfinished {
            // The gap needs a row of its own, because the process's row is closed when it stops.
            run: Run {
                process: rand::random(),
                ..run()
            },
            cause: Cause::ClockAhead,
            complete_s: trusted_s,
            ended_s: None,
            dated_s: None,
        });
        let before_s = unconfirmed.dated_s;
        unconfirmed.dated_s = before_s.max(Some(dated_s));
        before_s.map(Day::of) < Some(Day::of(dated_s))
    }

    /// Whether the clock is now well before a time under which usage was counted.
    pub fn has_misdated(&self, now_s: u64) -> bool {
        self.unconfirmed.as_ref().and_then(|usage| usage.dated_s) > Some(now_s + STEP_MAX_S)
    }

    /// Returns the gap of the usage whose date has proved wrong, and forgets the usage whose date has proved right.
    pub fn settle_dates(&mut self, now_s: u64, trusted_s: u64) -> Option<Unfinished> {
        self.unconfirmed.take_if(|usage| usage.dated_s <= Some(trusted_s));
        let is_misdated = self.has_misdated(now_s);
        let mut gap = self.unconfirmed.take_if(|_| is_misdated)?;
        gap.ended_s = Some(now_s.max(gap.complete_s));
        self.earlier.push(gap.clone());
        Some(gap)
    }

    /// Notes that the gaps of earlier processes are safe, and so is all that this process has counted before `time_s`.
    pub fn set_complete(&mut self, time_s: u64) {
        self.earlier.clear();
        if let Some(own) = &mut self.own {
            own.complete_s = time_s;
        }
    }

    /// Notes that this process serves no more requests. If its counts are safe, it leaves no gap.
    pub fn end(&mut self, is_complete: bool) {
        let own = self.own.take().map(|own| Unfinished {
            ended_s: Some(now_s()),
            ..own
        });
        self.earlier.extend(own);
        self.earlier.retain(|_| !is_complete);
    }

    pub fn write(&mut self, storage: &dyn Storage) -> io::Result<()> {
        if let Some(own) = &mut self.own {
            // If the process is killed, it has ended before its next renewal. Twice the interval allows for a late renewal.
            own.ended_s = Some(now_s() + 2 * RENEWAL.as_secs());
        }
        let all = Vec::from_iter(self.earlier.iter().chain(&self.own).chain(&self.unconfirmed));
        storage.set_marker((!all.is_empty()).then(|| encode(&all)).as_deref())
    }
}

/// Adds a gap to the marker of a stopped node for each member that a recovery removes. `given_up` has their ids and names.
pub fn mark_as_recovered(storage: &dyn Storage, given_up: Vec<(u64, String)>) -> io::Result<()> {
    let gap = |(node, name)| Unfinished {
        run: Run {
            state: State::Open,
            process: rand::random(),
            node,
            name,
        },
        cause: Cause::GivenUp,
        complete_s: 0,
        ended_s: Some(now_s()),
        dated_s: None,
    };
    // The node's own processes stay at the end, where its next start looks for them.
    let all = Vec::from_iter(given_up.into_iter().map(gap).chain(stored_in(storage)?));
    storage.set_marker((!all.is_empty()).then(|| encode(&all)).as_deref())
}

fn stored_in(storage: &dyn Storage) -> io::Result<Vec<Unfinished>> {
    let stored = storage.marker()?.map(|bytes| decode(&bytes)).transpose();
    let stored =
        stored.map_err(|error| io::Error::other(format!("in the file ledger-marker beside it, {error}")))?;
    Ok(stored.unwrap_or_default())
}

/// Leaves a marker in a data directory that was restored from a snapshot, which has all usage before `complete_s`.
pub fn mark_as_restored(storage: &dyn Storage, complete_s: u64) -> io::Result<()> {
    storage.set_marker(Some(&encode(&vec![restored(complete_s)])))
}

/// Returns the gap between the end of a snapshot's usage and the present.
pub(crate) fn restored(complete_s: u64) -> Unfinished {
    Unfinished {
        run: Run {
            state: State::Open,
            // The same snapshot always gets the same row.
            process: complete_s,
            node: 0,
            name: "the former cluster".to_owned(),
        },
        cause: Cause::Restored,
        complete_s,
        ended_s: Some(now_s().max(complete_s)),
        dated_s: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{calendar::DAY_S, storage::MemoryStorage};

    const NOON_S: u64 = 20_807 * DAY_S + DAY_S / 2;

    /// Returns the marker of a node that has counted usage with a clock that is ahead by `ahead_s`, and has restarted.
    fn after_restart(ahead_s: u64) -> Marker {
        let (mut marker, disk) = (Marker::default(), MemoryStorage::default());
        if marker.note_date(|| restored(0).run, NOON_S + ahead_s, NOON_S) {
            marker.write(&disk).expect("a disk");
        }
        Marker::read(&disk).expect("a disk")
    }

    #[test]
    fn usage_under_a_later_day_is_a_gap_once_the_clock_goes_back() {
        let (mut marker, dated_s) = (after_restart(40 * DAY_S), NOON_S + 40 * DAY_S);
        assert!(marker.settle_dates(dated_s + 10, NOON_S + 10).is_none());
        let gap = marker.settle_dates(NOON_S + 30, NOON_S + 20).unwrap();
        assert_eq!(
            (gap.complete_s, gap.ended_s, gap.dated_s),
            (NOON_S, Some(NOON_S + 30), Some(dated_s))
        );
        assert!(marker.settle_dates(NOON_S + 40, NOON_S + 30).is_none());
    }

    #[test]
    fn a_long_downtime_and_a_jump_within_the_day_are_no_gaps() {
        let (mut marker, later_s) = (after_restart(40 * DAY_S), NOON_S + 41 * DAY_S);
        assert!(marker.settle_dates(later_s, later_s).is_none() && marker.unconfirmed.is_none());
        assert!(after_restart(3_600).settle_dates(NOON_S, NOON_S).is_none());
    }
}
