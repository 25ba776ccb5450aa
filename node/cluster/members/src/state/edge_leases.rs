//! What a node knows of the edges below it. Each edge reports to the node that it follows, which keeps the
//! latest report for [`LEASE`]. An edge can follow another one; its reports then contain those of the edges
//! below it.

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
/// A lease can end while somebody waits for the edge, so waits look again after this time.
const LEASE_CHECK: Duration = Duration::from_millis(250);

/// What a node knows of the edges below it, and an edge of the nodes above it.
pub(crate) struct Edges {
    leases: Mutex<Leases>,
    /// By node id, the processes of the edges that seem to have several.
    pub(crate) duplicates: watch::Sender<BTreeMap<u64, Vec<wire::EdgeReport>>>,
    /// The numbers of the other processes that this edge names in its report.
    pub(crate) has_seen: watch::Sender<Vec<u64>>,
    /// The edges that have reported their stop and may still be listed. They outlast their leases.
    stopped: Mutex<BTreeMap<u64, wire::EdgeReport>>,
    /// This edge serves no clients any more.
    pub(crate) is_stopping: watch::Sender<bool>,
    /// The last source of this edge is of a release that takes no stopped edge off the list.
    pub(crate) source_ignores_stops: watch::Sender<bool>,
    /// An edge has come or goes. Then an edge reports at once, and a member updates the list.
    pub(crate) came_or_went: Notify,
    /// Changes with each report.
    reported: watch::Sender<u64>,
    /// The latest revision that somebody waits for.
    awaited: watch::Sender<u64>,
    /// The nodes that an edge gets its entries through, beginning with its source; empty without one.
    path: Mutex<Vec<u64>>,
    /// The last entry that the first source of an edge had applied when the edge began to follow it.
    first_index: OnceLock<u64>,
    /// When the last status of a source with a quorum arrived, and the last entry that the source had applied.
    confirmed_index: Mutex<Option<(Instant, u64)>>,
    /// The cluster has lost changes that this edge has.
    diverged: Mutex<bool>,
}

/// The id of an edge and the number of its process, which is zero for an earlier release.
type LeaseKey = (u64, u64);

fn key_of(edge: &wire::EdgeReport) -> LeaseKey {
    (edge.node_id, edge.process.map_or(0, |process| process.number))
}

#[derive(Default)]
struct Leases {
    /// By the edge that follows this node.
    all: BTreeMap<LeaseKey, Lease>,
    /// By their oldest revision. A wait looks after each report, so it must not look at all leases.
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
    /// The stream that it came from. An edge that connects again may do so before its old stream ends.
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
            is_stopping: watch::Sender::new(false),
            source_ignores_stops: watch::Sender::new(false),
            came_or_went: Notify::new(),
            reported: watch::Sender::new(0),
            awaited: watch::Sender::new(0),
            path: Mutex::default(),
            first_index: OnceLock::new(),
            confirmed_index: Mutex::default(),
            diverged: Mutex::default(),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Edges {
    pub(crate) fn record(&self, node_id: u64, stream: u64, reports: Vec<wire::EdgeReport>) {
        let key = (node_id, reports.first().map_or(0, |own| key_of(own).1));
        let mut is_news = !locked(&self.leases).all.contains_key(&key);
        for edge in &reports {
            let mut stopped = locked(&self.stopped);
            if !edge.is_stopping {
                stopped.remove(&edge.node_id);
            } else if stopped.len() < MEMBER_RECORDS_MAX {
                is_news |= stopped.insert(edge.node_id, edge.clone()).is_none();
            }
        }
        let lease = Lease {
            stream,
            at: Instant::now(),
            reports,
        };
        locked(&self.leases).insert(key, lease);
        if is_news {
            self.came_or_went.notify_one();
        }
        self.reported.send_modify(|count| *count += 1);
    }

    /// The stream ended: nobody has to wait for the rest of the lease.
    pub(crate) fn end(&self, node_id: u64, stream: u64) {
        let mut leases = locked(&self.leases);
        let ended = leases.of_node(node_id).find(|(_, lease)| lease.stream == stream);
        if let Some((&key, _)) = ended {
            leases.remove(key);
            drop(leases);
            self.reported.send_modify(|count| *count += 1);
        }
    }

    /// The live edges below this node.
    pub(crate) fn live(&self) -> Vec<wire::EdgeReport> {
        merged(locked(&self.leases).live().cloned())
    }

    /// Their ids, in ascending order, once for each process.
    pub(crate) fn live_ids(&self) -> Vec<u64> {
        let keys: BTreeSet<LeaseKey> = locked(&self.leases).live().map(key_of).collect();
        keys.into_iter().map(|(id, _)| id).collect()
    }

    /// The oldest revision that one of them serves.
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

    /// The duplicates that concern an edge that follows this node, or one below it.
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

    /// Whether it is worth waiting for the cluster to take this edge off the list. One that has heard of a quorum a moment
    /// ago may be changing its source.
    pub(crate) fn expects_stop_confirmed(&self, has_quorum: bool) -> bool {
        !*self.source_ignores_stops.borrow() && (has_quorum || !self.path().is_empty())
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

    /// Asks the edges below this node to report as soon as they serve `revision`.
    pub(crate) fn await_revision(&self, revision: u64) {
        self.awaited
            .send_if_modified(|now| std::mem::replace(now, revision.max(*now)) < revision);
    }

    /// Waits until all live edges below this node serve `revision`, or until the time limit.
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
            // In either case the leases are looked at again.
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
        // Only the first one is kept.
        let _ = self.first_index.set(index);
    }

    pub(crate) fn first_index(&self) -> Option<u64> {
        self.first_index.get().copied()
    }

    pub(crate) fn confirm_index(&self, index: u64) {
        *locked(&self.confirmed_index) = Some((Instant::now(), index));
    }

    pub(crate) fn confirmed_index(&self) -> Option<(Instant, u64)> {
        *locked(&self.confirmed_index)
    }

    /// Returns whether it was before.
    pub(crate) fn set_diverged(&self, is_diverged: bool) -> bool {
        std::mem::replace(&mut *locked(&self.diverged), is_diverged)
    }

    pub(crate) fn is_diverged(&self) -> bool {
        *locked(&self.diverged)
    }
}

/// One report for each process, ordered by id. One that has just moved to another node may still be known at two.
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

/// One report for each id. Of several processes, the one that is furthest behind stands for the edge.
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
        edges.source_ignores_stops.send_replace(true);
        assert!(!edges.expects_stop_confirmed(true));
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
