//! The control plane: the Admin API, the Status API, the console, and the handlers of queries from other nodes.

use super::{installed_plugins::InstalledPlugins, proxy::Proxy};
use crate::{
    admin::{
        admin_access::AdminAccess,
        admin_logins::AdminLogins,
        admin_node::AdminNode,
        api_servers::{Api, ApiServers, traced},
        api_tls::ApiTls,
        node_queries::NodeQueries,
    },
    host::address::ApiListeners,
    observe::metrics::Metrics,
    options::part_options,
    plugins,
};
use anyhow::Result;
use serde_json::{Map, Value};
use std::sync::Arc;
use troop_admin::{LogLevel, Service, StatusApi, StatusParts};
use troop_backup::Backups;
use troop_cluster::freshness::FreshnessWatch;
use troop_gateway::sharing::{cluster_tail, cluster_traffic, recent_load, request_samples};
use troop_kubernetes::supervision::Kubernetes;
use troop_ledger::accounts;
use troop_plugins::{counter_sync, recall};
use troop_replica::{Process, Replica};
use troop_store::Store;
use troop_telemetry::trace::Spans;
use troop_topics::{Exchange, Handlers};

/// The components of the node that the APIs report on and control.
pub struct Control<'a> {
    pub process: &'a Process<'a>,
    pub replica: &'a Replica,
    pub plugins: &'a InstalledPlugins,
    pub proxy: &'a Proxy,
    pub backups: Arc<Backups>,
    pub log_level: Arc<LogLevel>,
    pub kubernetes: Option<Arc<Kubernetes>>,
    /// The node's listeners, in the format of Kong's `GET /` response.
    pub listeners: &'a Map<String, Value>,
}

impl Control<'_> {
    pub async fn open(self, sockets: ApiListeners, tls: &ApiTls) -> Result<(ApiServers, Arc<StatusApi>)> {
        let (settings, background) = (self.process.settings, self.process.background());
        let (cluster, records) = (&self.replica.cluster, &self.replica.records);
        let mut options = part_options::admin_options(settings, &self.process.hostname);
        options.logins = AdminLogins::of(settings, background)?;
        let (served, reports) = (self.proxy.served.clone(), self.proxy.rollout_reports.clone());
        let admin_cluster = self.replica.admin_cluster(
            self.process,
            served,
            Some(reports),
            Some(Arc::clone(&self.backups)),
        );
        let node_info = self.node_info();
        let queries = NodeQueries {
            node_info: node_info.clone(),
            cluster: Arc::clone(cluster),
            traffic: self.proxy.gateway.status().traffic,
            flavor: settings.router_flavor,
            memory_limit_bytes: self.process.memory_limit_bytes,
            backups: Arc::clone(&self.backups),
            encryption: Arc::clone(&self.replica.encryption),
            certificates: Arc::clone(&self.proxy.certificates),
            kubernetes: self.kubernetes.clone(),
            plugin_servers: self.plugins.servers.clone(),
            shutdown: self.process.shutdown.clone(),
        };
        self.share(queries.handlers());
        cluster.set_query_handler(Arc::new(queries));
        let skipped = records.budget().and_then(|budget| *budget.skipped.borrow());
        if skipped.is_none() {
            FreshnessWatch(cluster).wait_ready_if_only_voter().await;
        }

        let admin = self
            .replica
            .admin(Arc::clone(&admin_cluster), node_info.clone(), options.clone());
        self.replica.check_guards(self.process, &admin);
        let access = AdminAccess::start(settings, &admin, Arc::clone(records), background);
        let status_api = StatusApi::new(StatusParts {
            store: records.clone(),
            catalog: self.plugins.all.catalog().load(),
            serving: admin_cluster.clone(),
            cluster: admin_cluster.clone(),
            node_info,
            access: access.control(),
            options,
        });
        let mut servers = ApiServers::new();
        let status = Arc::clone(&status_api) as Arc<dyn Service>;
        servers.open(Api::Status, &status, sockets.status, tls.status.as_ref())?;
        // The Admin API is opened last, so that a client that gets a response from it can rely on all other components
        // running.
        let service = plugins::with_endpoints(&self.plugins.all, admin.clone());
        let spans = self
            .proxy
            .exporter
            .clone()
            .map(|exporter| exporter as Arc<dyn Spans>);
        let admin = traced(settings, &admin, self.proxy.lua_plugins.serve(service), spans);
        let console = (&admin, &admin_cluster);
        access.open_console(
            &mut servers,
            settings,
            console,
            sockets.console,
            tls.console.as_ref(),
            background,
        )?;
        access.open(&mut servers, settings, &admin, sockets.admin, tls.admin.as_ref())?;
        Ok((servers, status_api))
    }

    /// Connects the components that exchange data with other nodes to the cluster's message channel.
    fn share(&self, mut handlers: Handlers) {
        let (cluster, plugins, gateway) = (&self.replica.cluster, self.plugins, &self.proxy.gateway);
        let counters = counter_sync::connect(&mut handlers, plugins.counters.clone(), cluster.is_edge());
        self.exchange(recall::connect(
            &mut handlers,
            plugins.counters.clone(),
            cluster.is_edge(),
        ));
        self.exchange(counters);
        self.exchange(accounts::connect(&mut handlers, plugins.spending.clone()));
        if let Some(open) = self.replica.ledger() {
            open.ledger.connect(&mut handlers);
            troop_ledger_reports::Reports(Arc::clone(&open.ledger)).connect(&mut handlers);
            self.exchange(accounts::connect(
                &mut handlers,
                open.ledger.quotas().accounts.clone(),
            ));
        }
        let (traffic, me) = (gateway.status().traffic, cluster.node_id());
        if self.replica.is_restarted {
            traffic.counts().mark_as_restarted();
        }
        recent_load::connect(&mut handlers, Arc::clone(&traffic));
        self.exchange(cluster_traffic::connect(&mut handlers, traffic, me));
        self.exchange(cluster_tail::connect(&mut handlers, gateway.tail.clone(), me));
        let recent = gateway.recent_requests.clone();
        if let Some(recent) = recent.as_ref().filter(|_| self.replica.is_restarted) {
            recent.mark_as_restarted();
        }
        self.exchange(request_samples::connect(&mut handlers, recent, cluster.clone()));
        self.exchange(self.proxy.rollout_reports.connect(&mut handlers));
        cluster.channel().serve(handlers);
    }

    fn exchange(&self, exchange: impl Exchange + 'static) {
        self.replica.exchange(self.process, exchange);
    }

    fn node_info(&self) -> Arc<AdminNode> {
        let metrics = Metrics {
            node: self.plugins.node.clone(),
            gateway: self.proxy.gateway.status(),
            cluster: Arc::clone(&self.replica.cluster),
            store: self.replica.store.clone(),
            tasks: self.process.tasks.clone(),
            runtimes: [tokio::runtime::Handle::current(), self.process.raft.clone()],
            exporter: self.proxy.exporter.clone(),
            ledger: self.replica.ledger().map(|open| Arc::clone(&open.ledger)),
            backups: Arc::clone(&self.backups),
            certificates: Arc::clone(&self.proxy.certificates),
            kubernetes: self.kubernetes.clone(),
        };
        AdminNode::new(
            self.process.in_effect.subscribe(),
            self.listeners.clone(),
            self.plugins.node_uuid,
            self.process.hostname.clone(),
            metrics,
            Arc::clone(&self.log_level),
        )
    }
}
