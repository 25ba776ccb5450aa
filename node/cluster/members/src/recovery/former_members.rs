//! Tells the members that `troop recover` has removed. If they came back before the recovered node was started, they
//! have a majority and take changes of their own. They also find out by calling this node, but it may have moved.

use crate::{
    records::member_records::{self, Tombstone},
    state::cluster::{CALL_TIMEOUT, Cluster, within},
    transport::require_member::says_removed,
};
use futures_util::future::join_all;
use std::time::Duration;
use troop_proto::peer as wire;
use troop_stdx::clock::now_ms;
use troop_store::read;

/// The reason in the notice. The node compares the text, so it must not change. An earlier release exits for any.
pub(crate) const RECOVERED: &str = "troop recover has continued the cluster without this node";
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// After that, the addresses probably belong to others.
const TOLD_FOR_MS: u64 = 24 * 60 * 60 * 1_000;

/// Runs until Raft stops or this node leaves the cluster.
pub(crate) async fn run(cluster: &Cluster) {
    while !cluster.is_edge() && cluster.store.status().stopped.is_none() && !cluster.has_departed() {
        let Ok(mut former) = read(&*cluster.store, member_records::former_members) else {
            // The warning about those that were running stays.
            tokio::time::sleep(ROUND_PAUSE).await;
            continue;
        };
        let members = cluster.store.members();
        let is_free = |address: &str| members.iter().all(|member| member.address != address);
        former.retain(|(_, tombstone)| is_to_be_told(tombstone) && is_free(&tombstone.address));
        let calls = former
            .into_iter()
            .map(|(id, tombstone)| tell(cluster, id, tombstone.address));
        let running = join_all(calls).await.into_iter().flatten().collect();
        cluster.sightings.set_former_members(running);
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

pub(crate) fn is_to_be_told(tombstone: &Tombstone) -> bool {
    !tombstone.address.is_empty() && now_ms().abs_diff(tombstone.at_ms) < TOLD_FOR_MS
}

/// Returns id and address if the node runs.
async fn tell(cluster: &Cluster, id: u64, address: String) -> Option<(u64, String)> {
    let notice = wire::LeaveNotice {
        reason: RECOVERED.into(),
    };
    // Not the channel of a member, whose failures are logged.
    let reply = within(CALL_TIMEOUT, cluster.edge_client(id, &address).leave(notice)).await;
    // The old side may have removed this node in turn. That does not count here.
    reply
        .map_or_else(|refusal| says_removed(&refusal), |_| true)
        .then_some((id, address))
}
