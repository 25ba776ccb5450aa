//! `/upstreams/{upstream}/health`: the health of targets.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The health of a target. The values are Kong's, except for `MIXED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum HealthState {
    Healthy,
    Unhealthy,
    DnsError,
    HealthchecksOff,
    /// The cluster-wide value if the nodes report different states.
    Mixed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The health of the target across all nodes, or `None` if no node responds.
    pub health: Option<HealthState>,
    /// The health that each node reports, keyed by node id. The value is `None` if the node does not respond.
    pub nodes: BTreeMap<String, Option<HealthState>>,
    /// The detailed state that each responding node reports, keyed by node id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub conditions: BTreeMap<String, TargetCondition>,
}

impl ClusterHealth {
    /// Returns the open requests of all nodes that have reported theirs, or `None` if none has.
    pub fn open_requests(&self) -> Option<u64> {
        let counts = self
            .conditions
            .values()
            .filter_map(|condition| condition.requests);
        counts
            .map(|requests| u64::from(requests.open))
            .reduce(u64::saturating_add)
    }
}

/// One node's detailed observation of a target's health. By contrast, [`HealthState`] only says whether the balancer
/// may pick the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetCondition {
    pub state: TargetState,
    /// Why the target is down or partly down, as a clause: "active health checks fail (status 500)".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// This is `None` if the balancer of the node does not have the target yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<TargetRequests>,
}

/// The requests and sessions that one node has sent to a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRequests {
    pub open: u32,
    /// How many have begun. The number wraps, so it only tells whether any have begun between two readings.
    pub begun: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    /// Every address has passed its last active health check.
    Healthy,
    /// Only passive health checks watch the target, and they have not ejected it.
    NotEjected,
    /// No health check watches the target, and no failure is known.
    Unchecked,
    /// The weight is 0, so the target gets no health checks, and only the requests of sticky clients that it already has.
    Drained,
    /// Some addresses of the target are down, or the target is down on some nodes.
    PartlyDown,
    Down,
    /// The DNS lookup or the active health checks have not produced a result.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Maps each Kubernetes Service that keeps traffic in a node's own zone to the zones whose pods that node therefore
/// does not use.
pub type SkippedZones = BTreeMap<String, BTreeSet<String>>;

/// The targets that are down or partly down on one node. The node reports them to its peers for the cluster's health
/// verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DownTargets {
    pub listed: Vec<DownTarget>,
    /// The total number of targets that are down or partly down. `listed` contains only the first few.
    pub total: usize,
}

impl DownTargets {
    pub fn is_empty(&self) -> bool {
        self.total == 0
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DownTarget {
    pub id: Uuid,
    /// The name of the upstream.
    pub upstream: String,
    /// The target's address, as `host:port`.
    pub target: String,
    pub condition: TargetCondition,
}

/// The target that a problem in the health verdict concerns, with its state on the affected nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetOnNodes {
    pub id: Uuid,
    /// The target's state on each node where it is down or partly down, keyed by node id.
    pub conditions: BTreeMap<String, TargetCondition>,
    /// A service of the target's upstream that the verdict reports as failing. The two reasons are then one problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_service: Option<Uuid>,
}

/// One target in the response to `/upstreams/{upstream}/health`. The server adds the health fields to the target
/// entity, whose other fields this type omits.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct TargetWithHealth {
    pub id: String,
    pub target: String,
    pub weight: u32,
    #[serde(default)]
    pub tags: Option<Vec<String>>,
    /// Whether the target gets requests only while no other target is healthy.
    #[serde(default)]
    pub failover: Option<bool>,
    pub health: HealthState,
    /// The target's health on all nodes. It is empty unless the request had `?cluster=1`.
    #[serde(default)]
    pub cluster: ClusterHealth,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TargetPage {
    pub data: Vec<TargetWithHealth>,
}
