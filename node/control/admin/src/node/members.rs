//! The trait through which the Admin API changes who votes, the certificates of the nodes, the feature level and
//! encryption at rest.

use crate::node::{
    encryption::EncryptionControl,
    traits::{ClusterControl, ControlError, NodeId},
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use troop_api_types::certificates::Certificates;

/// One change of the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    pub promote: Vec<NodeId>,
    pub demote: Vec<NodeId>,
    /// Those that are demoted leave the cluster for good.
    pub remove: bool,
}

pub trait MemberControl: ClusterControl {
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'_, Result<(), ControlError>>;

    fn certificates(&self) -> BoxFuture<'_, Result<Certificates, ControlError>>;

    /// Renews the certificate of one node, or of all.
    fn renew_certificates(&self, id: Option<NodeId>) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Begins to replace the authority; returns at once.
    fn replace_authority(&self) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Prepares the cluster for the version before this one, or ends that. Returns the feature level.
    fn allow_downgrade(&self, is_allowed: bool) -> BoxFuture<'_, Result<u32, ControlError>>;

    /// None while the node starts.
    fn encryption(&self) -> Option<Arc<dyn EncryptionControl>>;
}
