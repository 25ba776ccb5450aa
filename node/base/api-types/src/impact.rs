//! The impact that a configuration change would have on recent requests. It is the response to `/troop/impact`, and the
//! field `impact` of a dry run with `impact=1`.

use crate::routing::NamedRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The entity types whose changes the impact preview evaluates.
pub const EVALUATED_ENTITIES: [&str; 5] = ["services", "routes", "plugins", "upstreams", "targets"];

/// The maximum number of findings in the sentence of [`Impact::opening`], which must fit into an error message.
const OPENINGS_NAMED_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Impact {
    pub verdict: Verdict,
    /// How the change affects who is admitted, or `None` if the node has not computed that.
    #[serde(default)]
    pub access: Option<AccessChange>,
    /// Whether a file may make the change only with its user's consent, or `None` if the node has not computed that.
    #[serde(default)]
    pub needs_consent: Option<bool>,
    /// The verdict in one sentence.
    pub summary: String,
    /// The effects of the change. Harmful ones come first, and each group is sorted by its share of the requests.
    pub findings: Vec<Finding>,
    /// The number of further findings that are not listed.
    pub findings_omitted: u64,
    /// Sentences that say what the evaluation does not cover. Clients should show them with every verdict.
    pub caveats: Vec<String>,
    pub sample: SampleSize,
}

impl Impact {
    /// Returns the impact of a change that could not be previewed.
    pub fn unknown(reason: &str) -> Self {
        Impact {
            verdict: Verdict::Unknown,
            access: None,
            needs_consent: None,
            summary: format!("the impact is unknown: {reason}"),
            findings: Vec::new(),
            findings_omitted: 0,
            caveats: Vec::new(),
            sample: SampleSize::default(),
        }
    }

    /// Returns a sentence that names what the change would open, if the change needs consent for that.
    pub fn opening(&self) -> Option<String> {
        use FindingKind::{LosesProtection, OpensAccess, RevivesCredential, UnknownAccess};
        if self.needs_consent != Some(true) {
            return None;
        }
        let is_relevant = |finding: &&Finding| {
            matches!(
                finding.kind,
                LosesProtection | OpensAccess | RevivesCredential | UnknownAccess
            )
        };
        let relevant = Vec::from_iter(self.findings.iter().filter(is_relevant));
        let named = relevant.iter().take(OPENINGS_NAMED_MAX);
        let mut parts = Vec::from_iter(named.map(|finding| finding.message.as_str()));
        if relevant.len() > parts.len() || self.findings_omitted > 0 {
            parts.push("the preview has more findings");
        }
        let verb = if self.access == Some(AccessChange::Open) {
            "would"
        } else {
            "may"
        };
        Some(format!("the change {verb} open access: {}", parts.join("; ")))
    }

    /// Returns whether the user must be told before the change is made: it is harmful, or it may let anybody in.
    pub fn needs_attention(&self) -> bool {
        self.verdict == Verdict::Harmful || self.access == Some(AccessChange::Unknown)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every changed field either cannot make a request fail, or was compared with the recent requests of all nodes.
    Harmless,
    /// At least one finding is harmful.
    Harmful,
    /// No harm was found, but the result is uncertain. There were no recent requests, a node's sample is missing, or
    /// some part of the change could not be checked.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub harmful: bool,
    /// A sentence that describes the finding, with its share of the requests and the entity names, but without the
    /// examples.
    pub message: String,
    /// The affected fraction of all sampled requests, from 0 to 1. It is zero for a route without recent requests.
    pub share: f64,
    /// The estimated number of affected requests.
    pub requests: u64,
    /// The route that currently matches the affected requests.
    pub route: Option<NamedRecord>,
    /// The name of the plugin that the finding concerns, if any.
    pub plugin: Option<String>,
    /// The most frequent of the affected requests, such as `GET api.shop.test/v2/orders`.
    pub examples: Vec<String>,
    /// The busiest of the consumers or client addresses that sent the affected requests, if the counts show them.
    #[serde(default)]
    pub callers: Vec<String>,
}

/// How a change affects who is admitted. A greater value is graver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessChange {
    /// The same clients are admitted, or fewer.
    NotWider,
    /// More clients are admitted, but only those that the change names.
    Wider,
    Unknown,
    /// A restriction vanishes, or a revoked credential returns.
    Open,
}

macro_rules! finding_kinds {
    ($($(#[doc = $text:literal])+ $variant:ident = $word:literal,)+) => {
        /// The kind of a finding. The manual lists the variants with their doc comments.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum FindingKind {
            $(#[serde(rename = $word)] $variant,)+
            /// A kind of finding that only a newer version knows.
            #[serde(rename = "other", other)]
            Other,
        }

        impl FindingKind {
            /// The name of each kind in JSON, with its explanation in Markdown.
            pub const MEANINGS: &[(&str, &str)] = &[$(($word, concat!($($text),+)),)+];
        }
    };
}

finding_kinds! {
    /// Requests would match no route, and get 404. This is harmful.
    NoRoute = "no_route",
    /// The route would refuse or redirect requests because of their protocol. This is harmful.
    WrongProtocol = "wrong_protocol",
    /// Requests would fail, because the route has no service or its upstream has no targets. This is harmful.
    NoBackend = "no_backend",
    /// `request-termination` or a redirect would respond in place of the service. This is harmful.
    Terminated = "terminated",
    /// Requests would no longer be checked by `cors` or by a plugin that can refuse them, or that plugin would admit
    /// clients as an anonymous consumer. They may also go to another route that lacks the plugin. This is harmful.
    LosesProtection = "loses_protection",
    /// A restriction would vanish or admit everybody, as when the last host or origin is removed from a list. A check may
    /// also be turned off. This is harmful.
    OpensAccess = "opens_access",
    /// A key, password or secret that was deleted, replaced or set to expire would be valid again. This is harmful.
    RevivesCredential = "revives_credential",
    /// More clients would be admitted, but only those that the change names, such as a new consumer, key, address, origin
    /// or route. This is harmless.
    WiderAccess = "wider_access",
    /// It cannot be computed whether more clients would be admitted, because a script, a custom plugin, a pattern or a
    /// schema changes. The verdict is then not `harmless`.
    UnknownAccess = "unknown_access",
    /// A plugin that authenticates or authorizes would newly apply to requests. This is harmful, because it may lock out
    /// existing clients.
    GainsProtection = "gains_protection",
    /// Requests would go to another service. If that service has another address, this is harmful if all of them would, and
    /// otherwise makes the verdict `unknown`.
    OtherService = "other_service",
    /// Requests would reach their service with another path, which is harmful, or would be redirected differently, which
    /// makes the verdict `unknown`.
    OtherPath = "other_path",
    /// The effect depends on values of requests that the sample does not record. The verdict is then not `harmless`.
    Undecided = "undecided",
    /// Requests would go to the same service, but at another address or with other weights. This is harmless unless
    /// there is also a finding of the kind `untried_address`.
    OtherAddress = "other_address",
    /// Requests would match another route of the same service. This is harmless.
    OtherRoute = "other_route",
    /// Other plugins, filters or timeouts would apply, or the same plugins with another configuration. This is harmless
    /// unless there is also another finding about them.
    OtherPlugins = "other_plugins",
    /// Requests that get 404 now would match a route. This is harmless.
    NewlyRouted = "newly_routed",
    /// A host would lose its certificate, or get a certificate that does not cover it. This is harmful.
    LosesCertificate = "loses_certificate",
    /// Requests would exceed a timeout or a limit on their rate, size or concurrency. This is harmful if counted requests did
    /// so, or soon will at their present rate. If the counts only cannot rule it out, the verdict is `unknown`.
    ExceedsLimit = "exceeds_limit",
    /// Requests would go to an address that has not recently served their service as well as the others. The verdict is then
    /// not `harmless`.
    UntriedAddress = "untried_address",
    /// Targets fail a new active health check. This is harmful if all targets of the upstream do, and otherwise makes the
    /// verdict `unknown`.
    FailsHealthCheck = "fails_health_check",
    /// A consumer that has recently sent requests would be deleted, or would lose its last credential or a group that it
    /// needs. This is harmful.
    LocksOut = "locks_out",
    /// The service would get requests with edited headers or queries, or clients would get more response headers. This is
    /// harmless, but only a roll-out shows what the service makes of it.
    Edited = "edited",
    /// Requests would meet a field or a plugin whose effect could not be checked. The verdict is then not `harmless`.
    Unchecked = "unchecked",
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleSize {
    pub window_seconds: u64,
    /// The estimated number of real requests that the sample represents.
    pub requests: u64,
    /// The number of distinct requests in the sample.
    pub sampled: u64,
    /// The number of nodes that contributed to the sample.
    pub nodes: u64,
    /// The names of nodes that did not respond, or keep no sample.
    pub nodes_missing: Vec<String>,
}

/// The response to a dry run of a single write with `impact=1`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WritePreview {
    /// The HTTP status that the real write would return.
    pub status: u16,
    pub body: Value,
    /// The entities that the write would create or change.
    pub changes: Vec<crate::history::RecordChange>,
    pub impact: Impact,
}

/// Extracts the field `impact` from the response to any dry run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WithImpact {
    #[serde(default)]
    pub impact: Option<Impact>,
}
