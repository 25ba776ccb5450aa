//! Checks that all nodes have the same `router_flavor`, and logs when they differ and when they agree again.
//!
//! A difference is not an error that stops a node: it is normal while the nodes of a cluster are restarted
//! with a new setting.

use crate::state::cluster::Cluster;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_topics::{NodeReply, Topic};

/// The query topic that asks a node for its `router_flavor`.
pub const FLAVOR: Topic = Topic::new("router_flavor");

/// The pause between two checks. A wrong setting persists until an operator corrects it, so a delay of half a minute
/// does not matter.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Periodically compares this node's `router_flavor` (`local_flavor`) with that of the other nodes, and logs changes. Never
/// returns.
pub async fn watch(cluster: Arc<Cluster>, local_flavor: &str) {
    let mut known = BTreeMap::new();
    loop {
        let replies = cluster.channel().ask_all(FLAVOR, ()).await;
        let differ = differing(local_flavor, &known, &replies);
        if differ != known {
            report(local_flavor, &differ);
            known = differ;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the nodes whose flavor differs from this node's. A node that does not reply keeps its flavor from `known`,
/// the result of the previous check.
fn differing(
    local_flavor: &str,
    known: &BTreeMap<u64, String>,
    replies: &[NodeReply],
) -> BTreeMap<u64, String> {
    let other_flavor = |reply: &NodeReply| {
        let flavor = flavor_in(reply).or_else(|| known.get(&reply.node).cloned())?;
        (flavor != local_flavor).then_some((reply.node, flavor))
    };
    replies.iter().filter_map(other_flavor).collect()
}

fn flavor_in(reply: &NodeReply) -> Option<String> {
    String::from_utf8(reply.payload.as_ref()?.to_vec()).ok()
}

fn report(local_flavor: &str, differ: &BTreeMap<u64, String>) {
    if differ.is_empty() {
        tracing::info!(router_flavor = local_flavor, "the nodes agree on router_flavor");
    } else {
        tracing::warn!(
            router_flavor = local_flavor,
            others = ?differ,
            "nodes differ in router_flavor: they route requests differently and refuse each other's routes; set it to the same value on all nodes"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_differs_until_it_reports_the_same_flavor_or_leaves() {
        let reply = |flavor: Option<&'static str>| {
            [NodeReply {
                node: 2,
                payload: flavor.map(Into::into),
                is_refused: false,
            }]
        };
        let (local_flavor, none) = ("expressions", BTreeMap::new());
        let known = differing(local_flavor, &none, &reply(Some("traditional")));
        assert_eq!(known, BTreeMap::from([(2, "traditional".to_owned())]));
        assert_eq!(differing(local_flavor, &known, &reply(None)), known);
        assert_eq!(differing(local_flavor, &known, &reply(Some(local_flavor))), none);
        assert_eq!(differing(local_flavor, &known, &[]), none);
        assert_eq!(differing(local_flavor, &none, &reply(None)), none);
    }
}
