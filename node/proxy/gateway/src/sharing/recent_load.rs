//! Collects the recent load of all nodes for a preview. Members are asked, and report the counts of their edge nodes too.

use crate::observe::traffic::collector::TrafficCollector;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use troop_runtime::blocking;
use troop_topics::{Channel, Handlers, Json, Topic};
use troop_traffic::{ClusterLoad, LoadQuestion, NodeLoad};

/// The topic gets extra time, because a node first waits for its workers' latest counts and then adds up an hour of callers.
const RECENT_LOAD: Topic<Json<LoadQuestion>, Json<NodeLoad>> =
    Topic::new("recent_load").with_extra_time(Duration::from_millis(1_500));

pub fn connect(handlers: &mut Handlers, collector: Arc<TrafficCollector>) {
    handlers.on_slow(RECENT_LOAD, move |question| {
        Some(Json::of(&collector.load(&question.read()?)))
    });
}

pub async fn collect(channel: Channel<'_>, question: LoadQuestion) -> ClusterLoad {
    let replies = channel.ask_all(RECENT_LOAD, Json::of(&question)).await;
    let mut names = channel.network.names().unwrap_or_default();
    for reply in &replies {
        names
            .entry(reply.node)
            .or_insert_with(|| format!("node {}", reply.node));
    }
    let local_edge = channel.network.is_edge().then(|| channel.network.me());
    let reading = blocking::spawn(move || {
        let loads = replies
            .iter()
            .filter_map(|reply| Some((reply.node, reply.payload.as_ref()?.read()?)));
        // The members also have the counts of this edge node, which must not count twice.
        let loads: BTreeMap<u64, NodeLoad> = loads.filter(|(node, _)| Some(*node) != local_edge).collect();
        let edges = loads.values().flat_map(|load| &load.edges);
        let counted: BTreeSet<u64> = loads.keys().chain(edges).copied().collect();
        names.retain(|node, _| !counted.contains(node));
        ClusterLoad {
            nodes: loads.into_values().collect(),
            missing: names.into_values().collect(),
        }
    });
    reading.await.expect("invariant: decoding a load does not panic")
}
