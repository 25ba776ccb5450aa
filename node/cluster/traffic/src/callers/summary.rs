//! The heaviest callers among any number of them, in bounded memory: the summary of Misra and Gries, which can be merged.
//!
//! A summary that is always compacted to at least `k` callers undercounts each caller by at most a share of `1 / (k + 1)`
//! of all requests. It never counts too much.

use crate::caller::{Caller, CallerCounts};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    /// Exact, because it includes the callers that were dropped.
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
    /// What was counted since the caller last got an entry.
    counts: CallerCounts,
    /// Those requests, less what each compaction has subtracted from all entries. The entry is dropped at 0.
    weight: u64,
}

impl Summary {
    pub fn add(&mut self, caller: Caller, counts: &CallerCounts) {
        self.total.add(counts);
        self.entries.push(Entry {
            caller,
            counts: *counts,
            weight: counts.requests,
        });
        self.is_compact = false;
    }

    pub fn add_all(&mut self, later: &Summary) {
        self.total.add(&later.total);
        self.undercount_max += later.undercount_max;
        self.entries.extend_from_slice(&later.entries);
        self.is_compact = false;
    }

    /// The part about some callers. Its total is the sum of their counts, so it may be too low.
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

    /// Merges the entries of each caller, and keeps at most `callers_max` of them.
    pub fn compact(&mut self, callers_max: usize) {
        if self.is_compact && self.entries.len() <= callers_max {
            return;
        }
        // The sort is stable, so the last refusal of a caller stays the last.
        self.entries.sort_by_key(|entry| entry.caller);
        self.entries.dedup_by(|later, first| {
            let is_same = later.caller == first.caller;
            if is_same {
                first.counts.add(&later.counts);
                first.weight += later.weight;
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

    pub fn callers(&self) -> impl ExactSizeIterator<Item = (Caller, &CallerCounts)> {
        self.entries.iter().map(|entry| (entry.caller, &entry.counts))
    }
}
