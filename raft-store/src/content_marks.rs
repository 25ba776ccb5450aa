//! A hash of the state after each of the latest entries. Log ids do not show that two nodes have the same state: members
//! whose disks were restored give the same ids to other entries.
//!
//! The hashes are kept in memory. After a start or a snapshot, they begin with the entry that the state is at.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};
use troop_proto::peer::ContentMark;
use troop_store::state_machine::StateSummary;

/// Five seconds of the fastest writing, in 384 KiB. An edge that lags more is compared when it has caught up.
const MARKS_MAX: usize = 16_384;

#[derive(Default)]
pub struct ContentMarks(Mutex<VecDeque<ContentMark>>);

impl ContentMarks {
    pub(crate) fn record(&self, index: u64, summary: &StateSummary) {
        let mut marks = self.marks();
        if marks.back().is_some_and(|last| last.index >= index) {
            return;
        }
        if marks.len() == MARKS_MAX {
            marks.pop_front();
        }
        marks.push_back(ContentMark {
            index,
            revision: summary.revision.get(),
            hash: (summary.digest ^ summary.chain) as u64,
        });
    }

    pub(crate) fn clear(&self) {
        self.marks().clear();
    }

    pub fn latest(&self) -> Option<ContentMark> {
        self.marks().back().copied()
    }

    /// Whether this node had the same state after that entry. None if it does not know.
    pub fn matches(&self, other: ContentMark) -> Option<bool> {
        let marks = self.marks();
        let at = marks.binary_search_by_key(&other.index, |mark| mark.index);
        Some(marks[at.ok()?] == other)
    }

    fn marks(&self) -> MutexGuard<'_, VecDeque<ContentMark>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
