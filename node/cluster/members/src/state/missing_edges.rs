//! Since when listed edges follow nobody, and whom they followed last. An edge whose source has fallen silent is looking
//! for another one. One whose source still responds has ended or is cut off itself.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// An edge gives up a silent source after 3 seconds, and the next one that it tries may take 5 to fail. The verdict has
/// named the edge by then.
const MOVE_MAX: Duration = Duration::from_secs(10);
/// An edge itself asks for the others only when somebody waits or looks. After this long, all may have changed.
const REMEMBERED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct MissingEdges(Mutex<Known>);

#[derive(Default)]
struct Known {
    at: Option<Instant>,
    edges: BTreeMap<u64, Edge>,
}

#[derive(Clone, Copy, Default)]
struct Edge {
    /// The member at which it was last seen.
    member: Option<u64>,
    missing_since: Option<Instant>,
}

impl MissingEdges {
    /// `found`: of each edge that follows somebody, the member that has reported it.
    pub(crate) fn record(&self, listed: &[u64], found: &BTreeMap<u64, u64>, now: Instant) {
        let mut known = self.known();
        let mut before = std::mem::take(&mut known.edges);
        if known
            .at
            .replace(now)
            .is_some_and(|at| now.duration_since(at) >= REMEMBERED)
        {
            before.clear();
        }
        for id in listed {
            let mut edge = before.get(id).copied().unwrap_or_default();
            let member = found.get(id).copied();
            edge.member = member.or(edge.member);
            edge.missing_since = edge.missing_since.or(Some(now)).filter(|_| member.is_none());
            known.edges.insert(*id, edge);
        }
    }

    pub(crate) fn missing_for(&self, id: u64, now: Instant) -> Option<Duration> {
        Some(now.duration_since(self.known().edges.get(&id)?.missing_since?))
    }

    /// The edges that may be looking for another source, because theirs is among the `silent` members.
    pub(crate) fn moving(&self, silent: &[u64], now: Instant) -> Vec<u64> {
        let is_moving = |edge: &Edge| {
            let has_lost_source = edge
                .member
                .map_or(!silent.is_empty(), |member| silent.contains(&member));
            has_lost_source && edge.missing_since.is_some_and(|since| now < since + MOVE_MAX)
        };
        let known = self.known();
        known
            .edges
            .iter()
            .filter(|(_, edge)| is_moving(edge))
            .map(|(id, _)| *id)
            .collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_edges_of_a_silent_member_are_waited_for_and_not_for_ever() {
        let (missing, start) = (MissingEdges::default(), Instant::now());
        // Edge 7 follows member 1, and edge 8 member 2. Edge 9 was never seen.
        for (second, found, silent, moving) in [
            (0, vec![(7, 1), (8, 2)], vec![], vec![]),
            (1, vec![(7, 1)], vec![2], vec![8, 9]),
            (9, vec![], vec![2], vec![8, 9]),
            (10, vec![], vec![2], vec![8]),
            (11, vec![], vec![2], vec![]),
            (12, vec![(8, 1)], vec![2], vec![]),
            (13, vec![], vec![1, 2], vec![7, 8]),
            (200, vec![], vec![2], vec![7, 8, 9]),
        ] {
            let now = start + Duration::from_secs(second);
            missing.record(&[7, 8, 9], &found.into_iter().collect(), now);
            assert_eq!(missing.moving(&silent, now), moving, "after {second} s");
        }
    }
}
