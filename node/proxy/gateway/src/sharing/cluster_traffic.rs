//! Cluster-wide traffic counts by service, route, target and client. Edge nodes send their counts to the node that they
//! follow, and a query adds up the counts of all members.

use crate::observe::traffic::collector::TrafficCollector;
use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard},
    time::{Duration, Instant},
};
use troop_api_types::{
    cluster::{MemberRole, MemberStatus},
    traffic::{CountedNode, MissingNode, TrafficQuery, TrafficReport},
};
use troop_runtime::blocking;
use troop_stdx::clock::now_s;
use troop_topics::{Channel, Exchange, Failure, Handlers, Json, NodeReply, Payload, Reach, Topic};
use troop_traffic::{Delivery, NodeAnswer, NodeCounts, Question, report};

/// The topic for querying the last hour's request counts of a node and its edge nodes. It gets extra time, because
/// adding them up is slow.
const TRAFFIC_COUNTS: Topic<Json<Question>, Json<NodeAnswer>> =
    Topic::new("traffic_counts").with_extra_time(Duration::from_millis(1_500));
/// The topic on which an edge node delivers its latest counts. Its timeout is long, because counts are not resent after
/// a timeout.
const EDGE_TRAFFIC: Topic<Json<Delivery>, ()> = Topic::new("edge_traffic")
    .reaching(Reach::Source)
    .with_extra_time(Duration::from_millis(3_500));

/// Access to the request counts of one node.
pub trait CountedTraffic: Send + Sync + 'static {
    fn counts(&self) -> MutexGuard<'_, NodeCounts>;

    /// Accepts the counts of an edge node as JSON. Returns false if the queue for them is full.
    fn accept_delivery(&self, json: &[u8]) -> bool;
}

impl CountedTraffic for TrafficCollector {
    fn counts(&self) -> MutexGuard<'_, NodeCounts> {
        TrafficCollector::counts(self)
    }

    fn accept_delivery(&self, json: &[u8]) -> bool {
        TrafficCollector::accept_delivery(self, json)
    }
}

pub async fn count(channel: Channel<'_>, nodes: Vec<MemberStatus>, query: TrafficQuery) -> TrafficReport {
    let question = Question::new(query, now_s());
    let replies = channel.ask_all(TRAFFIC_COUNTS, Json::of(&question)).await;
    let local_edge = channel.network.is_edge().then(|| channel.network.me());
    let adding = blocking::spawn(move || add_up(&question, &replies, local_edge, nodes));
    adding.await.expect("invariant: adding numbers does not panic")
}

fn add_up(
    question: &Question,
    replies: &[NodeReply<Json<NodeAnswer>>],
    local_edge: Option<u64>,
    nodes: Vec<MemberStatus>,
) -> TrafficReport {
    let read = |reply: &NodeReply<Json<NodeAnswer>>| Some((reply.node, reply.payload.as_ref()?.read()?));
    let mut answers: BTreeMap<u64, NodeAnswer> = replies.iter().filter_map(read).collect();
    // The members also have this edge node's counts. To avoid counting them twice, the local counts are used only if no
    // member replied.
    if let Some(id) = local_edge.filter(|_| answers.len() > 1) {
        answers.remove(&id);
    }
    let (mut since, mut requests) = (BTreeMap::new(), BTreeMap::<u64, u64>::new());
    let mut without_callers = Vec::new();
    let mut restarted = Vec::new();
    for (id, answer) in &answers {
        restarted.extend(answer.is_restarted.then_some(*id));
        without_callers.extend(answer.lacks_callers.then_some(*id));
        without_callers.extend(&answer.edges_without_callers);
        since.insert(*id, answer.since);
        since.extend(answer.edges.iter().copied());
        requests.insert(*id, answer.requests);
        requests.extend(answer.edge_requests.iter().copied());
    }
    let answers: Vec<_> = answers.into_values().map(|node| node.answer).collect();
    let mut report = report(question, &answers);
    for MemberStatus { id, name, role, .. } in nodes {
        let lacks_callers = without_callers.contains(&id);
        if let Some(&since) = since.get(&id).filter(|_| !lacks_callers) {
            report.nodes.push(CountedNode {
                id,
                name,
                since,
                requests: requests.get(&id).copied().unwrap_or(0),
                is_restarted: restarted.contains(&id),
            });
            continue;
        }
        let reason = match role {
            _ if lacks_callers => "does not count such callers: count_client_addresses is off",
            MemberRole::Edge => "has not sent its counts to a member that responds",
            _ if replies.iter().any(|reply| reply.node == id && reply.is_refused) => "is starting",
            _ => "does not respond",
        };
        let reason = reason.to_owned();
        report.missing.push(MissingNode {
            id,
            name,
            reason,
            ..MissingNode::default()
        });
    }
    report
}

/// Sends an edge node's counts to the node that it follows. Counts that may have arrived are never resent, so that
/// nothing is counted twice.
pub struct Deliveries {
    me: u64,
    collector: Arc<dyn CountedTraffic>,
    /// The delivery that is in flight, or that was refused and will be merged into the next one.
    undelivered: Option<Delivery>,
}

pub fn connect(handlers: &mut Handlers, collector: Arc<dyn CountedTraffic>, me: u64) -> Deliveries {
    let local_collector = Arc::clone(&collector);
    handlers.on_slow(TRAFFIC_COUNTS, move |question| {
        let question = question.read()?;
        let answer = local_collector.counts().answer(&question);
        Some(Json::of(&answer))
    });
    let local_collector = Arc::clone(&collector);
    handlers.on(EDGE_TRAFFIC, move |json| {
        local_collector.accept_delivery(&json.encode()).then_some(())
    });
    Deliveries {
        me,
        collector,
        undelivered: None,
    }
}

impl Exchange for Deliveries {
    type Call = Json<Delivery>;
    type Reply = ();

    fn topic(&self) -> Topic<Self::Call, ()> {
        EDGE_TRAFFIC
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn call(&mut self, _: u64, _: Instant) -> Option<Self::Call> {
        let (me, collector, refused) = (self.me, Arc::clone(&self.collector), self.undelivered.take());
        let taking = blocking::spawn(move || {
            let mut counts = collector.counts();
            if let Some(refused) = &refused {
                counts.put_back(refused, now_s());
            }
            let delivery = counts.take_delivery(me, now_s())?;
            Some((Json::of(&delivery), delivery))
        });
        let (json, delivery) = taking.await.ok()??;
        self.undelivered = Some(delivery);
        Some(json)
    }

    fn is_delivered(&self) -> bool {
        self.undelivered.is_none() && !self.collector.counts().has_undelivered()
    }

    fn replied(&mut self, _: u64, reply: Result<(), Failure>, _: Instant) -> bool {
        if reply != Err(Failure::Refused) {
            self.undelivered = None;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_does_not_know_the_question_is_told_from_a_silent_one() {
        let replies = [(1, true), (2, false)].map(|(node, is_refused)| NodeReply {
            node,
            payload: None,
            is_refused,
        });
        let nodes = [1, 2].map(|id| MemberStatus {
            id,
            ..MemberStatus::default()
        });
        let report = add_up(
            &Question::new(TrafficQuery::default(), now_s()),
            &replies,
            None,
            nodes.into(),
        );
        let reasons: Vec<_> = report.missing.iter().map(|node| &node.reason).collect();
        assert_eq!(reasons, ["is starting", "does not respond"]);
    }
}
