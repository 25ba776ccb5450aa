//! Gives the Admin API access to the cluster: status, tokens, membership, health.

use crate::encryption::AdminEncryption;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use troop_admin::{
    ClusterControl, ClusterStatus, ControlError, Health, MemberRole, NewToken, NodeHealthView, NodeTraffic,
    Served, Serving, TokenInfo, TokenRequest, Traffic, UpstreamHealth, WaitScope,
};
use troop_api_types::{
    cluster::Verdict,
    guards::RolloutReport,
    tail::{TailFilter, TailReport},
    traffic::{TrafficQuery, TrafficReport},
};
use troop_backup::Backups;
use troop_cluster::{
    cluster::Cluster,
    leadership::{Leadership, TransferError},
    members::{self, MemberChangeError, Members},
    observe::ClusterHealth,
    removal::NodeRemoval,
    token::{Role, TokenId, TokenRow},
    tokens::{JoinTokens, TokensError},
};
use troop_gateway::sharing::{
    cluster_tail, cluster_traffic, recent_load, request_samples, rollout_reports::RolloutReports,
};
use troop_impact::{ClusterLoad, ClusterSample, LoadQuestion};
use troop_ledger::Ledger;
use troop_runtime::Shutdown;
use troop_stdx::clock::TrustedTime;
use troop_store::{ProposeError, Revision};
use troop_topics::{Json, Topic};
use uuid::Uuid;

/// The query topic that asks a node for the health of an upstream. The call holds the bytes of the upstream's id.
pub const HEALTH: Topic<Bytes, Json<Option<UpstreamHealth>>> = Topic::new("upstream_health");

/// The query topic that asks a node for its proxy's traffic counters.
pub const TRAFFIC: Topic<(), Json<Traffic>> = Topic::new("traffic");

pub struct AdminCluster {
    pub cluster: Arc<Cluster>,
    /// The revision that this node's data plane serves.
    pub served: watch::Receiver<Revision>,
    pub shutdown: Shutdown,
    /// This field and `backups` are `None` during the import from Kong, which runs before the proxy starts.
    pub rollout_reports: Option<RolloutReports>,
    pub backups: Option<Arc<Backups>>,
    pub(crate) ledger: Option<Arc<Ledger>>,
    pub(crate) encryption: Arc<AdminEncryption>,
}

impl AdminCluster {
    /// Lets members hand over their counts before their removal, after which the others refuse their calls.
    pub(crate) async fn take_over_counts(&self, leaving: &[u64]) -> Result<(), ControlError> {
        match &self.ledger {
            Some(ledger) => ledger
                .wait_for_handover(leaving)
                .await
                .map_err(ControlError::Conflict),
            None => Ok(()),
        }
    }

    fn health_of(&self, verdict: &Verdict) -> Health {
        Health::of(verdict, troop_health::warnings(verdict, self.cluster.node_id()))
    }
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
        let status = ClusterHealth(&self.cluster).judged_status(alone);
        status.map(Ok).boxed()
    }

    fn create_token(&self, request: TokenRequest) -> BoxFuture<'_, Result<NewToken, ControlError>> {
        let role = match request.role {
            MemberRole::Voter => Role::Voter,
            MemberRole::Learner => Role::Learner,
            MemberRole::Edge => Role::Edge,
        };
        async move {
            let (token, row) = JoinTokens(&self.cluster)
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
        let tokens = JoinTokens(&self.cluster).tokens().map_err(tokens_failed);
        let infos = tokens.map(|all| all.iter().map(|(id, row)| info_of(*id, row)).collect());
        async move { infos }.boxed()
    }

    fn revoke_token(&self, id: String) -> BoxFuture<'_, Result<(), ControlError>> {
        async move {
            let id: TokenId = id
                .parse()
                .map_err(|_| ControlError::NotFound(format!("there is no token {id}")))?;
            let revoked = JoinTokens(&self.cluster).revoke_token(id).await;
            revoked.map_err(tokens_failed)
        }
        .boxed()
    }

    fn upstream_health(&self, upstream: Uuid) -> BoxFuture<'_, Vec<NodeHealthView>> {
        async move {
            let id = Bytes::copy_from_slice(upstream.as_bytes());
            let replies = self.cluster.channel().ask_all(HEALTH, id).await;
            let views = replies.into_iter().map(|reply| NodeHealthView {
                node: reply.node,
                health: reply.payload.and_then(|json| json.read()).flatten(),
            });
            views.collect()
        }
        .boxed()
    }

    fn traffic(&self) -> BoxFuture<'_, Vec<NodeTraffic>> {
        async move {
            let replies = self.cluster.channel().ask_all(TRAFFIC, ()).await;
            let traffic = replies.into_iter().map(|reply| NodeTraffic {
                node: reply.node,
                traffic: reply.payload.and_then(|json| json.read()),
            });
            traffic.collect()
        }
        .boxed()
    }

    fn tail(&self, watch: Uuid, filter: TailFilter) -> BoxFuture<'_, TailReport> {
        let (_, nodes) = ClusterHealth(&self.cluster).overview();
        cluster_tail::fetch(self.cluster.channel(), nodes, watch, filter).boxed()
    }

    fn running_nodes(&self) -> Option<Vec<u64>> {
        ClusterHealth(&self.cluster).running_nodes()
    }

    fn count_traffic(&self, query: TrafficQuery) -> BoxFuture<'_, TrafficReport> {
        let (_, nodes) = ClusterHealth(&self.cluster).overview();
        cluster_traffic::count(self.cluster.channel(), nodes, query).boxed()
    }

    fn remove_node(&self, id: u64) -> BoxFuture<'_, Result<(), ControlError>> {
        async move {
            self.take_over_counts(&[id]).await?;
            NodeRemoval(&self.cluster).remove(id).await.map_err(change_failed)
        }
        .boxed()
    }

    fn request_sample(&self) -> BoxFuture<'_, ClusterSample> {
        request_samples::collect(self.cluster.channel()).boxed()
    }

    fn recent_load(&self, question: LoadQuestion) -> BoxFuture<'_, ClusterLoad> {
        recent_load::collect(self.cluster.channel(), question).boxed()
    }

    fn rollout_reports(&self) -> BoxFuture<'_, Vec<RolloutReport>> {
        let reports = self.rollout_reports.as_ref();
        async move { reports.map_or_else(Vec::new, |reports| reports.recent(Instant::now())) }.boxed()
    }

    fn transfer_leader(&self, to: Option<u64>) -> BoxFuture<'_, Result<u64, ControlError>> {
        let leadership = Leadership(&self.cluster);
        async move { leadership.transfer(to).await.map_err(transfer_failed) }.boxed()
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        async move { self.health_of(&ClusterHealth(&self.cluster).verdict()) }.boxed()
    }

    fn confirmed_health(&self) -> BoxFuture<'_, Health> {
        async move { self.health_of(&ClusterHealth(&self.cluster).confirmed_verdict().await) }.boxed()
    }

    fn backups(&self) -> Option<Arc<Backups>> {
        self.backups.clone()
    }

    fn trusted_time(&self) -> TrustedTime {
        troop_cluster::clocks::trusted_time(&self.cluster)
    }

    fn ledger(&self) -> Option<Arc<Ledger>> {
        self.ledger.clone()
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
            let serving = Members(&self.cluster).served_by(revision, member_scope, within);
            let mut found = serving.await;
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
