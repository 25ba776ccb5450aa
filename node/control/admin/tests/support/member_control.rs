//! [`MemberControl`] and [`EncryptionControl`] of a single process without a cluster.

use crate::single_node::{ME, SingleNode};
use futures_util::future::BoxFuture;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use troop_admin::{ControlError, EncryptionControl, MemberControl, NodeId, VoterChange};
use troop_api_types::{
    certificates::{AuthorityInfo, Certificates, NodeCertificate},
    encryption::{EncryptionState, EncryptionStatus},
};
use troop_encryption::Change;

/// It changes at once, and is on or off.
#[derive(Default)]
pub struct TestEncryption(AtomicBool);

impl EncryptionControl for TestEncryption {
    fn status(&self) -> BoxFuture<'_, Result<EncryptionStatus, ControlError>> {
        let is_on = self.0.load(Ordering::Relaxed);
        let status = EncryptionStatus {
            state: if is_on {
                EncryptionState::On
            } else {
                EncryptionState::Off
            },
            key: is_on.then(|| "0123".to_owned()),
            data_key: is_on.then_some(1),
            plain_history: is_on.then_some(7),
            nodes_without_key: Vec::new(),
        };
        Box::pin(async move { Ok(status) })
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<(), ControlError>> {
        let was_on = self.0.load(Ordering::Relaxed);
        let done = match change {
            Change::NewDataKey if !was_on => Err(ControlError::Conflict(
                "the configuration is not encrypted".into(),
            )),
            change => {
                self.0.store(change != Change::Off, Ordering::Relaxed);
                Ok(())
            }
        };
        Box::pin(async move { done })
    }
}

impl MemberControl for SingleNode {
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'_, Result<(), ControlError>> {
        let outcome = match change.promote.iter().chain(&change.demote).find(|id| **id != ME) {
            Some(id) => Err(ControlError::NotFound(format!("there is no node {id}"))),
            None if change.demote.is_empty() => Ok(()),
            None => Err(ControlError::Conflict("a cluster needs a voter".into())),
        };
        Box::pin(async move { outcome })
    }

    fn certificates(&self) -> BoxFuture<'_, Result<Certificates, ControlError>> {
        let certificates = Certificates {
            authority: AuthorityInfo {
                fingerprint: "abc".into(),
                issued_at: 1,
                expires_at: 9,
            },
            replacement: None,
            nodes: vec![NodeCertificate {
                id: ME,
                name: "lone".into(),
                issued_at: Some(2),
                expires_at: Some(8),
                current_authority: Some(true),
            }],
        };
        Box::pin(async move { Ok(certificates) })
    }

    fn renew_certificates(&self, id: Option<NodeId>) -> BoxFuture<'_, Result<(), ControlError>> {
        let outcome = match id {
            None | Some(ME) => Ok(()),
            Some(id) => Err(ControlError::NotFound(format!("there is no node {id}"))),
        };
        Box::pin(async move { outcome })
    }

    fn replace_authority(&self) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move { Err(ControlError::Conflict("it is being replaced already".into())) })
    }

    fn encryption(&self) -> Option<Arc<dyn EncryptionControl>> {
        let encryption = Arc::clone(&self.encryption);
        Some(encryption)
    }
}
