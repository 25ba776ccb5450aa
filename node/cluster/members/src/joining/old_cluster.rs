//! Notices that this node was started in a cluster that runs a release before 0.6.0. The node then exits, so that a
//! rolling upgrade stops at its first node. A minority of old voters is only refused, and stops no other node.

use crate::{
    joining::start_files::{self, SEEDS_FILE, Seed},
    membership::members::Members,
    state::cluster::Cluster,
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A node that has run for longer than this keeps serving its clients, whatever the other nodes run.
const STARTING_FOR: Duration = Duration::from_secs(30);
/// How long a joining member waits for the reports of its seeds. A seed that is down delays the join by this time.
const SEED_TIMEOUT: Duration = Duration::from_secs(2);

/// Completes if this node finds, while it starts, that no majority of the voters runs a supported release.
pub async fn until_in_old_cluster(cluster: &Cluster) {
    let mut old_nodes = cluster.connector.old_nodes.subscribe();
    let is_found = |old: &BTreeMap<u64, Instant>| {
        cluster.last_contacts.uptime() < STARTING_FOR && is_old_cluster(cluster, old)
    };
    // The sender lives as long as `cluster`.
    let _ = old_nodes.wait_for(is_found).await;
}

/// Asks the other voters now, and returns whether [`until_in_old_cluster`] will complete at once.
pub async fn is_in_old_cluster(cluster: &Cluster) -> bool {
    let others = cluster.store.members().into_iter();
    let others = others.filter(|member| member.voter && member.id != cluster.node_id());
    let voters = Vec::from_iter(others.map(|member| Seed {
        id: member.id,
        address: member.address,
    }));
    are_of_old_cluster(cluster, &voters).await && cluster.last_contacts.uptime() + SEED_TIMEOUT < STARTING_FOR
}

/// Asks the seeds of a joining member whether their cluster is old. The reply to a join does not say that.
pub(crate) async fn are_of_old_cluster(cluster: &Cluster, seeds: &[Seed]) -> bool {
    let members = Members(cluster);
    join_all(
        seeds
            .iter()
            .map(|seed| members.report_at(seed.id, &seed.address, SEED_TIMEOUT)),
    )
    .await;
    !seeds.is_empty() && is_old_cluster(cluster, &cluster.connector.old_nodes.subscribe().borrow())
}

fn is_old_cluster(cluster: &Cluster, old: &BTreeMap<u64, Instant>) -> bool {
    if old.is_empty() {
        return false;
    }
    let members = cluster.store.members().into_iter();
    let mut voters: Vec<u64> = members
        .filter(|member| member.voter)
        .map(|member| member.id)
        .collect();
    if voters.is_empty() {
        // A joining node knows only its seeds. It has read the same file when it started.
        let seeds = start_files::load_seeds(&cluster.dir, SEEDS_FILE).unwrap_or_default();
        voters.extend(seeds.iter().map(|seed| seed.id));
    }
    let old_voters = voters.iter().filter(|id| old.contains_key(id)).count();
    old_voters > 0 && old_voters * 2 >= voters.len()
}
