//! The leader's timer: sends heartbeats.

use super::{RaftStore, measuring::running};
use std::sync::Arc;
use tokio::time::sleep;

impl RaftStore {
    /// Sends heartbeats whenever this node leads, until Raft stops.
    pub(super) fn send_heartbeats(self: &Arc<Self>) {
        let (weak, pause) = (Arc::downgrade(self), self.options.pinned_timing.heartbeat_pause());
        tokio::spawn(async move {
            while let Some(store) = running(&weak) {
                if store.status().role == "leader" {
                    // An error means that Raft has stopped.
                    let _ = store.raft.trigger().heartbeat().await;
                }
                drop(store);
                sleep(pause).await;
            }
        });
    }
}
