//! Sends changed counters to the other nodes.
//! For each node there is the set of rows that changed since the node acknowledged them. An update takes rows
//! out of the set; if it is not acknowledged, they go back. The set has one bit per row, so it does not grow
//! while a node is unreachable.

use super::{Ack, ClusterCounters, CounterUpdate, Progress, ROUND, counter_update, lock};
use crate::limits::{
    call_schedule::CallSchedule,
    counters::{Counters, ROW},
    dirty_rows::Rows,
};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

/// A node without an acknowledgement for so long counts as unreachable. Three heartbeats, so
/// that one or two lost messages do not matter.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The updates for all other nodes.
pub struct CounterSender {
    cluster_counters: Arc<ClusterCounters>,
    pending_by_node: HashMap<u64, Pending>,
    schedule: CallSchedule,
    numbers: u64,
}

struct Pending {
    rows: Rows,
    under_way: Option<Rows>,
    /// Where the next update continues, so that busy rows do not starve others.
    next_row: usize,
    /// The process start that the acknowledgements belong to.
    incarnation: Option<u64>,
    /// Of an edge, in the change log of the member.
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
        // This node counts itself.
        let reachable = 1 + self.pending_by_node.values().filter(reachable).count();
        let majority = others.len().div_ceil(2) + 1;
        self.cluster_counters.cut_off.store(reachable < majority, Relaxed);
        let is_read = |pending: &&Pending| pending.incarnation.is_some() && !pending.progress.has_more;
        let read = 1 + self.pending_by_node.values().filter(is_read).count();
        if counters.first_sync.is_pending() && (read >= majority || reachable < majority) {
            counters.first_sync.set_pending(false);
        }
        let (mut change_log, mut next_row) = (lock(&self.cluster_counters.change_log), 0);
        while let Some(row) = changed.pop_from(next_row) {
            change_log.push(row);
            next_row = row;
        }
    }

    /// The next update for a node. `None` while the last one is not acknowledged, or if there is nothing to
    /// send. The caller must report the result with [`CounterSender::delivered`] or [`CounterSender::lost`].
    pub fn update_for(&mut self, node: u64, now_s: u64, now: Instant) -> Option<Vec<u8>> {
        let pending = self.pending_by_node.get_mut(&node)?;
        let quiet = !pending.progress.has_more && !self.schedule.is_due(node, now);
        if pending.under_way.is_some() || (pending.rows.is_empty() && quiet) {
            return None;
        }
        let counters = self.cluster_counters.counters();
        let mut taken = Rows::none(counters.rows());
        let mut counts = Vec::new();
        // The position takes the place of one count.
        while counts.len() + ROW < counter_update::COUNTS_MAX
            && let Some(row) = pending.rows.pop_from(pending.next_row)
        {
            pending.next_row = (row + 1) % counters.rows();
            taken.set(row);
            counts.extend(counters.counts_in_row(row, now_s));
        }
        pending.under_way = Some(taken);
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

    /// The node acknowledged the last update.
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
        pending.under_way = None;
        pending.acked_at = now;
        pending.was_last_lost = false;
        pending.progress = progress.unwrap_or_default();
        let known = pending.incarnation.replace(ack.incarnation);
        if known.is_some_and(|incarnation| incarnation != ack.incarnation) {
            // The node was restarted and has lost all counts.
            pending.rows = Rows::all(counters.rows());
        }
    }

    /// Like [`CounterSender::delivered`], on an edge. Nobody sends updates to an edge, so the reply also has the
    /// counts of all other nodes.
    pub fn delivered_by_edge(&mut self, node: u64, reply: &[u8], now: Instant) {
        let Some((ack, mut totals)) = counter_update::read_edge_reply(reply) else {
            return self.lost(node);
        };
        let counters = self.cluster_counters.counters();
        let progress = Progress::take(&mut totals);
        totals.into_iter().for_each(|total| counters.raise_remote(total));
        self.acknowledged(node, ack, progress, now);
    }

    /// Whether each node that responds has the counts up to the last round.
    pub fn is_delivered(&self) -> bool {
        self.pending_by_node.values().all(|pending| {
            pending.was_last_lost || (pending.rows.is_empty() && pending.under_way.iter().all(Rows::is_empty))
        })
    }

    /// There was no valid acknowledgement. The node may have received the update or not.
    pub fn lost(&mut self, node: u64) {
        self.cluster_counters.failed_updates.fetch_add(1, Relaxed);
        self.schedule.failed(node);
        if let Some(pending) = self.pending_by_node.get_mut(&node)
            && let Some(rows) = pending.under_way.take()
        {
            pending.was_last_lost = true;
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
            progress: Progress::default(),
            acked_at: now,
            was_last_lost: false,
        }
    }
}
