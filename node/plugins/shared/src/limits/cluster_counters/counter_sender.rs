//! Sends changed counters to the other nodes.
//! For each node there is the set of rows that changed since the node acknowledged them. An update takes rows
//! out of the set; if it is not acknowledged, they go back. The set has one bit per row, so it does not grow
//! while a node is unreachable.

use super::{Ack, ClusterCounters, CounterUpdate, ROUND, counter_update};
use crate::limits::{
    counters::{Counters, ROW},
    dirty_rows::Rows,
};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

/// Without changes an empty update is sent this often, so that the others know that this node is alive.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A node without an acknowledgement for so long counts as unreachable. Three times the interval above, so
/// that one or two lost messages do not matter.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The updates for all other nodes.
pub struct CounterSender {
    cluster_counters: Arc<ClusterCounters>,
    pending_by_node: HashMap<u64, Pending>,
    numbers: u64,
}

struct Pending {
    rows: Rows,
    under_way: Option<Rows>,
    /// Where the next update continues, so that busy rows do not starve others.
    next_row: usize,
    /// The process start that the acknowledgements belong to.
    incarnation: Option<u64>,
    sent_at: Option<Instant>,
    acked_at: Instant,
}

impl CounterSender {
    pub fn new(cluster_counters: Arc<ClusterCounters>) -> Self {
        CounterSender {
            cluster_counters,
            pending_by_node: HashMap::new(),
            numbers: 0,
        }
    }

    /// How often to call [`CounterSender::round`].
    pub fn interval(&self) -> Duration {
        ROUND
    }

    /// Collects the changed rows for each of the `others` and checks whether a majority is reachable.
    pub fn round(&mut self, others: &[u64], now: Instant) {
        let counters = self.cluster_counters.counters();
        let changed = counters.take_changed();
        self.pending_by_node.retain(|node, _| others.contains(node));
        for node in others {
            let pending = self
                .pending_by_node
                .entry(*node)
                .or_insert_with(|| Pending::full(&counters, now));
            pending.rows.add(&changed);
        }
        let reachable = |pending: &&Pending| now.saturating_duration_since(pending.acked_at) <= SILENT_AFTER;
        // This node counts itself.
        let reachable = 1 + self.pending_by_node.values().filter(reachable).count();
        let majority = others.len().div_ceil(2) + 1;
        self.cluster_counters.cut_off.store(reachable < majority, Relaxed);
    }

    /// The next update for a node. `None` while the last one is not acknowledged, or if there is nothing to
    /// send. The caller must report the result with [`CounterSender::delivered`] or [`CounterSender::lost`].
    pub fn update_for(&mut self, node: u64, now_s: u64, now: Instant) -> Option<Vec<u8>> {
        let pending = self.pending_by_node.get_mut(&node)?;
        let quiet = pending
            .sent_at
            .is_some_and(|at| now.saturating_duration_since(at) < SILENCE_MAX);
        if pending.under_way.is_some() || (pending.rows.is_empty() && quiet) {
            return None;
        }
        let counters = self.cluster_counters.counters();
        let mut taken = Rows::none(counters.rows());
        let mut counts = Vec::new();
        while counts.len() + ROW <= counter_update::COUNTS_MAX
            && let Some(row) = pending.rows.pop_from(pending.next_row)
        {
            pending.next_row = (row + 1) % counters.rows();
            taken.set(row);
            counts.extend(counters.counts_in_row(row, now_s));
        }
        (pending.under_way, pending.sent_at) = (Some(taken), Some(now));
        self.numbers += 1;
        self.cluster_counters
            .sent_updates
            .fetch_add(counts.len() as u64, Relaxed);
        let update = CounterUpdate {
            from: self.cluster_counters.node,
            incarnation: self.cluster_counters.incarnation,
            number: self.numbers,
            counts,
        };
        Some(update.to_bytes())
    }

    /// The node acknowledged the last update.
    pub fn delivered(&mut self, node: u64, ack_bytes: &[u8], now: Instant) {
        let Some(ack) = Ack::read(ack_bytes) else {
            return self.lost(node);
        };
        let counters = self.cluster_counters.counters();
        let Some(pending) = self.pending_by_node.get_mut(&node) else {
            return;
        };
        pending.under_way = None;
        pending.acked_at = now;
        let known = pending.incarnation.replace(ack.incarnation);
        if known.is_some_and(|incarnation| incarnation != ack.incarnation) {
            // The node was restarted and has lost all counts.
            pending.rows = Rows::all(counters.rows());
        }
    }

    /// Like [`CounterSender::delivered`], on an edge. Nobody sends updates to an edge, so the reply also has the
    /// counts of all other nodes under the names in the update.
    pub fn delivered_by_edge(&mut self, node: u64, reply: &[u8], now: Instant) {
        let Some((ack, totals)) = counter_update::read_edge_reply(reply) else {
            return self.lost(node);
        };
        let counters = self.cluster_counters.counters();
        totals.into_iter().for_each(|total| counters.raise_remote(total));
        self.delivered(node, &ack.to_bytes(), now);
    }

    /// There was no valid acknowledgement. The node may have received the update or not.
    pub fn lost(&mut self, node: u64) {
        self.cluster_counters.failed_updates.fetch_add(1, Relaxed);
        if let Some(pending) = self.pending_by_node.get_mut(&node)
            && let Some(rows) = pending.under_way.take()
        {
            pending.rows.add(&rows);
        }
    }
}

impl Pending {
    /// All rows, for a node that may know nothing. It counts as reachable until it had time to respond.
    fn full(counters: &Counters, now: Instant) -> Self {
        Pending {
            rows: Rows::all(counters.rows()),
            under_way: None,
            next_row: 0,
            incarnation: None,
            sent_at: None,
            acked_at: now,
        }
    }
}
