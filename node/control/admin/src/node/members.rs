//! The trait through which the Admin API changes who votes, the certificates of the nodes, the feature level and
//! encryption at rest.

use crate::node::{
    encryption::EncryptionControl,
    traits::{ClusterControl, ControlError, NodeId},
};
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// One change of the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    pub promote: Vec<NodeId>,
    pub demote: Vec<NodeId>,
    /// Those that are demoted leave the cluster for good.
    pub remove: bool,
}

/// Times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    pub authority: AuthorityInfo,
    pub replacement: Option<AuthorityReplacement>,
    pub nodes: Vec<NodeCertificate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorityInfo {
    /// SHA-256 of its certificate, as in join tokens.
    pub fingerprint: String,
    pub issued_at_ms: u64,
    pub expires_at_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorityReplacement {
    pub step: String,
    /// The nodes that it waits for, with the reasons.
    pub waits_for: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate {
    pub id: NodeId,
    pub name: String,
    /// `None` when the node does not respond.
    pub issued_at_ms: Option<u64>,
    pub expires_at_ms: Option<u64>,
    /// Whether the current authority signed it.
    pub is_current: Option<bool>,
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
