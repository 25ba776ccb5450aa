//! This node as a part of its cluster: the store, the peer port, and the configuration that it starts with.

use super::{
    cluster_tasks, diverged_edge,
    identity::Identity,
    process::{ExitReason, Process},
};
use crate::{
    cluster::{encryption, endpoints, node_versions::ClusterVersions},
    host::address,
    initial_config::{declarative_config::DeclarativeConfig, kong_database},
    options::part_options,
    plugins,
    stop::Background,
};
use anyhow::{Context, Result};
use std::{net::TcpListener, sync::Arc};
use troop_cluster::{
    announce::Announcer,
    bootstrap::Bootstrapped,
    catch_up::{catch_up, delete_edge_seeds},
    cluster::{Cluster, ClusterAddresses, Departure},
    connect::PeerConnector,
    data_dir::DataDir,
    ephemeral::EphemeralNode,
    startup::bootstrap_or_register,
};
use troop_encryption::rewriter::Rewriter;
use troop_gateway::Plugins;
use troop_raft_store::RaftStore;
use troop_schema::Descriptors;
use troop_writer::ConfigStore;

pub struct Member {
    pub cluster: Arc<Cluster>,
    /// With the values as they are stored.
    pub store: Arc<RaftStore>,
    /// For all who read or write the configuration.
    pub records: Arc<ConfigStore>,
    pub encryption: Arc<Rewriter>,
    pub background: Background,
    is_joining: bool,
}

impl Member {
    pub async fn start(
        process: &Process<'_>,
        identity: Identity,
        peer: TcpListener,
        plugins: &Descriptors,
    ) -> Result<Self> {
        let (settings, raft) = (process.settings, process.raft);
        let Identity {
            dir,
            join_options,
            bootstrapped,
        } = identity;
        let (store, connector) = open_store(process, &dir, &bootstrapped).await?;
        let advertise = address::keep_known(settings, join_options.advertise, &store)?;
        let Bootstrapped {
            identity,
            new_authority,
            seeds,
        } = bootstrapped;
        tracing::info!(node_id = identity.node_id(), cluster = %identity.cluster_id(), advertise, "node starting");
        let is_joining = !seeds.is_empty();
        let addresses = ClusterAddresses {
            advertise,
            join: join_options.join,
        };
        let cluster = Cluster::new(
            dir,
            Arc::clone(&store),
            connector,
            addresses,
            join_options.cluster_secret,
            raft.handle().clone(),
        );
        // Before the peer port opens: edges ask whether there are endpoints.
        endpoints::start(settings, &cluster, process.background());
        let tasks = process.tasks.clone();
        let background = cluster_tasks::start(&cluster, peer, settings, &process.shutdown, tasks, raft)?;
        let (encryption, records) =
            encryption::start(settings, &cluster, store.clone(), process.background());
        let budget =
            crate::cluster::config_budget::start(settings, &cluster, plugins.clone(), process.background());
        let versions = Arc::new(ClusterVersions(Arc::clone(&cluster)));
        let records = ConfigStore::new(records, versions, Some(budget), plugins.clone());
        diverged_edge::start(process, &cluster, &store);
        let registering = bootstrap_or_register(Arc::clone(&cluster), new_authority, seeds);
        process.spawn_on_raft("registration", registering);
        let announcing = Arc::clone(&cluster);
        let announcing = async move { Announcer(&announcing).keep_announcing().await };
        process.spawn_on_raft("announce", announcing);
        if settings.ephemeral {
            let (own, notice) = (Arc::clone(&cluster), settings.drain_notice);
            let leaving = async move { EphemeralNode(&own).leave_when_lost(notice).await };
            process.spawn_on_raft("loss of the cluster", leaving);
        }
        Ok(Member {
            cluster,
            store,
            records,
            encryption,
            background,
            is_joining,
        })
    }

    /// Gets the configuration that the proxy starts with. Returns why the node ends, if that comes first.
    pub async fn configure(
        &self,
        process: &Process<'_>,
        plugins: &Arc<Plugins>,
        declarative_config: Option<DeclarativeConfig>,
    ) -> Result<Option<ExitReason>> {
        let (cluster, records, shutdown) = (&self.cluster, &self.records, &process.shutdown);
        let configuring = async {
            // A new node opens no listener before it has the configuration: it would answer each request with
            // "no route".
            if self.is_joining {
                catch_up(cluster).await?;
                delete_edge_seeds(cluster);
            }
            self.encryption.check().await?;
            plugins::refresh(plugins, records).await?;
            let catalog = plugins.catalog().load();
            kong_database::import_once(process.settings, cluster, records, &catalog, shutdown).await?;
            if let Some(declarative_config) = declarative_config
                && let Some(reloader) = declarative_config
                    .apply(records, plugins, self.is_joining)
                    .await?
            {
                reloader.spawn(shutdown.clone(), &process.tasks);
            }
            Ok(None)
        };
        tokio::select! {
            configured = configuring => configured,
            exit_reason = self.wait_for_exit(process) => Ok(Some(exit_reason)),
        }
    }

    pub async fn wait_for_exit(&self, process: &Process<'_>) -> ExitReason {
        let mut departure = self.cluster.departure();
        let departed = async {
            match departure.wait_for(Option::is_some).await {
                Ok(why) => *why,
                Err(_) => None,
            }
        };
        tokio::select! {
            () = process.shutdown.draining() => ExitReason::Stopped,
            why = departed => {
                let (reason, exit_reason) = match why {
                    Some(Departure::Duplicate) => ("another process runs as this node", ExitReason::Duplicate),
                    Some(Departure::Abandoned) => ("this node has to restart to join the new cluster", ExitReason::Abandoned),
                    Some(Departure::Removed) | None => ("this node was removed from the cluster", ExitReason::Removed),
                };
                process.shutdown.drain(reason);
                exit_reason
            }
        }
    }
}

async fn open_store(
    process: &Process<'_>,
    dir: &DataDir,
    bootstrapped: &Bootstrapped,
) -> Result<(Arc<RaftStore>, Arc<PeerConnector>)> {
    let identity = bootstrapped.identity.clone();
    let cluster_id = identity.cluster_id().to_string();
    let mut options =
        part_options::store_options(process.settings, dir.path().to_owned(), identity.node_id());
    options.is_edge = identity.peer_identity().is_edge;
    let connector = Arc::new(PeerConnector::new(identity, process.raft.handle().clone()));
    let opening = RaftStore::open(options, cluster_id, connector.clone());
    let store = process.raft.spawn(opening).await.context("opening the store")??;
    process.open_store.set(&store);
    Ok((store, connector))
}
