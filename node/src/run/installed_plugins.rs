//! The plugins that this node can run, and the state that they share.

use crate::{
    options::{kong_configuration, part_options},
    plugins,
};
use anyhow::{Context, Result};
use std::sync::Arc;
use troop_cluster::identity::NodeIdentity;
use troop_gateway::Plugins;
use troop_plugin_api::Node;
use troop_plugin_server::Supervisor;
use troop_plugins::{ClusterCounters, Spending};
use troop_replica::Process;
use troop_schema::{Descriptors, Registry};
use uuid::Uuid;

pub struct InstalledPlugins {
    pub all: Arc<Plugins>,
    pub descriptors: Descriptors,
    pub lua: Arc<troop_lua::Runtime>,
    pub servers: Supervisor,
    pub counters: Arc<ClusterCounters>,
    pub spending: Arc<Spending>,
    /// This node as plugins see it.
    pub node: Node,
    pub node_uuid: Uuid,
}

impl InstalledPlugins {
    pub fn load(process: &Process<'_>, identity: &NodeIdentity) -> Result<Self> {
        let settings = process.settings;
        // Counter names are hashed with the cluster id: all nodes know it, and clients do not.
        let counters = Arc::new(ClusterCounters::new(
            identity.node_id(),
            identity.cluster_id().as_u128(),
        ));
        // The node's UUID is derived from the cluster id and the node id, so it is stable and unique per node.
        let node_uuid = Uuid::from_u128(
            identity
                .cluster_id()
                .as_u128()
                .wrapping_add(u128::from(identity.node_id())),
        );
        let node = Node {
            id: node_uuid.to_string(),
            hostname: process.hostname.clone(),
        };
        for (name, size) in &settings.lua_shared_dicts.0 {
            let max_bytes = size.limit().and_then(|bytes| usize::try_from(bytes).ok());
            troop_lua::define_dictionary(name, max_bytes.unwrap_or(usize::MAX));
        }
        let mut configuration = kong_configuration::all(process.loaded);
        configuration.insert("cluster_id".to_owned(), identity.cluster_id().to_string().into());
        let lua = troop_lua::Runtime::new(part_options::lua_options(settings, configuration, node.clone()));
        let spending = Arc::<Spending>::default();
        let allowed = plugins::allowed(settings, &counters, &spending, &lua)?;
        let schemas = troop_plugins::schemas(&allowed.plugins);
        let registry = Registry::of_flavor(settings.router_flavor, schemas)
            .context("the plugins' schemas contradict each other")?
            .with_descriptors(&allowed.bundled);
        let servers = settings.plugin_servers.0.iter();
        let needed = servers.filter(|server| allowed.servers.contains(&server.name));
        let servers = Supervisor::start(needed, process.background());
        Ok(InstalledPlugins {
            descriptors: allowed.bundled.clone(),
            all: plugins::with_stored(Arc::new(registry), allowed, &lua),
            lua,
            servers,
            counters,
            spending,
            node,
            node_uuid,
        })
    }
}
