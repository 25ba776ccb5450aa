//! Connects a node that has started to its cluster: a member registers, and an edge follows the log.

pub use crate::joining::old_cluster::{is_in_old_cluster, until_in_old_cluster};

use crate::{
    credentials::authority::Authority,
    edge::follow::EdgeFollower,
    joining::{bootstrap::Seed, old_cluster::are_of_old_cluster, register::Registration},
    state::cluster::Cluster,
};
use std::sync::Arc;

/// Bootstraps the cluster or registers with it, and retries until it succeeds. On an edge, it runs for as long as the
/// edge follows the log. The peer port must accept calls already.
pub async fn bootstrap_or_register(
    cluster: Arc<Cluster>,
    new_authority: Option<Authority>,
    seeds: Vec<Seed>,
) {
    if !cluster.is_edge() {
        // This node is about to exit, and would stay in the membership as a learner that does not respond.
        if are_of_old_cluster(&cluster, &seeds).await {
            return;
        }
        return Registration(&cluster).become_member(new_authority, seeds).await;
    }
    tokio::select! {
        () = EdgeFollower(&cluster).follow(seeds) => {}
        () = Registration(&cluster).keep_name_listed() => {}
    }
}

/// Keeps a member listed at its address for as long as it runs. Call it after [`bootstrap_or_register`].
pub async fn stay_registered(cluster: &Cluster) {
    if !cluster.is_edge() {
        Registration(cluster).keep_address_listed().await;
    }
}
