//! Work in the background that begins once the node serves.

use super::{installed_plugins::InstalledPlugins, member::Member, process::Process, proxy::Proxy};
use crate::{
    admin::admin_node::effective,
    cluster::{backups::BackupNode, kubernetes, leadership::leads},
    observe::lost_fields,
    options::part_options,
};
use anyhow::Result;
use std::sync::Arc;
use troop_admin::LogLevel;
use troop_backup::{Backups, Target};
use troop_cluster::{clocks::agreed_time_ms, flavor_check, retention, writer::WRITE_DEADLINE};
use troop_gateway::Gateway;
use troop_kubernetes::supervision::Kubernetes;
use troop_telemetry::LogLevelHandle;
use troop_writer::expiry::remove_expired;

pub fn start_upkeep(process: &Process<'_>, member: &Member, plugins: &InstalledPlugins) {
    let settings = process.settings;
    let cluster = || Arc::clone(&member.cluster);
    let catalog = plugins.all.catalog().clone();
    // An edge never leads.
    if !member.cluster.is_edge() {
        let watching = lost_fields::watch(cluster(), member.records.clone(), catalog.clone());
        process.spawn("watch for lost fields", watching);
        let (own, store, catalog) = (cluster(), member.records.clone(), catalog.clone());
        process.spawn("expiry", async move {
            let node = (|| leads(&own), || agreed_time_ms(&own));
            remove_expired(store, catalog, node, WRITE_DEADLINE).await;
        });
    }
    process.spawn(
        "history retention",
        retention::run(cluster(), catalog, part_options::retention(settings)),
    );
    let checking = flavor_check::watch(cluster(), settings.router_flavor.as_str());
    process.spawn("flavor check", checking);
}

pub fn start_backups(process: &Process<'_>, member: &Member, target: Option<Target>) -> Arc<Backups> {
    let node = BackupNode::new(&member.cluster, &member.store);
    let backups = Backups::new(
        node,
        member.store.clone(),
        process.settings,
        target,
        process.background(),
    );
    process.spawn("backups", Arc::clone(&backups).keep_schedule());
    backups
}

pub fn start_kubernetes(
    process: &Process<'_>,
    member: &Member,
    plugins: &InstalledPlugins,
    proxy: &Proxy,
) -> Result<Option<Arc<Kubernetes>>> {
    let (node, catalog) = ((&member.cluster, &member.records), plugins.all.catalog());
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
        |own| (&own.channel, &own.data),
        shutdown.clone(),
    );
    tasks.spawn("log level broadcasts", listening);
    log_level
}
