//! Tracks which routes this node itself has served in the last one to two minutes, so that a roll-out can choose nodes
//! that receive its traffic. Routes are hashed into shared groups, so a count may be too high.

use crate::tally::Tally;
use std::collections::BTreeMap;
use troop_api_types::signals::Signal;
use uuid::Uuid;

/// The number of groups that routes are hashed into, which is a prime. A member then keeps up to 8 KiB for each edge.
pub(crate) const GROUPS: u128 = 1_021;

/// The number of requests and sessions for each group of routes.
pub(crate) type RouteGroups = Vec<(u16, u32)>;

#[derive(Debug, Default)]
pub(crate) struct LocalRoutes {
    minute: u64,
    /// For each group of routes, the counts in the current minute and in the previous minute.
    groups: BTreeMap<u16, [u32; 2]>,
}

pub(crate) fn group_of(route: &Uuid) -> u16 {
    (route.as_u128() % GROUPS) as u16
}

impl LocalRoutes {
    pub fn add_tallies(&mut self, tallies: &[Tally]) {
        for tally in tallies.iter().filter(|tally| !tally.routing.route.is_nil()) {
            let [count, _] = self.groups.entry(group_of(&tally.routing.route)).or_default();
            *count = count.saturating_add(tally.requests() + tally.signals.get(Signal::Session) as u32);
        }
    }

    pub fn age(&mut self, now_s: u64) {
        if std::mem::replace(&mut self.minute, now_s / 60) != now_s / 60 {
            self.groups.retain(|_, counts| {
                *counts = [0, counts[0]];
                counts[1] > 0
            });
        }
    }

    pub fn groups(&self) -> RouteGroups {
        let groups = self.groups.iter();
        groups
            .map(|(group, [now, before])| (*group, now.saturating_add(*before)))
            .collect()
    }
}
