//! The traffic counts of the last hour, in time slices that are merged as they age: one second, then ten seconds, then
//! one minute.
//!
//! At the memory limit, the largest slice drops the rows with the fewest 5xx errors and requests. Their sum is kept, so
//! totals stay exact.

use crate::{
    slice::{Slice, Subject},
    tally::Tally,
};
use troop_api_types::traffic::{RESOLUTIONS_S, WINDOW_MAX_S};

/// The most slices that one time interval keeps for different configuration revisions. Further revisions share the last
/// slice. The two sides of a roll-out never share a slice.
const REVISIONS_MAX: usize = 4;
/// A higher limit of slices per interval (the first number), which applies while they take fewer bytes than the second
/// number. Many revisions can meet in one interval, because a slow request counts under the revision at its start.
const SMALL_REVISIONS_MAX: (usize, usize) = (32, 128 << 10);
/// Slices are merged this many seconds later than queries need them unmerged, because a query may arrive late.
const MARGIN_S: u64 = 5;

#[derive(Debug)]
pub(crate) struct History {
    /// The slices, ordered by their start time.
    slices: Vec<Slice>,
    bytes_max: usize,
}

impl History {
    pub fn new(bytes_max: usize) -> Self {
        History {
            slices: Vec::new(),
            bytes_max,
        }
    }

    pub fn add_tallies(&mut self, tallies: &[Tally], now_s: u64) {
        for tally in tallies {
            let (service, revision) = (tally.routing.service, tally.routing.revision);
            let slice = self.slice_for(now_s, (revision, revision), tally.routing.rollout);
            let (subject, mut counts) = (Subject::of_route(&tally.routing), tally.responses());
            let has_exchanges = counts.requests + counts.sessions() > 0 || !counts.late.is_empty();
            if subject != Subject::Unrouted && has_exchanges {
                slice.add(Subject::Service(service), &counts);
            }
            let of_route = tally.of_route();
            let has_others = !of_route.signals.is_empty() || of_route.measures.is_some();
            if subject == Subject::Unrouted || has_exchanges || has_others {
                slice.add(subject, &of_route);
            }
            if let Some(address) = tally.backend {
                counts.requests += tally.failed_attempts.total() + u64::from(tally.copies);
                counts.errors.add_all(&tally.failed_attempts);
                slice.add(Subject::Target { service, address }, &counts);
            }
        }
        self.trim();
    }

    /// Adds what another node has counted.
    pub fn add_slices<'s>(&mut self, slices: impl IntoIterator<Item = &'s Slice>, now_s: u64) {
        for slice in slices {
            self.slice_for(slice.start.min(now_s), slice.revisions, slice.rollout)
                .add_all(slice);
        }
        self.trim();
    }

    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.trim();
    }

    pub fn take_slices(&mut self) -> Vec<Slice> {
        std::mem::take(&mut self.slices)
    }

    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Merges slices that have become old enough, and drops those that are too old.
    pub fn age(&mut self, now_s: u64) {
        for mut slice in self.take_slices() {
            if is_expired(slice.start, now_s) {
                continue;
            }
            slice.start = merged_start(slice.start, now_s).unwrap_or(slice.start);
            match self.place(slice.start, slice.revisions, slice.rollout) {
                Ok(at) => self.slices[at].add_all(&slice),
                Err(at) => self.slices.insert(at, slice),
            }
        }
        self.trim();
    }

    pub fn slices(&self) -> &[Slice] {
        &self.slices
    }

    fn slice_for(&mut self, start: u64, revisions: (u64, u64), rollout: u64) -> &mut Slice {
        let at = self.place(start, revisions, rollout).unwrap_or_else(|at| {
            self.slices.insert(at, Slice::new(start, revisions, rollout));
            at
        });
        self.slices[at].cover(revisions);
        &mut self.slices[at]
    }

    /// Returns the index of the slice that these counts belong to, or as an error, the index at which to insert a new
    /// slice.
    fn place(&self, start: u64, revisions: (u64, u64), rollout: u64) -> Result<usize, usize> {
        let first = self.slices.partition_point(|slice| slice.start < start);
        let end = self.slices.partition_point(|slice| slice.start <= start);
        let of_side = || (first..end).filter(|at| self.slices[*at].rollout == rollout);
        let same = of_side().find(|at| self.slices[*at].revisions == revisions);
        let shared = || {
            let bytes: usize = of_side().map(|at| self.slices[at].bytes()).sum();
            let max = if bytes < SMALL_REVISIONS_MAX.1 {
                SMALL_REVISIONS_MAX.0
            } else {
                REVISIONS_MAX
            };
            of_side().skip(max - 1).max()
        };
        same.or_else(shared).ok_or(end)
    }

    pub fn bytes(&self) -> usize {
        self.slices.iter().map(Slice::bytes).sum()
    }

    fn trim(&mut self) {
        while self.bytes() > self.bytes_max {
            let largest = self.slices.iter_mut().max_by_key(|slice| slice.bytes());
            if !largest.is_some_and(Slice::trim) {
                return;
            }
        }
    }
}

/// Whether a slice is too old to keep. A slice from the future also expires, because it was counted before the clock
/// was set back.
pub(crate) fn is_expired(start: u64, now_s: u64) -> bool {
    start + WINDOW_MAX_S + 2 * 60 < now_s || start > now_s + 60
}

/// Returns the number of seconds that the slice at `start` covers now.
pub(crate) fn width_s(start: u64, now_s: u64) -> u64 {
    merged_slice(start, now_s).map_or(1, |(_, width)| width)
}

/// Returns the start of the widest slice into which the slice at `start` may be merged now, or `None` if it is still
/// too recent.
pub(crate) fn merged_start(start: u64, now_s: u64) -> Option<u64> {
    merged_slice(start, now_s).map(|(start, _)| start)
}

fn merged_slice(start: u64, now_s: u64) -> Option<(u64, u64)> {
    RESOLUTIONS_S.windows(2).rev().find_map(|pair| {
        let ((finer_window, finer), (_, width)) = (pair[0], pair[1]);
        let merged = start - start % width;
        (merged + width + finer + finer_window + MARGIN_S <= now_s).then_some((merged, width))
    })
}

#[cfg(test)]
mod tests;
