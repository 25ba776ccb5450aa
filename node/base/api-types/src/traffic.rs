//! The reports of `/troop/traffic/services`, `/routes`, `/targets`, `/consumers` and `/clients`: cluster-wide request
//! statistics. A request is counted once its response headers are known, and a
//! failure that no status shows is counted when the exchange ends.

use crate::{cluster::NodeId, signals::Signals};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    net::{IpAddr, SocketAddr},
};
use troop_reason::Reason;
use troop_stdx::Network;
use uuid::Uuid;

/// The longest window of a traffic report with all details, in seconds.
pub const WINDOW_MAX_S: u64 = 3_600;

/// The longest window of a report by service, in seconds. Beyond [`WINDOW_MAX_S`], it has no causes of errors.
pub const LONG_WINDOW_MAX_S: u64 = 30 * 86_400;

/// Like [`RESOLUTIONS_S`], for the windows beyond [`WINDOW_MAX_S`].
pub const LONG_RESOLUTIONS_S: [(u64, u64); 2] = [(86_400, 600), (LONG_WINDOW_MAX_S, 3_600)];
/// The resolutions of traffic counts, as pairs of the longest window and the interval at which it is counted, both in
/// seconds.
pub const RESOLUTIONS_S: [(u64, u64); 3] = [(30, 1), (300, 10), (WINDOW_MAX_S, 60)];
/// The share of 5xx responses above which a service or a node is reported as failing.
pub const FAILING_SHARE: f64 = 0.01;
/// When a node starts to serve the change of a roll-out, it publishes its own traffic from this many preceding seconds
/// as a baseline.
pub const BASELINE_WINDOW_S: u64 = 120;
/// The flag bit that turns a roll-out id into the id of its baseline traffic. No real revision has this bit set.
const BASELINE_BIT: u64 = 1 << 63;

/// Returns the value of [`TrafficQuery::with_rollout`] that selects a roll-out's baseline: the traffic that its stage
/// nodes served before they got the change. These counts are copies, so no other query selects them.
pub fn baseline_id_of(rollout: u64) -> u64 {
    rollout | BASELINE_BIT
}

pub fn is_baseline_id(rollout: u64) -> bool {
    rollout & BASELINE_BIT != 0
}

/// Returns the resolution of the counts for a window, in seconds. The start of the window and the step of its time
/// series are multiples of it.
pub fn resolution_s(window_s: u64) -> u64 {
    let [finer, (_, coarsest)] = LONG_RESOLUTIONS_S;
    let fitting = RESOLUTIONS_S
        .into_iter()
        .chain([finer])
        .find(|(longest, _)| window_s <= *longest);
    fitting.map_or(coarsest, |(_, resolution)| resolution)
}

/// The dimension by which the rows of a traffic report are grouped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrafficGroup {
    #[default]
    Services,
    Routes,
    /// One row per upstream address. Every attempt is counted, including attempts that were retried.
    Targets,
    /// The consumers with the most requests.
    Consumers,
    /// The client addresses with the most requests and sessions.
    Clients,
}

impl TrafficGroup {
    /// Returns whether the report is grouped by consumer or client address. These are too numerous to count exactly, so
    /// such reports have fewer statistics.
    pub fn is_of_callers(self) -> bool {
        matches!(self, TrafficGroup::Consumers | TrafficGroup::Clients)
    }
}

/// Selects the requests that a traffic report covers. Nodes send this type to each other, so fields may be added but
/// never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficQuery {
    pub group: TrafficGroup,
    /// Restricts the report to requests for these services. `None` selects all services.
    pub services: Option<Vec<Uuid>>,
    /// Restricts the report to requests of these routes. It applies to [`TrafficGroup::Routes`] and to reports by
    /// consumer or client.
    pub routes: Option<Vec<Uuid>>,
    /// Restricts a report by [`TrafficGroup::Targets`] to attempts at these addresses.
    pub addresses: Option<Vec<SocketAddr>>,
    /// Restricts a report by [`TrafficGroup::Consumers`] to this consumer.
    pub consumer: Option<Uuid>,
    /// Restricts a report by [`TrafficGroup::Clients`] to this address or network.
    pub client: Option<Network>,
    /// The length of the time window, in seconds before the present.
    pub window_s: u64,
    /// If set, the report includes a time series with one point per this many seconds.
    pub step_s: Option<u64>,
    /// Selects only requests that were routed with a configuration older than this revision.
    pub before_revision: Option<u64>,
    /// Selects only requests that were routed with this revision or a later one.
    pub since_revision: Option<u64>,
    /// Selects only requests that were served with the pending change of this roll-out.
    pub with_rollout: Option<u64>,
    /// Selects only requests that were served without the pending change of this roll-out.
    pub without_rollout: Option<u64>,
    /// Excludes requests that were served with the pending change of any of these roll-outs.
    pub except_rollouts: Vec<u64>,
    /// Excludes requests that were routed with a revision in any of these ranges. The end of each range is exclusive.
    pub except_revisions: Vec<(u64, u64)>,
    /// Excludes this many seconds at the end of the window, because not all nodes have delivered their counts for them
    /// yet.
    pub lag_s: u64,
    /// Whether to include routes that have only signals and no responses, such as TCP routes and routes whose requests
    /// are all still open.
    pub with_signals: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficReport {
    pub from: u64,
    pub until: u64,
    /// The totals of all selected requests, including those of rows that are not listed.
    pub total: TrafficStats,
    /// The requests that matched no route. They are reported regardless of the query's services and routes, and are not
    /// included in `total`.
    pub unrouted: TrafficStats,
    /// The rows that have traffic, sorted by 5xx responses and then by requests, highest first. Consumers and clients
    /// are sorted by requests only.
    pub rows: Vec<TrafficRow>,
    /// The number of further rows that are not listed.
    pub more: u64,
    /// The time series of `total`, oldest first and without gaps. It is empty unless the query has a step.
    pub series: Vec<TrafficPoint>,
    /// Whether some nodes have dropped low-traffic rows to stay within their limits, so that the counts may be too low.
    pub is_trimmed: bool,
    /// In a report by consumer or client, the maximum error of the counts. Any caller, listed or not, may have sent up
    /// to this many more requests than shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undercount_max: Option<u64>,
    /// The nodes whose requests are included in the counts.
    pub nodes: Vec<CountedNode>,
    /// The nodes whose requests are missing from the counts, entirely or for the most recent period.
    pub missing: Vec<MissingNode>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficRow {
    /// The row's service. In a row for a route or an address, it is the service that got most of the requests. `None`
    /// for a route without a service.
    pub service: Option<TrafficEntity>,
    pub route: Option<TrafficEntity>,
    pub address: Option<SocketAddr>,
    /// The upstream target that currently resolves to `address`, as `host:port`.
    pub target: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<TrafficEntity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<IpAddr>,
    /// The IPv6 network whose addresses count as this one client. `client` is then its first address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    /// In a row for a consumer or a client, the reason why one of its most recent requests was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<String>,
    #[serde(flatten)]
    pub stats: TrafficStats,
}

impl TrafficRow {
    /// Returns the address or the network of a row for a client.
    pub fn client_text(&self) -> Option<String> {
        self.network
            .map(String::from)
            .or(self.client.map(|address| address.to_string()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficEntity {
    pub id: Uuid,
    /// The entity's name, or `None` if it has none. Only the ledger remembers the name of a deleted entity.
    pub name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficStats {
    pub requests: u64,
    pub status_4xx: u64,
    pub status_5xx: u64,
    /// The number of TCP sessions, which are not part of `requests`.
    #[serde(skip_serializing_if = "is_zero")]
    pub sessions: u64,
    /// The number of requests and sessions that failed although they got no 5xx, such as responses that broke off.
    #[serde(skip_serializing_if = "is_zero")]
    pub failed_late: u64,
    /// The number of requests that troop or a plugin has refused. Only reports of consumers and clients have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<u64>,
    /// The median time until the response headers, or `None` if there were no requests.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    /// The 4xx and 5xx responses grouped by cause, with 5xx first and then by frequency. It is empty in the points of a
    /// time series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<TrafficError>,
    /// The exchanges that ended badly although their status does not show it, grouped like `errors`. Each has the status
    /// that it would have got before its response began, and `failed_late` counts those with a 5xx.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub late_errors: Vec<TrafficError>,
    /// The counts of events other than response statuses, kept per route and for traffic without a route. The Admin API
    /// does not expose them.
    #[serde(skip)]
    pub signals: Signals,
}

impl TrafficStats {
    /// Returns the number of requests and sessions.
    pub fn exchanges(&self) -> u64 {
        self.requests + self.sessions
    }

    /// Returns the number of exchanges that failed, with a 5xx or later.
    pub fn failed(&self) -> u64 {
        self.status_5xx + self.failed_late
    }

    /// Returns the errors of both lists, with failures first and then by frequency. Each comes with whether it is late.
    pub fn all_errors(&self) -> Vec<(&TrafficError, bool)> {
        let late = self.late_errors.iter().map(|error| (error, true));
        let mut all = Vec::from_iter(self.errors.iter().map(|error| (error, false)).chain(late));
        all.sort_by_key(|(error, _)| Reverse((error.status >= 500, error.count)));
        all
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficPoint {
    /// The start of the interval. The last interval ends at [`TrafficReport::until`], so it may be shorter than the
    /// others.
    pub at: u64,
    #[serde(flatten)]
    pub stats: TrafficStats,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficError {
    pub status: u16,
    pub source: ErrorSource,
    /// A word for programs, such as `connection_refused`. `docs/src/reference/causes.md` lists them.
    pub cause: String,
    pub plugin: Option<String>,
    /// Why `plugin` refused the request, if the plugin gave a reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// The id of the plugin instance or the caller block that refused the request. `None` if several are counted
    /// together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<Uuid>,
    /// A human-readable description, such as "the target refuses connections".
    pub message: String,
    pub count: u64,
}

/// Returns the message for a plugin's error with its details removed, or `None` if the message has no details to
/// remove. Details can quote the configuration of a global plugin, which a limited role may not read.
pub fn message_without_details(cause: &str, plugin: &str, reason: Option<Reason>) -> Option<String> {
    match reason {
        Some(reason) => Some(format!("the plugin {plugin} refuses: {}", reason.text())),
        None => (cause == "plugin_failed").then(|| format!("the plugin {plugin} fails")),
    }
}

/// The party that caused an error response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ErrorSource {
    Client,
    Plugin,
    Upstream,
    Troop,
    /// The remaining errors, once a row has reached its limit of distinct causes.
    #[default]
    #[serde(other)]
    Other,
}

impl ErrorSource {
    pub fn as_str(self) -> &'static str {
        match self {
            ErrorSource::Client => "client",
            ErrorSource::Plugin => "plugin",
            ErrorSource::Upstream => "upstream",
            ErrorSource::Troop => "troop",
            ErrorSource::Other => "other",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CountedNode {
    pub id: NodeId,
    pub name: String,
    /// The time at which the node started counting. Counts are kept in memory, so earlier ones are lost.
    pub since: u64,
    /// The approximate number of requests that this node has served for the selected routes in the last one or two
    /// minutes.
    #[serde(skip)]
    pub requests: u64,
    /// Whether the node is a member that had other counts before `since`, and lost them in a restart.
    #[serde(skip)]
    pub is_restarted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingNode {
    pub id: NodeId,
    pub name: String,
    /// Why the node's data is missing, as a phrase to print after its name, such as "does not respond".
    pub reason: String,
    /// The first second for which data may be missing, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The last second for which data may be missing. It is absent while the gap is still growing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

/// A service whose exchanges failed in the last seconds. A node reports it to its peers for the cluster's health verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingService {
    /// The id of the service, or the nil UUID for requests without a service.
    pub id: Uuid,
    pub name: Option<String>,
    pub requests: u64,
    pub errors: u64,
    /// How many of the `errors` no status shows.
    pub late_errors: u64,
    /// The name of the service's upstream, if it has one.
    pub upstream: Option<String>,
    /// The HTTP status of the errors, or `None` if they have different statuses.
    pub status: Option<u16>,
    /// A description of the most frequent error, such as "its only target, 10.0.0.7:80, refuses connections".
    pub cause: String,
    /// How many seconds ago the errors began.
    pub for_s: u64,
    /// The configuration revision that the node was serving when the errors began.
    pub revision: u64,
    /// Whether `revision` had only just been applied when the errors began.
    pub follows_change: bool,
}
