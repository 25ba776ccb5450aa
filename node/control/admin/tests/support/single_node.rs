//! The backend traits of the Admin API for a single process without a cluster.

use crate::member_control::TestEncryption;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use troop_admin::{
    AddressHealth, ClusterControl, ClusterStatus, Connections, ControlError, Health, HealthOverrideError,
    HostHealth, Identity, MemberRole, MemberStatus, NewToken, NodeHealthView, NodeId, NodeInfo, NodeRole,
    NodeTraffic, PluginInfo, Served, Serving, TokenInfo, TokenRequest, Traffic, UpstreamHealth, WaitScope,
    Weights,
};
use troop_api_types::guards::RolloutReport;
use troop_api_types::traffic::{TrafficQuery, TrafficReport, is_baseline_id};
use troop_impact::{Change, ClusterSample, Routing};
use troop_router::{ExplainRequest, ExplainResult};
use troop_store::{Revision, Store, feature_level::KNOWN_LEVEL};
use uuid::Uuid;

/// Other nodes with traffic, in place of the fixed reports.
pub trait Fleet: Send + Sync {
    fn members(&self) -> Vec<MemberStatus>;
    fn count(&self, query: TrafficQuery) -> TrafficReport;
    fn sample(&self) -> ClusterSample;
    /// The routers before and after the change that is being previewed.
    fn routers(&self) -> [Box<dyn Routing>; 2];
}

pub struct SingleNode {
    store: Arc<dyn Store>,
    plugins: Vec<PluginInfo>,
    node_id: Uuid,
    tokens: Mutex<Vec<TokenInfo>>,
    /// Set by `POST /troop/stop`.
    pub stopped: AtomicBool,
    /// Returned by the health endpoints.
    pub health: Mutex<Health>,
    /// Whether it serves nothing new.
    pub lags: AtomicBool,
    /// The counts of requests before any revision, and since.
    pub counted: Mutex<[TrafficReport; 2]>,
    pub rollout_reports: Mutex<Vec<RolloutReport>>,
    pub fleet: OnceLock<Arc<dyn Fleet>>,
    lagging: watch::Sender<Revision>,
    pub encryption: Arc<TestEncryption>,
}

impl SingleNode {
    pub fn new(store: Arc<dyn Store>, plugins: Vec<PluginInfo>) -> Arc<SingleNode> {
        Arc::new(SingleNode {
            store,
            plugins,
            node_id: Uuid::from_u128(0x0f0f_0f0f_0f0f_4f0f_8f0f_0f0f_0f0f_0f0f),
            tokens: Mutex::default(),
            stopped: AtomicBool::new(false),
            health: Mutex::new(Health::GOOD),
            lags: AtomicBool::new(false),
            counted: Mutex::default(),
            rollout_reports: Mutex::default(),
            fleet: OnceLock::new(),
            lagging: watch::Sender::new(Revision::ZERO),
            encryption: Arc::default(),
        })
    }

    fn revision(&self) -> Revision {
        *self.store.applied().borrow()
    }
}

pub const ME: NodeId = 1;

impl Serving for SingleNode {
    fn served(&self) -> watch::Receiver<Revision> {
        if self.lags.load(Ordering::SeqCst) {
            return self.lagging.subscribe();
        }
        self.store.applied()
    }

    fn wait(&self, revision: Revision, _: WaitScope, within: Duration) -> BoxFuture<'_, Served> {
        Box::pin(async move {
            let mut applied = self.store.applied();
            let reached = tokio::time::timeout(within, applied.wait_for(|now| *now >= revision)).await;
            let complete = matches!(reached, Ok(Ok(_)));
            let (by, missing) = if complete {
                (vec![ME], vec![])
            } else {
                (vec![], vec![ME])
            };
            Served {
                complete,
                by,
                missing,
            }
        })
    }
}

impl ClusterControl for SingleNode {
    fn status(&self, _: bool) -> BoxFuture<'_, Result<ClusterStatus, ControlError>> {
        let revision = self.revision().get();
        let member = MemberStatus {
            id: ME,
            name: "lone".into(),
            address: "127.0.0.1:7443".into(),
            role: MemberRole::Voter,
            served_revision: Some(revision),
            lag: Some(0),
            router_flavor: Some("traditional_compatible".into()),
            feature_level: Some(KNOWN_LEVEL),
            connected: true,
            ..MemberStatus::default()
        };
        let status = ClusterStatus {
            id: ME,
            name: "lone".into(),
            role: NodeRole::Leader,
            leader: Some(ME),
            term: 1,
            last_log_index: revision,
            applied_index: revision,
            served_revision: revision,
            feature_level: Some(2),
            members: self
                .fleet
                .get()
                .map_or_else(|| vec![member], |fleet| fleet.members()),
            quorum: true,
            warnings: Vec::new(),
            verdict: Default::default(),
        };
        Box::pin(async move { Ok(status) })
    }

    fn create_token(&self, request: TokenRequest) -> BoxFuture<'_, Result<NewToken, ControlError>> {
        let mut tokens = self
            .tokens
            .lock()
            .expect("invariant: no thread panics while holding the lock");
        let id = format!("t{}", tokens.len() + 1);
        let expires_at_ms = u64::try_from(request.ttl.as_millis()).unwrap_or(u64::MAX);
        let info = TokenInfo {
            id,
            role: request.role,
            expires_at_ms,
            uses: request.uses,
        };
        tokens.push(info.clone());
        let token = format!("secret-{}", info.id);
        let join = format!("troop start --join 127.0.0.1:7443 --token {token}");
        Box::pin(async move { Ok(NewToken { info, token, join }) })
    }

    fn tokens(&self) -> BoxFuture<'_, Result<Vec<TokenInfo>, ControlError>> {
        let tokens = self
            .tokens
            .lock()
            .expect("invariant: no thread panics while holding the lock")
            .clone();
        Box::pin(async move { Ok(tokens) })
    }

    fn revoke_token(&self, id: String) -> BoxFuture<'_, Result<(), ControlError>> {
        let mut tokens = self
            .tokens
            .lock()
            .expect("invariant: no thread panics while holding the lock");
        let before = tokens.len();
        tokens.retain(|token| token.id != id);
        let found = tokens.len() < before;
        Box::pin(async move {
            if found {
                Ok(())
            } else {
                Err(ControlError::NotFound(format!("no token '{id}'")))
            }
        })
    }

    fn upstream_health(&self, upstream: Uuid) -> BoxFuture<'_, Vec<NodeHealthView>> {
        let health = NodeInfo::upstream_health(self, upstream);
        Box::pin(async move { vec![NodeHealthView { node: 1, health }] })
    }

    fn rollout_reports(&self) -> BoxFuture<'_, Vec<RolloutReport>> {
        let reports = self.rollout_reports.lock().expect("not poisoned").clone();
        Box::pin(async move { reports })
    }

    fn count_traffic(&self, query: TrafficQuery) -> BoxFuture<'_, TrafficReport> {
        let counted = self
            .counted
            .lock()
            .expect("invariant: no thread panics while holding the lock");
        let report = match self.fleet.get() {
            Some(fleet) => fleet.count(query),
            None if query.with_rollout.is_some_and(is_baseline_id) => TrafficReport::default(),
            None => counted[usize::from(query.since_revision.or(query.with_rollout).is_some())].clone(),
        };
        Box::pin(async move { report })
    }

    fn request_sample(&self) -> BoxFuture<'_, ClusterSample> {
        let sample = self.fleet.get().map(|fleet| fleet.sample());
        Box::pin(async move { sample.unwrap_or_default() })
    }

    fn traffic(&self) -> BoxFuture<'_, Vec<NodeTraffic>> {
        let traffic = Traffic {
            requests: 3,
            errors: 1,
            connections: 2,
            response_times_us: vec![(512, 2), (2_048, 1)],
        };
        let node = NodeTraffic {
            node: 1,
            traffic: Some(traffic),
        };
        Box::pin(async move { vec![node] })
    }

    fn remove_node(&self, id: NodeId) -> BoxFuture<'_, Result<(), ControlError>> {
        let error = ControlError::Conflict(format!("node {id} is the only one"));
        Box::pin(async move { Err(error) })
    }

    fn transfer_leader(&self, to: Option<NodeId>) -> BoxFuture<'_, Result<NodeId, ControlError>> {
        let outcome = match to {
            None | Some(1) => Ok(1),
            Some(id) => Err(ControlError::NotFound(format!("there is no node {id}"))),
        };
        Box::pin(async move { outcome })
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        let health = self
            .health
            .lock()
            .expect("invariant: no thread panics while holding the lock")
            .clone();
        Box::pin(async { health })
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }
}

impl NodeInfo for SingleNode {
    fn identity(&self) -> Identity {
        let pid = std::process::id();
        Identity {
            node_id: self.node_id,
            hostname: "lone".into(),
            pid,
            worker_pids: vec![pid],
        }
    }

    fn configuration(&self) -> Map<String, Value> {
        Map::from_iter([("admin_listen".to_owned(), json!(["127.0.0.1:8001"]))])
    }

    fn plugins(&self) -> Vec<PluginInfo> {
        self.plugins.clone()
    }

    fn connections(&self) -> Connections {
        Connections::default()
    }

    fn metrics(&self) -> troop_telemetry::Exposition {
        Default::default()
    }

    fn upstream_health(&self, _: Uuid) -> Option<UpstreamHealth> {
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let address = AddressHealth {
            ip,
            port: 80,
            weight: 100,
            healthy: true,
        };
        let weight = Weights {
            total: 100,
            unavailable: 0,
        };
        let host = HostHealth {
            host: "127.0.0.1".into(),
            port: 80,
            dns: Ok("A".into()),
            node_weight: 100,
            weight,
            addresses: vec![address],
            condition: Default::default(),
        };
        Some(UpstreamHealth {
            checks_on: false,
            healthy: true,
            weight,
            hosts: vec![host],
        })
    }

    fn explain_route(&self, explain_request: &ExplainRequest) -> Result<Vec<ExplainResult>, String> {
        if explain_request.url.is_empty() {
            return Err("url: expected http://host/path or https://host/path".into());
        }
        let explain_result = |id: u128, misses| ExplainResult {
            id: Uuid::from_u128(id),
            name: None,
            service: None,
            misses,
            hints: Vec::new(),
            is_near: true,
        };
        Ok(vec![
            explain_result(1, Vec::new()),
            explain_result(2, vec!["paths"]),
        ])
    }

    fn routers(&self, _: &[Change]) -> Result<[Box<dyn Routing>; 2], String> {
        Ok(self.fleet.get().ok_or("this node has no proxy")?.routers())
    }

    fn can_override_health(&self, _: Uuid) -> Result<(), HealthOverrideError> {
        Err(HealthOverrideError::NoChecker)
    }

    fn log_level(&self) -> String {
        "notice".into()
    }

    fn set_log_level(&self, _: &str, _: Duration) -> Result<(), String> {
        Err("the level of this process is fixed".into())
    }
}
