//! Brings the samples of recent requests together: members are asked for theirs, and edges, which members cannot
//! call, leave theirs with a member every few seconds.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::spawn_blocking, time::MissedTickBehavior};
use troop_cluster::cluster::Cluster;
use troop_impact::{ClusterSample, EdgeSamples, NodeSample, RecentRequests, SAMPLE_MAX_BYTES};
use troop_stdx::clock::now_ms;
use troop_writer::joined;

/// Subject: the sample of this node, and those that edges have left here.
pub const REQUEST_SAMPLE: &str = "request_sample";
/// Subject: the sample of an edge.
pub const EDGE_REQUEST_SAMPLE: &str = "edge_request_sample";

const EDGE_INTERVAL: Duration = Duration::from_secs(5);
/// Edges share the size of one member's sample. Each sends a quarter of it at most, because it does so all the time,
/// and enough for some dozens of requests at least.
const EDGE_SAMPLE_MAX_BYTES: usize = SAMPLE_MAX_BYTES / 4;
const EDGE_SAMPLE_MIN_BYTES: usize = 2 << 10;

pub struct RequestSamples {
    node: u64,
    /// `None` if sampling is off.
    recent: Option<Arc<RecentRequests>>,
    of_edges: EdgeSamples,
}

impl RequestSamples {
    pub fn new(node: u64, recent: Option<Arc<RecentRequests>>) -> Arc<Self> {
        Arc::new(RequestSamples {
            node,
            recent,
            of_edges: EdgeSamples::default(),
        })
    }

    pub fn reply(&self) -> Vec<u8> {
        let mut message = self.frame(SAMPLE_MAX_BYTES);
        self.of_edges.append_to(&mut message, Instant::now());
        message
    }

    /// Without a reply the edge tries another member.
    pub fn receive_from_edge(&self, frame: &[u8]) -> Option<Vec<u8>> {
        self.of_edges.put(frame, Instant::now()).then(Vec::new)
    }

    fn frame(&self, max_bytes: usize) -> Vec<u8> {
        NodeSample::frame(self.node, self.recent.as_deref(), now_ms(), max_bytes)
    }

    /// Returns at once on a member.
    pub async fn send_from_edge(self: Arc<Self>, cluster: Arc<Cluster>) {
        let mut ticks = tokio::time::interval(EDGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Edges begin with different members, and stay with one while it responds.
        let mut turn = self.node as usize;
        while cluster.is_edge() {
            ticks.tick().await;
            let members = cluster.others();
            let edges = cluster.node_names().len().saturating_sub(members.len()).max(1);
            let max_bytes = (SAMPLE_MAX_BYTES / edges).clamp(EDGE_SAMPLE_MIN_BYTES, EDGE_SAMPLE_MAX_BYTES);
            let this = Arc::clone(&self);
            let frame = joined(spawn_blocking(move || this.frame(max_bytes)).await);
            for _ in 0..members.len() {
                let member = members[turn % members.len()];
                if cluster
                    .query_node(member, EDGE_REQUEST_SAMPLE, frame.clone())
                    .await
                    .is_some()
                {
                    break;
                }
                turn = turn.wrapping_add(1);
            }
        }
    }
}

/// The sample of all members and edges.
pub async fn collect(cluster: &Cluster) -> ClusterSample {
    let replies = cluster.query_all(REQUEST_SAMPLE, b"").await;
    let mut names: BTreeMap<u64, String> = cluster.node_names();
    for reply in &replies {
        names
            .entry(reply.node)
            .or_insert_with(|| format!("node {}", reply.node));
    }
    let decoding = spawn_blocking(move || {
        ClusterSample::of(
            &names,
            replies.iter().filter_map(|reply| reply.payload.as_deref()),
        )
    });
    joined(decoding.await)
}
