//! The steps that the `troop` binary adds to the startup of a replica: loading plugins, applying the initial
//! configuration, and starting the proxy.

use super::{installed_plugins::InstalledPlugins, open_store::OpenStore, proxy::Proxy};
use crate::{
    admin::api_tls::ApiTls,
    host::{address, full_disk},
    initial_config::{declarative_config::DeclarativeConfig, kong_database},
    options::request_logs::RequestLogs,
    plugins,
};
use anyhow::Result;
use std::sync::Arc;
use troop_cluster::identity::NodeIdentity;
use troop_gateway::ErrorPages;
use troop_raft_store::RaftStore;
use troop_replica::{Process, Program, Replica, Schemas};
use troop_runtime::service_manager;
use troop_settings::listener_addresses;

pub struct StartSteps<'a> {
    pub process: &'a Process<'a>,
    pub open_store: &'a OpenStore,
    pub declarative_config: Option<DeclarativeConfig>,
    pub request_logs: RequestLogs,
    pub error_pages: ErrorPages,
    pub api_tls: &'a ApiTls,
}

impl Program for StartSteps<'_> {
    type Plugins = InstalledPlugins;
    type Proxy = Proxy;

    fn load_plugins(&mut self, identity: &NodeIdentity) -> Result<(InstalledPlugins, Schemas)> {
        let plugins = InstalledPlugins::load(self.process, identity)?;
        let (catalog, descriptors) = (plugins.all.catalog().clone(), plugins.descriptors.clone());
        Ok((plugins, Schemas { catalog, descriptors }))
    }

    fn store_opened(&mut self, store: &Arc<RaftStore>, advertise: String) -> Result<String> {
        self.open_store.set(store);
        service_manager::starting("loading the configuration");
        address::prefer_known_address(self.process.settings, advertise, store)
    }

    async fn configure(&mut self, replica: &Replica, plugins: &InstalledPlugins) -> Result<()> {
        super::ledger::start(self.process, replica, plugins)?;
        plugins::refresh(&plugins.all, &replica.records).await?;
        kong_database::import_once(self.process, replica, &plugins.all.catalog().load()).await?;
        if let Some(declarative_config) = self.declarative_config.take()
            && let Some(reloader) = declarative_config
                .apply(&replica.records, &plugins.all, replica.is_joining, || {
                    kong_database::admin(self.process, replica)
                })
                .await?
        {
            reloader.spawn(self.process.shutdown.clone(), &self.process.tasks);
        }
        Ok(())
    }

    async fn start_proxy(self, replica: &Replica, plugins: &InstalledPlugins) -> Result<Proxy> {
        full_disk::reserve_space(self.process.settings, self.process.background());
        plugins.servers.started().await;
        let settings = self.process.settings;
        let may_serve = !settings.proxy_listen.is_empty() || !listener_addresses(settings).is_empty();
        let ledger = replica.ledger().map(|open| &open.ledger).filter(|_| may_serve);
        if let Some(ledger) = ledger {
            ledger.begin_run();
        }
        let proxy = Proxy::start(
            self.process,
            replica,
            plugins,
            self.request_logs,
            self.error_pages,
            self.api_tls,
        )
        .await;
        // A port that is in use must not look like a crash in the usage reports.
        if let Some(ledger) = ledger.filter(|_| proxy.is_err()) {
            ledger.close().await;
        }
        proxy
    }
}
