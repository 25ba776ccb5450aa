//! The responses of `/troop/status`, `/troop/nodes` and `/troop/health`, including the node's health verdict. Clients
//! must also parse responses from older and newer nodes, so a missing field gets its default, and an unknown code
//! becomes [`ReasonCode::NodeWarning`].

use crate::targets::TargetOnNodes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub type NodeId = u64;

/// A listener entity that a node does not serve, with the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ClosedListener {
    /// The id of the listener. If the list was truncated, its last entry has the nil UUID and stands for all remaining
    /// listeners.
    pub id: Uuid,
    pub name: String,
    pub reason: String,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterStatus {
    pub id: NodeId,
    pub name: String,
    pub role: NodeRole,
    pub leader: Option<NodeId>,
    /// Whether this node is a follower in contact with its leader, or a leader in contact with a quorum.
    pub quorum: bool,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    pub served_revision: u64,
    /// The cluster's feature level (data format version). Features of higher levels are not used yet. It is `None` if
    /// the store cannot be read.
    pub feature_level: Option<u32>,
    /// All Raft members and edge nodes, including this node.
    pub members: Vec<MemberStatus>,
    /// One sentence for each problem in `verdict`.
    pub warnings: Vec<String>,
    /// The node's assessment of its own and the cluster's health.
    pub verdict: Verdict,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStatus {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub role: MemberRole,
    /// The configuration revision that the node serves, or `None` if it did not respond or was not queried.
    pub served_revision: Option<u64>,
    /// How many entries this node's Raft log is behind the longest log in the cluster.
    pub lag: Option<u64>,
    pub router_flavor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The highest feature level (data format version) that the node supports.
    pub feature_level: Option<u32>,
    /// Whether the node responds, and serves every change for which the queried node has completed a wait for all nodes
    /// (`wait=all`).
    pub connected: bool,
    /// The round-trip time from the queried node to this member. For an edge node, it is the time from the edge to the
    /// node that it replicates from.
    pub round_trip_ms: Option<f64>,
    /// The typical duration of an fsync of the node's Raft log.
    pub sync_ms: Option<f64>,
}

impl MemberStatus {
    pub fn responds(&self) -> bool {
        self.served_revision.is_some()
    }
}

/// The response to `/troop/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeList {
    pub nodes: Vec<ListedNode>,
    pub quorum: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedNode {
    #[serde(flatten)]
    pub member: MemberStatus,
    pub leader: bool,
}

/// The response to `/troop/health`. The fields `ready`, `writable` and `live` are present only if one of these checks
/// fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// Whether the node is healthy. It is `None` if the response did not come from a troop Admin API.
    pub healthy: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writable: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The Raft state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    Leader,
    Follower,
    Candidate,
    Learner,
    /// An edge node, which replicates the Raft log without being a Raft member.
    Edge,
    #[default]
    Stopped,
}

impl NodeRole {
    pub fn as_str(self) -> &'static str {
        match self {
            NodeRole::Leader => "leader",
            NodeRole::Follower => "follower",
            NodeRole::Candidate => "candidate",
            NodeRole::Learner => "learner",
            NodeRole::Edge => "edge",
            NodeRole::Stopped => "stopped",
        }
    }
}

/// The role of a node in the cluster's membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    #[default]
    Voter,
    Learner,
    /// An edge node, which replicates the Raft log without being a Raft member.
    Edge,
}

impl MemberRole {
    pub fn as_str(self) -> &'static str {
        match self {
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
            MemberRole::Edge => "edge",
        }
    }

    pub fn from_word(word: &str) -> Option<Self> {
        match word {
            "voter" => Some(MemberRole::Voter),
            "learner" => Some(MemberRole::Learner),
            "edge" => Some(MemberRole::Edge),
            _ => None,
        }
    }
}

/// One node's assessment of its own health and of the cluster's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// How many more voters can fail before writes stop. It is negative if there is no working majority, and `None` if
    /// the voters were not queried.
    pub tolerates: Option<i32>,
    /// A sentence that says how many more failures the cluster tolerates.
    pub summary: String,
    pub live: bool,
    pub ready: bool,
    pub writable: bool,
    /// The problems that were found, most severe first.
    pub reasons: Vec<Reason>,
}

impl Verdict {
    /// Returns the problem that makes the node fail `check`, or `None` if the check passes.
    pub fn failure(&self, check: Check) -> Option<&Reason> {
        self.reasons.iter().find(|reason| reason.fails.contains(&check))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Check {
    /// The process is working. If this check fails, only a restart helps.
    Live,
    /// Clients may be sent to the node.
    Ready,
    /// The configuration can be changed through the node.
    Writable,
}

impl Check {
    /// All checks, ordered from the most to the least severe failure.
    pub const ALL: [Check; 3] = [Check::Live, Check::Ready, Check::Writable];

    pub fn as_str(self) -> &'static str {
        match self {
            Check::Live => "live",
            Check::Ready => "ready",
            Check::Writable => "writable",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reason {
    pub code: ReasonCode,
    pub severity: Severity,
    /// The node that has the problem, or `None` if it concerns the whole cluster.
    pub node: Option<NodeId>,
    /// If the problem concerns the connection between two nodes, the other node.
    pub peer: Option<NodeId>,
    /// The service that the problem concerns, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetOnNodes>,
    /// The health checks that the queried node fails because of this problem.
    pub fails: Vec<Check>,
    pub message: String,
    /// A hint on how to fix the problem. It is empty if the message already includes one.
    pub fix: String,
}

impl Reason {
    /// Returns the message followed by the hint in `fix`, if there is one.
    pub fn sentence(&self) -> String {
        if self.fix.is_empty() {
            return self.message.clone();
        }
        format!("{}. {}", self.message, self.fix)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something has failed.
    Error,
    /// Something may fail later, or the problem will resolve itself.
    #[default]
    #[serde(other)]
    Warning,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
    }
}

macro_rules! reason_codes {
    ($($(#[doc = $text:literal])+ $variant:ident = $word:literal: $severity:ident,)+) => {
        /// The kind of a problem that `troop status` reports. The manual lists the variants with their doc comments.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ReasonCode {
            $(#[serde(rename = $word)] $variant,)+
            /// Any other problem of a node.
            #[default]
            #[serde(rename = "node_warning", other)]
            NodeWarning,
        }

        impl ReasonCode {
            pub const ALL: &[ReasonCode] = &[$(ReasonCode::$variant,)+ ReasonCode::NodeWarning];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(ReasonCode::$variant => $word,)+
                    ReasonCode::NodeWarning => "node_warning",
                }
            }

            /// Returns the explanation for the manual, in Markdown.
            pub fn meaning(self) -> &'static str {
                match self {
                    $(ReasonCode::$variant => concat!($($text),+),)+
                    ReasonCode::NodeWarning => {
                        "A node reports a problem that has no code of its own, or whose code the queried node does not recognize."
                    }
                }
            }

            pub fn severity(self) -> Severity {
                match self {
                    $(ReasonCode::$variant => Severity::$severity,)+
                    ReasonCode::NodeWarning => Severity::Warning,
                }
            }
        }
    };
}

// Problems are shown in this order, so causes must be listed before their effects.
reason_codes! {
    /// The cluster was rebuilt with [`troop recover`](../operate/recovery.md#old-members-run-after-troop-recover), and
    /// this node is no longer part of it. The probes `/status/ready` and `/status/writable` fail.
    Superseded = "superseded": Error,
    /// The queried node was unreachable for so long that the cluster [removed
    /// it](../operate/troubleshooting.md#a-node-was-removed-while-it-was-cut-off). In Kubernetes [without
    /// volumes](../operate/kubernetes.md#without-volumes), a pod also reports `removed` after its cluster has lost most
    /// members. The pod then waits to join the new cluster that the restarted pods form. The probe `/status/writable`
    /// fails.
    Removed = "removed": Error,
    /// The node has [stopped its configuration store](../operate/troubleshooting.md#a-nodes-store-has-stopped), for
    /// example after a disk error. The probes `/status/live` and `/status/writable` fail.
    StoreStopped = "store_stopped": Error,
    /// The node has probably lost its data directory: it has started a new, empty cluster, while nodes of its former
    /// cluster still connect to it. The probe `/status/ready` fails.
    LostDirectory = "lost_directory": Error,
    /// A snapshot was restored on several machines, and each machine has formed its own cluster. `/status/ready` fails,
    /// except on the machine that is listed first in `join` and on machines whose configuration has changed since the
    /// restore.
    OtherCluster = "other_cluster": Error,
    /// A write or sync to the disk has not finished after 3 seconds. The probe `/status/writable` fails.
    DiskHanging = "disk_hanging": Error,
    /// The queried node is not in contact with a leader that has a quorum. The probe `/status/writable` fails.
    NoQuorum = "no_quorum": Error,
    /// The free disk space is below `disk_reserve`. `/status/writable` fails on all nodes if the full disk is the
    /// leader's.
    DiskFull = "disk_full": Error,
    /// Raft log entries are waiting, and no entry has been committed for 3 seconds. The probe `/status/writable` fails.
    CommitsStalled = "commits_stalled": Error,
    /// The queried node knows a leader, but gets no answer from it. The probe `/status/writable` fails.
    LeaderUnreachable = "leader_unreachable": Error,
    /// A cluster member responds neither to the queried node nor to any other reachable node.
    MemberUnreachable = "member_unreachable": Error,
    /// One member (`node`) has not reached another member (`peer`) for 3 seconds, although both are running.
    LinkDown = "link_down": Error,
    /// A node is reachable, but has no contact with the leader.
    NoLeader = "no_leader": Error,
    /// Two members store different configurations for the same revision.
    StateDiffers = "state_differs": Error,
    /// The cluster was reset to an older state, for example by `troop recover`. An edge node [still has the newer
    /// configuration](../operate/recovery.md#edges-with-lost-changes).
    EdgeDiverged = "edge_diverged": Error,
    /// A node's clock differs by more than 5 seconds from the clocks of most voters.
    ClockWrong = "clock_wrong": Error,
    /// For longer than `ready_max_staleness`, the node could not confirm that its configuration is current. The probe
    /// `/status/ready` fails.
    Stale = "stale": Error,
    /// The configuration [does not fit into the node's
    /// memory](../operate/troubleshooting.md#a-node-reports-config_not_loaded), or the node crashed while loading the
    /// configuration. The probe `/status/ready` fails.
    ConfigNotLoaded = "config_not_loaded": Error,
    /// All worker threads of the proxy are blocked. The probe `/status/ready` fails.
    ProxyStuck = "proxy_stuck": Error,
    /// One worker thread of the proxy is blocked.
    WorkerStuck = "worker_stuck": Error,
    /// A plugin [uses so much CPU time](limits.md#slow-plugins) that requests of its route get 503 or lose their
    /// clients, or that other routes stall for a second or more.
    RouteShed = "route_shed": Error,
    /// A worker thread [lags by more than `overload_lag`](limits.md#overload), and refuses new requests.
    Overloaded = "overloaded": Error,
    /// The node has nearly reached its limit of open files or connections, so it [refuses new traffic for the services
    /// or clients that hold the most connections](limits.md#shares).
    ConnectionsShort = "connections_short": Error,
    /// The node has nearly reached `memory_limit`, so it refuses new requests to the services whose open requests take
    /// up the most memory. The code also appears when [bodies or HTTP/3](limits.md#memory-for-bodies) have used up
    /// their share of the memory.
    MemoryShort = "memory_short": Error,
    /// A [plugin server](../guides/plugin-servers.md#failures) does not accept connections. `/status/ready` fails if
    /// the node has not reached the plugin server even once since starting.
    PluginServerDown = "plugin_server_down": Error,
    /// The [Kubernetes controller](../kubernetes/troubleshooting.md#changes-are-not-applied) has been unable to apply
    /// changes for 10 seconds, or the leader does not run the controller.
    KubernetesNotSynced = "kubernetes_not_synced": Error,
    /// More than 1 % of a service's requests got a 5xx or a [late error](causes.md#late-errors), with a minimum of 5 errors,
    /// in the last 15 seconds or, for a quiet service, in up to two minutes. Each node reports at most 10 such services.
    ServiceFailing = "service_failing": Error,
    /// The node is stopping. The probe `/status/ready` fails.
    Draining = "draining": Warning,
    /// The node has just started, and lacks the latest configuration. The probe `/status/ready` fails.
    CatchingUp = "catching_up": Warning,
    /// The node is catching up from a Raft snapshot. The probe `/status/writable` fails.
    LoadingSnapshot = "loading_snapshot": Warning,
    /// A [target of an upstream is down](verdict.md#targets-that-are-down) on at least one node.
    TargetDown = "target_down": Warning,
    /// Since a change of the configuration, [requests that used to match a route get 404](verdict.md#lost-routes).
    RouteLost = "route_lost": Warning,
    /// An entity was deleted and created again [without its troop-only fields](verdict.md#lost-fields), such as a
    /// route's `match`.
    FieldsLost = "fields_lost": Warning,
    /// Requests of a service are waiting for a [target that has stopped responding](verdict.md#targets-that-hang).
    ServiceStuck = "service_stuck": Warning,
    /// A rate limit or an AI budget has more clients than troop can track in its [memory for
    /// counters](rate-limits.md#memory-for-counters).
    CountersFull = "counters_full": Warning,
    /// The node's [clock has jumped](../operate/cluster.md#latency-and-clocks), or the node was off for more than a day.
    ClockJumped = "clock_jumped": Warning,
    /// The node has deleted old [usage](../guides/usage.md#space) early, or has dropped new usage, for lack of room.
    LedgerFull = "ledger_full": Warning,
    /// The [metrics](metrics.md) leave out some requests, because they have reached their limit of services or labels.
    MetricsFull = "metrics_full": Warning,
    /// The automatic undo of a guarded change [was refused](../operate/rbac.md#undoing-a-teams-change), because its
    /// author's role may no longer make that write. The warning ends when an entity of the change is written again, or
    /// after 24 hours.
    UndoFailed = "undo_failed": Warning,
    /// An application redirects clients to its internal name or address instead of its [public
    /// address](../guides/applications.md#publish-an-application).
    InternalRedirect = "internal_redirect": Warning,
    /// A node has not synchronized its rate limit counters or AI budgets with a majority of the cluster for 10 seconds.
    NotSynchronized = "not_synchronized": Warning,
    /// A log cannot be written, so its lines [are queued or dropped](../operate/logs.md#blocked-logs).
    LogBlocked = "log_blocked": Warning,
    /// A background task, such as ordering a certificate or reloading a file, fails.
    BackgroundFailing = "background_failing": Warning,
    /// A reload has found [changed settings that take effect only after a
    /// restart](../operate/restart.md#reload-settings).
    RestartNeeded = "restart_needed": Warning,
    /// Troop's Kubernetes controller has not finished its [first synchronization with
    /// Kubernetes](../kubernetes/controller.md#start-and-failures). The probe `/status/ready` fails.
    KubernetesStarting = "kubernetes_starting": Warning,
    /// The Kubernetes controller [cannot write](../kubernetes/troubleshooting.md#statuses-are-missing) an Event, a
    /// Service or a resource's status to the Kubernetes API.
    KubernetesRequestFailed = "kubernetes_request_failed": Warning,
    /// The node has not received up-to-date [Kubernetes endpoints](../kubernetes/endpoints.md) since it started. A node
    /// that still has endpoints from its previous run waits 5 seconds for fresh ones. It then becomes ready with the
    /// old endpoints, and reports `endpoints_stale` instead. The probe `/status/ready` fails.
    EndpointsMissing = "endpoints_missing": Warning,
    /// The node's [Kubernetes endpoints](../kubernetes/endpoints.md) may be outdated, because updates from the
    /// Kubernetes API or from other nodes are not arriving.
    EndpointsStale = "endpoints_stale": Warning,
    /// A node is more than 5 seconds behind in the Raft log, or changes reach an [edge node](../operate/edges.md) too
    /// slowly. The probe `/status/writable` fails if the node is an edge.
    NodeBehind = "node_behind": Warning,
    /// A round trip between two members takes more than 500 ms.
    LinkSlow = "link_slow": Warning,
    /// Syncs to the disk take more than 500 ms.
    DiskSlow = "disk_slow": Warning,
    /// The free disk space is below twice `disk_reserve`.
    DiskShort = "disk_short": Warning,
    /// TLS handshakes with another node fail repeatedly. That node may have missed a CA rotation, belong to another
    /// cluster, or have an expired certificate or a wrong clock.
    HandshakeRefused = "handshake_refused": Warning,
    /// A node runs a release that is too old, and the other nodes refuse it. [Upgrade it](../operate/upgrade.md) through
    /// the release that the message names.
    ReleaseTooOld = "release_too_old": Warning,
    /// The cluster was reset to an older state, for example by a restore. An edge node still had the newer
    /// configuration, and has [saved it to a file](../operate/recovery.md#edges-with-lost-changes). The warning ends
    /// when you delete that file.
    EdgeStateSaved = "edge_state_saved": Warning,
    /// An edge node is not connected to any member that the queried node can reach.
    EdgeDetached = "edge_detached": Warning,
    /// A node is still running although `troop recover` has removed it from the cluster.
    FormerMemberRuns = "former_member_runs": Warning,
    /// In the last 10 minutes, a second process was started with a copy of this node's data directory.
    DuplicateProcess = "duplicate_process": Warning,
    /// A learner responds too slowly to be promoted to a voter.
    NotPromoted = "not_promoted": Warning,
    /// The cluster has two voters, so it loses its quorum if either fails.
    TwoVoters = "two_voters": Warning,
    /// The cluster would lose its quorum if a single [zone](../operate/zones.md) failed.
    QuorumInOneZone = "quorum_in_one_zone": Warning,
    /// An upstream has `prefer_zone` or a Kubernetes Service prefers close pods, but the node has no
    /// [zone](../operate/zones.md), so the node balances over the targets of all zones.
    ZoneMissing = "zone_missing": Warning,
    /// A Kubernetes Service [keeps requests in their zone](../operate/zones.md#in-kubernetes), and has pods in a zone
    /// without a troop node.
    ZoneImbalance = "zone_imbalance": Warning,
    /// The certificate with which a node connects to other nodes expires within 30 days.
    NodeCertificateExpiring = "node_certificate_expiring": Warning,
    /// Certificates that troop presents to clients or upstream servers expire soon.
    CertificatesExpiring = "certificates_expiring": Warning,
    /// The last backup failed.
    BackupFailed = "backup_failed": Warning,
    /// Nodes have different values of `router_flavor`.
    FlavorsDiffer = "flavors_differ": Warning,
    /// Some nodes run an older version, so the features of the new version cannot be used yet.
    UpgradePending = "upgrade_pending": Warning,
    /// The newest version's features are turned off in preparation for a downgrade.
    DowngradePrepared = "downgrade_prepared": Warning,
}
