//! Authentication of calls on the peer port.

use crate::{
    current_identity::{CallerCertificate, CurrentIdentity},
    listen::Connection,
    member_records,
    peer::PeerIdentity,
};
use std::sync::Arc;
use tonic::{Code, Extensions, Request, Status, metadata::MetadataValue};
use troop_health::Exclusion;
use troop_raft_store::{AuthenticatedPeer, ClusterCheck, RaftStore};
use troop_store::read;

/// Reply to a removed node. The node compares the text, so it must not change.
pub const REMOVED: &str = "this node was removed from the cluster";

/// Metadata of that reply: why, unless an operator has removed this very node.
const EXCLUSION: &str = "troop-exclusion";

fn word_of(exclusion: Exclusion) -> &'static str {
    match exclusion {
        Exclusion::Absence => "absence",
        Exclusion::Recovery => "recovery",
    }
}

fn removal(exclusion: Option<Exclusion>) -> Status {
    let mut refusal = Status::permission_denied(REMOVED);
    if let Some(exclusion) = exclusion {
        refusal
            .metadata_mut()
            .insert(EXCLUSION, MetadataValue::from_static(word_of(exclusion)));
    }
    refusal
}

/// Why the caller was removed, if a refusal says so. That of an earlier release does not.
pub(crate) fn exclusion_in(refusal: &Status) -> Option<Exclusion> {
    let word = refusal
        .metadata()
        .get(EXCLUSION)
        .filter(|_| says_removed(refusal))?;
    [Exclusion::Absence, Exclusion::Recovery]
        .into_iter()
        .find(|known| word == word_of(*known))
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

/// The node that the certificate of a connection names, and the certificate.
fn caller(connection: &Extensions) -> Result<(PeerIdentity, &CallerCertificate), Status> {
    let caller = connection
        .get::<Connection>()
        .and_then(|connection| Some((connection.identity?, connection.certificate.as_deref()?)));
    caller.ok_or_else(|| Status::unauthenticated("this call needs a node's certificate"))
}

/// Accepts every node with a certificate of the cluster's authority and without a tombstone.
///
/// It does not require a record of the node: a member that was away has old records, and must accept the new
/// leader to get newer ones.
pub struct RequireMember {
    store: Arc<RaftStore>,
    me: Arc<CurrentIdentity>,
}

impl RequireMember {
    pub fn new(store: Arc<RaftStore>, me: Arc<CurrentIdentity>) -> Self {
        RequireMember { store, me }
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
        let removed = read(&*self.store, |view| {
            member_records::tombstone(view, identity.node_id)
        });
        // Release 0.2.0 writes the tombstone of a voter first. The cluster may need that vote to complete the removal.
        let votes = || {
            let members = self.store.members();
            members
                .iter()
                .any(|member| member.id == identity.node_id && member.voter)
        };
        match removed.map(|tombstone| tombstone.filter(|_| !votes())) {
            Ok(None) => Ok(AuthenticatedPeer {
                node_id: identity.node_id,
                is_edge: identity.is_edge,
            }),
            Ok(Some(tombstone)) => Err(removal(tombstone.exclusion)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}
