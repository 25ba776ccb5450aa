//! Access control for the Admin API: opens each listener with or without a token requirement, and runs the background
//! tasks for token usage and the audit log. At every start, a new local token is written to a file in the data
//! directory. Anyone who can read that directory controls the node anyway, and the token provides access if all other
//! tokens are lost.

use crate::{
    admin::api_servers::{Api, ApiServers},
    host::address::ApiListener,
};
use anyhow::Result;
use rustls::ServerConfig;
use std::{net::SocketAddr, sync::Arc};
use troop_admin::{AccessControl, Admin, AdminToken, Authenticated, ClusterControl, Service};
use troop_cluster::durable;
use troop_console::Console;
use troop_replica::admin_cluster::AdminCluster;
use troop_runtime::{Shutdown, TaskSet};
use troop_settings::{Listen, Settings};
use troop_stdx::{ListenAddr, clock::now_ms};
use troop_writer::ConfigStore;

const TOKEN_FILE: &str = "admin-token";

pub struct AdminAccess(Arc<AccessControl>);

impl AdminAccess {
    pub fn start(
        settings: &Settings,
        admin: &Arc<Admin>,
        store: Arc<ConfigStore>,
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Self {
        let options = Service::options(&**admin);
        let task = Arc::clone(&options.token_uses).keep(store);
        tasks.spawn("uses of Admin tokens", shutdown.clone().run_until_stopped(task));
        if let Some(log) = &options.audit_log {
            let task = Arc::clone(log).keep(now_ms);
            tasks.spawn("audit log", shutdown.clone().run_until_stopped(task));
        }
        let token = AdminToken::generate();
        let path = settings.data_dir.join(TOKEN_FILE);
        let line = format!("{}\n", token.to_text());
        if let Err(error) = durable::write_private(&path, line.as_bytes()) {
            tracing::warn!(%error, path = %path.display(), "the Admin token of this node cannot be written");
        }
        AdminAccess(AccessControl::new(Arc::clone(admin), token))
    }

    pub fn control(&self) -> Arc<AccessControl> {
        Arc::clone(&self.0)
    }

    /// Serves the Admin API on its listeners.
    pub fn open(
        &self,
        servers: &mut ApiServers,
        settings: &Settings,
        admin: &Arc<dyn Service>,
        listeners: Vec<ApiListener>,
        tls: Option<&ServerConfig>,
    ) -> Result<()> {
        // The listeners were bound in the same order as the entries of `admin_listen`.
        for (listener, listen) in listeners.into_iter().zip(&settings.admin_listen) {
            let rule = settings.token_rule(listen);
            let service: Arc<dyn Service> = Authenticated::new(Arc::clone(admin), &self.0, rule);
            servers.open(Api::Admin, &service, vec![listener], tls)?;
        }
        Ok(())
    }

    /// Serves the console on its listeners.
    pub fn open_console(
        &self,
        servers: &mut ApiServers,
        settings: &Settings,
        (admin, cluster): (&Arc<dyn Service>, &Arc<AdminCluster>),
        listeners: Vec<(Listen, ApiListener)>,
        tls: Option<&ServerConfig>,
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Result<()> {
        for (listen, listener) in listeners {
            let rule = settings.token_rule(&listen);
            let api = Authenticated::new(Arc::clone(admin), &self.0, rule);
            let console = Console::new(api, listen.ssl);
            let recording =
                Arc::clone(&console).record_traffic(Arc::clone(cluster) as Arc<dyn ClusterControl>);
            tasks.spawn(
                "traffic of the last hour",
                shutdown.clone().run_until_stopped(recording),
            );
            let address = listener.bound_address();
            servers.open(Api::Console, &(console as Arc<dyn Service>), vec![listener], tls)?;
            if let ListenAddr::Ip(address) = address {
                tracing::info!(url = url(address, listen.ssl), "open the console in a browser");
            }
        }
        Ok(())
    }
}

fn url(address: SocketAddr, is_https: bool) -> String {
    let scheme = if is_https { "https" } else { "http" };
    if address.ip().is_loopback() || address.ip().is_unspecified() {
        format!("{scheme}://localhost:{}", address.port())
    } else {
        format!("{scheme}://{address}")
    }
}
