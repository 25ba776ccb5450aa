//! Starts the tasks that save this node's upstream endpoints on disk and receive them from other nodes.

use std::sync::Arc;
use troop_cluster::{cluster::Cluster, endpoint_file, endpoint_relay::EndpointRelay};
use troop_runtime::{Shutdown, TaskSet};
use troop_settings::Settings;

/// Starts endpoint handling on a member with `kubernetes = on`, and on every edge. An edge needs no setting, because
/// its source tells it whether there are endpoints.
pub fn start(settings: &Settings, cluster: &Arc<Cluster>, (tasks, shutdown): (&TaskSet, &Shutdown)) {
    if let Some(zone) = &settings.zone {
        cluster.endpoints().zone.set(zone);
    }
    if let Some(machine) = &settings.kubernetes_node {
        cluster.endpoints().zone.set_machine(machine);
    }
    if !(settings.kubernetes || cluster.is_edge()) {
        return;
    }
    cluster
        .endpoints()
        .zone
        .find_by(troop_client::machine_addresses());
    cluster.endpoints().set_expected(settings.kubernetes);
    endpoint_file::restore(cluster);
    let (relaying, stopping) = (Arc::clone(cluster), shutdown.clone());
    let relaying = async move { EndpointRelay(&relaying).relay_endpoints().await };
    tasks.spawn(
        "endpoints of other nodes",
        shutdown.clone().run_until_stopped(relaying),
    );
    let saving = endpoint_file::keep_saved(Arc::clone(cluster), async move { stopping.stopping().await });
    tasks.spawn("saving endpoints", saving);
}
