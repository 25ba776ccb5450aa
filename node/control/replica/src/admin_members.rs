//! Gives the Admin API access to voters, certificates of nodes and encryption at rest.

use crate::admin_cluster::{AdminCluster, change_failed};
use futures_util::{FutureExt, future::BoxFuture};
use std::sync::Arc;
use troop_admin::{ControlError, EncryptionControl, MemberControl, NodeId, VoterChange};
use troop_api_types::certificates::{AuthorityInfo, AuthorityReplacement, Certificates, NodeCertificate};
use troop_cluster::{
    certificates::{CertificateError, ClusterCertificates, NodeCertificateStatus, Pki},
    fingerprint::Fingerprint,
    voters::{self, Voters},
};
use troop_store::ProposeError;

fn certificate_failed(error: CertificateError) -> ControlError {
    let text = error.to_string();
    match error {
        CertificateError::Refused(_) => ControlError::Conflict(text),
        CertificateError::Unknown(_) => ControlError::NotFound(text),
        CertificateError::Propose(ProposeError::Unknown { .. }) => ControlError::Unknown(text),
        _ => ControlError::Unavailable(text),
    }
}

fn certificates_of(found: ClusterCertificates) -> Certificates {
    let current = found.authority;
    Certificates {
        authority: AuthorityInfo {
            fingerprint: current.to_string(),
            issued_at: found.authority_validity_ms.start / 1_000,
            expires_at: found.authority_validity_ms.end / 1_000,
        },
        replacement: found.replacement.map(|replacement| AuthorityReplacement {
            step: replacement.step.to_owned(),
            waits_for: replacement.waits_for,
        }),
        nodes: found
            .nodes
            .into_iter()
            .map(|node| certificate_of(node, current))
            .collect(),
    }
}

fn certificate_of(node: NodeCertificateStatus, current: Fingerprint) -> NodeCertificate {
    let certificate = node.certificate.as_ref();
    NodeCertificate {
        id: node.id,
        name: node.name,
        issued_at: certificate.map(|certificate| certificate.issued_at_ms / 1_000),
        expires_at: certificate.map(|certificate| certificate.expires_at_ms / 1_000),
        current_authority: certificate.map(|certificate| certificate.authority[..] == current.as_bytes()[..]),
    }
}

impl MemberControl for AdminCluster {
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'_, Result<(), ControlError>> {
        let leaving = Vec::from_iter(change.demote.iter().copied().filter(|_| change.remove));
        let change = voters::VoterChange {
            promote: change.promote.into_iter().collect(),
            demote: change.demote.into_iter().collect(),
            remove: change.remove,
        };
        async move {
            self.take_over_counts(&leaving).await?;
            Voters::change(&self.cluster, change).await.map_err(change_failed)
        }
        .boxed()
    }

    fn certificates(&self) -> BoxFuture<'_, Result<Certificates, ControlError>> {
        async move {
            let found = Pki(&self.cluster).certificates().await;
            found.map(certificates_of).map_err(certificate_failed)
        }
        .boxed()
    }

    fn renew_certificates(&self, id: Option<NodeId>) -> BoxFuture<'_, Result<(), ControlError>> {
        async move {
            let renewed = Pki(&self.cluster).renew_certificates(id).await;
            renewed.map_err(certificate_failed)
        }
        .boxed()
    }

    fn replace_authority(&self) -> BoxFuture<'_, Result<(), ControlError>> {
        async move {
            Pki(&self.cluster)
                .replace_authority()
                .await
                .map_err(certificate_failed)
        }
        .boxed()
    }

    fn encryption(&self) -> Option<Arc<dyn EncryptionControl>> {
        Some(self.encryption.clone())
    }
}
