//! The gRPC service for cluster management calls between members.

use crate::{
    duties::certificates::Pki,
    edge::endpoint_feed,
    joining::announce::Announcer,
    membership::{
        leadership::{Leadership, TransferError},
        members::MemberChangeError,
        removal::NodeRemoval,
        voters::{VoterChange, Voters},
    },
    records::epoch::{self, Epoch},
    recovery::former_members::RECOVERED,
    state::{cluster::Cluster, own_report::Reporter},
    transport::require_member::RequireMember,
};
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status};
use troop_health::Exclusion;
use troop_proto::peer::{self as wire, cluster_server, register_reply::Result as Reply};
use troop_raft_store::{AuthenticatedPeer, ClusterCheck, MembershipError, network::admission};
use troop_store::Revision;

/// The longest that one call waits for this node's data plane to serve a revision. Callers with a longer timeout call
/// again.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub struct ClusterService {
    cluster: Arc<Cluster>,
    cluster_check: Arc<dyn ClusterCheck>,
    /// The check for the topics that are open to removed nodes.
    check_after_removal: RequireMember,
}

impl ClusterService {
    pub(crate) fn server(
        cluster: Arc<Cluster>,
        cluster_check: Arc<dyn ClusterCheck>,
        check_after_removal: RequireMember,
    ) -> cluster_server::ClusterServer<Self> {
        cluster_server::ClusterServer::new(ClusterService {
            cluster,
            cluster_check,
            check_after_removal,
        })
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<AuthenticatedPeer, Status> {
        self.admit_by(&*self.cluster_check, request)
    }

    fn admit_by<T>(
        &self,
        check: &dyn ClusterCheck,
        request: &Request<T>,
    ) -> Result<AuthenticatedPeer, Status> {
        let me = self.cluster.identity.peer_identity();
        admission::admit(check, &me.cluster_id.to_string(), me.node_id, request)
    }

    /// Like [`ClusterService::admit`], but also refuses a member that may date from before the last `troop recover`.
    fn admit_for_change<T>(&self, request: &Request<T>) -> Result<AuthenticatedPeer, Status> {
        let peer = self.admit(request)?;
        if peer.is_edge {
            return Ok(peer);
        }
        match epoch::of_member(&self.cluster.store, peer.node_id) {
            Ok(Epoch::Present) => Ok(peer),
            Ok(Epoch::Earlier | Epoch::Unknown) => Err(Status::unavailable(
                "the cluster was recovered, and this node has no record that the caller has joined it since",
            )),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    /// Converts the result of a membership change into a gRPC reply.
    fn changed(
        &self,
        outcome: Result<(), MemberChangeError>,
    ) -> Result<Response<wire::RegisterReply>, Status> {
        let result = match outcome {
            Ok(()) => Reply::Done(wire::Empty {}),
            Err(MemberChangeError::NotLeader(leader)) => self.not_leader(leader),
            Err(MemberChangeError::Refused(reason)) => Reply::Refused(reason),
            Err(error @ MemberChangeError::Unknown(_)) => return Err(Status::not_found(error.to_string())),
            Err(error) => return Err(Status::aborted(error.to_string())),
        };
        Ok(Response::new(wire::RegisterReply { result: Some(result) }))
    }

    fn not_leader(&self, leader: Option<u64>) -> Reply {
        let address = leader
            .and_then(|id| self.cluster.store.address_of(id))
            .unwrap_or_default();
        let reason = match leader {
            Some(id) => format!("node {id} is the leader"),
            None => "there is no leader".into(),
        };
        Reply::NotLeader(wire::NotLeader {
            leader: leader.unwrap_or_default(),
            reason,
            address,
        })
    }
}

#[tonic::async_trait]
impl cluster_server::Cluster for ClusterService {
    type FollowEndpointsStream = endpoint_feed::Updates;

    async fn register(
        &self,
        request: Request<wire::RegisterRequest>,
    ) -> Result<Response<wire::RegisterReply>, Status> {
        let peer = self.admit_for_change(&request)?;
        if peer.is_edge {
            let reason =
                "an edge cannot become a member: remove it, and join with a token for a voter or a learner";
            return Err(Status::permission_denied(reason));
        }
        let address = request.into_inner().address;
        let result = match self.cluster.store.add_learner(peer.node_id, &address).await {
            Ok(()) => Reply::Done(wire::Empty {}),
            Err(MembershipError::NotLeader { leader }) => self.not_leader(leader),
            Err(error) => Reply::Refused(error.to_string()),
        };
        Ok(Response::new(wire::RegisterReply { result: Some(result) }))
    }

    async fn remove(
        &self,
        request: Request<wire::RemoveRequest>,
    ) -> Result<Response<wire::RegisterReply>, Status> {
        self.admit_for_change(&request)?;
        let id = request.into_inner().node_id;
        self.changed(NodeRemoval(&self.cluster).remove_as_leader(id).await)
    }

    async fn change_voters(
        &self,
        request: Request<wire::ChangeVotersRequest>,
    ) -> Result<Response<wire::RegisterReply>, Status> {
        self.admit_for_change(&request)?;
        let request = request.into_inner();
        let change = VoterChange {
            promote: request.promote.into_iter().collect(),
            demote: request.demote.into_iter().collect(),
            remove: request.remove,
        };
        let changed = Voters(&self.cluster).change_voters_as_leader(change).await;
        self.changed(changed)
    }

    async fn renew_certificate(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::NodeReport>, Status> {
        self.admit(&request)?;
        let renewed = Pki(&self.cluster).refresh_identity(true);
        renewed.map_err(|error| Status::aborted(error.to_string()))?;
        Ok(Response::new(Reporter(&self.cluster).report()))
    }

    async fn hand_over(
        &self,
        request: Request<wire::HandOverRequest>,
    ) -> Result<Response<wire::RegisterReply>, Status> {
        self.admit_for_change(&request)?;
        let to = Some(request.into_inner().to).filter(|id| *id != 0);
        let result = match Leadership(&self.cluster).transfer_as_leader(to).await {
            Ok(()) => Reply::Done(wire::Empty {}),
            Err(TransferError::NotLeader(leader)) => self.not_leader(leader),
            Err(TransferError::Refused(reason)) => Reply::Refused(reason),
            Err(error @ TransferError::Unknown(_)) => return Err(Status::not_found(error.to_string())),
            Err(error) => return Err(Status::aborted(error.to_string())),
        };
        Ok(Response::new(wire::RegisterReply { result: Some(result) }))
    }

    async fn leave(&self, request: Request<wire::LeaveNotice>) -> Result<Response<wire::Empty>, Status> {
        self.admit_for_change(&request)?;
        match request.get_ref().reason.as_str() {
            RECOVERED => self.cluster.exclude(Exclusion::Recovery),
            reason => self.cluster.leave(reason),
        }
        Ok(Response::new(wire::Empty {}))
    }

    async fn report(&self, request: Request<wire::Empty>) -> Result<Response<wire::NodeReport>, Status> {
        Ok(Response::new(if self.admit(&request)?.is_edge {
            Reporter(&self.cluster).report_for_edge()
        } else {
            Reporter(&self.cluster).report()
        }))
    }

    async fn wait_served(
        &self,
        request: Request<wire::WaitServedRequest>,
    ) -> Result<Response<wire::NodeReport>, Status> {
        self.admit(&request)?;
        let request = request.into_inner();
        let limit = Duration::from_millis(request.timeout_ms).min(WAIT_MAX);
        // The result is ignored: even after a timeout, the report says which revision this node serves.
        self.cluster.serves(Revision::new(request.revision), limit).await;
        Ok(Response::new(Reporter(&self.cluster).report()))
    }

    async fn announce(
        &self,
        request: Request<wire::AnnounceRequest>,
    ) -> Result<Response<wire::AnnounceReply>, Status> {
        let me = self.cluster.identity.peer_identity();
        let peer = admission::identify(&*self.cluster_check, &me.cluster_id.to_string(), &request)?;
        Ok(Response::new(
            Announcer(&self.cluster).handle_announce(peer.node_id, request.get_ref()),
        ))
    }

    async fn follow_endpoints(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<endpoint_feed::Updates>, Status> {
        self.admit(&request)?;
        let (_, connection, _) = request.into_parts();
        let (cluster, cluster_check) = (Arc::clone(&self.cluster), Arc::clone(&self.cluster_check));
        Ok(Response::new(endpoint_feed::updates(
            cluster,
            cluster_check,
            connection,
        )))
    }

    async fn ask(&self, request: Request<wire::AskRequest>) -> Result<Response<wire::AskReply>, Status> {
        let subject = &request.get_ref().subject;
        let from = if self.cluster.channel().is_open_to_removed_nodes(subject) {
            self.admit_by(&self.check_after_removal, &request)?.node_id
        } else {
            self.admit(&request)?.node_id
        };
        let request = request.into_inner();
        let answer = self
            .cluster
            .answer_query(from, &request.subject, request.question)
            .await?;
        Ok(Response::new(wire::AskReply { answer }))
    }
}
