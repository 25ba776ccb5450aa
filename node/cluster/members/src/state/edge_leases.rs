//! Tracks a node's downstream edges: the edges that follow the log through it. Each edge reports to the node that it
//! follows, which keeps the latest report for [`LEASE`]. An edge that relays the log includes the reports of its own
//! downstream edges.

use crate::records::member_records::MEMBER_RECORDS_MAX;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, watch};
use troop_proto::peer as wire;

/// An edge counts as live for this long after its last report. It reports every second.
const LEASE: Duration = Duration::from_secs(5);
/// How often a task that waits for edge nodes rechecks their leases. A lease can expire without any notification.
const LEASE_CHECK: Duration = Duration::from_millis(250);
/// The most stopped edges that a member calls to see whether they run again. Each call takes a descriptor.
const WATCHED_MAX: usize = 32;

/// What a node knows about its downstream edges and, if it is an edge itself, about its source.
pub(crate) struct Edges {
    leases: Mutex<Leases>,
    /// For each edge id that seems to run in several processes, the reports of those processes.
    pub(crate) duplicates: watch::Sender<BTreeMap<u64, Vec<wire::EdgeReport>>>,
    /// The random ids of the duplicate processes that this edge names in its report.
    pub(crate) has_seen: watch::Sender<Vec<u64>>,
    /// The last reports of edges that have announced their stop and may still be on the node list. These entries
    /// outlive the edges' leases.
    stopped: Mutex<BTreeMap<u64, wire::EdgeReport>>,
    /// The id, the address and the time of the stop of the edges that were taken off the list, the latest last.
    watched: Mutex<Vec<(u64, String, Instant)>>,
    /// Whether this edge has stopped serving clients.
    pub(crate) is_stopping: watch::Sender<bool>,
    /// Notified when a downstream edge connects or stops. An edge then reports to its source at once, and a member
    /// updates the node list.
    pub(crate) came_or_went: Notify,
    /// A counter that is incremented with each report, to wake waiting tasks.
    reported: watch::Sender<u64>,
    /// The highest revision that a client is waiting for the edges to serve.
    awaited: watch::Sender<u64>,
    /// The chain of nodes through which this edge gets its entries, starting with its source. It is empty without a
    /// source.
    path: Mutex<Vec<u64>>,
    /// The applied index of this edge's first source, at the time the edge started to follow it.
    first_index: OnceLock<u64>,
    /// The cluster has lost changes that this edge has.
    diverged: Mutex<bool>,
}

/// The node id of an edge and the random id of its process.
type LeaseKey = (u64, u64);

fn key_of(edge: &wire::EdgeReport) -> LeaseKey {
    (edge.node_id, edge.process.map_or(0, |process| process.number))
}

#[derive(Default)]
struct Leases {
    /// The lease of each edge that directly follows this node.
    all: BTreeMap<LeaseKey, Lease>,
    /// The leases, ordered by the oldest revision that their edges serve. Waits recheck after every report, and this
    /// index saves them from scanning all leases.
    by_served: BTreeSet<(u64, LeaseKey)>,
}

impl Leases {
    fn insert(&mut self, key: LeaseKey, lease: Lease) {
        self.remove(key);
        self.by_served
            .extend(lease.least_served().map(|served| (served, key)));
        self.all.insert(key, lease);
    }

    fn remove(&mut self, key: LeaseKey) {
        if let Some(served) = self.all.remove(&key).and_then(|lease| lease.least_served()) {
            self.by_served.remove(&(served, key));
        }
    }

    fn of_node(&self, id: u64) -> impl Iterator<Item = (&LeaseKey, &Lease)> {
        self.all.range((id, 0)..=(id, u64::MAX))
    }

    fn live(&self) -> impl Iterator<Item = &wire::EdgeReport> {
        let live = self.all.values().filter(|lease| lease.is_live());
        live.flat_map(|lease| &lease.reports)
    }
}

struct Lease {
    /// The id of the stream that the reports came from. A reconnecting edge may open a new stream before its old one
    /// ends.
    stream: u64,
    at: Instant,
    reports: Vec<wire::EdgeReport>,
}

impl Lease {
    fn is_live(&self) -> bool {
        self.at.elapsed() < LEASE
    }

    fn least_served(&self) -> Option<u64> {
        let serving = self.reports.iter().filter(|edge| !edge.is_stopping);
        serving.map(|edge| edge.served_revision).min()
    }
}

impl Default for Edges {
    fn default() -> Self {
        Edges {
            leases: Mutex::default(),
            duplicates: watch::Sender::new(BTreeMap::new()),
            has_seen: watch::Sender::new(Vec::new()),
            stopped: Mutex::default(),
            watched: Mutex::default(),
            is_stopping: watch::Sender::new(false),
            came_or_went: Notify::new(),
            reported: watch::Sender::new(0),
            awaited: watch::Sender::new(0),
            path: Mutex::default(),
            first_index: OnceLock::new(),
            diverged: Mutex::default(),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Edges {
    pub(crate) fn record(&self, node_id: u64, stream: u64, reports: Vec<wire::EdgeReport>) {
        let key = (node_id, reports.first().map_or(0, |sender| key_of(sender).1));
        let mut has_changed = !locked(&self.leases).all.contains_key(&key);
        for edge in &reports {
            let mut stopped = locked(&self.stopped);
            if !edge.is_stopping {
                stopped.remove(&edge.node_id);
            } else if stopped.len() < MEMBER_RECORDS_MAX {
                has_changed |= stopped.insert(edge.node_id, edge.clone()).is_none();
            }
        }
        let lease = Lease {
            stream,
            at: Instant::now(),
            reports,
        };
        locked(&self.leases).insert(key, lease);
        if has_changed {
            self.came_or_went.notify_one();
        }
        self.reported.send_modify(|count| *count += 1);
    }

    /// Ends an edge's lease because its stream has closed, so that waits need not last until the lease expires.
    pub(crate) fn end(&self, node_id: u64, stream: u64) {
        let mut leases = locked(&self.leases);
        let ended = leases.of_node(node_id).find(|(_, lease)| lease.stream == stream);
        if let Some((&key, _)) = ended {
            leases.remove(key);
            drop(leases);
            self.reported.send_modify(|count| *count += 1);
        }
    }

    /// Returns the reports of this node's live downstream edges.
    pub(crate) fn live(&self) -> Vec<wire::EdgeReport> {
        merged(locked(&self.leases).live().cloned())
    }

    /// Returns the ids of the live downstream edges in ascending order. An id appears once for each of its processes.
    pub(crate) fn live_ids(&self) -> Vec<u64> {
        let keys: BTreeSet<LeaseKey> = locked(&self.leases).live().map(key_of).collect();
        keys.into_iter().map(|(id, _)| id).collect()
    }

    /// Returns the oldest revision that any live downstream edge serves.
    pub(crate) fn least_served(&self) -> Option<u64> {
        let mut leases = locked(&self.leases);
        loop {
            let (served, key) = *leases.by_served.first()?;
            if leases.all.get(&key).is_some_and(Lease::is_live) {
                return Some(served);
            }
            leases.by_served.pop_first();
        }
    }

    /// Returns the reports of duplicate processes of edge `node_id`, which follows this node, and of its downstream
    /// edges.
    pub(crate) fn duplicates_for(&self, node_id: u64) -> Vec<wire::EdgeReport> {
        let leases = locked(&self.leases);
        let below = leases.of_node(node_id).flat_map(|(_, lease)| &lease.reports);
        let ids: BTreeSet<u64> = below.map(|edge| edge.node_id).collect();
        let duplicates = self.duplicates.borrow();
        ids.iter()
            .filter_map(|id| duplicates.get(id))
            .flatten()
            .cloned()
            .collect()
    }

    pub(crate) fn stopped(&self) -> BTreeSet<u64> {
        locked(&self.stopped).keys().copied().collect()
    }

    pub(crate) fn report_of_stopped(&self, id: u64) -> Option<wire::EdgeReport> {
        locked(&self.stopped).get(&id).cloned()
    }

    /// Whether this stopping edge should wait for the cluster to take it off the node list. An edge that has no source
    /// but recently heard of a quorum also waits, because it may be switching sources.
    pub(crate) fn expects_stop_confirmed(&self, has_quorum: bool) -> bool {
        has_quorum || !self.path().is_empty()
    }

    /// Remembers the address of an edge that has stopped. Of too many, the one that stopped first is forgotten.
    pub(crate) fn watch(&self, id: u64, address: String) {
        let mut watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        watched.retain(|(known, ..)| *known != id);
        watched.push((id, address, Instant::now()));
        let excess = watched.len().saturating_sub(WATCHED_MAX);
        watched.drain(..excess);
    }

    pub(crate) fn unwatch(&self, id: u64) {
        let mut watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        watched.retain(|(known, ..)| *known != id);
    }

    /// Returns the edges that have stopped within `age_max`, each with its address and the time since its stop.
    pub(crate) fn watched(&self, age_max: Duration) -> Vec<(u64, String, Duration)> {
        let mut watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        watched.retain(|(.., at)| at.elapsed() < age_max);
        let aged = |(id, address, at): &(u64, String, Instant)| (*id, address.clone(), at.elapsed());
        watched.iter().map(aged).collect()
    }

    pub(crate) fn forget_stopped(&self, ids: &BTreeSet<u64>) {
        locked(&self.stopped).retain(|id, _| !ids.contains(id));
    }

    pub(crate) fn reported(&self) -> watch::Receiver<u64> {
        self.reported.subscribe()
    }

    pub(crate) fn awaited(&self) -> watch::Receiver<u64> {
        self.awaited.subscribe()
    }

    /// Asks the downstream edges to report as soon as they serve `revision`.
    pub(crate) fn await_revision(&self, revision: u64) {
        self.awaited
            .send_if_modified(|now| std::mem::replace(now, revision.max(*now)) < revision);
    }

    /// Waits until all live downstream edges serve `revision` or `limit` has passed, and returns their reports.
    pub(crate) async fn wait_served(&self, revision: u64, limit: Duration) -> Vec<wire::EdgeReport> {
        let until = tokio::time::Instant::now() + limit;
        let mut reported = self.reported();
        if revision > 0 {
            self.await_revision(revision);
        }
        loop {
            let is_served = self.least_served().is_none_or(|served| served >= revision);
            let now = tokio::time::Instant::now();
            if is_served || now >= until {
                return self.live();
            }
            // The leases are checked again after a report and after a timeout alike.
            let _ = tokio::time::timeout_at(until.min(now + LEASE_CHECK), reported.changed()).await;
        }
    }

    pub(crate) fn path(&self) -> Vec<u64> {
        locked(&self.path).clone()
    }

    pub(crate) fn set_path(&self, path: Vec<u64>) {
        *locked(&self.path) = path;
    }

    pub(crate) fn record_source_index(&self, index: u64) {
        // Only the index of the first call is stored.
        let _ = self.first_index.set(index);
    }

    pub(crate) fn first_index(&self) -> Option<u64> {
        self.first_index.get().copied()
    }

    /// Sets whether this edge's state has diverged from the cluster's, and returns the previous value.
    pub(crate) fn set_diverged(&self, is_diverged: bool) -> bool {
        std::mem::replace(&mut *locked(&self.diverged), is_diverged)
    }

    pub(crate) fn is_diverged(&self) -> bool {
        *locked(&self.diverged)
    }
}

/// Reduces the reports to one for each process, ordered by node id. An edge that has just switched sources may still be
/// reported by both.
pub(crate) fn merged(reports: impl Iterator<Item = wire::EdgeReport>) -> Vec<wire::EdgeReport> {
    let mut latest: BTreeMap<LeaseKey, wire::EdgeReport> = BTreeMap::new();
    for report in reports {
        match latest.get(&key_of(&report)) {
            Some(known) if known.served_revision >= report.served_revision => {}
            _ => drop(latest.insert(key_of(&report), report)),
        }
    }
    latest.into_values().collect()
}

/// Reduces the reports to one for each node id. If an id has several processes, the report of the one that lags
/// furthest is used.
pub(crate) fn by_id(mut reports: Vec<wire::EdgeReport>) -> BTreeMap<u64, wire::EdgeReport> {
    reports.sort_by_key(|edge| (edge.node_id, edge.served_revision));
    reports.dedup_by_key(|edge| edge.node_id);
    reports.into_iter().map(|edge| (edge.node_id, edge)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node_id: u64, served_revision: u64) -> wire::EdgeReport {
        wire::EdgeReport {
            node_id,
            served_revision,
            ..wire::EdgeReport::default()
        }
    }

    fn served(edges: &[wire::EdgeReport]) -> Vec<(u64, u64)> {
        edges
            .iter()
            .map(|edge| (edge.node_id, edge.served_revision))
            .collect()
    }

    #[test]
    fn a_stop_waits_only_for_a_source_that_can_confirm_it() {
        let edges = Edges::default();
        assert!(!edges.expects_stop_confirmed(false));
        assert!(edges.expects_stop_confirmed(true));
        edges.set_path(vec![1]);
        assert!(edges.expects_stop_confirmed(false));
    }

    #[test]
    fn an_edge_that_moved_is_listed_once_with_its_newest_revision() {
        let edges = Edges::default();
        edges.record(7, 1, vec![report(7, 10), report(9, 4)]);
        edges.record(8, 2, vec![report(8, 10), report(9, 6)]);
        assert_eq!(served(&edges.live()), [(7, 10), (8, 10), (9, 6)]);
    }

    #[test]
    fn the_end_of_an_old_stream_does_not_end_the_new_one() {
        let edges = Edges::default();
        edges.record(7, 1, vec![report(7, 10)]);
        edges.record(7, 2, vec![report(7, 11)]);
        edges.end(7, 1);
        assert_eq!(served(&edges.live()), [(7, 11)]);
        edges.end(7, 2);
        assert_eq!(served(&edges.live()), []);
    }

    #[test]
    fn the_oldest_revision_is_that_of_the_latest_reports_with_a_lease() {
        let edges = Edges::default();
        edges.record(7, 1, vec![report(7, 10), report(9, 4)]);
        edges.record(8, 2, vec![report(8, 6)]);
        assert_eq!(edges.least_served(), Some(4));
        edges.record(7, 1, vec![report(7, 10)]);
        assert_eq!(edges.least_served(), Some(6));
        edges.end(8, 2);
        assert_eq!(edges.least_served(), Some(10));
        for lease in locked(&edges.leases).all.values_mut() {
            lease.at -= LEASE;
        }
        assert_eq!(edges.least_served(), None);
    }

    #[tokio::test]
    async fn a_wait_ends_when_all_live_edges_serve_the_revision() {
        let edges = Edges::default();
        edges.record(7, 1, vec![report(7, 10)]);
        edges.record(8, 2, vec![report(8, 9)]);
        let late = edges.wait_served(10, Duration::from_millis(20)).await;
        assert_eq!(served(&late), [(7, 10), (8, 9)]);
        let report_later = async {
            tokio::task::yield_now().await;
            edges.record(8, 2, vec![report(8, 10)]);
        };
        let (complete, ()) = tokio::join!(edges.wait_served(10, Duration::from_secs(60)), report_later);
        assert_eq!(served(&complete), [(7, 10), (8, 10)]);
        assert_eq!(*edges.awaited().borrow(), 10);
    }
}
