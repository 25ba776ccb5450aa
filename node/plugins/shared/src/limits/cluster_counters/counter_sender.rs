//! Sends changed counters to the other nodes.
//! For each node, a set tracks the table rows that have changed since that node acknowledged them. An update takes rows
//! out of the set, and they are put back if it is not acknowledged. The set has one bit per row, so it does not grow
//! while a node is unreachable.

use super::{Ack, ClusterCounters, CounterUpdate, Progress, ROUND, counter_update, lock};
use crate::limits::{
    counters::{Counters, ROW},
    dirty_rows::Rows,
};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use troop_topics::CallSchedule;

/// A node that has not acknowledged an update for this long counts as unreachable. This is three heartbeats, so that
/// one or two lost messages do not matter.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// Builds the counter updates for all other nodes, and tracks their acknowledgements.
pub struct CounterSender {
    cluster_counters: Arc<ClusterCounters>,
    pending_by_node: HashMap<u64, Pending>,
    schedule: CallSchedule,
    numbers: u64,
}

struct Pending {
    rows: Rows,
    in_flight: Option<Rows>,
    /// The row at which the next update starts, so that frequently changing rows do not starve the others.
    next_row: usize,
    /// The peer's incarnation from its last acknowledgement. A different value means that the peer has restarted.
    incarnation: Option<u64>,
    /// On an edge node, how far it has read this member's change log.
    progress: Progress,
    acked_at: Instant,
    was_last_lost: bool,
}

impl CounterSender {
    pub fn new(cluster_counters: Arc<ClusterCounters>) -> Self {
        CounterSender {
            cluster_counters,
            pending_by_node: HashMap::new(),
            schedule: CallSchedule::default(),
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
        let mut changed = counters.take_changed();
        self.schedule.retain(others);
        self.pending_by_node.retain(|node, _| others.contains(node));
        for node in others {
            let pending = self
                .pending_by_node
                .entry(*node)
                .or_insert_with(|| Pending::full(&counters, now));
            pending.rows.add(&changed);
        }
        let reachable = |pending: &&Pending| now.saturating_duration_since(pending.acked_at) <= SILENT_AFTER;
        // The 1 stands for this node, which is part of the majority.
        let reachable = 1 + self.pending_by_node.values().filter(reachable).count();
        let majority = others.len().div_ceil(2) + 1;
        self.cluster_counters.cut_off.store(reachable < majority, Relaxed);
        let is_read = |pending: &&Pending| pending.incarnation.is_some() && !pending.progress.has_more;
        let read = 1 + self.pending_by_node.values().filter(is_read).count();
        let awaits_more = self.cluster_counters.awaits_recall.load(Relaxed);
        if counters.first_sync.is_pending() && ((read >= majority && !awaits_more) || reachable < majority) {
            counters.first_sync.set_pending(false);
        }
        let (mut change_log, mut next_row) = (lock(&self.cluster_counters.change_log), 0);
        while let Some(row) = changed.pop_from(next_row) {
            change_log.push(row);
            next_row = row;
        }
    }

    /// Returns the next update for a node, or `None` if the previous update is still in flight or there is nothing to
    /// send. The caller must report the result with [`CounterSender::delivered`] or [`CounterSender::lost`].
    pub fn update_for(&mut self, node: u64, now_s: u64, now: Instant) -> Option<Vec<u8>> {
        let pending = self.pending_by_node.get_mut(&node)?;
        let quiet = !pending.progress.has_more && !self.schedule.is_due(node, now);
        if pending.in_flight.is_some() || (pending.rows.is_empty() && quiet) {
            return None;
        }
        let counters = self.cluster_counters.counters();
        let mut taken = Rows::none(counters.rows());
        let mut counts = Vec::new();
        // The comparison is strict, because the change log position takes up one count in the message.
        while counts.len() + ROW < counter_update::COUNTS_MAX
            && let Some(row) = pending.rows.pop_from(pending.next_row)
        {
            pending.next_row = (row + 1) % counters.rows();
            taken.set(row);
            counts.extend(counters.counts_in_row(row, now_s));
        }
        pending.in_flight = Some(taken);
        self.schedule.called(node, now);
        self.numbers += 1;
        self.cluster_counters
            .sent_updates
            .fetch_add(counts.len() as u64, Relaxed);
        let update = CounterUpdate {
            from: self.cluster_counters.node,
            incarnation: self.cluster_counters.incarnation,
            number: self.numbers,
            counts,
            position: Some(pending.progress.position),
        };
        Some(update.to_bytes())
    }

    /// Handles a node's acknowledgement of the last update.
    pub fn delivered(&mut self, node: u64, ack_bytes: &[u8], now: Instant) {
        match Ack::read(ack_bytes) {
            Some(ack) => self.acknowledged(node, ack, None, now),
            None => self.lost(node),
        }
    }

    fn acknowledged(&mut self, node: u64, ack: Ack, progress: Option<Progress>, now: Instant) {
        self.schedule.replied(node, progress.is_some());
        let counters = self.cluster_counters.counters();
        let Some(pending) = self.pending_by_node.get_mut(&node) else {
            return;
        };
        pending.in_flight = None;
        pending.acked_at = now;
        pending.was_last_lost = false;
        pending.progress = progress.unwrap_or_default();
        let known = pending.incarnation.replace(ack.incarnation);
        if known.is_some_and(|incarnation| incarnation != ack.incarnation) {
            // The node was restarted and has lost all counts.
            pending.rows = Rows::all(counters.rows());
        }
    }

    /// Like [`CounterSender::delivered`], but on an edge node. Edge nodes get no updates pushed to them, so the reply
    /// also carries the counts of all other nodes.
    pub fn delivered_by_edge(&mut self, node: u64, reply: &[u8], now: Instant) {
        let Some((ack, mut totals)) = counter_update::read_edge_reply(reply) else {
            return self.lost(node);
        };
        let counters = self.cluster_counters.counters();
        let progress = Progress::take(&mut totals);
        totals.into_iter().for_each(|total| counters.raise_remote(total));
        self.acknowledged(node, ack, progress, now);
    }

    /// Whether every responding node has acknowledged all changes up to the last round.
    pub fn is_delivered(&self) -> bool {
        self.pending_by_node.values().all(|pending| {
            pending.was_last_lost || (pending.rows.is_empty() && pending.in_flight.iter().all(Rows::is_empty))
        })
    }

    /// Handles an update that got no valid acknowledgement. The node may or may not have received it, so its rows are
    /// sent again.
    pub fn lost(&mut self, node: u64) {
        self.cluster_counters.failed_updates.fetch_add(1, Relaxed);
        self.schedule.failed(node);
        if let Some(pending) = self.pending_by_node.get_mut(&node)
            && let Some(rows) = pending.in_flight.take()
        {
            pending.was_last_lost = true;
            pending.rows.add(&rows);
        }
    }
}

impl Pending {
    /// Marks all rows as pending, for a node that may have none of the counts. The node counts as reachable until it
    /// has had time to respond.
    fn full(counters: &Counters, now: Instant) -> Self {
        Pending {
            rows: Rows::all(counters.rows()),
            in_flight: None,
            next_row: 0,
            incarnation: None,
            progress: Progress::default(),
            acked_at: now,
            was_last_lost: false,
        }
    }
}
