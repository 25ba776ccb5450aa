//! Remembers which nodes have served each route, because a member adds the counts of its edges to its own, while each of them
//! has local rate limits of its own. Routes are hashed into shared groups, so a route may seem to have too many nodes.

use crate::{
    load::LOAD_WINDOW_S,
    served_routes::{GROUPS, group_of},
};
use std::collections::BTreeMap;
use troop_api_types::cluster::NodeId;
use uuid::Uuid;

/// A set of groups of routes, with one bit for each.
type GroupSet = [u64; (GROUPS as usize).div_ceil(64)];

#[derive(Debug, Default)]
pub(crate) struct RouteSources {
    period: u64,
    /// The groups that each edge, or `None` for this node, has served in the current ten minutes and in those before.
    served: BTreeMap<Option<NodeId>, [GroupSet; 2]>,
}

impl RouteSources {
    pub(crate) fn add(&mut self, edge: Option<NodeId>, groups: impl Iterator<Item = u16>) {
        for group in groups.filter(|group| u128::from(*group) < GROUPS) {
            self.served.entry(edge).or_default()[0][usize::from(group / 64)] |= 1 << (group % 64);
        }
    }

    pub(crate) fn age(&mut self, now_s: u64) {
        if std::mem::replace(&mut self.period, now_s / LOAD_WINDOW_S) != now_s / LOAD_WINDOW_S {
            self.served.retain(|_, sets| {
                *sets = [GroupSet::default(), sets[0]];
                sets[1] != GroupSet::default()
            });
        }
    }

    /// Returns one bit for each node that may have served the route. If there are more than 64 nodes, some share a bit.
    pub(crate) fn of(&self, route: &Uuid) -> u64 {
        let group = group_of(route);
        let has_group = |set: &GroupSet| set[usize::from(group / 64)] & (1 << (group % 64)) != 0;
        let nodes = self.served.values().enumerate();
        nodes.fold(0, |bits, (at, sets)| {
            bits | u64::from(sets.iter().any(has_group)) << (at % 64)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_for_its_routes_for_at_least_ten_minutes() {
        let [shared, own] = [1, 2].map(Uuid::from_u128);
        let mut sources = RouteSources::default();
        sources.age(599);
        sources.add(None, [shared, own].iter().map(group_of));
        sources.add(Some(7), [group_of(&shared), u16::MAX].into_iter());
        sources.age(1_199);
        assert_eq!([shared, own].map(|route| sources.of(&route).count_ones()), [2, 1]);
        sources.age(1_200);
        assert_eq!(sources.of(&shared), 0);
    }
}
