//! A traffic query in the form in which it is sent to each node. It is sent as JSON, so fields may be added but never
//! renamed.

use crate::slice::Slice;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use troop_api_types::traffic::{TrafficQuery, WINDOW_MAX_S, is_baseline_id, resolution_s};
use uuid::Uuid;

/// A traffic query with an absolute time range. The asking node fixes the range, so that all replies cover the same
/// period.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Question {
    pub(crate) query: TrafficQuery,
    pub(crate) from: u64,
    /// The exclusive end of the time range, in seconds since 1970. The current second is left out, because it is not
    /// complete.
    pub(crate) until: u64,
}

impl Question {
    pub fn new(query: TrafficQuery, now_s: u64) -> Self {
        let window = query.window_s.min(WINDOW_MAX_S);
        let from = now_s.saturating_sub(window);
        Question {
            from: from - from % resolution_s(window),
            until: now_s.saturating_sub(query.lag_s),
            query,
        }
    }

    /// Whether the query selects this slice. A slice with requests from both before and after a revision limit counts
    /// on neither side.
    pub(crate) fn covers(&self, slice: &Slice) -> bool {
        let (query, (oldest, newest)) = (&self.query, slice.revisions);
        let is_left_out = |(from, until): &(u64, u64)| newest >= *from && oldest < *until;
        self.has_time(slice.start)
            && query.before_revision.is_none_or(|limit| newest < limit)
            && query.since_revision.is_none_or(|limit| oldest >= limit)
            && self.has_rollout(slice.rollout)
            && !query.except_revisions.iter().any(is_left_out)
    }

    /// Whether the query selects what was served with this roll-out. The number 0 stands for the committed configuration.
    pub(crate) fn has_rollout(&self, rollout: u64) -> bool {
        let query = &self.query;
        query
            .with_rollout
            .map_or(!is_baseline_id(rollout), |wanted| rollout == wanted)
            && query.without_rollout != Some(rollout)
            && !query.except_rollouts.contains(&rollout)
    }

    pub(crate) fn has_time(&self, at: u64) -> bool {
        (self.from..self.until).contains(&at)
    }

    /// Returns a function that takes the ids of a route and of its service, and tells whether both pass the query's filters.
    pub(crate) fn route_filter(&self) -> impl Fn(&Uuid, &Uuid) -> bool {
        let (routes, services) = (Filter::of(&self.query.routes), Filter::of(&self.query.services));
        move |route, service| routes.has(route) && services.has(service)
    }

    /// Returns the index of the point in the time series for time `at`, which must be within the query's range.
    pub(crate) fn point_of(&self, at: u64) -> Option<usize> {
        self.step_s().map(|step| ((at - self.from) / step) as usize)
    }

    fn step_s(&self) -> Option<u64> {
        let step = self.query.step_s?;
        Some(step.clamp(resolution_s(self.query.window_s.min(WINDOW_MAX_S)), WINDOW_MAX_S))
    }

    pub(crate) fn points(&self) -> impl Iterator<Item = u64> {
        let steps = self.step_s().into_iter();
        steps.flat_map(|step| (self.from..self.until).step_by(step as usize))
    }
}

/// A set of allowed values. `None` allows every value.
pub(crate) struct Filter<'q, T>(pub Option<BTreeSet<&'q T>>);

impl<'q, T: Ord> Filter<'q, T> {
    pub fn of(list: &'q Option<Vec<T>>) -> Self {
        Filter(list.as_ref().map(|list| list.iter().collect()))
    }

    pub fn has(&self, value: &T) -> bool {
        self.0.as_ref().is_none_or(|set| set.contains(value))
    }
}
