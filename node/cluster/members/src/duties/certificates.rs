//! Renewal of node certificates. Each node renews its certificate long before it expires, and as soon as the cluster
//! has a new CA. The node signs the certificate with the CA from its local store, so no other node is needed. Open
//! connections are not affected, except that an edge reconnects after the CA has changed.
//!
//! The leader replaces the CA in steps, and waits for all nodes before each step.

use crate::{
    credentials::{
        authority::{Authority, AuthorityError, NodeKey},
        data_dir::DataDirError,
        fingerprint::Fingerprint,
        identity::{IdentityError, validity_ms},
    },
    membership::{edges::EdgeTracker, members::Members},
    records::{
        authority_records::{self, Authorities, Replacement},
        member_records::{self, Admitted, MemberRecordsError},
    },
    state::{
        aligned_timer,
        cluster::{CALL_TIMEOUT, Cluster, within},
    },
};
use futures_util::future::join_all;
use std::{collections::BTreeSet, ops::Range, sync::PoisonError, time::Duration};
use thiserror::Error;
use troop_proto::peer as wire;
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{Op, Outcome, ProposeError, ReadError, Store, read};

/// A certificate is renewed when less than `1 / RENEWED_PART` of its validity is left: four months for a one-year
/// certificate.
const RENEWED_PART: u64 = 3;
/// Pause between two checks of a node's own certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An admitted node must become a member within this time, or join again. During this time it may hold a certificate
/// that appears in no status report.
const JOINING_MS: u64 = 2 * 60 * 1_000;

#[derive(Debug, Error)]
pub enum CertificateError {
    #[error(transparent)]
    Records(#[from] MemberRecordsError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("{0}")]
    Refused(String),
    #[error("there is no node {0}")]
    Unknown(u64),
    #[error("{0}")]
    Unavailable(String),
}

/// The certificates of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterCertificates {
    pub authority: Fingerprint,
    /// The validity period of the CA, in milliseconds since 1970.
    pub authority_validity_ms: Range<u64>,
    pub replacement: Option<ReplacementStatus>,
    pub nodes: Vec<NodeCertificateStatus>,
}

#[derive(Clone, Debug)]
pub struct ReplacementStatus {
    /// A sentence that describes the current step of the CA replacement.
    pub step: &'static str,
    /// The nodes that the CA replacement is waiting for, each with the reason.
    pub waits_for: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct NodeCertificateStatus {
    pub id: u64,
    pub name: String,
    pub responds: bool,
    /// The node's report about its certificate. `None` if the node does not respond, or runs a version that does not
    /// report it.
    pub certificate: Option<wire::CertificateReport>,
}

/// The public key infrastructure of the cluster: renews the certificates of nodes, and replaces the authority.
#[derive(Clone, Copy)]
pub struct Pki<'a>(pub &'a Cluster);

impl Pki<'_> {
    /// Keeps this node's certificate up to date until the node leaves the cluster.
    pub async fn keep_certificate(self) {
        let mut last_error = None;
        while !self.0.has_departed() {
            let error = self.refresh_identity(false).err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::error!(error, "cannot update the certificate of this node; retrying");
            }
            if let Some(error) = &error {
                troop_telemetry::background::retrying(
                    "the certificate of this node cannot be updated",
                    error,
                );
            }
            last_error = error;
            aligned_timer::wait(CHECK_INTERVAL).await;
        }
    }

    /// Updates this node's certificate and trusted CAs if necessary. `renew` forces a new certificate.
    pub(crate) fn refresh_identity(self, renew: bool) -> Result<(), CertificateError> {
        let _turn = self.0.renewing.lock().unwrap_or_else(PoisonError::into_inner);
        // A joining node replays the whole log. Until it reaches its own admission (whose revision is its node id), the
        // CAs in its store may be older than its certificate.
        if self.0.store.applied().borrow().get() < self.0.node_id() {
            return Ok(());
        }
        let authorities = match read(&*self.0.store, authority_records::authorities) {
            Err(MemberRecordsError::NoAuthority) => return Ok(()),
            found => found?,
        };
        let (current, now) = (self.0.identity.load(), now_ms());
        let is_foreign = current.ca_fingerprint() != authorities.fingerprint();
        let renews = renew || is_foreign || is_due(&current.validity_ms(), now);
        let next = if renews {
            let key = NodeKey::generate()?;
            let signed = authorities.sign(&key.csr_der()?, self.0.identity.peer_identity(), now)?;
            current.renewed(signed, key)?
        } else {
            current.trusting(&others(&authorities))?
        };
        if !renews && next.authorities() == current.authorities() {
            return Ok(());
        }
        // Write in a blocking section, so that the other tasks of this thread do not wait for the disk.
        blocking::in_place(|| self.0.dir.save_identity(&next))?;
        self.0.identity.replace(next);
        if renews {
            self.0.connector.reconnect();
            tracing::info!("renewed the certificate of this node");
        }
        Ok(())
    }

    /// Renews the certificates of one node, or of all members.
    pub async fn renew_certificates(self, id: Option<u64>) -> Result<(), CertificateError> {
        let members = self.0.store.members().into_iter();
        let mut nodes: Vec<_> = members
            .filter(|member| id.is_none_or(|id| id == member.id))
            .map(|member| (member.id, member.address))
            .collect();
        let edge = id.filter(|_| nodes.is_empty());
        if let Some(id) = edge {
            nodes.push((id, self.address_of_edge(id).await?));
        }
        let is_edge = edge.is_some();
        let renewing = nodes.iter().map(|(id, address)| async move {
            if *id == self.0.node_id() {
                return self.refresh_identity(true).map_err(|error| error.to_string());
            }
            let mut client = if is_edge {
                self.0.edge_client(*id, address)
            } else {
                self.0.client(*id, address)
            };
            let renewed = within(CALL_TIMEOUT, client.renew_certificate(wire::Empty {})).await;
            renewed.map(drop).map_err(|status| status.message().to_owned())
        });
        let outcomes = join_all(renewing).await;
        let failed = nodes.iter().zip(outcomes);
        let failed = failed.filter_map(|((id, _), outcome)| Some(format!("node {id}: {}", outcome.err()?)));
        let failed: Vec<_> = failed.collect();
        if failed.is_empty() {
            return Ok(());
        }
        Err(CertificateError::Unavailable(format!(
            "not renewed everywhere: {}",
            failed.join("; ")
        )))
    }

    async fn address_of_edge(self, id: u64) -> Result<String, CertificateError> {
        let edges = EdgeTracker(self.0).edges(false).await?;
        let edge = edges.into_iter().find(|edge| edge.id == id);
        let report = edge.ok_or(CertificateError::Unknown(id))?.report;
        report.map(|report| report.address).ok_or_else(|| {
            CertificateError::Unavailable(format!(
                "edge {id} is not connected: start it; it renews its certificate itself when that is due"
            ))
        })
    }

    /// Starts the replacement of the cluster's CA. The leader performs the remaining steps in the background.
    pub async fn replace_authority(self) -> Result<(), CertificateError> {
        self.0.store.linearize(CALL_TIMEOUT).await?;
        let next = Authority::create(self.0.identity.cluster_id(), now_ms())?;
        let (guards, ops) = authority_records::introduce(&next);
        match self.0.writer.write(guards, ops).await? {
            Outcome::Applied(revision) => {
                tracing::warn!(authority = %next.fingerprint(), "replacing the certificate authority of the cluster");
                let applied = self.0.wait_until_applied(revision).await;
                applied.map_err(CertificateError::Unavailable)
            }
            Outcome::Refused { .. } => Err(CertificateError::Refused(
                "the authority is being replaced already: `troop cert list` shows how far it is".into(),
            )),
        }
    }

    /// Performs the next step of a CA replacement, if all nodes are ready for it. Only the leader calls this.
    pub(crate) async fn continue_replacement(self) -> Result<(), CertificateError> {
        let authorities = read(&*self.0.store, authority_records::authorities)?;
        let Some(replacement) = &authorities.replacement else {
            return Ok(());
        };
        let nodes = self.node_certificates().await?;
        if !self.waits_for(&authorities, replacement, &nodes)?.is_empty() {
            return Ok(());
        }
        let (guards, mut ops) = authority_records::advance(&authorities.active, replacement);
        if matches!(replacement, Replacement::Next { .. }) {
            // Delete all join tokens. They contain the fingerprint of the previous CA, so no node could join with them.
            let tokens = read(&*self.0.store, |view| member_records::tokens(view))?;
            ops.extend(tokens.iter().map(|(id, _)| Op::Delete {
                key: member_records::token_key(id),
            }));
        }
        if let Outcome::Applied(_) = self.0.writer.write(guards, ops).await? {
            let done = match replacement {
                Replacement::Next { .. } => "the new certificate authority signs",
                Replacement::Previous { .. } => "the previous certificate authority is no longer trusted",
            };
            tracing::warn!("{done}");
        }
        Ok(())
    }

    /// Returns the nodes that are not ready for the next step of the CA replacement, each with the reason.
    fn waits_for(
        self,
        authorities: &Authorities,
        replacement: &Replacement,
        nodes: &[NodeCertificateStatus],
    ) -> Result<Vec<String>, CertificateError> {
        let admitted = self.0.admitted()?;
        let known = nodes.iter().map(|node| {
            let reason = reason_to_wait(authorities, replacement, node)?;
            Some(format!("node {} ({}) {reason}", node.id, node.name))
        });
        let listed: BTreeSet<u64> = nodes.iter().map(|node| node.id).collect();
        let is_listed = |node: &Admitted| listed.contains(&node.id);
        let now = now_ms();
        let joining = admitted
            .iter()
            .filter(|node| !is_listed(node) && now.saturating_sub(node.row.admitted_at_ms) < JOINING_MS);
        let joining = joining.map(|node| Some(format!("node {} ({}) is joining", node.id, node.row.name)));
        let stopped = EdgeTracker(self.0).recently_stopped_edges(&listed, now)?;
        let stopped = stopped.into_iter().map(|edge| {
            let node = NodeCertificateStatus {
                id: edge.id,
                certificate: Some(edge.certificate()),
                name: edge.name,
                responds: true,
            };
            reason_to_wait(authorities, replacement, &node)?;
            Some(format!("node {} ({}) {MAY_RESTART}", node.id, node.name))
        });
        Ok(known.chain(joining).chain(stopped).flatten().collect())
    }

    /// Returns the certificates of all nodes and the progress of any CA replacement.
    pub async fn certificates(self) -> Result<ClusterCertificates, CertificateError> {
        let authorities = read(&*self.0.store, authority_records::authorities)?;
        let nodes = self.node_certificates().await?;
        let replacement = authorities.replacement.as_ref().map(|replacement| {
            Ok::<_, CertificateError>(ReplacementStatus {
                step: match replacement {
                    Replacement::Next { .. } => "the nodes learn to trust the new authority",
                    Replacement::Previous { .. } => "the nodes get certificates of the new authority",
                },
                waits_for: self.waits_for(&authorities, replacement, &nodes)?,
            })
        });
        Ok(ClusterCertificates {
            authority: authorities.fingerprint(),
            authority_validity_ms: validity_ms(authorities.active.certificate_der())?,
            replacement: replacement.transpose()?,
            nodes,
        })
    }

    /// Returns the certificates that the members and the edges report.
    async fn node_certificates(self) -> Result<Vec<NodeCertificateStatus>, MemberRecordsError> {
        let status = Members(self.0).status().await?;
        let members = status.members.into_iter().map(|member| NodeCertificateStatus {
            id: member.member.id,
            name: member.name,
            responds: member.report.is_some(),
            certificate: member.report.and_then(|report| report.certificate),
        });
        let edges = status.edges.into_iter().map(|edge| NodeCertificateStatus {
            id: edge.id,
            name: edge.name,
            responds: edge.report.is_some(),
            certificate: edge.report.and_then(|report| report.certificate),
        });
        Ok(members.chain(edges).collect())
    }
}

const MAY_RESTART: &str =
    "was stopped less than 5 minutes ago: start it, wait, or remove it with `troop node remove`";
const OLDER_VERSION: &str = "runs a version that cannot do this: upgrade it";

/// Returns the trusted CAs other than the active one.
fn others(authorities: &Authorities) -> Vec<String> {
    let trusted = authorities.trusted().into_iter();
    trusted.skip(1).map(str::to_owned).collect()
}

/// Whether a certificate must be renewed: it is close to expiry, or it is not valid yet because the clock was wrong
/// when it was issued.
fn is_due(validity_ms: &Range<u64>, now_ms: u64) -> bool {
    let part = (validity_ms.end - validity_ms.start) / RENEWED_PART;
    !(validity_ms.start..validity_ms.end - part).contains(&now_ms)
}

/// Returns why a node is not ready for the next step of a CA replacement, or `None` if it is ready.
fn reason_to_wait(
    authorities: &Authorities,
    replacement: &Replacement,
    node: &NodeCertificateStatus,
) -> Option<&'static str> {
    if !node.responds {
        return Some("does not respond: start it, or remove it with `troop node remove`");
    }
    let Some(certificate) = &node.certificate else {
        return Some(OLDER_VERSION);
    };
    let is = |bytes: &[u8], authority: Fingerprint| bytes == authority.as_bytes();
    match replacement {
        Replacement::Next { authority, .. } => {
            let next = authority.fingerprint();
            let trusts = certificate.trusted.iter().any(|trusted| is(trusted, next));
            (!trusts).then_some("does not trust the new authority yet")
        }
        Replacement::Previous { .. } => {
            let has_new = is(&certificate.authority, authorities.fingerprint());
            (!has_new).then_some("has no certificate of the new authority yet")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;
    use troop_store::Revision;

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_validity_is_left() {
        let validity = 1_000..4_000;
        for (now, due) in [
            (999, true),
            (1_000, false),
            (2_999, false),
            (3_000, true),
            (9_999, true),
        ] {
            assert_eq!(is_due(&validity, now), due, "{now}");
        }
    }

    #[test]
    fn a_replacement_waits_for_every_node_in_each_step() {
        let (old, new) = (cluster(1), cluster(1));
        let bytes = |authority: &Authority| bytes::Bytes::copy_from_slice(authority.fingerprint().as_bytes());
        let node = |responds, certificate| NodeCertificateStatus {
            id: 1,
            name: "a".into(),
            responds,
            certificate,
        };
        let with = |signed_by: &Authority, trusted: &[&Authority]| {
            let certificate = wire::CertificateReport {
                authority: bytes(signed_by),
                trusted: trusted.iter().map(|authority| bytes(authority)).collect(),
                ..wire::CertificateReport::default()
            };
            node(true, Some(certificate))
        };
        let nodes = [
            node(false, None),
            node(true, None),
            with(&old, &[&old]),
            with(&old, &[&old, &new]),
            with(&new, &[&new, &old]),
        ];
        let ready = |authorities: &Authorities| {
            let replacement = authorities.replacement.as_ref().unwrap();
            nodes
                .each_ref()
                .map(|node| reason_to_wait(authorities, replacement, node).is_none())
        };
        let copy = |authority: &Authority| Authority::from_bytes(authority.to_bytes().expose()).unwrap();
        let since = Revision::ZERO;
        let introducing = Authorities {
            active: copy(&old),
            replacement: Some(Replacement::Next {
                authority: copy(&new),
                since,
            }),
        };
        assert_eq!(ready(&introducing), [false, false, false, true, true]);
        let renewing = Authorities {
            active: copy(&new),
            replacement: Some(Replacement::Previous {
                certificate: old.certificate_pem().to_owned(),
                since,
            }),
        };
        assert_eq!(ready(&renewing), [false, false, false, false, true]);
    }
}
