//! Finds the heaviest callers in bounded memory, with a mergeable Misra-Gries summary.
//!
//! If a summary always keeps at least `k` callers when it is compacted, it undercounts each caller by at most `1 / (k +
//! 1)` of all requests. It never overcounts.

use crate::caller::{Caller, CallerCounts};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

pub(super) const ENTRY_BYTES: usize = size_of::<Entry>();

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    /// The counts of all requests. They are exact, because they include the callers that were dropped.
    pub total: CallerCounts,
    pub undercount_max: u64,
    /// Until [`compact`](Self::compact) has run, a caller can have several entries.
    entries: Vec<Entry>,
    #[serde(skip)]
    is_compact: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Entry {
    caller: Caller,
    /// The requests that were counted since this entry was created. Those of an earlier, dropped entry of the caller
    /// are lost.
    counts: CallerCounts,
    /// The entry's request count, minus what each compaction has subtracted from all entries. The entry is dropped when
    /// this reaches 0.
    weight: u64,
    /// The most requests that were admitted in one second. It is 0 while the entry covers a single second.
    #[serde(skip)]
    peak: u32,
}

impl Summary {
    pub fn add(&mut self, caller: Caller, counts: &CallerCounts) {
        self.total.add(counts);
        self.entries.push(Entry {
            caller,
            counts: *counts,
            weight: counts.requests,
            peak: 0,
        });
        self.is_compact = false;
    }

    pub fn add_all(&mut self, later: &Summary) {
        self.total.add(&later.total);
        self.undercount_max += later.undercount_max;
        self.entries.extend_from_slice(&later.entries);
        self.is_compact = false;
    }

    /// Returns the part of the summary for the callers that `is_wanted` selects. Its total is the sum of their counts,
    /// so it may be too low.
    pub fn filtered(&self, is_wanted: impl Fn(Caller) -> bool) -> Summary {
        let mut part = Summary {
            undercount_max: self.undercount_max,
            ..Summary::default()
        };
        for entry in self.entries.iter().filter(|entry| is_wanted(entry.caller)) {
            part.total.add(&entry.counts);
            part.entries.push(*entry);
        }
        part
    }

    /// Merges the entries of each caller, and keeps at most `callers_max` callers.
    pub fn compact(&mut self, callers_max: usize) {
        if self.is_compact && self.entries.len() <= callers_max {
            return;
        }
        // The sort is stable, so each caller's entries stay in time order, and the latest refusal wins.
        self.entries.sort_by_key(|entry| entry.caller);
        self.entries.dedup_by(|later, first| {
            let is_same = later.caller == first.caller;
            if is_same {
                first.counts.add(&later.counts);
                first.weight += later.weight;
                first.peak = first.peak.max(later.peak);
            }
            is_same
        });
        if self.entries.len() > callers_max {
            let mut weights: Vec<_> = self.entries.iter().map(|entry| Reverse(entry.weight)).collect();
            let Reverse(cut) = *weights.select_nth_unstable(callers_max).1;
            self.entries.retain_mut(|entry| {
                entry.weight = entry.weight.saturating_sub(cut);
                entry.weight > 0
            });
            self.undercount_max += cut;
        }
        self.entries.shrink_to_fit();
        self.is_compact = true;
    }

    /// Records the peak of each entry. Call it before the summary of one second is added to that of other seconds.
    pub fn keep_peaks(&mut self) {
        for entry in self.entries.iter_mut().filter(|entry| entry.peak == 0) {
            entry.peak = u32::try_from(entry.counts.admitted()).unwrap_or(u32::MAX);
        }
    }

    /// Returns each caller with its admitted requests, and with the most of them that came in one second.
    pub fn admitted(&self) -> impl Iterator<Item = (Caller, u64, u64)> {
        self.entries.iter().map(|entry| {
            let admitted = entry.counts.admitted();
            let peak = if entry.peak == 0 {
                admitted
            } else {
                entry.peak.into()
            };
            (entry.caller, admitted, peak)
        })
    }

    pub fn callers(&self) -> impl ExactSizeIterator<Item = (Caller, &CallerCounts)> {
        self.entries.iter().map(|entry| (entry.caller, &entry.counts))
    }
}
