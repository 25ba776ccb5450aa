//! Exchanges rate limit counters with the cluster members every 100 ms, starting when a counter is first used.

use super::cluster_counters::{ClusterCounters, EDGE_COUNTS, counter_sender::CounterSender};
use bytes::Bytes;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use troop_stdx::clock::now_s;
use troop_topics::{Exchange, Failure, Handlers, Topic};

/// The topic for counter updates from a cluster member.
const COUNTS: Topic<Bytes> = Topic::new("counts");

pub struct Counters {
    counters: Arc<ClusterCounters>,
    sender: CounterSender,
    is_edge: bool,
}

pub fn connect(handlers: &mut Handlers, counters: Arc<ClusterCounters>, is_edge: bool) -> Counters {
    let handler_counters = Arc::clone(&counters);
    handlers.on(COUNTS, move |call| {
        handler_counters.receive(&call, now_s()).map(Bytes::from)
    });
    let handler_counters = Arc::clone(&counters);
    handlers.on(EDGE_COUNTS, move |call| {
        handler_counters
            .receive_from_edge(&call, now_s())
            .map(Bytes::from)
    });
    let sender = CounterSender::new(Arc::clone(&counters));
    Counters {
        counters,
        sender,
        is_edge,
    }
}

impl Exchange for Counters {
    type Call = Bytes;
    type Reply = Bytes;
    const LIMITS: Option<&'static str> = Some("rate limit counters");

    fn topic(&self) -> Topic<Bytes> {
        if self.is_edge { EDGE_COUNTS } else { COUNTS }
    }

    fn interval(&self) -> Duration {
        self.sender.interval()
    }

    async fn needed(&mut self) {
        self.counters.needed().await;
    }

    fn round(&mut self, peers: &[u64], now: Instant) {
        self.sender.round(peers, now);
    }

    async fn call(&mut self, peer: u64, now: Instant) -> Option<Bytes> {
        self.sender.update_for(peer, now_s(), now).map(Bytes::from)
    }

    fn replied(&mut self, peer: u64, reply: Result<Bytes, Failure>, now: Instant) -> bool {
        match reply {
            Ok(reply) if self.is_edge => self.sender.delivered_by_edge(peer, &reply, now),
            Ok(reply) => self.sender.delivered(peer, &reply, now),
            Err(_) => self.sender.lost(peer),
        }
        false
    }

    fn is_delivered(&self) -> bool {
        self.sender.is_delivered()
    }

    fn is_synchronized(&self) -> bool {
        !self.counters.is_cut_off()
    }
}
