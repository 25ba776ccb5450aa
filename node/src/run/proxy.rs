//! The data plane: the gateway with its Lua plugins, logs, spans and certificates.

use super::{installed_plugins::InstalledPlugins, reset_key, rollouts};
use crate::{
    admin::api_tls::ApiTls,
    host::{allocator, open_files},
    observe::listeners,
    options::{part_options, request_logs::RequestLogs, upstream_verification},
    plugins::lua_plugins::LuaPlugins,
};
use anyhow::Result;
use std::sync::Arc;
use tokio::sync::watch;
use troop_export::Exporter;
use troop_gateway::{CertificateExpiry, ErrorPages, Gateway, sharing::rollout_reports::RolloutReports};
use troop_replica::{Process, Replica};
use troop_store::Revision;
use troop_telemetry::trace::Spans;

pub struct Proxy {
    pub gateway: Gateway,
    pub lua_plugins: LuaPlugins,
    pub exporter: Option<Arc<Exporter>>,
    pub certificates: Arc<CertificateExpiry>,
    pub rollout_reports: RolloutReports,
    /// The configuration revision that the proxy currently serves.
    pub served: watch::Receiver<Revision>,
}

impl Proxy {
    pub async fn start(
        process: &Process<'_>,
        replica: &Replica,
        plugins: &InstalledPlugins,
        request_logs: RequestLogs,
        error_pages: ErrorPages,
        api_tls: &ApiTls,
    ) -> Result<Self> {
        let (settings, background, records) = (process.settings, process.background(), &replica.records);
        let catalog = plugins.all.catalog();
        let lua_plugins = LuaPlugins::connect(&plugins.lua, settings, records, catalog, background).await?;
        let exporter = request_logs.exporter(&plugins.node, &process.tasks, &process.shutdown);
        let spans = exporter.clone().map(|exporter| exporter as Arc<dyn Spans>);
        let mut options =
            part_options::gateway_options(settings, request_logs.line, spans, plugins.node.clone());
        options.usage = replica.ledger().and_then(|open| open.ledger.intake());
        options.error_pages = error_pages;
        options.endpoints = Arc::clone(replica.cluster.endpoints());
        options.upstream_verification = upstream_verification::read(settings)?;
        let secrets = troop_vault::Secrets::new(crate::options::vaults::options(settings)?);
        plugins.lua.set_secrets(Arc::clone(&secrets));
        options.secrets = Some(secrets);
        options.load_note = Some(settings.data_dir.join("unfinished-loads"));
        options.reset_key = reset_key::load(&settings.data_dir);
        options.session_log_format = request_logs.session_line;
        options.limits.memory_max_bytes = process.memory_limit_bytes;
        open_files::divide(&mut options.limits, options.workers);
        // The endurance test sets this variable, so that it need not wait an hour for the histories to fill. With no
        // memory to spare, caches and histories keep their smallest size, and freed memory is returned at once.
        // Only a debug build reads the variable, so that a user's environment cannot shrink the caches by accident.
        let spare_bytes = match std::env::var_os("SHORT_HISTORIES").filter(|_| cfg!(debug_assertions)) {
            Some(_) => 0,
            None => options.limits.memory_max_bytes,
        };
        troop_runtime::freed_memory::watch(spare_bytes, || _ = allocator::purge());
        let gateway = Gateway::start(options, Arc::clone(records), Arc::clone(&plugins.all)).await?;
        plugins.lua.set_names(gateway.host_names());
        let status = gateway.status();
        plugins.lua.set_statistics(move || statistics(&status.counters()));
        listeners::report(settings, &gateway);
        let certificates = api_tls.follow_files(&gateway, &request_logs.authorities, background)?;
        let served = lua_plugins.served(gateway.served(), &process.tasks);
        replica.cluster.set_served(served.clone());
        let node = replica.cluster.node_id();
        let rollouts = rollouts::options(node, &settings.data_dir, Arc::clone(&plugins.lua));
        Ok(Proxy {
            rollout_reports: RolloutReports::new(node, gateway.follow_rollouts(rollouts)),
            gateway,
            lua_plugins,
            exporter,
            certificates,
            served,
        })
    }
}

/// Returns the connection counters under the names that `kong.nginx.get_statistics` uses.
fn statistics(now: &troop_gateway::CounterSnapshot) -> Vec<(&'static str, u64)> {
    vec![
        ("connections_active", now.connections_active),
        ("connections_reading", now.connections_reading),
        ("connections_writing", now.connections_writing),
        ("connections_waiting", now.connections_waiting),
        ("connections_accepted", now.connections_accepted),
        ("connections_handled", now.connections_accepted),
        ("total_requests", now.requests_total),
    ]
}
