//! Authentication of calls on the peer port.

use crate::{
    credentials::{
        current_identity::{CallerCertificate, CurrentIdentity},
        peer::PeerIdentity,
    },
    records::{
        epoch::{self, Epoch},
        member_records::{self, Tombstone},
    },
    transport::{listen::Connection, old_nodes::OldNodes},
};
use std::sync::Arc;
use tonic::{Code, Extensions, Request, Status, metadata::MetadataValue};
use troop_health::Exclusion;
use troop_raft_store::{AuthenticatedPeer, ClusterCheck, RaftStore, epoch::is_after_recovery};
use troop_store::read;

/// The error message for calls from a removed node. That node compares the text, so it must not change.
pub const REMOVED: &str = "this node was removed from the cluster";

/// The gRPC metadata key that tells a removed node why it was removed. It is absent if an operator removed that
/// specific node.
const EXCLUSION: &str = "troop-exclusion";

/// The gRPC metadata key that tells a removed node the Raft term of the node that refuses it.
const TERM: &str = "troop-term";

fn word_of(exclusion: Exclusion) -> &'static str {
    match exclusion {
        Exclusion::Absence => "absence",
        Exclusion::Recovery => "recovery",
    }
}

fn removal(exclusion: Option<Exclusion>, term: u64) -> Status {
    let mut refusal = Status::permission_denied(REMOVED);
    refusal.metadata_mut().insert(TERM, term.into());
    if let Some(exclusion) = exclusion {
        refusal
            .metadata_mut()
            .insert(EXCLUSION, MetadataValue::from_static(word_of(exclusion)));
    }
    refusal
}

/// Returns why this node was removed, if the refusal gives a reason.
pub(crate) fn exclusion_in(refusal: &Status) -> Option<Exclusion> {
    let word = refusal
        .metadata()
        .get(EXCLUSION)
        .filter(|_| says_removed(refusal))?;
    [Exclusion::Absence, Exclusion::Recovery]
        .into_iter()
        .find(|known| word == word_of(*known))
}

/// Whether a refusal comes from a member that `troop recover` has left behind, judged by its term.
pub(crate) fn is_of_earlier_epoch(refusal: &Status, local_term: u64) -> bool {
    let term = refusal
        .metadata()
        .get(TERM)
        .and_then(|term| term.to_str().ok()?.parse().ok());
    term.is_some_and(|term| is_after_recovery(local_term, term))
}

/// Whether a refusal says that the caller was removed.
pub(crate) fn says_removed(refusal: &Status) -> bool {
    refusal.code() == Code::PermissionDenied && refusal.message() == REMOVED
}

/// Refuses a call on a connection without a certificate.
pub(crate) fn require_certificate(request: Request<()>) -> Result<Request<()>, Status> {
    caller(request.extensions())?;
    Ok(request)
}

/// Returns the node identity and the client certificate of a connection.
fn caller(connection: &Extensions) -> Result<(PeerIdentity, &CallerCertificate), Status> {
    let caller = connection
        .get::<Connection>()
        .and_then(|connection| Some((connection.identity?, connection.certificate.as_deref()?)));
    caller.ok_or_else(|| Status::unauthenticated("this call needs a node's certificate"))
}

/// Accepts every node that has a certificate from the cluster's CA and no tombstone, except members from before a
/// recovery and nodes of an old release.
///
/// It does not require a record of the calling node. A member that was offline has outdated records, and must accept
/// the new leader in order to get newer ones.
#[derive(Clone)]
pub struct RequireMember {
    store: Arc<RaftStore>,
    me: Arc<CurrentIdentity>,
    old_nodes: Arc<OldNodes>,
    admits_removed: bool,
}

impl RequireMember {
    pub(crate) fn new(store: Arc<RaftStore>, me: Arc<CurrentIdentity>, old_nodes: Arc<OldNodes>) -> Self {
        RequireMember {
            store,
            me,
            old_nodes,
            admits_removed: false,
        }
    }

    /// Also accepts the nodes that an operator has removed, so that they can hand over their last counts. This gives such a
    /// node no new power, because it holds the key of the CA. Replacing the CA locks it out.
    pub(crate) fn admitting_removed(self) -> Self {
        RequireMember {
            admits_removed: true,
            ..self
        }
    }

    fn is_fenced(&self, caller: PeerIdentity) -> Result<bool, Status> {
        if caller.is_edge {
            return Ok(false);
        }
        let epoch = epoch::of_member(&self.store, caller.node_id);
        Ok(epoch.map_err(|error| Status::unavailable(error.to_string()))? == Epoch::Earlier)
    }
}

impl ClusterCheck for RequireMember {
    fn authenticate(&self, connection: &Extensions) -> Result<AuthenticatedPeer, Status> {
        let (identity, certificate) = caller(connection)?;
        if !self.me.trusts(certificate) {
            return Err(Status::unauthenticated(
                "the authority of this connection's certificate was replaced: connect again",
            ));
        }
        if identity.cluster_id != self.me.cluster_id() {
            return Err(Status::permission_denied(format!(
                "{identity} does not belong to this cluster"
            )));
        }
        let refusal = |exclusion| removal(exclusion, self.store.status().term);
        let removed = read(&*self.store, |view| {
            member_records::tombstone(view, identity.node_id)
        });
        // Ignore the tombstone of a node that is still a voter. Data of release 0.2.0 may have one, and the cluster
        // may need that vote to complete the removal.
        let votes = || {
            let members = self.store.members();
            members
                .iter()
                .any(|member| member.id == identity.node_id && member.voter)
        };
        let is_excused =
            |tombstone: &Tombstone| (self.admits_removed && tombstone.exclusion.is_none()) || votes();
        match removed.map(|tombstone| tombstone.filter(|tombstone| !is_excused(tombstone))) {
            Ok(None) if self.is_fenced(identity)? => Err(refusal(Some(Exclusion::Recovery))),
            Ok(None) if let Err(too_old) = self.old_nodes.check(identity.node_id) => Err(too_old),
            Ok(None) => Ok(AuthenticatedPeer {
                node_id: identity.node_id,
                is_edge: identity.is_edge,
            }),
            Ok(Some(tombstone)) => Err(refusal(tombstone.exclusion)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}
