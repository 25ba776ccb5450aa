//! A node's store as the program around the replica sees it. It cannot propose a transaction, so entities change only
//! through a plan.

use std::sync::Arc;
use troop_raft_store::{DiskSpace, RaftStore};
use troop_store::Store;

#[derive(Clone)]
pub struct StoreHandle(pub(crate) Arc<RaftStore>);

impl StoreHandle {
    /// Returns the store for reading. Its values are as they are stored, possibly encrypted.
    pub fn readable(&self) -> Arc<dyn Store> {
        self.0.clone()
    }

    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.0.disk_space()
    }

    /// Returns whether a node other than this one is a member of the cluster.
    pub fn has_other_members(&self) -> bool {
        self.0
            .members()
            .iter()
            .any(|member| member.id != self.0.node_id())
    }

    /// Stops Raft. The applied state stays readable.
    pub async fn stop(&self) {
        self.0.stop().await;
    }
}
