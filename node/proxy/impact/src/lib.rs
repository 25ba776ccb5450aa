//! Predicts how a configuration change would affect recent requests. It keeps a weighted sample of requests, replays that
//! sample against the configuration before and after the change, and compares new limits with the counted load. A change is
//! harmless only if each changed field has been shown to be; whatever was not checked is named.
//!
//! | file | subject |
//! |---|---|
//! | `sample.rs` | the data kept for a request, and downsampling |
//! | `sampler.rs`, `recent.rs` | which requests a worker samples, and a node's sample of the last ten minutes |
//! | `cluster_sample.rs` | exchanging samples between nodes, and merging them for the cluster |
//! | `proposed.rs`, `preview.rs` | a change, and the entry point that runs the following steps |
//! | `triage.rs` | which changes are harmless without any traffic, and what the others need |
//! | `routing.rs`, `replay.rs` | which routes a sampled request can match before and after the change |
//! | `side.rs`, `comparison.rs` | the two configurations, and how their routes and services handle a request |
//! | `fields.rs`, `plugins.rs`, `destinations.rs` | the same for single fields, for plugins and for backends |
//! | `certificates.rs` | hosts that would lose their certificate |
//! | `observed.rs`, `load.rs` | what the comparison asks of the nodes, and their load on routes |
//! | `limits.rs`, `rates.rs`, `counters.rs` | timeouts, sizes, concurrency and rate limits, compared with that load |
//! | `backends.rs`, `callers.rs` | targets and health checks, and changes of single consumers, compared with that load |
//! | `unsampled.rs` | changed routes that have requests in that load, but none in the sample |
//! | `effect.rs`, `wording.rs` | one effect on requests, and its sentence |
//! | `findings.rs`, `verdict.rs` | the sum of the effects, and the overall result |

mod backends;
mod callers;
mod certificates;
mod cluster_sample;
mod comparison;
mod counters;
mod destinations;
mod effect;
mod fields;
mod findings;
mod limits;
mod load;
mod observed;
mod plugins;
mod preview;
mod proposed;
mod rates;
mod recent;
mod replay;
mod routing;
mod sample;
mod sampler;
mod side;
mod triage;
mod unsampled;
mod verdict;
mod wording;

pub use troop_access::Change;
pub use troop_traffic::{ClusterLoad, LoadQuestion};

pub use crate::{
    cluster_sample::{ClusterSample, EdgeSamples, NodeSample, SAMPLE_MAX_BYTES},
    observed::{Observations, Probe, SeenBackend, UpstreamQuestions, Wanted},
    preview::Preview,
    proposed::{ProposedChange, needs_sample},
    recent::RecentRequests,
    routing::{Forwarding, Routing},
    sample::{SampledRequest, Weighted},
    sampler::Sampler,
};
