//! Starts a member or an edge. It determines the node's identity, opens the store and the peer port, waits for the
//! configuration, lets the caller start its proxy, and starts the maintenance tasks.

use crate::{
    cluster_tasks, config_budget, diverged_edge, encryption, endpoints,
    leadership::leads,
    lost_fields,
    node_versions::ClusterVersions,
    options,
    process::{ExitReason, Process},
    replica::Replica,
    store_handle::StoreHandle,
};
use anyhow::{Context as _, Result};
use std::{net::SocketAddr, sync::Arc};
use troop_catalog::CurrentCatalog;
use troop_cluster::{
    bootstrap::{Bootstrapped, JoinOptions, load_or_create_identity},
    catch_up::{catch_up, delete_edge_seeds},
    clocks::{self, agreed_time},
    cluster::{Cluster, ClusterAddresses},
    cluster_secret::ClusterSecret,
    connect::PeerConnector,
    data_dir::DataDir,
    flavor_check,
    identity::NodeIdentity,
    retention,
    sockets::Listener,
    token::JoinToken,
    writer::WRITE_DEADLINE,
};
use troop_raft_store::{RaftStore, disk::Layout};
use troop_schema::Descriptors;
use troop_writer::{ConfigStore, expiry::remove_expired};

/// The data directory, peer listener and credentials that a node has before it knows its cluster.
pub struct Joining<L> {
    pub dir: DataDir,
    pub peer: L,
    /// The address to which `peer` is bound. `advertise` is the address at which the other nodes reach it.
    pub peer_address: SocketAddr,
    pub advertise: String,
    pub token: Option<JoinToken>,
    pub cluster_secret: Option<ClusterSecret>,
}

/// The entity schemas and plugin descriptors, which define what a node's configuration may contain.
pub struct Schemas {
    pub catalog: CurrentCatalog,
    pub descriptors: Descriptors,
}

/// The startup steps that the caller (the `troop` binary or the simulation) supplies, in the order in which they are
/// called.
#[expect(
    async_fn_in_trait,
    reason = "a start runs on one thread, so its futures need not be Send"
)]
pub trait Program {
    type Plugins;
    type Proxy;

    fn load_plugins(&mut self, identity: &NodeIdentity) -> Result<(Self::Plugins, Schemas)>;

    /// Called once the store is open. Returns the address to advertise, which may be replaced by a better one from the
    /// stored membership.
    fn store_opened(&mut self, store: &Arc<RaftStore>, advertise: String) -> Result<String>;

    /// Writes the initial configuration, if the settings name one. By this point, the node has its cluster's
    /// configuration and can decrypt it.
    async fn configure(&mut self, replica: &Replica, plugins: &Self::Plugins) -> Result<()>;

    async fn start_proxy(self, replica: &Replica, plugins: &Self::Plugins) -> Result<Self::Proxy>;
}

pub enum Started<P: Program> {
    Serving(Replica, P::Plugins, P::Proxy),
    /// The node was told to stop, or left its cluster, before it began to serve. All its components have stopped.
    Ended(ExitReason),
}

/// Starts a node. A restarted node serves its stored configuration at once, even without the other nodes. A new node
/// first catches up with the cluster.
pub async fn start<P: Program>(
    process: &Process<'_>,
    joining: Joining<impl Listener>,
    mut program: P,
) -> Result<Started<P>> {
    let join_options = JoinOptions {
        name: process.node_name(),
        advertise: joining.advertise.clone(),
        join: process.settings.join.iter().map(ToString::to_string).collect(),
        token: joining.token.clone(),
        cluster_secret: joining.cluster_secret.clone(),
        is_ephemeral: process.settings.ephemeral,
        role: options::join_role(process.settings),
    };
    let save_state = |former: &NodeIdentity| diverged_edge::save_stopped(process, &joining.dir, former);
    let found = tokio::select! {
        found = load_or_create_identity(&joining.dir, &join_options, &joining.peer, &process.raft, save_state) => found?,
        () = process.shutdown.draining() => return Ok(Started::Ended(ExitReason::Stopped)),
    };
    let (plugins, schemas) = program.load_plugins(&found.identity)?;
    let replica = open(
        process,
        (joining, join_options.join),
        found,
        schemas,
        &mut program,
    )
    .await?;
    let configuring = async {
        // A new node opens no listener until it has the configuration, because it would respond to every request with
        // "no route".
        if replica.is_joining {
            catch_up(&replica.cluster).await?;
            delete_edge_seeds(&replica.cluster);
        }
        replica.encryption.check().await?;
        program.configure(&replica, &plugins).await
    };
    let exit_reason = tokio::select! {
        configured = configuring => configured.map(|()| None)?,
        exit_reason = replica.wait_for_exit(process) => Some(exit_reason),
    };
    if let Some(exit_reason) = exit_reason {
        replica.end(process).await;
        return Ok(Started::Ended(exit_reason));
    }
    let proxy = program.start_proxy(&replica, &plugins).await?;
    start_upkeep(process, &replica);
    Ok(Started::Serving(replica, plugins, proxy))
}

async fn open(
    process: &Process<'_>,
    (joining, join): (Joining<impl Listener>, Vec<String>),
    found: Bootstrapped,
    Schemas { catalog, descriptors }: Schemas,
    program: &mut impl Program,
) -> Result<Replica> {
    let is_restarted = Layout::is_used(joining.dir.path());
    let (store, connector) = open_store(process, &joining.dir, &found.identity).await?;
    let advertise = program.store_opened(&store, joining.advertise)?;
    tracing::info!(node_id = store.node_id(), cluster = %store.cluster(), advertise, "node starting");
    let (addresses, secret) = (ClusterAddresses { advertise, join }, joining.cluster_secret);
    let cluster = Cluster::new(
        joining.dir,
        Arc::clone(&store),
        connector,
        addresses,
        secret,
        process.raft.clone(),
    );
    // Start this before the peer port opens, because connecting edges ask whether there are endpoints.
    endpoints::start(process.settings, &cluster, process.background());
    let peer_port = cluster_tasks::open_peer_port(process, &cluster, &joining.peer)?;
    tracing::info!(address = %joining.peer_address, protocols = "grpc with tls, to other nodes", "the peer port listens");
    let (encryption, records) =
        encryption::start(process.settings, &cluster, store.clone(), process.background());
    let budget = config_budget::start(process, &cluster, descriptors.clone());
    let versions = Arc::new(ClusterVersions(Arc::clone(&cluster)));
    let records = ConfigStore::new(records, versions, Some(budget), descriptors);
    diverged_edge::start(process, &cluster, &store);
    let is_joining = !found.seeds.is_empty();
    cluster_tasks::take_part(process, &cluster, found);
    Ok(Replica {
        cluster,
        store: StoreHandle(store),
        records,
        encryption,
        catalog,
        is_joining,
        is_restarted,
        peer_port,
        ledger: Default::default(),
    })
}

pub(crate) async fn open_store(
    process: &Process<'_>,
    dir: &DataDir,
    identity: &NodeIdentity,
) -> Result<(Arc<RaftStore>, Arc<PeerConnector>)> {
    let mut options = process.store_options(dir, identity.node_id());
    options.is_edge = identity.peer_identity().is_edge;
    let connector = Arc::new(PeerConnector::new(identity.clone(), process.raft.clone()));
    let opening = RaftStore::open(options, identity.cluster_id().to_string(), connector.clone());
    let store = process.raft.spawn(opening).await.context("opening the store")??;
    Ok((store, connector))
}

fn start_upkeep(process: &Process<'_>, replica: &Replica) {
    let (cluster, catalog) = (|| Arc::clone(&replica.cluster), || replica.catalog.clone());
    process.spawn("trusted clock", clocks::keep_storing(cluster()));
    // An edge never leads.
    if !replica.cluster.is_edge() {
        let watching = lost_fields::watch(cluster(), replica.records.clone(), catalog());
        process.spawn("watch for lost fields", watching);
        let (task_cluster, store, catalog) = (cluster(), replica.records.clone(), catalog());
        process.spawn("expiry", async move {
            let node = (|| leads(&task_cluster), || agreed_time(&task_cluster));
            remove_expired(store, catalog, node, WRITE_DEADLINE).await;
        });
    }
    let retention = options::retention(process.settings);
    process.spawn(
        "history retention",
        retention::run(cluster(), catalog(), retention),
    );
    let checking = flavor_check::watch(cluster(), process.settings.router_flavor.as_str());
    process.spawn("flavor check", checking);
}
