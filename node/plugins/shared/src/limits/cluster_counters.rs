//! Rate limit counters that the nodes of a cluster share without a database.
//! Every 100 ms each node sends its changed counters to the others. Requests do not wait for that, except at startup.
//! So the cluster may exceed a limit by what the other nodes admit during the propagation delay, but no node admits
//! more than the limit. That delay is at most two [`ROUND`]s (four on an edge node, which polls) plus the network
//! latency.

mod change_log;
pub mod counter_sender;
mod counter_update;
pub mod recall;
mod remote_counters;

use super::counters::{Counted, Counters, ROW, slots};
use change_log::ChangeLog;
use counter_update::{Ack, COUNTS_MAX, CounterUpdate, Progress};
use remote_counters::RemoteCounters;
use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::Notify;
use troop_ledger::quotas::Quotas;
use troop_telemetry::{Exposition, metric};
use troop_topics::Topic;

/// How often a node sends its counter changes. A shorter interval lets fewer requests exceed a limit, but costs more
/// messages. At 100 ms, three busy nodes exchange sixty messages per second.
pub const ROUND: Duration = Duration::from_millis(100);

/// The topic for counter updates from an edge node. The reply carries the counts of the other nodes.
pub(super) const EDGE_COUNTS: Topic<bytes::Bytes> = Topic::new("edge_counts");

/// This node's view of the rate limit counters of the whole cluster.
///
/// Updates carry totals, not deltas, so a lost update is repaired by the next update and a duplicate does no harm. A
/// restarted member receives all totals of the other nodes. It gets its own earlier counts back through [`recall`].
/// The caller transports the updates; see [`CounterSender`](counter_sender::CounterSender).
pub struct ClusterCounters {
    node: u64,
    /// A random id for this run of the process. It tells other nodes about a restart, after which the node counts from
    /// zero.
    incarnation: u64,
    secret: u128,
    /// The accounts for long windows, with the secret under which they are stored. It replaces `secret`.
    ledger: OnceLock<(Arc<Quotas>, u128)>,
    /// Whether the first requests have to wait for the counts of processes that have ended.
    awaits_recall: AtomicBool,
    slots: usize,
    has_cluster: bool,
    counters: OnceLock<Arc<Counters>>,
    needed: Notify,
    remote_counters: Mutex<RemoteCounters>,
    /// Lock order: `remote_counters` must be locked before this mutex.
    change_log: Mutex<ChangeLog>,
    cut_off: AtomicBool,
    sent_updates: AtomicU64,
    failed_updates: AtomicU64,
}

impl Default for ClusterCounters {
    /// Creates the counters for a standalone node that is not in a cluster.
    fn default() -> Self {
        ClusterCounters {
            has_cluster: false,
            ..ClusterCounters::new(0, rand::random())
        }
    }
}

impl fmt::Debug for ClusterCounters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterCounters")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl ClusterCounters {
    /// Creates the counters for a cluster node. `secret` keys the hashing of counter names. All nodes need the same
    /// secret, and clients must not know it.
    pub fn new(node: u64, secret: u128) -> Self {
        ClusterCounters {
            node,
            incarnation: rand::random(),
            secret,
            ledger: OnceLock::new(),
            awaits_recall: AtomicBool::new(false),
            slots: slots(),
            has_cluster: true,
            counters: OnceLock::new(),
            needed: Notify::new(),
            remote_counters: Mutex::default(),
            change_log: Mutex::default(),
            cut_off: AtomicBool::new(false),
            sent_updates: AtomicU64::new(0),
            failed_updates: AtomicU64::new(0),
        }
    }

    /// Has the ledger keep the counts for an hour or longer. Call it before any plugin is configured.
    pub fn keep_quotas_in(&self, quotas: Arc<Quotas>, secret: u128) {
        assert!(
            self.counters.get().is_none(),
            "invariant: the ledger starts before the proxy"
        );
        self.ledger.get_or_init(|| (quotas, secret));
    }

    /// Returns the counter table. The first call allocates it, which also starts the exchange of updates.
    pub fn counters(&self) -> Arc<Counters> {
        let make = || {
            let (quotas, secret) = self.ledger.get().cloned().unzip();
            let counters = Counters::shared(self.slots, secret.unwrap_or(self.secret)).with_quotas(quotas);
            counters.first_sync.set_pending(self.has_cluster);
            Arc::new(counters)
        };
        let counters = Arc::clone(self.counters.get_or_init(make));
        self.needed.notify_waiters();
        counters
    }

    /// Resolves when the counters are first used.
    pub async fn needed(&self) {
        let notified = self.needed.notified();
        if self.counters.get().is_none() {
            notified.await;
        }
    }

    /// Whether this node cannot reach a majority, so the counts of the others are unknown.
    pub fn is_cut_off(&self) -> bool {
        self.cut_off.load(Relaxed)
    }

    /// Applies an update from another node and returns the acknowledgement; `None` if the update is invalid.
    pub fn receive(&self, bytes: &[u8], now_s: u64) -> Option<Vec<u8>> {
        CounterUpdate::read(bytes).map(|update| self.apply_update(&update, now_s))
    }

    fn apply_update(&self, update: &CounterUpdate, now_s: u64) -> Vec<u8> {
        self.change_remote(update, now_s, |remote, changed| {
            remote.apply(update, now_s, changed)
        });
        Ack {
            incarnation: self.incarnation,
        }
        .to_bytes()
    }

    /// Lets `change` store the counts of an update. It gets a function that puts a new sum into the table.
    fn change_remote(
        &self,
        update: &CounterUpdate,
        now_s: u64,
        change: impl FnOnce(&mut RemoteCounters, &mut dyn FnMut(Counted) -> bool),
    ) {
        let counters = self.counters();
        let (mut remote_counters, mut change_log) = (lock(&self.remote_counters), lock(&self.change_log));
        let process = (update.from, update.incarnation);
        remote_counters.make_room(process, now_s, |counted| counters.contains(counted.key()));
        change(&mut remote_counters, &mut |total| {
            let before = counters.remote_state(total.key());
            let fits = counters.set_remote(total);
            if let Some((row, _)) = counters
                .remote_state(total.key())
                .filter(|after| Some(*after) != before)
            {
                change_log.push(row);
            }
            fits
        });
    }

    /// Like [`ClusterCounters::receive`], but for an update from an edge node. Edge nodes get no updates pushed to
    /// them, because there can be hundreds. So the reply carries the other nodes' totals, both for the counters in the
    /// update and for those that have changed since the last reply.
    pub fn receive_from_edge(&self, bytes: &[u8], now_s: u64) -> Option<Vec<u8>> {
        let update = CounterUpdate::read(bytes)?;
        let mut reply = self.apply_update(&update, now_s);
        let (counters, edge) = (self.counters(), (update.from, update.incarnation));
        let (remote_counters, change_log) = (lock(&self.remote_counters), lock(&self.change_log));
        let of_others = |counted: &Counted| {
            let local = u32::try_from(counters.local_count(counted.key())).unwrap_or(u32::MAX);
            let count = local.saturating_add(remote_counters.sum(counted.name, counted.ends_s));
            remote_counters.without(edge, Counted { count, ..*counted })
        };
        let mut totals: Vec<Counted> = update.counts.iter().map(of_others).collect();
        let totals_max = totals.len() + COUNTS_MAX;
        let position = update.position?;
        let mut progress = Progress {
            position,
            has_more: false,
        };
        for (position, row) in change_log.since(position) {
            if totals.len() + ROW >= totals_max {
                progress.has_more = true;
                break;
            }
            let changed = counters
                .totals_in_row(row, now_s)
                .map(|total| remote_counters.without(edge, total));
            totals.extend(changed.filter(|total| total.count > 0));
            progress.position = position;
        }
        totals.push(progress.to_count());
        counter_update::write_counts(&totals, &mut reply);
        Some(reply)
    }

    /// Writes the metrics and returns the bytes in use, if the counters are allocated.
    pub fn report(&self, out: &mut Exposition) -> Option<u64> {
        let used_bytes = self.counters.get()?.report("all", "cluster", out);
        let ignored = lock(&self.remote_counters).ignored();
        out.number(
            metric::RATE_LIMIT_COUNTS_SENT_TOTAL,
            self.sent_updates.load(Relaxed),
        );
        out.number(
            metric::RATE_LIMIT_SYNC_FAILURES_TOTAL,
            self.failed_updates.load(Relaxed),
        );
        out.number(metric::RATE_LIMIT_COUNTS_IGNORED_TOTAL, ignored);
        out.number(metric::RATE_LIMIT_ISOLATED, u64::from(self.is_cut_off()));
        Some(used_bytes)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod fleet_tests;
#[cfg(test)]
mod tests;
