//! Predicts how a configuration change would affect recent requests. It keeps a weighted sample of requests, and
//! evaluates that sample against the configuration before and after the change.
//!
//! | file | subject |
//! |---|---|
//! | `sample.rs` | the data kept for a request, and downsampling |
//! | `sampler.rs`, `recent.rs` | which requests a worker samples, and a node's sample of the last ten minutes |
//! | `cluster_sample.rs` | exchanging samples between nodes, and merging them for the cluster |
//! | `side.rs` | the configuration model before or after a change |
//! | `certificates.rs` | hosts that would lose a certificate provided by a plugin |
//! | `routing.rs` | which routes a request can match when some of its values were not sampled |
//! | `effects.rs`, `findings.rs`, `verdict.rs` | the effects on one request, their aggregation, and the overall result |
//! | `assess.rs` | the entry point that runs these steps |

mod assess;
mod certificates;
mod cluster_sample;
mod effects;
mod findings;
mod recent;
mod routing;
mod sample;
mod sampler;
mod side;
mod verdict;

pub use troop_access::Change;

pub use crate::{
    assess::{ProposedChange, assess},
    cluster_sample::{ClusterSample, EdgeSamples, NodeSample, SAMPLE_MAX_BYTES},
    recent::RecentRequests,
    routing::{Forwarding, Routing},
    sample::{SampledRequest, Weighted},
    sampler::Sampler,
};
