//! What the controller needs of its node.

use crate::{api::Api, model::Options};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use troop_catalog::CurrentCatalog;
use troop_cluster::cluster::Cluster;
use troop_model::Model;
use troop_store::{Revision, Store};
use uuid::Uuid;

pub struct Parts {
    pub options: Options,
    pub api: Api,
    pub store: Arc<dyn Store>,
    pub catalog: CurrentCatalog,
    pub cluster: Arc<Cluster>,
    pub host: Arc<dyn Host>,
    /// How long to wait for the cluster to confirm that this node's state is current.
    pub read_timeout: Duration,
}

pub trait Host: Send + Sync + 'static {
    /// The Raft term, while this node is the leader.
    fn term_as_leader(&self) -> Option<u64>;

    /// The model of the configuration that this node serves; `None` until the node has loaded one.
    fn model(&self) -> Option<Model>;

    /// The names of the members that have the controller turned off.
    fn members_without_setting(&self) -> BoxFuture<'_, Vec<String>>;

    /// Waits until all connected nodes serve the revision, or the time is over.
    fn served(&self, revision: Revision, within: Duration) -> BoxFuture<'_, Served>;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Served {
    pub is_complete: bool,
    pub closed_listeners: Vec<ClosedListener>,
}

/// A listener that some node does not serve.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClosedListener {
    /// Nil: any listener may be meant.
    pub id: Uuid,
    pub name: String,
    pub reason: String,
}
