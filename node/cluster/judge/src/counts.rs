//! The traffic counts from which a change is evaluated.

use crate::outcomes::Outcomes;
use std::sync::Arc;
use troop_api_types::traffic::TrafficReport;

/// The maximum length, in seconds, of the control window before the change ([`Sides::past`]).
pub const PAST_S: u64 = 300;
/// The length, in seconds, of the [`Sides::latest`] control window when all nodes serve the change.
pub const LATEST_S: u64 = 10;

pub type Report = Arc<TrafficReport>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Some nodes serve the change, each for this percentage of its requests.
    Stage(u8),
    /// All nodes serve a change that was not tested in a rollout stage.
    Guard,
    /// All nodes serve a change that has passed its stages.
    Committed,
    /// All nodes serve a change that an operator has confirmed, so the requests that it rejects are considered intended.
    Confirmed,
    /// An operator has confirmed a change that the preview rated as harmful, so the errors that the preview predicted
    /// are considered intended too.
    Accepted,
}

pub struct Counts {
    pub phase: Phase,
    /// The duration, in seconds, that the author requested for each stage or for the guard.
    pub period_s: u64,
    /// The length, in seconds, of the window of traffic with the change ([`Sides::changed`]).
    pub age_s: u64,
    /// The number of recent requests that the preview expects to move to another route. See
    /// [`troop_api_types::guards::Rollout::moved_requests`].
    pub moved_requests: Option<u64>,
    /// The counts of the routes in [`crate::Change::counted_routes`].
    pub routes: Sides<Report>,
    /// The counts of all routes. A report of many routes may lack the quiet ones, so it does not replace `routes`.
    pub all_routes: Sides<Report>,
    /// The per-target counts of the services and upstreams in [`crate::Change::counted_backends`].
    pub targets: Sides<Report>,
    /// The per-caller counts for the routes from [`crate::routes_needing_callers`]. The outer array holds the counts by
    /// client address and by consumer. Each inner array holds the counts without the change and with it.
    pub callers: Option<[[Report; 2]; 2]>,
}

/// The traffic served with the change, and three control samples of traffic served without it.
#[derive(Clone, Default)]
pub struct Sides<T> {
    pub changed: T,
    /// The traffic of the whole cluster before the change.
    pub past: T,
    /// The most recent traffic without the change. During a rollout stage, this is the traffic served without the
    /// change at the same time. Otherwise it is the last few seconds of `past`.
    pub latest: T,
    /// During a rollout stage, the traffic that the stage's nodes served before they got the change. It is empty otherwise.
    pub node_baseline: T,
}

impl Counts {
    pub(crate) fn is_stage(&self) -> bool {
        matches!(self.phase, Phase::Stage(_))
    }

    /// Returns the length of [`Sides::past`] in seconds. It is less than [`PAST_S`] if all nodes were started more
    /// recently than that.
    pub(crate) fn past_s(&self) -> f64 {
        let changed = &self.routes.changed;
        let since = changed.nodes.iter().map(|node| node.since).min().unwrap_or(0);
        changed
            .until
            .saturating_sub(since.saturating_add(self.age_s))
            .clamp(LATEST_S, PAST_S) as f64
    }
}

impl<T> Sides<T> {
    pub fn new([changed, past, latest, node_baseline]: [T; 4]) -> Self {
        Sides {
            changed,
            past,
            latest,
            node_baseline,
        }
    }

    pub fn all(&self) -> [&T; 4] {
        [&self.changed, &self.past, &self.latest, &self.node_baseline]
    }

    pub(crate) fn map<'s, U>(&'s self, convert: impl Fn(&'s T) -> U) -> Sides<U> {
        Sides::new(self.all().map(convert))
    }
}

impl Sides<Outcomes> {
    pub(crate) fn sum<'s>(all: impl IntoIterator<Item = &'s Self>) -> Self {
        let mut sums: [Outcomes; 4] = Default::default();
        for sides in all {
            sums.iter_mut()
                .zip(sides.all())
                .for_each(|(sum, outcomes)| sum.add(outcomes));
        }
        Sides::new(sums)
    }
}
