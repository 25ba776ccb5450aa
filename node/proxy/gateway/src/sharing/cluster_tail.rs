//! Implements `troop tail` across the cluster. Members are asked for their lines. Members cannot call edge nodes, so
//! each edge calls a member every second to learn the watches and deliver its lines. Lost lines are not resent, but
//! show in the counts. An edge does not call while its member has no watch.

use crate::observe::tail::{Tail, TailWatch};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use troop_api_types::{
    cluster::{MemberRole, MemberStatus},
    tail::{TailFilter, TailReport, TailedNode},
    traffic::MissingNode,
};
use troop_topics::{Channel, Exchange, Failure, Handlers, Json, NodeReply, Reach, Topic};
use uuid::Uuid;

type Lines = Json<Vec<TailedNode>>;
type Delivery = Json<Vec<(Uuid, TailedNode)>>;
type Watches = Json<Vec<TailWatch>>;

const TAIL: Topic<Json<TailWatch>, Lines> = Topic::new("tail");
const EDGE_TAIL: Topic<Delivery, Watches> = Topic::new("edge_tail").reaching(Reach::OneMember);

pub async fn fetch(
    channel: Channel<'_>,
    nodes: Vec<MemberStatus>,
    id: Uuid,
    filter: TailFilter,
) -> TailReport {
    let watch = TailWatch {
        id,
        asker: channel.network.me(),
        filter,
    };
    let replies = channel.ask_all(TAIL, Json::of(&watch)).await;
    report(&replies, nodes)
}

fn report(replies: &[NodeReply<Lines>], nodes: Vec<MemberStatus>) -> TailReport {
    let mut tailed = BTreeMap::<u64, TailedNode>::new();
    for node in replies
        .iter()
        .filter_map(|reply| reply.payload.as_ref()?.read())
        .flatten()
    {
        // An edge node that has switched to another member may be reported by both members.
        let sum = tailed.entry(node.id).or_default();
        (sum.since_ms, sum.matched) = (sum.since_ms, sum.matched).max((node.since_ms, node.matched));
        sum.filters_details |= node.filters_details;
        sum.requests.extend(node.requests);
    }
    let mut report = TailReport::default();
    for MemberStatus { id, name, role, .. } in nodes {
        if let Some(node) = tailed.remove(&id) {
            report.nodes.push(TailedNode { id, name, ..node });
            continue;
        }
        let reason = match replies.iter().find(|reply| reply.node == id) {
            Some(reply) if reply.is_refused => "is starting",
            Some(reply) if reply.payload.is_some() => "has as many watches as it allows",
            None if role == MemberRole::Edge => "has not reported to a member that responds",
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

pub struct EdgeLines {
    me: u64,
    tail: Arc<Tail>,
    watches: Vec<TailWatch>,
}

pub fn connect(handlers: &mut Handlers, tail: Arc<Tail>, me: u64) -> EdgeLines {
    let local_tail = Arc::clone(&tail);
    handlers.on_slow(TAIL, move |watch| {
        Some(Json::of(&local_tail.fetch(me, &watch.read()?, Instant::now())))
    });
    let local_tail = Arc::clone(&tail);
    handlers.on_slow(EDGE_TAIL, move |delivery| {
        Some(Json::of(&local_tail.deliver(delivery.read()?, Instant::now())))
    });
    let local_tail = Arc::clone(&tail);
    handlers.idle_while(EDGE_TAIL, move || !local_tail.has_watches());
    EdgeLines {
        me,
        tail,
        watches: Vec::new(),
    }
}

impl Exchange for EdgeLines {
    type Call = Delivery;
    type Reply = Watches;

    fn topic(&self) -> Topic<Delivery, Watches> {
        EDGE_TAIL
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn call(&mut self, _: u64, now: Instant) -> Option<Delivery> {
        // Skip the watches of clients that are connected to this edge node, because they fetch their lines directly.
        let of_others = self.watches.iter().filter(|watch| watch.asker != self.me);
        let lines =
            of_others.filter_map(|watch| Some((watch.id, self.tail.fetch(self.me, watch, now).pop()?)));
        Some(Json::of(&lines.collect::<Vec<_>>()))
    }

    fn replied(&mut self, _: u64, reply: Result<Watches, Failure>, _: Instant) -> bool {
        // Without a reply no watch is renewed, so the watches on a disconnected edge node expire.
        let watches = reply.ok().and_then(|json| json.read()).unwrap_or_default();
        let has_new = watches.len() > self.watches.len();
        self.watches = watches;
        has_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_that_is_not_watched_is_named_with_the_reason() {
        let replies = [
            (1, None, true),
            (2, None, false),
            (3, Some(Lines::of(&Vec::new())), false),
        ];
        let replies = replies.map(|(node, payload, is_refused)| NodeReply {
            node,
            payload,
            is_refused,
        });
        let mut nodes = [1, 2, 3, 4].map(|id| MemberStatus {
            id,
            ..MemberStatus::default()
        });
        nodes[3].role = MemberRole::Edge;
        let missing = report(&replies, nodes.into()).missing;
        for (at, words) in ["is starting", "not respond", "many watches", "not reported"]
            .into_iter()
            .enumerate()
        {
            assert!(missing[at].reason.contains(words), "{missing:?}");
        }
    }
}
