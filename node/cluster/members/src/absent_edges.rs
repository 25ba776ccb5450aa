//! Edges that the cluster has taken off its list by itself, because they did not respond. They may be cut off and still
//! serve clients, so they get no tombstone: their record is put aside, and the member that one follows again lists it.
//!
//! An absent edge counts for nothing, such as the feature level or the number of nodes.

use crate::{
    cluster::Cluster,
    member_records::{self, MEMBER_RECORDS_MAX, NodeRow},
};
use std::time::Duration;
use troop_store::{Guard, Op, Outcome, read};

/// An edge reports this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Lists edges again that follow this member. Runs until Raft stops or this node leaves the cluster.
pub(crate) async fn run(cluster: &Cluster) {
    if cluster.is_edge() {
        return;
    }
    while cluster.store.status().stopped.is_none() && !cluster.has_departed() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        for edge in cluster.edges.live() {
            if !cluster.store.status().quorum {
                break;
            }
            if let Err(error) = cluster.list_again(edge.node_id).await {
                tracing::debug!(
                    node_id = edge.node_id,
                    error,
                    "cannot list an edge again; retrying"
                );
            }
        }
    }
}

impl Cluster {
    /// Takes an edge off the list until it connects again.
    pub(crate) async fn set_absent(&self, id: u64) -> Result<(), String> {
        let nodes = self.admitted().map_err(|e| e.to_string())?;
        let Some(node) = nodes.into_iter().find(|node| node.id == id) else {
            return Ok(());
        };
        let row = NodeRow {
            founder: Some(id),
            ..node.row
        };
        let put = Op::Put {
            key: member_records::absent_key(id),
            value: row.to_bytes().map_err(|e| e.to_string())?,
        };
        // If the guard fails, somebody has removed it meanwhile.
        let guards = vec![Guard::Present(node.key.clone())];
        let written = self
            .writer
            .write(guards, vec![put, Op::Delete { key: node.key }])
            .await;
        written.map(drop).map_err(|e| e.to_string())
    }

    /// Does nothing unless the edge is absent.
    async fn list_again(&self, id: u64) -> Result<(), String> {
        let key = member_records::absent_key(id);
        let Some(row) = read(&*self.store, |view| view.get(&key)).map_err(|e| e.to_string())? else {
            return Ok(());
        };
        let nodes = self.admitted().map_err(|e| e.to_string())?;
        if nodes.len() >= MEMBER_RECORDS_MAX {
            return Err(format!("the cluster has {MEMBER_RECORDS_MAX} nodes"));
        }
        let guards = vec![
            Guard::Present(key.clone()),
            Guard::Absent(member_records::tombstone_key(id)),
        ];
        let put = Op::Put {
            key: member_records::returned_key(id),
            value: row.value,
        };
        let written = self.writer.write(guards, vec![put, Op::Delete { key }]).await;
        if let Outcome::Applied(_) = written.map_err(|e| e.to_string())? {
            tracing::info!(node_id = id, "an absent edge has connected and is listed again");
        }
        Ok(())
    }
}
