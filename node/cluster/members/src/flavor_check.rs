//! Checks that all nodes have the same `router_flavor`, and logs when they differ and when they agree again.
//!
//! A difference is not an error that stops a node: it is normal while the nodes of a cluster are restarted
//! with a new setting.

use crate::cluster::Cluster;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Subject of the query for a node's `router_flavor`.
pub const FLAVOR: &str = "router_flavor";

/// Pause between two checks. A wrong setting stays until it is corrected, so half a minute more does not
/// matter.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The flavor of each node, by node id. Nodes that do not respond, or do not know the query, are missing.
pub async fn flavors(cluster: &Cluster) -> BTreeMap<u64, String> {
    let replies = cluster.query_all(FLAVOR, b"").await.into_iter();
    let reported = replies.filter_map(|one| Some((one.node, String::from_utf8(one.payload?.to_vec()).ok()?)));
    reported.collect()
}

/// Never returns.
pub async fn watch(cluster: Arc<Cluster>, own: &str) {
    let mut known = BTreeMap::new();
    loop {
        let differ = differing(own, flavors(&cluster).await);
        if differ != known {
            report(own, &differ);
            known = differ;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn differing(own: &str, mut reported: BTreeMap<u64, String>) -> BTreeMap<u64, String> {
    reported.retain(|_, flavor| flavor != own);
    reported
}

fn report(own: &str, differ: &BTreeMap<u64, String>) {
    if differ.is_empty() {
        tracing::info!(router_flavor = own, "the nodes agree on router_flavor");
    } else {
        tracing::warn!(
            router_flavor = own,
            others = ?differ,
            "nodes differ in router_flavor: they route requests differently and refuse each other's routes; set it to the same value on all nodes"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_another_flavor_differ() {
        let reported = |rows: &[(u64, &str)]| -> BTreeMap<u64, String> {
            rows.iter()
                .map(|(node, flavor)| (*node, (*flavor).to_owned()))
                .collect()
        };
        let own = "expressions";
        assert_eq!(differing(own, reported(&[(1, "expressions")])), reported(&[]));
        assert_eq!(
            differing(
                own,
                reported(&[(1, "expressions"), (2, "traditional"), (5, "new")])
            ),
            reported(&[(2, "traditional"), (5, "new")])
        );
    }
}
