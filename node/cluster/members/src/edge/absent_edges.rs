//! Absent edges: edges that were taken off the node list because they stopped or did not respond. They may restart, or
//! may be partitioned and still serve clients, so they get no tombstone. Their record moves to a separate key, and the
//! member that an edge reconnects to lists it again.
//!
//! Absent edges are not counted anywhere, such as in the number of nodes, except as [`crate::records::stopped_edges`]
//! describes.

use crate::{
    credentials::token::Role,
    duties::clocks::trusted_time,
    records::{
        member_records::{self, ABSENT, MEMBER_RECORDS_MAX, MemberRecordsError, NodeRow},
        stopped_edges::{self, ROWS_PER_READ, StoppedEdge},
    },
    state::cluster::{CALL_TIMEOUT, Cluster},
};
use bytes::Bytes;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use troop_proto::peer as wire;
use troop_stdx::clock::{TrustedTime, now_ms};
use troop_store::{Guard, Key, Op, Outcome, ReadView, Store, read, scan_all};

/// How often the list of edges is checked. Edges send their reports at the same interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Edges that connect or stop within this time share one log entry, because every node has to apply each entry.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
/// The most edges in one log entry. A full entry is a few kilobytes.
const BATCH_MAX: usize = 64;
/// How long a stopping edge waits for the cluster to confirm its stop. This is enough to find another source if its
/// current source is stopping too.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause between two purges. It is long because a purge reads the rows of all absent edges.
const PURGE_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the node list up to date for the edges that follow this member. Runs until Raft stops or this node leaves the
/// cluster.
pub(crate) async fn run(cluster: &Cluster) {
    if cluster.is_edge() {
        return;
    }
    let mut purged_at = Instant::now();
    while cluster.store.status().stopped.is_none() && !cluster.has_departed() {
        // The list is checked after a notification and after a timeout alike.
        let _ = timeout(CHECK_INTERVAL, cluster.edges.came_or_went.notified()).await;
        if cluster.store.status().quorum
            && let Err(error) = EdgeList(cluster).update_edge_list().await
        {
            tracing::debug!(error, "cannot update the list of edges; retrying");
        }
        if purged_at.elapsed() >= PURGE_INTERVAL && cluster.store.status().leader == Some(cluster.node_id()) {
            purged_at = Instant::now();
            if let Err(error) = EdgeList(cluster)
                .purge_absent(MEMBER_RECORDS_MAX, trusted_time(cluster))
                .await
            {
                tracing::debug!(error, "cannot purge the records of absent edges; retrying");
            }
        }
        sleep(BATCH_PAUSE).await;
    }
}

/// Takes edges off the list of nodes, and lists them again when they return.
#[derive(Clone, Copy)]
pub struct EdgeList<'a>(pub &'a Cluster);

impl EdgeList<'_> {
    /// Asks the cluster to take this edge off the node list. Call it once the edge has stopped serving clients. Does
    /// nothing on a member.
    pub async fn report_stop(self) {
        // A process that was refused as a duplicate must not report a stop, because its node id belongs to the process
        // that keeps running.
        let cannot_report = self.0.edges.is_diverged() || self.0.store.status().stopped.is_some();
        if !self.0.is_edge() || self.0.has_departed() || cannot_report {
            return;
        }
        self.0.edges.is_stopping.send_replace(true);
        self.0.edges.came_or_went.notify_one();
        let key = member_records::absent_key(self.0.node_id());
        let until = Instant::now() + STOP_WAIT_MAX;
        while Instant::now() < until && self.0.edges.expects_stop_confirmed(self.0.store.status().quorum) {
            // Sleep before checking, so that the stop report is sent even if the edge is already absent: a member may
            // be about to list it again.
            sleep(BATCH_PAUSE).await;
            if matches!(read(&*self.0.store, |view| view.get(&key)), Ok(Some(_))) {
                return;
            }
        }
        tracing::info!("the cluster has not confirmed the stop of this edge; it may stay listed");
    }

    pub(crate) async fn update_edge_list(self) -> Result<(), String> {
        let stopped = self.0.edges.stopped();
        if !stopped.is_empty() {
            // Catch up with the leader first, because one of these edges may have been listed only a moment ago.
            let current = self.0.store.linearize(CALL_TIMEOUT).await;
            current.map_err(|e| e.to_string())?;
            self.set_absent(&stopped).await?;
            for last in stopped
                .iter()
                .filter_map(|id| self.0.edges.report_of_stopped(*id))
            {
                self.0.edges.watch(last.node_id, last.address);
            }
            self.0.edges.forget_stopped(&stopped);
            tracing::info!(node_ids = ?stopped, "edges have stopped and are off the list");
        }
        self.list_again(&self.0.edges.live()).await
    }

    /// Takes edges off the list until they connect again.
    pub(crate) async fn set_absent(self, ids: &BTreeSet<u64>) -> Result<(), String> {
        let mut edges = self.0.admitted_edges().map_err(|e| e.to_string())?;
        edges.retain(|edge| ids.contains(&edge.id));
        for batch in edges.chunks(BATCH_MAX) {
            let (mut guards, mut ops) = (Vec::new(), Vec::new());
            for edge in batch {
                let row = NodeRow {
                    founder: Some(edge.id),
                    ..edge.row.clone()
                };
                if let Some(last) = self.0.edges.report_of_stopped(edge.id) {
                    let stopped = StoppedEdge::new(row.name.clone(), &last, now_ms());
                    ops.push(stopped.put().map_err(|e| e.to_string())?);
                }
                guards.push(Guard::Present(edge.key.clone()));
                ops.push(Op::Put {
                    key: member_records::absent_key(edge.id),
                    value: row.to_bytes().map_err(|e| e.to_string())?,
                });
                ops.push(Op::Delete {
                    key: edge.key.clone(),
                });
            }
            self.move_records(guards, ops).await?;
        }
        Ok(())
    }

    /// Puts those of the `live` edges that are absent back on the node list.
    pub(crate) async fn list_again(self, live: &[wire::EdgeReport]) -> Result<(), String> {
        let mut returned =
            read(&*self.0.store, |view| returned_edges(view, live)).map_err(|e| e.to_string())?;
        if returned.is_empty() {
            return Ok(());
        }
        let nodes = self.0.admitted().map_err(|e| e.to_string())?.len();
        if nodes >= MEMBER_RECORDS_MAX {
            return Err(format!("the cluster has {MEMBER_RECORDS_MAX} nodes"));
        }
        returned.dedup_by_key(|(id, ..)| *id);
        returned.truncate(BATCH_MAX.min(MEMBER_RECORDS_MAX - nodes));
        let (mut ids, mut guards, mut ops) = (Vec::new(), Vec::new(), Vec::new());
        for (id, guard, value) in returned {
            ids.push(id);
            guards.push(guard);
            guards.push(Guard::Absent(member_records::returned_key(id)));
            guards.push(Guard::Absent(member_records::tombstone_key(id)));
            ops.push(Op::Put {
                key: member_records::returned_key(id),
                value,
            });
            ops.push(Op::Delete {
                key: member_records::absent_key(id),
            });
        }
        self.move_records(guards, ops).await?;
        for node_id in ids {
            tracing::info!(node_id, "an absent edge has connected and is listed again");
        }
        Ok(())
    }

    /// Deletes the rows of absent edges, except for the `retained_count` edges that left most recently. Also deletes the records
    /// of stopped edges that are no longer recent.
    pub(crate) async fn purge_absent(self, retained_count: usize, passed: TrustedTime) -> Result<(), String> {
        let (prefix, marker) = (Key::system(ABSENT, b""), member_records::purge_key());
        let found = read(&*self.0.store, |view| {
            let mut rows = Vec::new();
            for found in scan_all(view, &prefix, ROWS_PER_READ) {
                let (key, row) = found?;
                if key != marker {
                    rows.push((row.modified, key));
                }
            }
            Ok::<_, MemberRecordsError>((rows, stopped_edges::rows(view)?))
        });
        let (mut rows, mut stops) = found.map_err(|e| e.to_string())?;
        rows.sort();
        rows.truncate(rows.len().saturating_sub(retained_count));
        let forgets_edges = !rows.is_empty();
        stops.retain(|(_, _, edge)| !edge.is_recent(passed.as_ms()));
        rows.extend(stops.into_iter().map(|(revision, key, _)| (revision, key)));
        for batch in rows.chunks(BATCH_MAX) {
            let (mut guards, mut ops) = (Vec::new(), Vec::new());
            for (revision, key) in batch {
                guards.push(Guard::RevisionIs {
                    key: key.clone(),
                    revision: *revision,
                });
                ops.push(Op::Delete { key: key.clone() });
            }
            if forgets_edges {
                ops.push(Op::Put {
                    key: marker.clone(),
                    value: Bytes::copy_from_slice(&passed.as_ms().to_le_bytes()),
                });
            }
            self.move_records(guards, ops).await?;
        }
        Ok(())
    }

    async fn move_records(self, guards: Vec<Guard>, ops: Vec<Op>) -> Result<(), String> {
        let written = self.0.writer.write(guards, ops).await;
        match written.map_err(|e| e.to_string())? {
            Outcome::Applied(_) => Ok(()),
            Outcome::Refused { .. } => Err("somebody else has changed the record of an edge".into()),
        }
    }
}

/// Returns the connected edges that are off the node list. Each comes with its id, a guard that checks that it is still
/// off the list, and its row.
fn returned_edges(
    view: &dyn ReadView,
    live: &[wire::EdgeReport],
) -> Result<Vec<(u64, Guard, Bytes)>, MemberRecordsError> {
    let last_purge = member_records::last_purge(view)?;
    let mut listed = BTreeSet::new();
    if last_purge > 0 {
        listed.extend(member_records::nodes(view)?.into_iter().map(|node| node.id));
    }
    let mut returned = Vec::new();
    for edge in live.iter().filter(|edge| !edge.is_stopping) {
        let (id, key) = (edge.node_id, member_records::absent_key(edge.node_id));
        match view.get(&key)? {
            // Ignore reports that are older than the absence record. They may have been sent before the stop, to a node
            // that the edge followed earlier.
            Some(row) if edge.applied_index >= row.created.get() => {
                returned.push((id, Guard::Present(key), row.value))
            }
            None if id < last_purge && !listed.contains(&id) && !member_records::is_removed(view, id)? => {
                let row = NodeRow {
                    founder: Some(id),
                    ..NodeRow::joined(format!("edge-{id}"), Role::Edge, 0)
                };
                returned.push((id, Guard::Absent(key), row.to_bytes()?));
            }
            _ => {}
        }
    }
    Ok(returned)
}
