//! Gives the Admin API access to the cluster: status, tokens, membership, health.

use crate::{
    backups::AdminBackups,
    certificate_expiry::CertificateExpiry,
    encryption::AdminEncryption,
    flavor_check,
    node_queries::{HEALTH, TRAFFIC},
};
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;
use troop_admin::{
    Backups, ClusterControl, ClusterStatus, ControlError, Health, MemberRole, MemberStatus, NewToken,
    NodeHealthView, NodeRole, NodeTraffic, Served, Serving, TokenInfo, TokenRequest, WaitScope,
};
use troop_cluster::{
    clocks,
    cluster::Cluster,
    divergence,
    edges::EdgeStatus,
    leadership::TransferError,
    members::{self, MemberChangeError},
    query::NodeReply,
    token::{Role, TokenId, TokenRow},
    tokens::TokensError,
};
use troop_runtime::Shutdown;
use troop_store::{ProposeError, Revision, feature_level::FIRST_LEVEL};
use uuid::Uuid;

/// For a member that lost its data directory and created a new cluster.
const LOST: &str = "this node created a new, empty cluster, but nodes of another cluster call it: if it was a member there, its data directory was lost. \
                    Stop it, empty its data directory, and start it with --join and a token of that cluster";

pub struct AdminCluster {
    pub(crate) cluster: Arc<Cluster>,
    served: watch::Receiver<Revision>,
    staleness_max: Option<Duration>,
    shutdown: Shutdown,
    backups: OnceLock<Arc<AdminBackups>>,
    pub(crate) encryption: OnceLock<Arc<AdminEncryption>>,
    certificates: OnceLock<Arc<CertificateExpiry>>,
}

impl AdminCluster {
    /// `served` is the revision that this node's data plane serves; `stop` uses `shutdown`.
    pub fn new(
        cluster: Arc<Cluster>,
        served: watch::Receiver<Revision>,
        staleness_max: Option<Duration>,
        shutdown: Shutdown,
    ) -> Arc<Self> {
        Arc::new(AdminCluster {
            cluster,
            served,
            staleness_max,
            shutdown,
            backups: OnceLock::new(),
            encryption: OnceLock::new(),
            certificates: OnceLock::new(),
        })
    }

    pub fn set_backups(&self, backups: Arc<AdminBackups>) {
        // Set once by the program.
        let _ = self.backups.set(backups);
    }

    pub fn set_encryption(&self, encryption: Arc<AdminEncryption>) {
        // Set once by the program.
        let _ = self.encryption.set(encryption);
    }

    pub fn set_certificates(&self, certificates: Arc<CertificateExpiry>) {
        // Set once by the program.
        let _ = self.certificates.set(certificates);
    }

    async fn query_status(&self, alone: bool) -> ClusterStatus {
        let flavors = async {
            if alone {
                BTreeMap::new()
            } else {
                flavor_check::flavors(&self.cluster).await
            }
        };
        let (cluster_status, edges, flavors) =
            tokio::join!(self.cluster.status(alone), self.cluster.edges(alone), flavors);
        // If the store cannot be read, the rest of the status says so.
        let level = self.cluster.feature_level().unwrap_or_default();
        let me = self.cluster.node_id();
        let served = self.served.borrow().get();
        let certificates = self.certificates.get();
        let certificates = certificates.and_then(|certificates| certificates.warning_of_cluster());
        let name = cluster_status
            .members
            .iter()
            .find(|member| member.member.id == me)
            .map(|member| member.name.clone());
        ClusterStatus {
            id: me,
            name: name.unwrap_or_else(|| self.cluster.name().to_owned()),
            role: role_of(&cluster_status),
            leader: cluster_status.raft.leader,
            term: cluster_status.raft.term,
            last_log_index: cluster_status.raft.last_log_index,
            applied_index: cluster_status.raft.applied_index,
            served_revision: served,
            feature_level: level.level,
            allows_downgrade: level.at_most.is_some(),
            quorum: cluster_status.raft.quorum,
            warnings: warnings_of(&cluster_status, &edges)
                .into_iter()
                .chain(certificates)
                .chain(silent_voters(&cluster_status).filter(|_| !alone))
                .collect(),
            members: members_of(&cluster_status, &edges, flavors),
        }
    }
}

fn warnings_of(cluster_status: &members::ClusterStatus, edges: &[EdgeStatus]) -> Vec<String> {
    let mut warnings = divergence::warnings(&cluster_status.members);
    warnings.extend(clocks::warnings(&cluster_status.members));
    for member in &cluster_status.members {
        let own_warnings = member.report.iter().flat_map(|report| &report.warnings);
        warnings.extend(own_warnings.map(|warning| format!("{}: {warning}", member.name)));
    }
    for edge in edges {
        let own_warnings = edge.report.iter().flat_map(|report| &report.warnings);
        warnings.extend(own_warnings.map(|warning| format!("{}: {warning}", edge.name)));
    }
    warnings
}

/// Names the voters that do not respond, and says what that means.
fn silent_voters(cluster_status: &members::ClusterStatus) -> Option<String> {
    let voters = cluster_status.members.iter().filter(|member| member.member.voter);
    let (silent, responding): (Vec<_>, Vec<_>) = voters.partition(|member| member.report.is_none());
    // An edge may not reach the members at their own addresses.
    if silent.is_empty() || cluster_status.raft.role == "edge" {
        return None;
    }
    let majority = (silent.len() + responding.len()) / 2 + 1;
    let consequence = match responding.len().checked_sub(majority) {
        None => "Those that respond are no majority".to_owned(),
        Some(0) => "If one more fails, the configuration cannot be changed".to_owned(),
        Some(more) => format!("The cluster tolerates the failure of {more} more"),
    };
    let names: Vec<&str> = silent.iter().map(|member| member.name.as_str()).collect();
    Some(format!(
        "voters that do not respond: {}. {consequence}. Start them, or replace them (`troop node replace`)",
        names.join(", ")
    ))
}

fn role_of(cluster_status: &members::ClusterStatus) -> NodeRole {
    match cluster_status.raft.role {
        _ if cluster_status.raft.stopped.is_some() => NodeRole::Stopped,
        "leader" => NodeRole::Leader,
        "follower" => NodeRole::Follower,
        "candidate" => NodeRole::Candidate,
        "learner" => NodeRole::Learner,
        "edge" => NodeRole::Edge,
        _ => NodeRole::Stopped,
    }
}

fn members_of(
    cluster_status: &members::ClusterStatus,
    edges: &[EdgeStatus],
    mut flavors: BTreeMap<u64, String>,
) -> Vec<MemberStatus> {
    let reports = cluster_status
        .members
        .iter()
        .filter_map(|member| member.report.as_ref());
    let newest = reports
        .map(|report| report.last_log_index)
        .max()
        .unwrap_or_default();
    let status = |member: &troop_cluster::members::MemberStatus| MemberStatus {
        id: member.member.id,
        name: member.name.clone(),
        address: member.member.address.clone(),
        role: if member.member.voter && !member.member.is_changing {
            MemberRole::Voter
        } else {
            MemberRole::Learner
        },
        served_revision: member.report.as_ref().map(|report| report.served_revision),
        lag: member
            .report
            .as_ref()
            .map(|report| newest.saturating_sub(report.applied_index)),
        router_flavor: flavors.remove(&member.member.id),
        feature_level: member
            .report
            .as_ref()
            .map(|report| report.feature_level.max(FIRST_LEVEL)),
    };
    let mut all: Vec<MemberStatus> = cluster_status.members.iter().map(status).collect();
    all.extend(edges.iter().map(|edge| {
        MemberStatus {
            id: edge.id,
            name: edge.name.clone(),
            address: edge
                .report
                .as_ref()
                .map(|report| report.address.clone())
                .unwrap_or_default(),
            role: MemberRole::Edge,
            served_revision: edge.report.as_ref().map(|report| report.served_revision),
            lag: edge
                .report
                .as_ref()
                .map(|report| newest.saturating_sub(report.applied_index)),
            router_flavor: None,
            feature_level: edge.report.as_ref().map(|report| report.feature_level),
        }
    }));
    all
}

fn info_of(id: TokenId, row: &TokenRow) -> TokenInfo {
    TokenInfo {
        id: id.to_string(),
        role: match row.role() {
            Role::Voter => MemberRole::Voter,
            Role::Learner => MemberRole::Learner,
            Role::Edge => MemberRole::Edge,
        },
        expires_at_ms: row.expires_at_ms(),
        uses: row.uses_left(),
    }
}

fn health_view_of(reply: NodeReply) -> NodeHealthView {
    let health = reply
        .payload
        .and_then(|bytes| serde_json::from_slice(&bytes).ok());
    NodeHealthView {
        node: reply.node,
        health: health.flatten(),
    }
}

fn tokens_failed(error: TokensError) -> ControlError {
    let text = error.to_string();
    match error {
        TokensError::Invalid(_) => ControlError::Invalid(text),
        TokensError::Unknown(_) => ControlError::NotFound(text),
        TokensError::Propose(ProposeError::Unknown { .. }) => ControlError::Unknown(text),
        TokensError::Propose(_) | TokensError::MemberRecords(_) => ControlError::Unavailable(text),
    }
}

pub fn change_failed(error: MemberChangeError) -> ControlError {
    let text = error.to_string();
    match error {
        MemberChangeError::Unknown(_) => ControlError::NotFound(text),
        MemberChangeError::Refused(_) => ControlError::Conflict(text),
        MemberChangeError::NotLeader(_) | MemberChangeError::Unavailable(_) => {
            ControlError::Unavailable(text)
        }
        MemberChangeError::Unconfirmed(_) => ControlError::Unknown(text),
    }
}

fn transfer_failed(error: TransferError) -> ControlError {
    let text = error.to_string();
    match error {
        TransferError::Unknown(_) => ControlError::NotFound(text),
        TransferError::Refused(_) => ControlError::Conflict(text),
        TransferError::NotLeader(_) | TransferError::Failed(_) | TransferError::Unavailable(_) => {
            ControlError::Unavailable(text)
        }
    }
}

impl ClusterControl for AdminCluster {
    fn status(&self, alone: bool) -> BoxFuture<'_, Result<ClusterStatus, ControlError>> {
        self.query_status(alone).map(Ok).boxed()
    }

    fn create_token(&self, request: TokenRequest) -> BoxFuture<'_, Result<NewToken, ControlError>> {
        let role = match request.role {
            MemberRole::Voter => Role::Voter,
            MemberRole::Learner => Role::Learner,
            MemberRole::Edge => Role::Edge,
        };
        async move {
            let (token, row) = self
                .cluster
                .create_token(role, request.ttl, request.uses)
                .await
                .map_err(tokens_failed)?;
            let text = token.to_text().into_inner();
            let join = format!("troop start --join {} --token {text}", self.cluster.advertised());
            Ok(NewToken {
                info: info_of(token.id(), &row),
                token: text,
                join,
            })
        }
        .boxed()
    }

    fn tokens(&self) -> BoxFuture<'_, Result<Vec<TokenInfo>, ControlError>> {
        let tokens = self.cluster.tokens().map_err(tokens_failed);
        let infos = tokens.map(|all| all.iter().map(|(id, row)| info_of(*id, row)).collect());
        async move { infos }.boxed()
    }

    fn revoke_token(&self, id: String) -> BoxFuture<'_, Result<(), ControlError>> {
        async move {
            let id: TokenId = id
                .parse()
                .map_err(|_| ControlError::NotFound(format!("there is no token {id}")))?;
            self.cluster.revoke_token(id).await.map_err(tokens_failed)
        }
        .boxed()
    }

    fn upstream_health(&self, upstream: Uuid) -> BoxFuture<'_, Vec<NodeHealthView>> {
        async move {
            let replies = self.cluster.query_all(HEALTH, upstream.as_bytes()).await;
            replies.into_iter().map(health_view_of).collect()
        }
        .boxed()
    }

    fn traffic(&self) -> BoxFuture<'_, Vec<NodeTraffic>> {
        async move {
            let replies = self.cluster.query_all(TRAFFIC, b"").await.into_iter();
            let node_traffic = |reply: NodeReply| NodeTraffic {
                node: reply.node,
                traffic: reply
                    .payload
                    .and_then(|bytes| serde_json::from_slice(&bytes).ok()),
            };
            replies.map(node_traffic).collect()
        }
        .boxed()
    }

    fn remove_node(&self, id: u64) -> BoxFuture<'_, Result<(), ControlError>> {
        async move { self.cluster.remove(id).await.map_err(change_failed) }.boxed()
    }

    fn transfer_leader(&self, to: Option<u64>) -> BoxFuture<'_, Result<u64, ControlError>> {
        async move { self.cluster.transfer(to).await.map_err(transfer_failed) }.boxed()
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        let raft = self.cluster.raft_status();
        let stopped = raft.stopped.map(|reason| {
            format!(
                "the store has stopped: {reason}; the proxy serves its last configuration. Fix the cause, then restart the node"
            )
        });
        let writable = match &stopped {
            Some(reason) => Err(reason.clone()),
            None if raft.leader.is_none() => {
                Err("there is no leader; the proxy serves its last configuration".to_owned())
            }
            None if !raft.quorum => Err(
                "this node is the leader but has no quorum; the proxy serves its last configuration"
                    .to_owned(),
            ),
            None if raft.leader == Some(self.cluster.node_id()) && self.cluster.disk_is_full() => Err(
                "the leader's disk (this node) is nearly full: only deletes are accepted. Free some space"
                    .to_owned(),
            ),
            None => Ok(()),
        };
        let health = Health {
            ready: if self.shutdown.is_draining() {
                Err("this node is draining".to_owned())
            } else if self.cluster.seems_lost() {
                Err(LOST.to_owned())
            } else if let Some(advice) = self.cluster.restored_twice() {
                Err(advice)
            } else {
                self.cluster.check_freshness(self.staleness_max)
            },
            writable,
            live: stopped.map_or(Ok(()), Err),
            warnings: self.cluster.warnings(),
        };
        async move { health }.boxed()
    }

    fn backups(&self) -> Option<Arc<dyn Backups>> {
        let backups = self.backups.get().cloned()?;
        Some(backups)
    }

    fn stop(&self) {
        self.shutdown.drain("stop requested");
    }
}

impl Serving for AdminCluster {
    fn served(&self) -> watch::Receiver<Revision> {
        self.served.clone()
    }

    fn wait(&self, revision: Revision, scope: WaitScope, within: Duration) -> BoxFuture<'_, Served> {
        let member_scope = match scope {
            WaitScope::Quorum => members::WaitScope::Majority,
            WaitScope::All => members::WaitScope::All,
        };
        async move {
            let mut found = self.cluster.served_by(revision, member_scope, within).await;
            let mut missing = found.behind;
            missing.append(&mut found.unreachable);
            found.by.sort_unstable();
            missing.sort_unstable();
            Served {
                complete: found.complete,
                by: found.by,
                missing,
            }
        }
        .boxed()
    }
}
