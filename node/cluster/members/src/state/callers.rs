//! Which nodes have announced themselves lately. A member without a leader does so to all others, again and again. So
//! one that the leader cannot reach is known to run as long as it reaches any member.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use troop_topics::Topic;

/// Subject of the query for them. The reply is a JSON list of ids.
pub(crate) const CALLERS: Topic = Topic::new("callers");
/// A round of announcements takes up to seven seconds while some members do not reply.
const RECENT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Callers(Mutex<BTreeMap<u64, Instant>>);

impl Callers {
    pub(crate) fn record(&self, node_id: u64) {
        self.recent().insert(node_id, Instant::now());
    }

    pub(crate) fn to_reply(&self) -> Vec<u8> {
        let ids: Vec<u64> = self.recent().keys().copied().collect();
        serde_json::to_vec(&ids).expect("invariant: numbers are JSON")
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        let mut callers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        callers.retain(|_, at| at.elapsed() < RECENT);
        callers
    }
}
