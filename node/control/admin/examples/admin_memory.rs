//! The Admin API over an in-memory store, for trying it out and for replaying requests against it.
//!
//! `cargo run -p troop-admin --example admin_memory -- 127.0.0.1:8001 [127.0.0.1:8007]`

#[path = "../tests/support/member_control.rs"]
mod member_control;
#[path = "../tests/support/single_node.rs"]
mod single_node;

use std::{error::Error, sync::Arc};
use tokio::net::TcpListener;
use troop_admin::{
    AccessControl, Admin, AdminParts, AdminToken, ListenerProtocol, Options, PluginInfo, StatusApi,
    StatusParts, serve,
};
use troop_catalog::Catalog;
use troop_plugin_api::Plugin;
use troop_runtime::Shutdown;
use troop_schema::Registry;
use troop_store::MemoryStore;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut addresses = std::env::args().skip(1);
    let admin_at = addresses.next().unwrap_or_else(|| "127.0.0.1:8001".to_owned());
    let status_at = addresses.next().unwrap_or_else(|| "127.0.0.1:0".to_owned());

    let plugins = troop_plugins::bundled();
    let registry = Registry::new(plugins.iter().map(|plugin| plugin.schema()).collect())?;
    let catalog = Arc::new(Catalog::new(Arc::new(registry)));
    let store = troop_admin::ConfigStore::alone(Arc::new(MemoryStore::new()));
    let node = single_node::SingleNode::new(
        store.clone(),
        plugins.iter().map(|plugin| node_info(&**plugin)).collect(),
    );
    let options = Options::default();

    let admin = Admin::new(AdminParts {
        store: store.clone(),
        catalog: Arc::clone(&catalog).into(),
        serving: node.clone(),
        cluster: node.clone(),
        node_info: node.clone(),
        options: options.clone(),
    });
    let status = StatusApi::new(StatusParts {
        store,
        catalog,
        serving: node.clone(),
        cluster: node.clone(),
        node_info: node,
        access: AccessControl::new(Arc::clone(&admin), AdminToken::generate()),
        options,
    });
    let shutdown = Shutdown::new();
    let admin = serve(
        admin,
        TcpListener::bind(admin_at).await?.into(),
        ListenerProtocol::default(),
        shutdown.clone(),
    );
    let status = serve(
        status,
        TcpListener::bind(status_at).await?.into(),
        ListenerProtocol::default(),
        shutdown,
    );
    tokio::join!(admin, status);
    Ok(())
}

fn node_info(plugin: &dyn Plugin) -> PluginInfo {
    PluginInfo {
        name: plugin.name().to_owned(),
        version: plugin.version().to_owned(),
        priority: i64::from(plugin.priority()),
    }
}
