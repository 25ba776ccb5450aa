//! The input of the health verdict: what a node has measured, and what other nodes have reported to it. It holds only
//! facts, no conclusions.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use troop_api_types::cluster::{ClosedListener, MemberRole, NodeId, Reason, ReasonCode};
use troop_api_types::targets::{DownTargets, SkippedZones};
use troop_api_types::traffic::FailingService;

#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The id of the observing node.
    pub me: NodeId,
    pub is_edge: bool,
    pub leader: Option<NodeId>,
    /// Whether this node is in contact with a leader, or is the leader and in contact with a majority.
    pub has_quorum: bool,
    /// The result of just now asking the leader to confirm a read, or `None` if the leader was not asked.
    pub leader_reply: Option<Result<(), String>>,
    /// How long this node has had uncommitted entries without the commit index advancing.
    pub commits_stalled_for: Duration,
    /// All members and edges. This node is among them, with its report.
    pub nodes: Vec<Node>,
    /// The members whose address now leads to a node that has the cluster secret but no cluster, because its data
    /// directory is empty.
    pub empty_members: Vec<NodeId>,
    /// The highest log index that any member had applied [`Observations::SETTLED_AFTER`] ago.
    pub settled_index: u64,
    /// The last revision that this node had confirmed as served by all nodes before it asked for their reports.
    pub completed_revision: u64,
    pub feature_level: u32,
    /// Whether the cluster is prepared for a downgrade, which keeps the feature level from rising.
    pub allows_downgrade: bool,
    /// A text that lists the certificates in the configuration that are about to expire, if there are any.
    pub expiring_certificates: Option<String>,
}

impl Observations {
    /// A node that lacks entries older than this counts as lagging. A healthy node has an entry after one round trip
    /// and one sync, and an edge's report is up to a second old.
    pub const SETTLED_AFTER: Duration = Duration::from_secs(5);

    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role != MemberRole::Edge)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role == MemberRole::Voter)
    }

    /// The nodes that have reported.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&Node, &Report)> {
        self.nodes.iter().filter_map(|node| Some((node, node.report()?)))
    }

    /// Whether this node, or a member that responds, has a leader with a majority.
    pub(crate) fn any_member_has_quorum(&self) -> bool {
        let mut reports = self.members().filter_map(Node::report);
        self.has_quorum || reports.any(|report| report.self_report.has_quorum == Some(true))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub role: MemberRole,
    pub contact: Contact,
}

impl Node {
    pub fn report(&self) -> Option<&Report> {
        match &self.contact {
            Contact::Reported(report) => Some(report),
            Contact::NotAsked | Contact::Silent => None,
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        matches!(self.contact, Contact::Silent)
    }

    /// Returns this node's measurements of its calls to member `id`.
    pub(crate) fn link_to(&self, id: NodeId) -> Option<&Link> {
        self.report()?.self_report.links.iter().find(|link| link.to == id)
    }

    pub(crate) fn says(&self, code: ReasonCode) -> bool {
        self.report().is_some_and(|report| report.self_report.says(code))
    }
}

#[derive(Clone, Debug, Default)]
pub enum Contact {
    /// The node was not asked, and nothing suggests that it is down.
    #[default]
    NotAsked,
    /// The node is a member that did not reply, or an edge that no responding member has reported.
    Silent,
    Reported(Report),
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub served_revision: u64,
    pub applied_index: u64,
    pub last_log_index: u64,
    /// The highest feature level that the node supports.
    pub feature_level: u32,
    /// The digest of the node's state. `None` for an edge, and for a node that cannot read its store.
    pub state: Option<StateDigest>,
    /// The node's system clock minus the observer's. `None` for an edge.
    pub clock_ahead_ms: Option<i64>,
    /// The node's address, if it is an edge. The membership does not list the addresses of edges.
    pub address: Option<String>,
    pub self_report: SelfReport,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateDigest {
    pub revision: u64,
    pub digest: Vec<u8>,
}

/// The health report that a node sends about itself. It is sent as JSON, so fields may be added but never renamed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SelfReport {
    pub reasons: Vec<Reason>,
    pub has_quorum: Option<bool>,
    pub uptime_ms: u64,
    pub sync_ms: Option<f64>,
    pub router_flavor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The lowest memory limit of this node and the edges that follow the log through it.
    pub memory_limit_bytes: Option<u64>,
    /// On a member, its measured links to each other member.
    pub links: Vec<Link>,
    /// On a member, the ids of the edges that get their entries through it.
    pub edges: Option<Vec<NodeId>>,
    /// On an edge, the round trip to its source.
    pub source_round_trip_ms: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failing_services: Vec<FailingService>,
    #[serde(skip_serializing_if = "DownTargets::is_empty")]
    pub down_targets: DownTargets,
    #[serde(skip_serializing_if = "SkippedZones::is_empty")]
    pub skipped_zones: SkippedZones,
    /// The listeners that the node does not serve, as of the revision that it serves or a later one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closed_listeners: Vec<ClosedListener>,
}

impl SelfReport {
    pub fn says(&self, code: ReasonCode) -> bool {
        self.reasons.iter().any(|reason| reason.code == code)
    }
}

/// The measurements of one member's calls to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    pub to: NodeId,
    /// The typical round trip, or `None` if the calls get no reply.
    pub round_trip_ms: Option<f64>,
    /// The time since the last reply.
    pub silent_ms: u64,
}

/// The health facts that only the node itself can observe.
#[derive(Clone, Debug, Default)]
pub struct LocalState {
    /// Why the list of members and edges cannot be read.
    pub records_error: Option<String>,
    /// Why the store has stopped.
    pub stopped: Option<String>,
    pub exclusion: Option<Exclusion>,
    /// Whether the node has abandoned an ephemeral cluster that lost its majority.
    pub has_abandoned: bool,
    pub freshness: Freshness,
    pub loading_snapshot: Option<LoadingSnapshot>,
    /// Whether this node is an edge that hears nothing from the leader because earlier entries are still arriving.
    pub waits_for_backlog: bool,
    pub disk_space: Option<DiskSpace>,
    /// How long a sync usually takes.
    pub sync: Option<Duration>,
    /// If a disk write or sync hangs, for how long it has been hanging.
    pub disk_hangs_for: Option<Duration>,
    /// On an edge, its system clock minus the time of its source.
    pub clock_ahead_ms: Option<i64>,
    /// How far the wall clock has jumped ahead, in milliseconds, and whether that jump is over.
    pub clock_jump: Option<(i64, bool)>,
    /// The time until the certificate with which this node calls other nodes expires.
    pub certificate_left: Option<Duration>,
    /// Whether this node is alone, was never configured, and is called by nodes of another cluster.
    pub is_called_by_other_cluster: bool,
    pub other_cluster: Option<OtherCluster>,
    /// The ids and addresses of nodes that `troop recover` has removed but that still respond.
    pub former_members: Vec<(NodeId, String)>,
    /// The address of another process that recently ran from a copy of this node's data directory.
    pub duplicate_at: Option<String>,
    /// Whether this node is an edge that has changes which the cluster has lost.
    pub is_diverged: bool,
    /// Why the leader does not let this learner vote.
    pub not_promoted: Option<String>,
    /// The state of this node's endpoint supply. It is set only if the node needs endpoints and has no working
    /// Kubernetes watch of its own.
    pub endpoints: Option<Endpoints>,
    pub program: ProgramState,
}

#[derive(Clone, Debug, Default)]
pub struct Endpoints {
    /// The node that relays endpoint changes to this node.
    pub relay: Option<NodeId>,
    /// Whether this node's own watch works for only some of the endpoints.
    pub is_partly_watched: bool,
    /// How long this node has had its current relay, or has had none.
    pub unchanged_for: Duration,
    /// Whether endpoint changes have reached this node at any time since it started.
    pub was_supplied: bool,
    /// How long ago a watch last confirmed the endpoints. `None` if this node has never had any.
    pub confirmed_ago: Option<Duration>,
    /// On a member, why its Kubernetes watch does not work.
    pub watch_error: Option<String>,
}

/// The health facts that come from the parts of a node outside the cluster code, such as the proxy and backups.
#[derive(Clone, Debug, Default)]
pub struct ProgramState {
    pub memory_limit_bytes: Option<u64>,
    pub is_draining: bool,
    pub router_flavor: Option<String>,
    /// Why the last backup failed.
    pub backup_failure: Option<String>,
    /// A text that lists the certificates in this node's files that are about to expire, if there are any.
    pub expiring_files: Option<String>,
    pub failing_services: Vec<FailingService>,
    pub down_targets: DownTargets,
    pub skipped_zones: SkippedZones,
    /// The state of the Kubernetes controller, on a member with `kubernetes = on`.
    pub kubernetes: Option<KubernetesState>,
    pub plugin_servers_down: Vec<PluginServerDown>,
    /// The current incidents, such as resource shortages and stuck work, each with a phrase that names the cause.
    pub incidents: Vec<(ReasonCode, String)>,
    /// Other problems, as sentences that say what to do.
    pub warnings: Vec<String>,
}

/// A plugin server that accepts no connections.
#[derive(Clone, Debug, Default)]
pub struct PluginServerDown {
    pub name: String,
    pub error: String,
    /// Whether the server has accepted a connection at any time since the node started.
    pub has_accepted: bool,
}

#[derive(Clone, Debug, Default)]
pub struct KubernetesState {
    /// Whether the node has yet to serve any configuration that the Kubernetes controller wrote.
    pub awaits_first_sync: bool,
    /// Why the controller on this node applies no changes.
    pub obstacle: Option<String>,
    /// Whether the leader runs no Kubernetes controller.
    pub leader_has_none: bool,
    /// The description of a failed request to the API server, such as `cannot write the status of …`.
    pub request_failure: Option<String>,
}

/// Why a node that still serves clients has been excluded from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The node did not respond for `dead_node_timeout`.
    Absence,
    /// `troop recover` has continued the cluster without this node.
    Recovery,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Freshness {
    /// Whether the node does not yet serve the revision that the cluster had when the node started.
    pub is_catching_up: bool,
    pub staleness_max: Option<Duration>,
    /// The node is known to serve every change that the cluster had this long ago.
    pub confirmed_ago: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub struct LoadingSnapshot {
    pub received_bytes: u64,
    /// The expected total size, or zero if the sender did not provide it.
    pub estimated_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    /// Whether free space is so low that the node gives up leadership.
    pub is_short: bool,
    /// Whether free space is below the reserve, so that the node would accept only deletes and blocks as the leader.
    pub is_full: bool,
}

/// Another cluster that a restored node has found at an address in `join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherCluster {
    pub address: String,
    /// Whether the other cluster takes precedence, so that this node is the one whose data directory must be emptied.
    pub has_precedence: bool,
}
