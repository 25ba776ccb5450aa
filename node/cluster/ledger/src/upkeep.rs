//! Keeps a book small: it folds old shares, and deletes what has expired or does not fit. Each node does this by itself,
//! and tells no other.

use crate::{
    book::Book,
    calendar::{DAY_S, Day},
    key::{self, Key, Kind},
    row::Row,
    runs::{self, LatestKnown},
    usage::{NAME_RENEWAL_S, TRAFFIC_KINDS, TRAFFIC_RESOLUTIONS_S},
};
use std::{io, ops::Range, time::Duration};

/// Shares are folded after this many days. An edge that has stopped, and then runs unnoticed, has this long to deliver its counts.
const FOLD_AFTER_DAYS: u32 = 3;

/// While a node is not heard, or is missing after it has left the list, folding waits for it up to this many days.
const FOLD_AFTER_DAYS_MAX: u32 = 35;

/// The index of changes is kept for at least this long. A node that was away for longer reads all rows.
const INDEX_KEPT_S: u64 = 3 * DAY_S;

/// The rows in one edit of a sweep. Other writes wait for such an edit.
const SWEEP_ROWS: usize = 1_000;

const USAGE_KINDS: [Kind; 2] = [Kind::Usage, Kind::ServiceUsage];

pub struct Upkeep<'a> {
    pub book: &'a Book,
    pub now_s: u64,
    /// How long usage is kept. `None` deletes none of it.
    pub retention: Option<Duration>,
    /// Whether this node has recently got everything from all other nodes.
    pub has_heard_all: bool,
    /// A sweep ends early once this returns true.
    pub is_stopping: &'a dyn Fn() -> bool,
}

impl Upkeep<'_> {
    /// Deletes the periods that have expired, which is quick.
    pub fn expire(&self) -> io::Result<()> {
        // A node's clock may be a little behind, and it still needs the count then.
        let hour_ago_s = self.now_s.saturating_sub(3_600) / 3_600 * 3_600;
        for kind in [Kind::Quota, Kind::Budget] {
            self.delete(kind, hour_ago_s)?;
        }
        for (kind, (window_s, _)) in TRAFFIC_KINDS.into_iter().zip(TRAFFIC_RESOLUTIONS_S) {
            self.delete(
                kind,
                Day::of(self.now_s.saturating_sub(window_s))
                    .start_s()
                    .max(self.kept_since_s()),
            )?;
        }
        for kind in USAGE_KINDS {
            self.delete(kind, self.kept_since_s())?;
        }
        let floor = self.book.edit(|edit| {
            let head = &mut edit.head;
            if self.now_s.abs_diff(head.next_floor.0) >= INDEX_KEPT_S {
                (head.floor, head.next_floor) = (head.next_floor.1, (self.now_s, head.position));
            }
            Ok(head.floor)
        })?;
        // The new floor must be on the disk before the index below it is gone.
        self.book.sync()?;
        self.delete(Kind::LimitChange, floor + 1)?;
        self.delete(Kind::OtherChange, floor + 1)
    }

    /// Deletes the oldest days of usage and traffic, but never today, until the book fits into `bytes_max`. Returns
    /// whether it was too large.
    pub fn fit(&self, bytes_max: u64) -> io::Result<bool> {
        let is_too_large = || self.book.bytes() > bytes_max;
        let was_too_large = is_too_large();
        while is_too_large()
            && !(self.is_stopping)()
            && let Some(first_s) = self.book.first_number(Kind::ServiceUsage.all())?
            && Day::of(first_s) < Day::of(self.now_s)
            && self.book.storage.is_written()
        {
            for kind in TRAFFIC_KINDS.into_iter().chain(USAGE_KINDS) {
                self.delete(kind, first_s + DAY_S)?;
            }
        }
        Ok(was_too_large)
    }

    /// Folds old shares and deletes old notes. This reads all quotas and notes, so it is done once a day.
    pub fn fold(&self) -> io::Result<()> {
        let today = Day::of(self.now_s);
        let day = today.minus(if self.has_heard_all {
            FOLD_AFTER_DAYS
        } else {
            FOLD_AFTER_DAYS_MAX
        });
        let since_s = self.book.edit(|edit| Ok(edit.head.folded_before_s))?;
        // A row can have a share of the next day, because counts take a moment to be written.
        let until_s = day.minus(1).start_s();
        let periods =
            [Kind::CoarseTraffic, Kind::ServiceUsage, Kind::Usage].map(|kind| kind.range(since_s..until_s));
        for range in periods.into_iter().chain([Kind::Quota.all()]) {
            self.sweep(range, day, &|_| false)?;
        }
        let is_before = |row: &Row, time_s: u64| row.note.at_ms / 1_000 < time_s;
        let kept_s = self.kept_since_s();
        self.sweep(Kind::Name.all(), day, &|row| {
            is_before(row, kept_s.saturating_sub(NAME_RENEWAL_S))
        })?;
        self.sweep(Kind::LastUse.all(), day, &|row| is_before(row, kept_s))?;
        let latest = LatestKnown::read(self.book)?;
        self.sweep(Kind::Run.all(), day, &|row| {
            runs::has_expired(row, &latest, self.now_s, [day.start_s(), kept_s])
        })?;
        self.book.edit(|edit| {
            edit.head.folded_before_s = since_s.max(until_s);
            Ok(())
        })
    }

    /// Deletes the cursors of the nodes that have left.
    pub(crate) fn forget_nodes(&self, is_listed: impl Fn(u64) -> bool) -> io::Result<()> {
        self.book.edit(|edit| {
            for pair in self.book.storage.scan(Kind::Cursor.all()) {
                let key = pair?.0;
                if !is_listed(key::number(&key)) {
                    edit.delete(key);
                }
            }
            Ok(())
        })
    }

    fn kept_since_s(&self) -> u64 {
        let since_s = self
            .retention
            .map_or(0, |kept| self.now_s.saturating_sub(kept.as_secs()));
        Day::of(since_s).start_s()
    }

    fn delete(&self, kind: Kind, before: u64) -> io::Result<()> {
        match self.book.first_number(kind.range(0..before))? {
            Some(_) => self.book.storage.disk.delete(kind.range(0..before)),
            None => Ok(()),
        }
    }

    /// Deletes the expired rows of a range, and folds the shares before `day` in the others.
    fn sweep(&self, range: Range<Key>, day: Day, is_expired: &dyn Fn(&Row) -> bool) -> io::Result<()> {
        let mut rows = self.book.rows(range).peekable();
        while rows.peek().is_some() {
            if (self.is_stopping)() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let mut due = rows.by_ref().take(SWEEP_ROWS).collect::<io::Result<Vec<_>>>()?;
            due.retain_mut(|(_, row)| is_expired(row) || row.fold(day));
            self.book.edit(|edit| {
                edit.is_news = false;
                for (key, _) in due {
                    // The row may have changed since it was read.
                    let mut has_expired = false;
                    edit.update(&key, |row| {
                        has_expired = is_expired(row);
                        row.fold(day)
                    })?;
                    if has_expired {
                        edit.delete(key);
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
