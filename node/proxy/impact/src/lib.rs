//! What a change of the configuration would do to recent requests: a weighted sample of them, and its evaluation with
//! the configuration before and after the change.
//!
//! | file | subject |
//! |---|---|
//! | `sample.rs` | what is kept of a request, and how a sample is made smaller |
//! | `sampler.rs`, `recent.rs` | which requests a worker takes, and the last ten minutes of a node |
//! | `cluster_sample.rs` | samples between nodes, and that of the cluster |
//! | `change.rs`, `side.rs` | a change, and the model before and after it |
//! | `certificates.rs` | the hosts that lose the certificate of a plugin |
//! | `routing.rs` | where a request goes, also if values are missing |
//! | `effects.rs`, `findings.rs`, `verdict.rs` | what differs for one request, for all, and the result |
//! | `assess.rs` | all of it in order |

mod assess;
mod certificates;
mod change;
mod cluster_sample;
mod effects;
mod findings;
mod recent;
mod routing;
mod sample;
mod sampler;
mod side;
mod verdict;

pub use crate::{
    assess::{ProposedChange, assess},
    change::Change,
    cluster_sample::{ClusterSample, EdgeSamples, NodeSample, SAMPLE_MAX_BYTES},
    recent::RecentRequests,
    routing::{Forwarding, Routing},
    sample::{SampledRequest, Weighted},
    sampler::Sampler,
};
