//! Background tasks that start once the node is serving.

use super::{installed_plugins::InstalledPlugins, proxy::Proxy};
use crate::{admin::admin_node::effective, cluster::kubernetes};
use anyhow::Result;
use std::sync::Arc;
use troop_admin::LogLevel;
use troop_backup::{Backups, Target};
use troop_gateway::Gateway;
use troop_kubernetes::supervision::Kubernetes;
use troop_replica::{Process, Replica, backups::BackupNode};
use troop_telemetry::LogLevelHandle;

pub fn start_backups(process: &Process<'_>, replica: &Replica, target: Option<Target>) -> Arc<Backups> {
    let node = BackupNode::new(&replica.cluster, &replica.store, replica.ledger().cloned());
    let backups = Backups::new(
        node,
        replica.store.readable(),
        process.settings,
        target,
        process.background(),
    );
    process.spawn("backups", Arc::clone(&backups).run_schedule());
    backups
}

pub fn start_kubernetes(
    process: &Process<'_>,
    replica: &Replica,
    plugins: &InstalledPlugins,
    proxy: &Proxy,
) -> Result<Option<Arc<Kubernetes>>> {
    let (node, catalog) = ((&replica.cluster, &replica.records), plugins.all.catalog());
    let served = (proxy.gateway.status(), proxy.served.clone());
    kubernetes::start(process.settings, node, catalog, served, process.background())
}

pub fn follow_log_level(process: &Process<'_>, handle: LogLevelHandle, gateway: &Gateway) -> Arc<LogLevel> {
    let (tasks, shutdown) = process.background();
    let log_level = LogLevel::new(handle, effective(process.loaded, "log_level"));
    tasks.spawn(
        "log level reset",
        Arc::clone(&log_level).reset_when_due(shutdown.clone()),
    );
    let listening = Arc::clone(&log_level).listen(
        gateway.broadcasts(),
        |broadcast| (&broadcast.channel, &broadcast.data),
        shutdown.clone(),
    );
    tasks.spawn("log level broadcasts", listening);
    log_level
}
