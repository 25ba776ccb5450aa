//! The marker is a small file that exists while a process may serve requests. If the process is killed before it has written
//! any count, or its disk refuses the ledger's writes, its successor learns from the marker which interval is missing. An idle
//! node thus needs no rows. The marker also keeps the gaps of earlier processes until their rows are on the disk.

use crate::{
    book::Book,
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

#[derive(Default)]
pub(crate) struct Marker {
    earlier: Vec<Unfinished>,
    own: Option<Unfinished>,
}

impl Marker {
    /// Reads what earlier processes have left.
    pub fn read(storage: &dyn Storage) -> io::Result<Marker> {
        let stored = storage.marker()?.map(|bytes| decode(&bytes)).transpose();
        let stored = stored
            .map_err(|error| io::Error::other(format!("in the file ledger-marker beside it, {error}")))?;
        let mut earlier: Vec<Unfinished> = stored.unwrap_or_default();
        for process in &mut earlier {
            process.ended_s = process.ended_s.min(Some(now_s()));
        }
        if earlier.len() > EARLIER_MAX {
            let second = earlier.remove(1);
            earlier[0].ended_s = second.ended_s;
        }
        Ok(Marker { earlier, own: None })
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
        }));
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
        let all = Vec::from_iter(self.earlier.iter().chain(&self.own));
        storage.set_marker((!all.is_empty()).then(|| encode(&all)).as_deref())
    }
}

/// Leaves a marker in a data directory that was restored from a snapshot.
pub fn mark_as_restored(storage: &dyn Storage, taken_at_s: u64) -> io::Result<()> {
    storage.set_marker(Some(&encode(&vec![restored(taken_at_s)])))
}

/// Returns the gap between a snapshot and the present.
pub(crate) fn restored(taken_at_s: u64) -> Unfinished {
    Unfinished {
        run: Run {
            state: State::Open,
            // The same snapshot always gets the same row.
            process: taken_at_s,
            node: 0,
            name: "the former cluster".to_owned(),
        },
        cause: Cause::Restored,
        complete_s: taken_at_s,
        ended_s: Some(now_s().max(taken_at_s)),
    }
}
