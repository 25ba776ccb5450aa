//! Shares quotas with nodes of release 0.4.0 and earlier, which keep them in the table of counters.
//!
//! All ledgers together appear to such a table as one edge. Each member with a ledger sends the sum of the new nodes' counts
//! in that edge's name. The reply to an edge has the sum of everybody else's counts, which are exactly those of the old
//! nodes, and the ledger keeps the highest such sum. A member does the same with its own table, which old edges call.

use super::{
    ClusterCounters, EDGE_COUNTS, ROUND,
    counter_update::{CounterUpdate, Progress, read_edge_reply},
};
use crate::limits::counters::Counted;
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use troop_ledger::{Ledger, Standing, quotas::QuotaKey};
use troop_stdx::clock::{now_ms, now_s};
use troop_topics::{Exchange, Failure, Topic};

/// The node id and the incarnation of the edge that stands for all ledgers. No real node has that id.
const LEDGERS: (u64, u64) = (u64::MAX, 1);

/// A count does not say how long its window is. One that lasts for longer than this, or until a full hour, may be a quota.
const SHORT_REST_MAX_S: u64 = 120;

pub struct EarlierReleases {
    counters: Arc<ClusterCounters>,
    ledger: Arc<Ledger>,
    is_edge: bool,
    /// The members whose tables take part, which may include this node.
    links: BTreeMap<u64, Link>,
    number: u64,
}

#[derive(Default)]
struct Link {
    incarnation: u64,
    /// The position in the sequence of shares up to which the table has the sums, and up to which it is being sent them.
    sent: u64,
    sending: u64,
    /// How far this node has read the table's changes.
    received: u64,
    /// Whether the table has been read to its end once, or has failed to reply.
    was_tried: bool,
}

impl EarlierReleases {
    pub fn new(counters: Arc<ClusterCounters>, ledger: Arc<Ledger>, is_edge: bool) -> Self {
        EarlierReleases {
            counters,
            ledger,
            is_edge,
            links: BTreeMap::new(),
            number: 0,
        }
    }

    fn update_for(&mut self, node: u64) -> Option<Vec<u8>> {
        let (link, quotas) = (self.links.get_mut(&node)?, self.ledger.quotas());
        let changes = quotas.accounts.changes_since(link.sent);
        let keys: BTreeSet<QuotaKey> = changes.shares.iter().map(|(key, _)| **key).collect();
        let mut counts = Vec::new();
        link.sending = changes.position;
        for account in keys.iter().filter_map(|key| quotas.accounts.get(key)) {
            if account.is_loaded() {
                let count = u32::try_from(quotas.without_earlier_releases(&account)).unwrap_or(u32::MAX);
                counts.push(Counted {
                    name: account.key.name,
                    ends_s: account.key.ends_s as u32,
                    count,
                });
            } else {
                // Its sum may still be too low, so it is sent with the next update.
                quotas.accounts.want(&account);
                link.sending = link.sent;
            }
        }
        // A table takes only updates with rising numbers, and all members send under one name.
        self.number = (self.number + 1).max(now_ms() * 1_000);
        let (from, incarnation) = LEDGERS;
        Some(
            CounterUpdate {
                from,
                incarnation,
                number: self.number,
                counts,
                position: Some(link.received),
            }
            .to_bytes(),
        )
    }

    /// Returns whether the table has more changes.
    fn take_reply(&mut self, node: u64, reply: Option<&[u8]>) -> bool {
        let Some(link) = self.links.get_mut(&node) else {
            return false;
        };
        let Some((ack, mut totals)) = reply.and_then(read_edge_reply) else {
            link.was_tried = true;
            return false;
        };
        let progress = Progress::take(&mut totals).unwrap_or_default();
        let has_restarted = std::mem::replace(&mut link.incarnation, ack.incarnation) != ack.incarnation;
        (link.sent, link.received) = (if has_restarted { 0 } else { link.sending }, progress.position);
        link.was_tried |= !progress.has_more;
        let soon_s = now_s() + SHORT_REST_MAX_S;
        let counts = totals.iter().map(|total| {
            (
                QuotaKey {
                    name: total.name,
                    ends_s: total.ends_s.into(),
                },
                total.count.into(),
            )
        });
        let lasting = counts
            .filter(|(key, count)| *count > 0 && (key.ends_s > soon_s || key.ends_s.is_multiple_of(3_600)));
        self.ledger.quotas().raise_earlier_releases(lasting);
        progress.has_more
    }
}

impl Exchange for EarlierReleases {
    type Call = Bytes;
    type Reply = Bytes;

    fn topic(&self) -> Topic<Bytes> {
        EDGE_COUNTS
    }

    fn interval(&self) -> Duration {
        ROUND
    }

    async fn needed(&mut self) {
        self.counters.needed().await;
    }

    fn round(&mut self, peers: &[u64], _: Instant) {
        let (me, ledger) = (self.counters.node, &self.ledger);
        let has_quotas = ledger.quotas().is_used();
        let is_known = !has_quotas || ledger.has_tried_all_members();
        let old = peers
            .iter()
            .copied()
            .filter(|peer| ledger.standing(*peer) == Standing::Refuses);
        let nodes = old.chain((!ledger.has_heard_all()).then_some(me));
        let nodes: Vec<u64> = nodes.filter(|_| has_quotas && !self.is_edge).collect();
        self.links.retain(|node, _| nodes.contains(node));
        nodes
            .into_iter()
            .for_each(|node| _ = self.links.entry(node).or_default());
        if let Some(update) = self.update_for(me) {
            let reply = self.counters.receive_from_edge(&update, now_s());
            self.take_reply(me, reply.as_deref());
        }
        if is_known && self.links.values().all(|link| link.was_tried) {
            self.counters.awaits_earlier_releases.store(false, Relaxed);
        }
    }

    async fn call(&mut self, peer: u64, _: Instant) -> Option<Bytes> {
        self.update_for(peer).map(Bytes::from)
    }

    fn replied(&mut self, peer: u64, reply: Result<Bytes, Failure>, _: Instant) -> bool {
        self.take_reply(peer, reply.as_deref().ok())
    }

    fn is_delivered(&self) -> bool {
        self.links
            .values()
            .all(|link| !self.ledger.quotas().accounts.has_changes_since(link.sent))
    }
}
