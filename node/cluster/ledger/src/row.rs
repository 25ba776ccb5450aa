//! A row holds what all processes have counted for one subject in one period.
//!
//! A share is what one process has counted on one day. Nobody else changes it, so its newest version wins. Old shares are
//! folded into one sum, which needs no agreement between nodes: a row says up to which day it is folded, and of two sums
//! for the same days the higher one wins. So a count is never included twice. It is lost only if a row was folded before
//! the count had reached any node that knew the others.

use crate::calendar::Day;
use serde::{Deserialize, Serialize};

/// Counts by the number of their column, in ascending order. A missing column is zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Columns(Vec<(u8, u64)>);

impl Columns {
    pub fn get(&self, column: u8) -> u64 {
        self.find(column).map_or(0, |at| self.0[at].1)
    }

    pub fn add_all(&mut self, other: &Columns) {
        self.extend(other.0.iter().copied());
    }

    fn find(&self, column: u8) -> Result<usize, usize> {
        self.0.binary_search_by_key(&column, |(column, _)| *column)
    }

    fn combine(&mut self, (column, count): (u8, u64), with: fn(u64, u64) -> u64) {
        match self.find(column) {
            Ok(at) => self.0[at].1 = with(self.0[at].1, count),
            Err(at) if count > 0 => self.0.insert(at, (column, count)),
            Err(_) => {}
        }
    }
}

/// Adds each count to its column.
impl Extend<(u8, u64)> for Columns {
    fn extend<T: IntoIterator<Item = (u8, u64)>>(&mut self, counts: T) {
        counts
            .into_iter()
            .for_each(|count| self.combine(count, u64::saturating_add));
    }
}

impl FromIterator<(u8, u64)> for Columns {
    fn from_iter<T: IntoIterator<Item = (u8, u64)>>(counts: T) -> Self {
        let mut columns = Columns::default();
        columns.extend(counts);
        columns
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    pub day: Day,
    /// A random number. It is not the node's id, because a node that has lost its last write in a crash would otherwise
    /// overwrite what the others know.
    pub process: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub writer: Writer,
    /// Increases with each change.
    pub version: u64,
    pub columns: Columns,
}

/// A fact that is not a count, such as a name. Of two notes, the later one wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note {
    pub at_ms: u64,
    pub bytes: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The shares of earlier days are in `folded`.
    folded_before: Day,
    folded: Columns,
    /// The shares, ordered by writer.
    shares: Vec<Share>,
    pub note: Note,
}

impl Row {
    pub fn of_note(at_ms: u64, bytes: Vec<u8>) -> Row {
        Row {
            note: Note { at_ms, bytes },
            ..Row::default()
        }
    }

    pub fn shares(&self) -> &[Share] {
        &self.shares
    }

    /// Whether the shares and their columns are in order, as they are in every row that a ledger has written.
    pub(crate) fn is_ordered(&self) -> bool {
        let columns = self
            .shares
            .iter()
            .map(|share| &share.columns)
            .chain([&self.folded]);
        self.shares.is_sorted_by(|a, b| a.writer < b.writer)
            && columns
                .into_iter()
                .all(|columns| columns.0.is_sorted_by(|a, b| a.0 < b.0))
    }

    pub fn share(&self, writer: Writer) -> Option<&Share> {
        self.find(writer).ok().map(|at| &self.shares[at])
    }

    pub fn add_total_to(&self, sum: &mut Columns) {
        sum.add_all(&self.folded);
        self.shares.iter().for_each(|share| sum.add_all(&share.columns));
    }

    pub fn total(&self, column: u8) -> u64 {
        let shares = self.shares.iter().map(|share| share.columns.get(column));
        shares.fold(self.folded.get(column), u64::saturating_add)
    }

    /// Returns the writer under which a process counts. Its day is later than `today` if a clock that is ahead of this
    /// node's has folded the row.
    pub fn writer(&self, today: Day, process: u64) -> Writer {
        Writer {
            day: today.max(self.folded_before),
            process,
        }
    }

    /// Adds to the share of a process. The row must hold the newest version of that share.
    pub fn add(&mut self, today: Day, process: u64, counts: &Columns) {
        let (writer, mut columns, mut version) = (self.writer(today, process), counts.clone(), 0);
        if let Some(share) = self.share(writer) {
            columns.add_all(&share.columns);
            version = share.version + 1;
        }
        self.put(Share {
            writer,
            version,
            columns,
        });
    }

    /// Takes a share if it is news, and returns whether it was.
    pub fn put(&mut self, share: Share) -> bool {
        match self.find(share.writer) {
            Ok(at) if self.shares[at].version < share.version => self.shares[at] = share,
            Err(at) if share.writer.day >= self.folded_before => self.shares.insert(at, share),
            _ => return false,
        }
        true
    }

    /// Takes what another copy of this row knows, and returns whether that has changed this copy.
    pub fn merge(&mut self, mut other: Row) -> bool {
        let before = (self.folded_before, self.folded.clone());
        self.folded_before = self.folded_before.max(other.folded_before);
        self.fold(self.folded_before);
        other.fold(self.folded_before);
        other
            .folded
            .0
            .into_iter()
            .for_each(|count| self.folded.combine(count, u64::max));
        let mut is_changed = before.0 != self.folded_before || before.1 != self.folded;
        for share in other.shares {
            is_changed |= self.put(share);
        }
        if other.note > self.note {
            (self.note, is_changed) = (other.note, true);
        }
        is_changed
    }

    /// Folds the shares of the days before `day`, and returns whether there were any.
    pub fn fold(&mut self, day: Day) -> bool {
        let old = self.shares.partition_point(|share| share.writer.day < day);
        for share in self.shares.drain(..old) {
            self.folded.add_all(&share.columns);
            self.folded_before = self.folded_before.max(share.writer.day.next());
        }
        old > 0
    }

    fn find(&self, writer: Writer) -> Result<usize, usize> {
        self.shares.binary_search_by_key(&writer, |share| share.writer)
    }
}
