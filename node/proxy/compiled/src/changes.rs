//! What the latest revisions have touched, so that the verdict blames only a change that can be the cause. At its
//! limits the oldest entries are dropped, and their revisions are blamed for nothing.

use crate::compile::RouteEntry;
use imbl::Vector;
use std::{collections::BTreeSet, sync::Arc};
use uuid::Uuid;

/// A few megabytes if all are routes.
const CHANGES_MAX: usize = 8_192;
/// As long as requests are sampled.
const AGE_MAX_S: u64 = 600;

#[derive(Clone)]
pub enum Touched {
    AllServices,
    /// Nil stands for requests without a service.
    Services(Arc<BTreeSet<Uuid>>),
    /// As it was before it was changed, deleted or disabled.
    Route(Arc<RouteEntry>),
}

#[derive(Clone)]
pub struct Change {
    pub touched: Touched,
    pub revision: u64,
    pub at_s: u64,
}

#[derive(Clone, Default)]
pub struct RecentChanges(Vector<Change>);

impl RecentChanges {
    pub fn add(&mut self, all: Vec<Touched>, revision: u64, at_s: u64) {
        for touched in all {
            self.0.push_back(Change {
                touched,
                revision,
                at_s,
            });
        }
        let is_old = |change: &Change| change.at_s + AGE_MAX_S < at_s;
        while self.0.len() > CHANGES_MAX || self.0.front().is_some_and(is_old) {
            self.0.pop_front();
        }
    }

    /// The newest first.
    pub fn since(&self, from_s: u64) -> impl Iterator<Item = &Change> {
        self.0
            .iter()
            .rev()
            .take_while(move |change| change.at_s >= from_s)
    }
}
