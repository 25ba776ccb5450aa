//! Notifies the members that `troop recover` has removed. If they came back before the recovered node started, they
//! have a majority and accept writes independently. They would also find out by calling this node, but its address may
//! have changed.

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

/// The reason in the removal notice. The receiver compares this text, so it must not change.
pub(crate) const RECOVERED: &str = "troop recover has continued the cluster without this node";
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// How long after a recovery the removed members are notified. Later, their addresses probably belong to other
/// machines.
const NOTIFY_FOR_MS: u64 = 24 * 60 * 60 * 1_000;

/// Notifies the removed members periodically, until Raft stops or this node leaves the cluster.
pub(crate) async fn run(cluster: &Cluster) {
    while !cluster.is_edge() && cluster.store.status().stopped.is_none() && !cluster.has_departed() {
        let Ok(mut former) = read(&*cluster.store, member_records::former_members) else {
            // Keep the previous list of running former members, so that the warning about them stays.
            tokio::time::sleep(ROUND_PAUSE).await;
            continue;
        };
        let members = cluster.store.members();
        let is_free = |address: &str| members.iter().all(|member| member.address != address);
        former.retain(|(_, tombstone)| needs_notice(tombstone) && is_free(&tombstone.address));
        let calls = former
            .into_iter()
            .map(|(id, tombstone)| notify(cluster, id, tombstone.address));
        let running = join_all(calls).await.into_iter().flatten().collect();
        cluster.last_contacts.set_former_members(running);
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

pub(crate) fn needs_notice(tombstone: &Tombstone) -> bool {
    !tombstone.address.is_empty() && now_ms().abs_diff(tombstone.at_ms) < NOTIFY_FOR_MS
}

/// Sends the removal notice to a former member. Returns its id and address if it is running.
async fn notify(cluster: &Cluster, id: u64, address: String) -> Option<(u64, String)> {
    let notice = wire::LeaveNotice {
        reason: RECOVERED.into(),
    };
    // Use an edge channel, because failures on a member's channel are logged.
    let reply = within(CALL_TIMEOUT, cluster.edge_client(id, &address).leave(notice)).await;
    // The old members may have removed this node in turn. Their refusal only shows that the node is running.
    reply
        .map_or_else(|refusal| says_removed(&refusal), |_| true)
        .then_some((id, address))
}
