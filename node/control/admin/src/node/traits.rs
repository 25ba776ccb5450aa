//! The traits through which the Admin API uses the rest of the node: [`Serving`] (the data plane), [`ClusterControl`]
//! (membership, join tokens) and [`NodeInfo`] (identity, plugins, counters). The troop binary implements them, and
//! tests have their own implementations. The traits return plain data, from which this crate builds the HTTP responses.

use futures_util::future::{BoxFuture, ready};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};
use thiserror::Error;
use tokio::sync::watch;
use troop_api_types::cluster::{Check, Verdict};
use troop_api_types::guards::RolloutReport;
use troop_api_types::routing::TriedRequest;
use troop_api_types::tail::{TailFilter, TailReport};
use troop_api_types::traffic::{TrafficQuery, TrafficReport};
use troop_backup::Backups;
use troop_impact::{
    Change, ClusterLoad, ClusterSample, LoadQuestion, Routing, SeenBackend, UpstreamQuestions,
};
use troop_model::Snapshot;
use troop_router::{ExplainRequest, ExplainResult};
use troop_schema::PluginSchema;
use troop_stdx::clock::TrustedTime;
use troop_store::Revision;
use uuid::Uuid;

pub use troop_api_types::cluster::{ClusterStatus, MemberRole, MemberStatus, NodeId, NodeRole};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitScope {
    /// Wait for more than half of the voters.
    Quorum,
    /// Wait for every live cluster member and edge node.
    All,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    pub complete: bool,
    /// The nodes that serve the revision, in ascending order.
    pub by: Vec<NodeId>,
    /// The nodes that were waited for but did not serve the revision in time, in ascending order.
    pub missing: Vec<NodeId>,
}

pub trait Serving: Send + Sync + 'static {
    /// Returns a receiver that tracks the latest revision that all workers of this node serve.
    fn served(&self) -> watch::Receiver<Revision>;

    /// Waits until the nodes in `scope` serve `revision`, but no longer than `within`.
    fn wait(&self, revision: Revision, scope: WaitScope, within: Duration) -> BoxFuture<'_, Served>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenRequest {
    pub role: MemberRole,
    pub ttl: Duration,
    pub uses: u32,
}

/// The metadata of a join token. It never contains the token's secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenInfo {
    pub id: String,
    pub role: MemberRole,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    pub uses: u32,
}

/// A newly created join token, including its secret. The user sees the secret only once.
#[derive(Clone, PartialEq, Eq)]
pub struct NewToken {
    pub info: TokenInfo,
    pub token: String,
    /// The command to run on the joining machine.
    pub join: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ControlError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Conflict(String),
    /// The cluster has no quorum, or this node is stopping. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// It is unknown whether the operation took effect.
    #[error("{0}")]
    Unknown(String),
}

pub trait ClusterControl: Send + Sync + 'static {
    /// Returns the cluster status as this node sees it, even without a quorum. The other members are queried for their
    /// state unless `alone` is set.
    fn status(&self, alone: bool) -> BoxFuture<'_, Result<ClusterStatus, ControlError>>;

    fn create_token(&self, request: TokenRequest) -> BoxFuture<'_, Result<NewToken, ControlError>>;

    /// Returns the join tokens that are still valid.
    fn tokens(&self) -> BoxFuture<'_, Result<Vec<TokenInfo>, ControlError>>;

    /// Revokes a join token. Fails with [`ControlError::NotFound`] if no token has this id.
    fn revoke_token(&self, id: String) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Health of an upstream as every member sees it, this node included.
    fn upstream_health(&self, upstream: Uuid) -> BoxFuture<'_, Vec<NodeHealthView>>;

    /// Returns the traffic counters of every member, including this node.
    fn traffic(&self) -> BoxFuture<'_, Vec<NodeTraffic>>;

    /// Returns the reports that the nodes in a rollout's current stage have sent in the last 3 seconds, including
    /// reports from edge nodes and this node.
    fn rollout_reports(&self) -> BoxFuture<'_, Vec<RolloutReport>> {
        Box::pin(ready(Vec::new()))
    }

    /// Returns a time that has certainly passed. Only this time may decide on a deletion.
    fn trusted_time(&self) -> TrustedTime {
        TrustedTime::vouched_for(troop_stdx::clock::now_ms())
    }

    /// Returns the nodes that are not known to be down, or `None` if this node cannot tell. No other node is contacted.
    fn running_nodes(&self) -> Option<Vec<NodeId>> {
        None
    }

    /// Collects request statistics from all nodes, which needs no quorum. The report has all rows, has no entity names,
    /// and is not filtered by role.
    fn count_traffic(&self, _query: TrafficQuery) -> BoxFuture<'_, TrafficReport> {
        Box::pin(ready(TrafficReport::default()))
    }

    /// Starts or renews a request tail on all nodes, and returns the lines collected since the last call. It needs no
    /// quorum.
    fn tail(&self, _watch: Uuid, _filter: TailFilter) -> BoxFuture<'_, TailReport> {
        Box::pin(ready(TailReport::default()))
    }

    /// Removes a node from the cluster. The node may be the leader or this node.
    fn remove_node(&self, id: NodeId) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Returns a sample of the recent requests of all members and edge nodes.
    fn request_sample(&self) -> BoxFuture<'_, ClusterSample> {
        Box::pin(ready(ClusterSample::default()))
    }

    /// Returns what all nodes have recently counted on some routes.
    fn recent_load(&self, _question: LoadQuestion) -> BoxFuture<'_, ClusterLoad> {
        Box::pin(ready(ClusterLoad::default()))
    }

    /// Transfers leadership to the node `to`, or else to the most up-to-date voter. Returns the new leader.
    fn transfer_leader(&self, to: Option<NodeId>) -> BoxFuture<'_, Result<NodeId, ControlError>>;

    /// Returns this node's health from local information, without contacting other nodes.
    fn health(&self) -> BoxFuture<'_, Health>;

    /// Returns this node's health after checking with the leader, which may take seconds. Use it for clients that need
    /// to know whether writes will work.
    fn confirmed_health(&self) -> BoxFuture<'_, Health> {
        self.health()
    }

    /// Returns the backup service, or `None` while the node is starting.
    fn backups(&self) -> Option<Arc<Backups>> {
        None
    }

    /// Returns the ledger, or `None` while the node is starting.
    fn ledger(&self) -> Option<Arc<troop_ledger::Ledger>> {
        None
    }

    /// Starts a graceful shutdown that drains connections and then exits the process. Returns immediately.
    fn stop(&self);
}

/// The health of a node, as the results of three checks. A failed check holds the reason for the failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether load balancers may send clients to this node.
    pub ready: Result<(), String>,
    /// Whether the configuration can be changed through this node. Deployment tools use this check.
    pub writable: Result<(), String>,
    /// Whether the process is working. Process supervisors use this check, because only a restart fixes a failure.
    pub live: Result<(), String>,
    /// Problems that may become failures.
    pub warnings: Vec<String>,
}

impl Health {
    pub const GOOD: Health = Health {
        ready: Ok(()),
        writable: Ok(()),
        live: Ok(()),
        warnings: Vec::new(),
    };

    pub fn of(verdict: &Verdict, warnings: Vec<String>) -> Self {
        let check = |check| {
            verdict
                .failure(check)
                .map_or(Ok(()), |reason| Err(reason.sentence()))
        };
        Health {
            ready: check(Check::Ready),
            writable: check(Check::Writable),
            live: check(Check::Live),
            warnings,
        }
    }

    /// Returns the reason for the most severe failed check, if any check failed.
    pub fn reason(&self) -> Option<&str> {
        let states = [&self.live, &self.ready, &self.writable];
        states
            .into_iter()
            .find_map(|response| response.as_ref().err())
            .map(String::as_str)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node_id: Uuid,
    pub hostname: String,
    pub pid: u32,
    /// The process ids of the node's data plane workers, if the workers are separate processes.
    pub worker_pids: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginInfo {
    pub name: String,
    pub version: String,
    /// The plugin's execution order within a phase. A plugin with a higher priority runs earlier.
    pub priority: i64,
}

/// A plugin whose code could be loaded.
#[derive(Clone, Debug)]
pub struct CompiledPlugin {
    pub schema: PluginSchema,
    pub version: String,
    pub priority: i64,
    /// Descriptions of the dependencies that the plugin's code uses but this node lacks.
    pub missing: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    pub active: u64,
    pub reading: u64,
    pub writing: u64,
    pub waiting: u64,
    pub accepted: u64,
    pub handled: u64,
    pub total_requests: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    pub total: u64,
    pub unavailable: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressHealth {
    pub ip: IpAddr,
    pub port: u16,
    pub weight: u64,
    pub healthy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostHealth {
    pub host: String,
    pub port: u16,
    /// The type of DNS record that the host's addresses come from, or the reason why it has no addresses.
    pub dns: Result<String, String>,
    pub node_weight: u64,
    pub weight: Weights,
    pub addresses: Vec<AddressHealth>,
    pub condition: troop_api_types::targets::TargetCondition,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamHealth {
    /// Whether active or passive health checks are enabled for the upstream.
    pub checks_on: bool,
    /// Whether enough of the upstream's targets are healthy for it to receive requests.
    pub healthy: bool,
    pub weight: Weights,
    pub hosts: Vec<HostHealth>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHealthView {
    pub node: NodeId,
    /// The upstream's health on this node, or `None` if the node does not respond or has no balancer for the upstream.
    pub health: Option<UpstreamHealth>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HealthOverrideError {
    #[error("no balancer")]
    NoBalancer,
    #[error("no healthchecker")]
    NoChecker,
}

/// The cumulative traffic counters of a node's proxy since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub requests: u64,
    /// Responses with a status of 500 or more.
    pub errors: u64,
    /// Open client connections.
    pub connections: u64,
    /// A histogram of the time until the response headers. Each item is a bucket's exclusive upper bound in
    /// microseconds and the number of responses in that bucket. Buckets are in ascending order and are not cumulative.
    pub response_times_us: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTraffic {
    pub node: NodeId,
    /// The node's traffic counters, or `None` if the node does not respond.
    pub traffic: Option<Traffic>,
}

pub trait NodeInfo: Send + Sync + 'static {
    fn identity(&self) -> Identity;

    /// Returns all effective settings, under their Kong names where Kong has the setting. Secrets are already replaced
    /// with `******`.
    fn configuration(&self) -> Map<String, Value>;

    /// Returns the plugins that can be configured on this node.
    fn plugins(&self) -> Vec<PluginInfo>;

    /// Compiles a plugin from its source files without activating it, which may take a few seconds. The error describes
    /// what is wrong with the plugin.
    fn compile_plugin(
        &self,
        _name: &str,
        _files: &BTreeMap<String, String>,
    ) -> Result<CompiledPlugin, String> {
        Err("this node runs no plugins from the store".to_owned())
    }

    /// Returns the source files of the plugins installed on this node, except their handlers. External tools need the
    /// schema files to read and validate entities.
    fn installed_plugins(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        BTreeMap::new()
    }

    /// Returns the uploaded plugins that this node cannot compile, each with its error message.
    fn plugin_errors(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Returns warnings about anything that the change at this revision has made unusable on this node, such as a
    /// plugin whose secret is missing.
    fn warnings_of(&self, _revision: Revision) -> Vec<String> {
        Vec::new()
    }

    /// Returns the model of the configuration that the proxy serves, or `None` if the proxy has no configuration.
    fn snapshot(&self) -> Option<Snapshot> {
        None
    }

    /// Removes one key from this node's Lua plugin cache, or all keys if no key is given.
    fn forget_cached(&self, _key: Option<&str>) {}

    /// Returns the Lua shared dictionaries, each with its name, its capacity in bytes and its used bytes.
    fn dictionary_sizes(&self) -> Vec<(String, usize, usize)> {
        Vec::new()
    }

    /// Returns, for each plugin, descriptions of the dependencies that its code uses but this node lacks.
    fn missing_for_plugins(&self) -> BTreeMap<String, Vec<String>> {
        BTreeMap::new()
    }

    fn connections(&self) -> Connections;

    fn traffic(&self) -> Traffic {
        Traffic::default()
    }

    /// Metrics of the proxy and the plugins, in Prometheus's text format.
    fn metrics(&self) -> troop_telemetry::Exposition;

    /// Returns the health of an upstream on this node, or `None` if this node has no balancer for it.
    fn upstream_health(&self, upstream: Uuid) -> Option<UpstreamHealth>;

    /// Returns the routes ordered by how well they match a request. The first route without a mismatch is the one that
    /// the proxy would use. The error describes why the request is invalid.
    fn explain_route(&self, explain_request: &ExplainRequest) -> Result<Vec<ExplainResult>, String>;

    /// Returns the current router and the router that would result from the changes. Building them may take seconds.
    /// The error says which route or service cannot be compiled.
    fn routers(&self, _changes: &[Change]) -> Result<[Box<dyn Routing>; 2], String> {
        Err("this node has no proxy".to_owned())
    }

    /// Returns the backends that this node knows for some upstreams, and sends them the health checks that are asked for.
    fn previewed_backends(
        &self,
        _questions: UpstreamQuestions,
    ) -> BoxFuture<'_, BTreeMap<Uuid, Vec<SeenBackend>>> {
        Box::pin(ready(BTreeMap::new()))
    }

    /// Returns why each vault reference, which comes with the name of its field, has no value on this node.
    fn missing_secrets(&self, _references: Vec<(String, String)>) -> BoxFuture<'_, Vec<String>> {
        Box::pin(ready(Vec::new()))
    }

    /// Sends a test request through this node's proxy and returns how it was handled. The error says why the request
    /// could not be sent.
    fn try_request(
        &self,
        _request: ExplainRequest,
        _body: String,
    ) -> BoxFuture<'_, Result<TriedRequest, ControlError>> {
        Box::pin(ready(Err(ControlError::Invalid(
            "this node has no proxy".to_owned(),
        ))))
    }

    /// Checks whether the health of the upstream's targets can be set manually. The override itself is sent separately,
    /// as a broadcast to all nodes.
    fn can_override_health(&self, upstream: Uuid) -> Result<(), HealthOverrideError>;

    /// Returns the current log level as one of Kong's level names, from `debug` to `emerg`.
    fn log_level(&self) -> String;

    /// Changes the level of the log for `span`.
    fn set_log_level(&self, level: &str, span: Duration) -> Result<(), String>;
}
