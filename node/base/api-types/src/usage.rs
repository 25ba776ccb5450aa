//! The responses of `/troop/usage`, `/troop/usage/credentials` and `/troop/quotas`.

use crate::traffic::{MissingNode, TrafficEntity};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One page of a usage report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageReport {
    /// The rows, ordered by period, and then by the ids of consumer, service and route.
    pub data: Vec<UsageRow>,
    /// The value of `offset` for the next page, or `None` on the last page.
    pub offset: Option<String>,
    /// The first day for which any usage is stored, such as `2027-01-31`.
    pub kept_since: Option<String>,
    /// The nodes of which some requests may be missing from the report. If this list or one of the next two is too long, its
    /// last entry has the id 0 and stands for the rest.
    pub missing: Vec<MissingNode>,
    /// The gaps that an operator has acknowledged, which are not in `missing`.
    pub acknowledged: Vec<MissingNode>,
    /// The edges that have stopped and not returned. The report lacks the requests of any that was started again where it
    /// reaches no member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped_edges: Vec<MissingNode>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageRow {
    /// The day or the month in UTC, such as `2027-01-31` or `2027-01`.
    pub period: String,
    /// `None` for requests without a consumer, and in a report by service. A deleted entity has its last known name.
    pub consumer: Option<TrafficEntity>,
    /// The `custom_id` of the consumer.
    pub custom_id: Option<String>,
    pub service: Option<TrafficEntity>,
    /// `None` unless the report is by route, and for usage that release 0.5.0 has counted.
    pub route: Option<TrafficEntity>,
    /// The row of a model has only calls, tokens and cost. The requests and their bytes are in the row without a model.
    pub model: Option<String>,
    /// The sum of the four outcomes that follow.
    pub requests: u64,
    pub succeeded: u64,
    /// The requests that troop or a plugin has refused.
    pub refused: u64,
    /// The other requests with a 4xx status.
    pub client_errors: u64,
    /// The requests with a 5xx status, and the responses that broke off.
    pub failed: u64,
    /// The size of the requests' bodies.
    pub bytes_received: u64,
    /// The size of the responses' bodies.
    pub bytes_sent: u64,
    pub model_calls: u64,
    pub prompt_tokens: u64,
    pub completion_tokens: u64,
    /// The cost of calls to models, in the currency of their prices.
    pub cost: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastUseReport {
    pub data: Vec<LastUse>,
    /// The first day for which any usage is stored. Nothing is known of earlier uses.
    pub kept_since: Option<String>,
    /// The nodes at which a credential may have been used later.
    pub missing: Vec<MissingNode>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastUse {
    /// The id of the credential.
    pub id: Uuid,
    /// The start of the minute in which the credential last authenticated a request.
    pub last_used_at: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaList {
    pub data: Vec<QuotaCount>,
    /// Whether a list of all consumers has left some of them out, because reading them took too long.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// What one caller has used of one limit in its current window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaCount {
    /// Whose count this is, in a list of all consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<TrafficEntity>,
    /// The name of the plugin.
    pub plugin: String,
    /// The id of the plugin instance.
    pub plugin_id: Uuid,
    /// What the limit counts, such as `requests`.
    pub counts: String,
    /// The name of the window, such as `month`, or its length in seconds.
    pub window: String,
    pub limit: f64,
    pub used: u64,
    pub resets_at: u64,
}

/// One request of `POST /troop/usage/import`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UsageImport {
    /// Keys and unencrypted values of a snapshot's ledger, in Base64.
    pub rows: Vec<(String, String)>,
    /// Where the rows come from. Only the last request has this.
    pub origin: Option<UsageOrigin>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UsageOrigin {
    /// The id of the cluster that took the snapshot.
    pub cluster: Uuid,
    /// The ids of the clusters from which that one was restored.
    pub ancestors: Vec<Uuid>,
    /// The Unix time at which the snapshot was taken, or zero if the snapshot lacks usage from before that time.
    pub taken_at: u64,
}
