//! A member that starts asks the other members once for what they know of each process. The others send it only their own
//! counts otherwise, so it would lack those of its own predecessor, and of all other processes that have ended.

use super::{ClusterCounters, ROUND, counter_update::CounterUpdate, lock, remote_counters::Place};
use bytes::{Buf, Bytes};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use troop_stdx::clock::now_s;
use troop_topics::{Exchange, Failure, Handlers, Topic};

/// The call has a [`Place`] as three little-endian numbers. The reply is the next [`CounterUpdate`], whose number says how
/// many counts of its process have been read with it. An empty reply says that there are no more.
const KNOWN_COUNTS: Topic<Bytes> = Topic::new("known_counts");

/// A member that has not replied within this time is not asked again. The windows that it could tell of are short.
const RETRIES_MAX: Duration = Duration::from_secs(10);

pub struct Recall {
    counters: Arc<ClusterCounters>,
    is_edge: bool,
    started: Option<Instant>,
    members: BTreeMap<u64, Member>,
}

#[derive(Default)]
struct Member {
    next: Place,
    is_read: bool,
    has_failed: bool,
}

pub fn connect(handlers: &mut Handlers, counters: Arc<ClusterCounters>, is_edge: bool) -> Recall {
    let known = Arc::clone(&counters);
    handlers.on(KNOWN_COUNTS, move |mut call: Bytes| {
        let mut number = || call.try_get_u64_le().ok();
        let update = lock(&known.remote_counters).known_from(((number()?, number()?), number()?));
        Some(update.map(|update| update.to_bytes().into()).unwrap_or_default())
    });
    counters.awaits_recall.store(true, Relaxed);
    Recall {
        counters,
        is_edge,
        started: None,
        members: BTreeMap::new(),
    }
}

impl Exchange for Recall {
    type Call = Bytes;
    type Reply = Bytes;

    fn topic(&self) -> Topic<Bytes> {
        KNOWN_COUNTS
    }

    fn interval(&self) -> Duration {
        ROUND
    }

    async fn needed(&mut self) {
        self.counters.needed().await;
    }

    fn round(&mut self, peers: &[u64], now: Instant) {
        // An edge gets the sums of all processes anyway.
        if self.started.is_none() && !self.is_edge {
            self.members = peers.iter().map(|peer| (*peer, Member::default())).collect();
        }
        if now - *self.started.get_or_insert(now) > RETRIES_MAX {
            self.members.clear();
        }
        let is_waiting = self
            .members
            .values()
            .any(|member| !member.is_read && !member.has_failed);
        self.counters.awaits_recall.store(is_waiting, Relaxed);
    }

    async fn call(&mut self, peer: u64, _: Instant) -> Option<Bytes> {
        let ((node, incarnation), read) = self.members.get(&peer).filter(|member| !member.is_read)?.next;
        Some(
            [node, incarnation, read]
                .into_iter()
                .flat_map(u64::to_le_bytes)
                .collect(),
        )
    }

    fn replied(&mut self, peer: u64, reply: Result<Bytes, Failure>, _: Instant) -> bool {
        let Some(member) = self.members.get_mut(&peer) else {
            return false;
        };
        member.has_failed = reply == Err(Failure::Lost);
        match reply.ok().and_then(|reply| CounterUpdate::read(&reply)) {
            Some(update) => {
                member.next = ((update.from, update.incarnation), update.number);
                if update.incarnation != self.counters.incarnation {
                    self.counters.change_remote(&update, now_s(), |remote, changed| {
                        remote.recall(&update, now_s(), changed)
                    });
                }
            }
            None => member.is_read = !member.has_failed,
        }
        !member.has_failed
    }
}
