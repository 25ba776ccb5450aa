//! What a change would do to recent requests: the response of `/troop/impact`, and the member `impact` of a dry run
//! with `impact=1`.

use crate::routing::NamedRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The entities whose changes are evaluated.
pub const EVALUATED_ENTITIES: [&str; 5] = ["services", "routes", "plugins", "upstreams", "targets"];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Impact {
    pub verdict: Verdict,
    /// The verdict in one sentence.
    pub summary: String,
    /// Harmful ones first, then by their share.
    pub findings: Vec<Finding>,
    /// How many more there are.
    pub findings_omitted: u64,
    /// What the result does not cover, in sentences. To be shown with every verdict.
    pub caveats: Vec<String>,
    pub sample: SampleSize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// No finding is harmful, and the sample is complete.
    Harmless,
    /// At least one finding is harmful.
    Harmful,
    /// No harm was found, but there were no requests, a node is missing, or the sample cannot decide.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub harmful: bool,
    /// One sentence, with share and names but without the examples.
    pub message: String,
    /// Of all requests in the sample, from 0 to 1. Zero for a route without recent requests.
    pub share: f64,
    /// The estimated number of requests.
    pub requests: u64,
    /// The route that has these requests now.
    pub route: Option<NamedRecord>,
    /// The name of the plugin that it is about.
    pub plugin: Option<String>,
    /// The most frequent requests, such as `GET api.shop.test/v2/orders`.
    pub examples: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// 404.
    NoRoute,
    /// The route would not accept the protocol: 426 or a redirect.
    WrongProtocol,
    /// 503: no service, or an upstream without targets.
    NoBackend,
    /// `request-termination` or `redirect` would respond in place of the service.
    Terminated,
    LosesProtection,
    /// A plugin that refuses requests would begin to apply.
    GainsProtection,
    OtherService,
    /// The service would get another path.
    OtherPath,
    /// It depends on values that are not in the sample.
    Undecided,
    /// The same service at another address.
    OtherAddress,
    /// Another route of the same service.
    OtherRoute,
    /// Other plugins would run, or with another configuration.
    OtherPlugins,
    /// Requests that get 404 now would have a route.
    NewlyRouted,
    /// A plugin would no longer serve or renew the certificate of a host.
    LosesCertificate,
    /// Of a newer version.
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleSize {
    pub window_seconds: u64,
    /// The estimated number of requests that the sample stands for.
    pub requests: u64,
    /// How many different ones it has.
    pub sampled: u64,
    /// How many nodes contributed.
    pub nodes: u64,
    /// The names of nodes that did not respond, or keep no sample.
    pub nodes_missing: Vec<String>,
}

/// The dry run of a single write with `impact=1`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WritePreview {
    /// What the write would get.
    pub status: u16,
    pub body: Value,
    /// The entities that it would create or change. Older versions do not send them.
    #[serde(default)]
    pub changes: Vec<crate::history::RecordChange>,
    pub impact: Impact,
}

/// Reads the impact from the response of any dry run. Older versions do not send it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WithImpact {
    #[serde(default)]
    pub impact: Option<Impact>,
}
