//! The traffic that this node itself has served in the last two minutes, without its downstream edges. When the node
//! starts to serve a roll-out's change, it adds these counts to its history as one slice, so that the leader can
//! compare the node with its own baseline. At the memory limit, the routes with the fewest requests are dropped.

use crate::{
    slice::{Slice, Subject},
    tally::Tally,
};
use std::collections::{BTreeSet, VecDeque};
use troop_api_types::traffic::{BASELINE_WINDOW_S, baseline_id_of};

const SLICE_S: u64 = 10;
/// The memory limit of one slice, which fits about 1,000 routes. The sum of all slices has the same limit, because an
/// edge sends it in one delivery.
const SLICE_MAX_BYTES: usize = 512 << 10;
/// How many roll-outs are remembered as having received a baseline. This is more than can be pending at once.
const SHARED_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct NodeBaseline {
    /// The recent slices, oldest first.
    slices: VecDeque<Slice>,
    /// The roll-outs for which a baseline has already been added to the history.
    shared: BTreeSet<u64>,
}

impl NodeBaseline {
    /// Adds the tallies. Returns a baseline slice for each roll-out whose first requests are among them.
    pub fn add_tallies(&mut self, tallies: &[Tally], now_s: u64) -> Vec<Slice> {
        let start = now_s - now_s % SLICE_S;
        self.slices
            .retain(|slice| slice.start <= start && start - slice.start <= BASELINE_WINDOW_S);
        let mut current = self
            .slices
            .pop_back_if(|last| last.start == start)
            .unwrap_or_else(|| Slice::new(start, (0, 0), 0));
        for tally in tallies.iter().filter(|tally| tally.routing.rollout == 0) {
            current.add(Subject::of_route(&tally.routing), &tally.of_route());
        }
        self.slices.push_back(limited(current));
        let mut pasts = Vec::new();
        for rollout in tallies.iter().map(|tally| tally.routing.rollout) {
            if rollout != 0 && self.shared.insert(rollout) {
                let mut sum = Slice::new(now_s, (0, 0), baseline_id_of(rollout));
                self.slices.iter().for_each(|slice| sum.add_all(slice));
                pasts.push(limited(sum));
            }
        }
        while self.shared.len() > SHARED_MAX {
            self.shared.pop_first();
        }
        pasts
    }
}

fn limited(mut slice: Slice) -> Slice {
    while slice.bytes() > SLICE_MAX_BYTES && slice.trim() {}
    slice
}
