//! The trait through which the Admin API manages Raft voters, node certificates, the feature level and encryption at
//! rest.

use crate::node::{
    encryption::EncryptionControl,
    traits::{ClusterControl, ControlError, NodeId},
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use troop_api_types::certificates::Certificates;

/// A single Raft membership change that promotes and demotes voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    pub promote: Vec<NodeId>,
    pub demote: Vec<NodeId>,
    /// Whether the demoted nodes are also removed from the cluster permanently.
    pub remove: bool,
}

pub trait MemberControl: ClusterControl {
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'_, Result<(), ControlError>>;

    fn certificates(&self) -> BoxFuture<'_, Result<Certificates, ControlError>>;

    /// Renews the certificate of the node `id`, or of all nodes if `id` is `None`.
    fn renew_certificates(&self, id: Option<NodeId>) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Starts replacing the cluster's certificate authority, and returns without waiting for the replacement to finish.
    fn replace_authority(&self) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Returns the interface that controls encryption at rest, or `None` while the node is starting.
    fn encryption(&self) -> Option<Arc<dyn EncryptionControl>>;
}
