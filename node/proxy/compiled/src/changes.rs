//! Records what the latest revisions affected, so that the health verdict only blames a change that could have caused a
//! failure. When a limit of size or age is reached, the oldest entries are dropped, and their revisions are never
//! blamed.

use crate::compile::RouteEntry;
use imbl::Vector;
use std::{collections::BTreeSet, sync::Arc};
use uuid::Uuid;

/// The maximum number of recorded changes. They take a few megabytes if all of them are routes.
const CHANGES_MAX: usize = 8_192;
/// The maximum number of service ids in all recorded changes, which take about 3 MiB. A change of a target names every service
/// of its upstream. The newest change is kept whatever its size.
const SERVICES_MAX: usize = 131_072;
/// How long a change is remembered, which is as long as request samples are kept.
const AGE_MAX_S: u64 = 600;

#[derive(Clone)]
pub enum Touched {
    AllServices,
    /// The ids of the affected services. The nil UUID stands for requests without a service.
    Services(Arc<BTreeSet<Uuid>>),
    /// A route, as it was before it was changed, deleted or disabled.
    Route(Arc<RouteEntry>),
}

impl Touched {
    fn service_count(&self) -> usize {
        match self {
            Touched::Services(ids) => ids.len(),
            Touched::AllServices | Touched::Route(_) => 0,
        }
    }
}

#[derive(Clone)]
pub struct Change {
    pub touched: Touched,
    pub revision: u64,
    pub at_s: u64,
}

#[derive(Clone, Default)]
pub struct RecentChanges {
    /// The changes, oldest first.
    changes: Vector<Change>,
    /// The number of service ids in all of `changes`.
    service_count: usize,
}

impl RecentChanges {
    pub fn add(&mut self, all: Vec<Touched>, revision: u64, at_s: u64) {
        for touched in all {
            self.service_count += touched.service_count();
            self.changes.push_back(Change {
                touched,
                revision,
                at_s,
            });
        }
        while let Some(oldest) = self.changes.front()
            && (self.changes.len() > CHANGES_MAX
                || oldest.at_s + AGE_MAX_S < at_s
                || (self.service_count > SERVICES_MAX && oldest.revision < revision))
        {
            self.service_count -= oldest.touched.service_count();
            self.changes.pop_front();
        }
    }

    /// Returns the changes made at or after the Unix time `from_s`, newest first.
    pub fn since(&self, from_s: u64) -> impl Iterator<Item = &Change> {
        self.changes
            .iter()
            .rev()
            .take_while(move |change| change.at_s >= from_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records one revision for each number of affected services, and returns the revisions that are still remembered.
    fn remembered(service_counts: &[usize]) -> Vec<u64> {
        let mut recent = RecentChanges::default();
        for (revision, count) in (1..).zip(service_counts) {
            let ids = (0..*count as u128).map(Uuid::from_u128).collect();
            recent.add(vec![Touched::Services(Arc::new(ids))], revision, 0);
        }
        recent.since(0).map(|change| change.revision).collect()
    }

    #[test]
    fn changes_that_affect_many_services_push_out_the_oldest() {
        let half = SERVICES_MAX / 2;
        assert_eq!(remembered(&[half, half]), [2, 1]);
        assert_eq!(remembered(&[half, half, 1, 1]), [4, 3, 2]);
        assert_eq!(remembered(&[1, SERVICES_MAX + 1]), [2]);
        assert_eq!(remembered(&[SERVICES_MAX + 1, 1, 1]), [3, 2]);
    }
}
