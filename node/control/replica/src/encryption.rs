//! Connects encryption at rest with the cluster and the Admin API.

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use std::sync::Arc;
use troop_admin::{ControlError, EncryptionControl};
use troop_api_types::encryption::EncryptionStatus;
use troop_cluster::{cluster::Cluster, edges::EdgeTracker, members::Members, writer::Writer};
use troop_encryption::{
    Change, EncryptedStore, Keys, Step,
    rewriter::{BeginError, Node, NodeKeys, Rewriter},
};
use troop_runtime::{Shutdown, TaskSet};
use troop_settings::Settings;
use troop_store::{Outcome, ProposeError, Revision, WritableStore};

/// Starts encryption at rest. Returns the rewriter, and the encrypting store that all readers and writers of the
/// configuration must use.
pub fn start(
    settings: &Settings,
    cluster: &Arc<Cluster>,
    store: Arc<dyn WritableStore>,
    (tasks, shutdown): (&TaskSet, &Shutdown),
) -> (Arc<Rewriter>, Arc<dyn WritableStore>) {
    let keys = Keys::of(settings);
    cluster.set_encryption_keys(keys.fingerprints());
    let node = Arc::new(EncryptionNode {
        cluster: Arc::clone(cluster),
        writer: Writer::new(Arc::clone(&store), format!("node {}", cluster.node_id())),
    });
    let rewriter = Rewriter::new(node, store.clone(), Arc::clone(&keys));
    if !cluster.is_edge() {
        let leading = Arc::clone(&rewriter).lead();
        tasks.spawn("encryption", shutdown.clone().run_until_stopped(leading));
    }
    (rewriter, EncryptedStore::new(store, keys))
}

struct EncryptionNode {
    cluster: Arc<Cluster>,
    writer: Writer,
}

impl Node for EncryptionNode {
    fn is_leader(&self) -> Option<bool> {
        crate::leadership::leads(&self.cluster)
    }

    fn keys_of_nodes(&self, ask_again: bool) -> BoxFuture<'_, Result<Vec<NodeKeys>, String>> {
        async move {
            let status = if ask_again {
                Members(&self.cluster).status_for_change().await
            } else {
                Members(&self.cluster).status().await
            };
            let status = status.map_err(|error| error.to_string())?;
            let listed = status.edges.iter().map(|edge| edge.id).collect();
            let now_ms = troop_stdx::clock::now_ms();
            let stopped = EdgeTracker(&self.cluster).recently_stopped_edges(&listed, now_ms);
            let stopped = stopped.map_err(|error| error.to_string())?;
            let stopped = stopped.into_iter().map(|edge| {
                let name = format!("{} (stopped less than 5 minutes ago)", edge.name);
                (name, edge.encryption_keys)
            });
            let members = status.members.into_iter().map(|member| {
                let keys = member.report.map(|report| report.encryption_keys);
                (member.name, keys.unwrap_or_default())
            });
            // Include disconnected edges. They may still be proxying requests, and need the key when they reconnect.
            let edges = status.edges.into_iter().map(|edge| {
                let keys = edge.report.map(|report| report.encryption_keys);
                (edge.name, keys.unwrap_or_default())
            });
            Ok(members.chain(edges).chain(stopped).collect())
        }
        .boxed()
    }

    fn write(&self, step: Step) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        self.writer
            .write_ensuring(step.guards, step.ops, step.ensures)
            .boxed()
    }
}

pub struct AdminEncryption(pub Arc<Rewriter>);

impl EncryptionControl for AdminEncryption {
    fn status(&self) -> BoxFuture<'_, Result<EncryptionStatus, ControlError>> {
        async move {
            let status = self.0.status();
            let status = status.map_err(|error| ControlError::Unavailable(error.to_string()))?;
            Ok(EncryptionStatus {
                state: status.progress,
                key: status.operator_key,
                data_key: status.data_key,
                plain_history: status.plain_history.map(Revision::get),
                nodes_without_key: self
                    .0
                    .nodes_without_key(false)
                    .await
                    .map_err(ControlError::Unavailable)?,
            })
        }
        .boxed()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<(), ControlError>> {
        let begun = self.0.begin(change).map_err(|error| match error {
            BeginError::Conflict(reason) => ControlError::Conflict(reason),
            BeginError::Unavailable(reason) => ControlError::Unavailable(reason),
        });
        begun.boxed()
    }
}
