//! Traffic by service, route and target in the whole cluster: edges hand their counts to the node that they follow, and
//! a query adds up those of all members.

use super::subjects::{EDGE_TRAFFIC, TRAFFIC_COUNTS};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};
use troop_api_types::{
    cluster::{MemberRole, MemberStatus},
    traffic::{CountedNode, MissingNode, TrafficQuery, TrafficReport},
};
use troop_cluster::{
    cluster::Cluster,
    query::{NodeReply, Told},
};
use troop_gateway::TrafficCollector;
use troop_stdx::clock::now_s;
use troop_traffic::{NodeAnswer, Question, report};

const DELIVERY_PAUSE: Duration = Duration::from_secs(1);

pub async fn count(cluster: &Cluster, query: TrafficQuery) -> TrafficReport {
    let question = Question::new(query, now_s());
    let json = serde_json::to_vec(&question).expect("invariant: numbers and ids are JSON");
    let replies = cluster.query_all(TRAFFIC_COUNTS, &json).await;
    let (_, nodes) = cluster.overview();
    let own_edge = cluster.is_edge().then(|| cluster.node_id());
    let adding = spawn_blocking(move || add_up(&question, &replies, own_edge, nodes));
    adding.await.expect("invariant: adding numbers does not panic")
}

fn add_up(
    question: &Question,
    replies: &[NodeReply],
    own_edge: Option<u64>,
    nodes: Vec<MemberStatus>,
) -> TrafficReport {
    let read = |reply: &NodeReply| Some((reply.node, serde_json::from_slice(reply.payload.as_ref()?).ok()?));
    let mut answers: BTreeMap<u64, NodeAnswer> = replies.iter().filter_map(read).collect();
    // The members have the counts of an edge too. It uses its own only if it reaches none of them.
    if let Some(id) = own_edge.filter(|_| answers.len() > 1) {
        answers.remove(&id);
    }
    let mut since = BTreeMap::new();
    for (id, answer) in &answers {
        since.insert(*id, answer.since);
        since.extend(answer.edges.iter().copied());
    }
    let answers: Vec<_> = answers.into_values().map(|node| node.answer).collect();
    let mut report = report(question, &answers);
    for MemberStatus { id, name, role, .. } in nodes {
        if let Some(&since) = since.get(&id) {
            report.nodes.push(CountedNode { id, name, since });
            continue;
        }
        let reason = match role {
            MemberRole::Edge => "has not sent its counts to a member that responds",
            _ if replies.iter().any(|reply| reply.node == id && reply.is_refused) => {
                "runs a release that does not count traffic, or is starting"
            }
            _ => "does not respond",
        };
        let reason = reason.to_owned();
        report.missing.push(MissingNode { id, name, reason });
    }
    report
}

/// Runs on an edge. Counts that may have arrived are not sent again, so none is counted twice.
pub async fn deliver(cluster: Arc<Cluster>, collector: Arc<TrafficCollector>) {
    let (me, mut refused) = (cluster.node_id(), None);
    loop {
        let collector = Arc::clone(&collector);
        let earlier = refused.take();
        let taking = spawn_blocking(move || {
            let mut counts = collector.counts();
            if let Some(earlier) = &earlier {
                counts.put_back(earlier, now_s());
            }
            let delivery = counts.take_delivery(me, now_s())?;
            Some((serde_json::to_vec(&delivery).ok()?, delivery))
        });
        if let Ok(Some((json, delivery))) = taking.await
            && cluster.tell_source(EDGE_TRAFFIC, json).await == Told::NotAccepted
        {
            refused = Some(delivery);
        }
        sleep(DELIVERY_PAUSE).await;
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
        assert_eq!(
            reasons,
            [
                "runs a release that does not count traffic, or is starting",
                "does not respond"
            ]
        );
    }
}
