//! What a preview asks of the nodes once it has compared the two configurations, and what they answer.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use troop_entities::UpstreamRecord;
use troop_traffic::{ClusterLoad, LoadQuestion};
use uuid::Uuid;

/// The upstreams whose present backends are wanted. An upstream whose new active health check is to be sent to each of its
/// backends once comes with its new version.
pub type UpstreamQuestions = BTreeMap<Uuid, Option<Arc<UpstreamRecord>>>;

#[derive(Default)]
pub struct Wanted {
    /// The question for the counts of all nodes, or `None` if the preview needs no counts.
    pub load: Option<LoadQuestion>,
    pub upstreams: UpstreamQuestions,
}

/// The answers. Whatever depends on a missing answer is reported as unchecked.
#[derive(Default)]
pub struct Observations {
    pub load: Option<ClusterLoad>,
    /// The backends of each upstream, as the previewing node knows them.
    pub backends: BTreeMap<Uuid, Vec<SeenBackend>>,
}

#[derive(Clone, Debug)]
pub struct SeenBackend {
    /// The id of the target that stands for the backend.
    pub target: Uuid,
    pub address: SocketAddr,
    pub probe: Probe,
}

/// The result of the new health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    NotSent,
    /// The result does not count against the backend.
    Passed,
    /// The check has failed for this reason.
    Failed(String),
}
