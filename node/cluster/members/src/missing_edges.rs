//! Since when listed edges follow nobody, and whom they followed last. An edge whose source has fallen silent is looking
//! for another one. One whose source still responds has ended or is cut off itself.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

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

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
