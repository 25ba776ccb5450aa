//! Several nodes in one process, each with its own runtime, port and directory, so that one can be stopped or
//! killed without affecting the others.

use crate::{
    connector::{NodeAddresses, PlainConnector},
    until::{DEADLINE, until},
};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};
use tonic::{
    Extensions, Request, Status,
    service::interceptor::InterceptedService,
    transport::{Channel, Server, server::TcpIncoming},
};
use troop_proto::peer::peer_client::PeerClient;
use troop_raft_store::{
    AuthenticatedPeer, ClusterCheck, OpenError, Options, PeerService, RaftStore, network::CallMetadata,
};
use troop_store::{
    Guard, Key, Op, Outcome, RequestId, Revision, Store, Txn, WritableStore, read,
    state_machine::StateSummary,
};

pub const CLUSTER: &str = "c1";
/// Nodes with this id or a higher one are edges.
pub const FIRST_EDGE: u64 = 1_000;

/// Stands for the authority of the nodes' certificates. Calls belong to the one that was current when they began.
#[derive(Clone, Default)]
pub struct TestAuthority {
    current: Arc<AtomicU64>,
    refused: Arc<AtomicU64>,
}

impl TestAuthority {
    pub fn replace(&self) {
        self.current.fetch_add(1, Ordering::SeqCst);
    }

    /// Messages on streams that began under a former authority.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::SeqCst)
    }
}

#[derive(Clone)]
struct BegunUnder(u64);

/// Accepts the sender that the metadata names. [`claimed`] copies it to the request.
struct TrustClaims(TestAuthority);

impl ClusterCheck for TrustClaims {
    fn authenticate(&self, connection: &Extensions) -> Result<AuthenticatedPeer, Status> {
        let begun = connection.get::<BegunUnder>().map(|begun| begun.0);
        if begun != Some(self.0.current.load(Ordering::SeqCst)) {
            self.0.refused.fetch_add(1, Ordering::SeqCst);
            return Err(Status::unauthenticated("the authority was replaced"));
        }
        let peer = connection.get::<AuthenticatedPeer>().cloned();
        peer.ok_or_else(|| Status::unauthenticated("no sender in the metadata"))
    }
}

fn claimed(mut request: Request<()>, authority: &TestAuthority) -> Result<Request<()>, Status> {
    let current = authority.current.load(Ordering::SeqCst);
    request.extensions_mut().insert(BegunUnder(current));
    let from = request
        .metadata()
        .get("troop-from")
        .and_then(|from| from.to_str().ok());
    if let Some(node_id) = from.and_then(|from| from.parse().ok()) {
        let is_edge = node_id >= FIRST_EDGE;
        request
            .extensions_mut()
            .insert(AuthenticatedPeer { node_id, is_edge });
    }
    Ok(request)
}

struct Node {
    store: Arc<RaftStore>,
    runtime: Option<Runtime>,
}

impl Node {
    async fn start(
        options: Options,
        addresses: NodeAddresses,
        authority: TestAuthority,
    ) -> Result<Node, OpenError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let serving = runtime.spawn(open_and_serve(
            options,
            addresses,
            authority,
            runtime.handle().clone(),
        ));
        match serving.await.unwrap() {
            Ok(store) => Ok(Node {
                store,
                runtime: Some(runtime),
            }),
            Err(error) => {
                end(runtime).await;
                Err(error)
            }
        }
    }

    /// Like a killed process: no clean shutdown, no message to others.
    async fn kill(mut self) {
        let runtime = self.runtime.take().unwrap();
        drop(self);
        end(runtime).await;
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Waits until every task has ended, and with them every handle on the databases.
async fn end(runtime: Runtime) {
    tokio::task::spawn_blocking(move || runtime.shutdown_timeout(DEADLINE))
        .await
        .unwrap();
}

async fn open_and_serve(
    options: Options,
    addresses: NodeAddresses,
    authority: TestAuthority,
    runtime: tokio::runtime::Handle,
) -> Result<Arc<RaftStore>, OpenError> {
    let me = options.node_id;
    let connector = PlainConnector {
        addresses: addresses.clone(),
        runtime,
        channels: Mutex::default(),
    };
    let store = RaftStore::open(options, CLUSTER.into(), Arc::new(connector)).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    addresses.insert(me, listener.local_addr().unwrap());
    let service = PeerService::server(Arc::clone(&store), Arc::new(TrustClaims(authority.clone())));
    let service = InterceptedService::new(service, move |request| claimed(request, &authority));
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    tokio::spawn(
        Server::builder()
            .add_service(service)
            .serve_with_incoming(incoming),
    );
    Ok(store)
}

pub struct Cluster {
    nodes: BTreeMap<u64, Node>,
    addresses: NodeAddresses,
    pub authority: TestAuthority,
    tweak: fn(&mut Options),
    dir: TempDir,
}

impl Cluster {
    /// Voters 1 to `size` with default options.
    pub async fn of(size: u64) -> Cluster {
        Cluster::with(size, |_| ()).await
    }

    pub async fn with(size: u64, tweak: fn(&mut Options)) -> Cluster {
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            addresses: NodeAddresses::default(),
            authority: TestAuthority::default(),
            tweak,
            dir: tempfile::tempdir().unwrap(),
        };
        cluster.start(1).await;
        cluster.store(1).bootstrap("node-1").await.unwrap();
        // `bootstrap` returns before the election has ended.
        until("the first node leads and has applied its log", async || {
            cluster.store(1).linearize(DEADLINE).await.ok()
        })
        .await;
        for id in 2..=size {
            cluster.start(id).await;
            cluster.admit(id).await;
        }
        cluster
    }

    async fn admit(&self, id: u64) {
        until("a node becomes a voter", async || {
            // A new node does not learn who leads before it is added.
            let mut stores = self.nodes.values().map(|node| &node.store);
            let leader = stores.find(|store| store.status().role == "leader")?;
            leader.add_learner(id, &format!("node-{id}")).await.ok()?;
            leader.promote(std::collections::BTreeSet::from([id])).await.ok()
        })
        .await;
    }

    pub fn options(&self, id: u64) -> Options {
        let mut options = Options::new(self.dir(id), id);
        (self.tweak)(&mut options);
        options
    }

    pub fn dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    pub async fn start(&mut self, id: u64) {
        self.try_start(id).await.unwrap();
    }

    pub async fn try_start(&mut self, id: u64) -> Result<(), OpenError> {
        self.open(self.options(id)).await
    }

    /// Starts a node with different options than the rest.
    pub async fn start_with(&mut self, id: u64, change: impl FnOnce(&mut Options)) {
        let mut options = self.options(id);
        change(&mut options);
        self.open(options).await.unwrap();
    }

    async fn open(&mut self, options: Options) -> Result<(), OpenError> {
        let id = options.node_id;
        let node = Node::start(options, self.addresses.clone(), self.authority.clone()).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Opens the store of an edge, which is not one of the nodes of this cluster.
    pub async fn open_edge(&self, id: u64) -> Arc<RaftStore> {
        self.open_without_port(id, true).await
    }

    /// Opens a store on the caller's runtime. An earlier process of the node may need a moment to close the directory.
    pub async fn open_without_port(&self, id: u64, is_edge: bool) -> Arc<RaftStore> {
        until("the directory of the node can be opened", async || {
            let connector = PlainConnector {
                addresses: self.addresses.clone(),
                runtime: tokio::runtime::Handle::current(),
                channels: Mutex::default(),
            };
            let mut options = self.options(id);
            options.is_edge = is_edge;
            RaftStore::open(options, CLUSTER.into(), Arc::new(connector))
                .await
                .ok()
        })
        .await
    }

    pub async fn kill_all(&mut self) {
        for id in self.ids() {
            self.kill(id).await;
        }
    }

    pub async fn kill(&mut self, id: u64) {
        self.addresses.remove(id);
        self.nodes.remove(&id).unwrap().kill().await;
    }

    /// Stops a node cleanly.
    pub async fn stop(&mut self, id: u64) {
        self.store(id).stop().await;
        self.kill(id).await;
    }

    /// Opens a node's directory while it is in use.
    pub async fn start_twice(&self, id: u64) -> OpenError {
        match Node::start(
            self.options(id),
            NodeAddresses::default(),
            TestAuthority::default(),
        )
        .await
        {
            Ok(_) => panic!("one directory was opened twice"),
            Err(error) => error,
        }
    }

    pub async fn end(mut self) {
        for id in self.ids() {
            self.stop(id).await;
        }
    }

    /// Ids of the running nodes.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub fn store(&self, id: u64) -> &Arc<RaftStore> {
        &self.nodes[&id].store
    }

    pub fn dyn_store(&self, id: u64) -> Arc<dyn WritableStore> {
        Arc::clone(self.store(id)) as Arc<dyn WritableStore>
    }

    /// The leader, once all running nodes agree on it.
    pub async fn leader(&self) -> u64 {
        until("one of the nodes leads", async || {
            let named: Vec<_> = self
                .nodes
                .values()
                .map(|node| node.store.status().leader)
                .collect();
            let first = named[0].filter(|leader| self.nodes.contains_key(leader))?;
            named.iter().all(|leader| *leader == Some(first)).then_some(first)
        })
        .await
    }

    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        self.ids().into_iter().find(|id| *id != leader).unwrap()
    }

    /// Waits until the running nodes have applied the same entries, and checks that their states are equal.
    pub async fn wait_converged(&self) -> StateSummary {
        let summary = async || {
            // Asked each time: a leader that is replaced may lose the end of its log.
            let leader = self.leader().await;
            let upto = self.store(leader).status().last_log_index;
            let at = |node: &Node| node.store.status().applied_index;
            // A summary reads the whole state.
            if self.nodes.values().any(|node| at(node) < upto) {
                return None;
            }
            let summary = self.nodes.values().map(|node| node.store.summary().unwrap());
            let summary: Vec<StateSummary> = summary.collect();
            let same_revision = summary.iter().all(|n| n.revision == summary[0].revision);
            same_revision.then_some(summary)
        };
        let summary = until("all nodes applied the same", summary).await;
        for other in &summary {
            assert_eq!(other, &summary[0], "equal revisions, other contents");
        }
        summary[0]
    }

    /// The index of the last entry that any running node has.
    pub fn log_end(&self) -> u64 {
        let ends = self
            .nodes
            .values()
            .filter_map(|node| node.store.last_entry().unwrap());
        ends.map(|last| last.index).max().unwrap()
    }

    /// Waits until no running node has the entry after `index`, so that a node whose log ends there needs a snapshot.
    pub async fn purge_beyond(&self, index: u64) {
        for node in self.nodes.values() {
            until("the log is purged", async || {
                if node.store.purged_index() > index {
                    return Some(());
                }
                node.store.purge_log(index + 1).await;
                None
            })
            .await;
        }
    }

    /// A client that claims to be node `from` of `cluster`.
    pub fn client(
        &self,
        cluster: &str,
        from: u64,
        to: u64,
    ) -> PeerClient<InterceptedService<Channel, CallMetadata>> {
        let metadata = CallMetadata {
            cluster: cluster.to_owned(),
            from,
            to,
        };
        let reached = self.ids().into_iter().find(|id| *id == to).unwrap_or(1);
        let channel = self
            .addresses
            .channel(reached, &tokio::runtime::Handle::current());
        PeerClient::with_interceptor(channel, metadata)
    }
}

/// The leader keeps its lease through a stall of six seconds. Only for tests that need no election.
pub fn with_steady_leader(options: &mut Options) {
    options.pinned_timing.election_timeout = Some(Duration::from_secs(10));
}

pub fn key(id: &str) -> Key {
    Key::record("services", id.as_bytes())
}

pub fn txn(sequence: u64, guards: Vec<Guard>, ops: Vec<Op>) -> Txn {
    Txn {
        request: RequestId { client: 7, sequence },
        guards,
        ops,
        ensures: Vec::new(),
        stamped_at_ms: 0,
        actor: "test".into(),
    }
}

pub fn put(id: &str, value: impl Into<Bytes>) -> Op {
    Op::Put {
        key: key(id),
        value: value.into(),
    }
}

/// Writes one record through `store` and returns its revision.
pub async fn write(store: &RaftStore, sequence: u64, id: &str, value: impl Into<Bytes>) -> Revision {
    let outcome = store
        .propose(txn(sequence, Vec::new(), vec![put(id, value)]), DEADLINE)
        .await;
    match outcome.unwrap() {
        Outcome::Applied(revision) => revision,
        refused => panic!("an unguarded write was refused: {refused:?}"),
    }
}

/// The value of a record in `store`.
pub fn value_of(store: &RaftStore, id: &str) -> Option<Bytes> {
    let row = read(store, |view| view.get(&key(id))).unwrap();
    row.map(|row| row.value)
}

/// Deadline for one transfer of leadership. If the old leader wins the election, no other node ever takes over.
pub const TRANSFER_DEADLINE: Duration = Duration::from_secs(5);

/// Deadline for writes without a quorum.
pub const SHORT_DEADLINE: Duration = Duration::from_millis(400);
