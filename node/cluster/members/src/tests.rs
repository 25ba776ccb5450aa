//! Clusters in this process. Each node has its own runtime, peer port and directory, so that it can be killed.

mod empty_members;
mod epochs;
mod interrupted_changes;
mod old_nodes;
mod slow_links;

use crate::{
    credentials::{
        authority::{Authority, NodeKey},
        cluster_secret::ClusterSecret,
        data_dir::DataDir,
        identity::NodeIdentity,
        peer::PeerIdentity,
        token::Role,
    },
    health::freshness::FreshnessWatch,
    joining::start_files::Seed,
    maintenance,
    records::member_records::{self, NodeRow},
    services::port,
    startup::bootstrap_or_register,
    state::cluster::{Cluster, ClusterAddresses},
    testing,
    transport::{connect::PeerConnector, sockets::Listener},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::runtime::{Builder, Handle, Runtime};
use troop_raft_store::{Options, RaftStore};
use troop_stdx::clock::now_ms;
use troop_store::{Key, Op, Store, read};

/// The timeout of a test step. It is several times what the slowest test needs on an idle machine.
const DEADLINE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SECRET: &str = "a cluster secret that is long enough for tests";

#[track_caller]
fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < end, "not within {DEADLINE:?}: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().unwrap()
}

struct Node {
    cluster: Arc<Cluster>,
    runtime: Runtime,
}

/// The parts of a test node that survive its restarts.
struct Machine {
    identity: NodeIdentity,
    listen: SocketAddr,
    advertise: SocketAddr,
    /// Reserves the port until the node's first start.
    listener: Option<TcpListener>,
}

struct TestCluster {
    running: BTreeMap<u64, Node>,
    machines: BTreeMap<u64, Machine>,
    authority: Authority,
    directory: tempfile::TempDir,
}

impl TestCluster {
    /// Creates a cluster in which node 1 is set up but not started.
    fn unstarted() -> Self {
        let mut cluster = TestCluster {
            running: BTreeMap::new(),
            machines: BTreeMap::new(),
            authority: testing::cluster(1),
            directory: tempfile::tempdir().unwrap(),
        };
        cluster.add_machine(1, Role::Voter);
        cluster
    }

    /// Starts a cluster of voters with the ids 1 to `size`.
    fn of(size: u64) -> Self {
        let mut cluster = TestCluster::unstarted();
        cluster.bootstrap();
        for id in 2..=size {
            cluster.add_machine(id, Role::Voter);
            cluster.join(id, Role::Voter);
        }
        until("all nodes vote", || {
            let leader = cluster.leader();
            let _ = leader
                .runtime
                .block_on(leader.cluster.store.promote((1..=size).collect()));
            let has_all = |node: &Node| node.voters().len() as u64 == size;
            cluster.running.values().all(has_all).then_some(())
        });
        cluster
    }

    fn bootstrap(&mut self) {
        self.start(1);
        let authority = Authority::from_bytes(self.authority.to_bytes().expose()).unwrap();
        let Node { cluster, runtime } = &self.running[&1];
        runtime.block_on(bootstrap_or_register(
            Arc::clone(cluster),
            Some(authority),
            Vec::new(),
        ));
    }

    fn add_machine(&mut self, node_id: u64, role: Role) {
        let key = NodeKey::generate().unwrap();
        let subject = PeerIdentity {
            cluster_id: self.authority.cluster_id(),
            node_id,
            is_edge: role == Role::Edge,
        };
        let signed = self.authority.sign(&key.csr_der().unwrap(), subject, now_ms());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = listener.local_addr().unwrap();
        let machine = Machine {
            identity: NodeIdentity::new(format!("node-{node_id}"), signed.unwrap(), key).unwrap(),
            listen,
            advertise: listen,
            listener: Some(listener),
        };
        self.machines.insert(node_id, machine);
    }

    /// Admits and starts a node that was set up with `add_machine`. A member begins as a learner.
    fn join(&mut self, id: u64, role: Role) {
        let mut row = NodeRow::joined(format!("node-{id}"), role, 0);
        row.founder = Some(id);
        self.write(member_records::returned_key(id), row.to_bytes().unwrap().into());
        self.start(id);
        let address = self.machines[&id].advertise.to_string();
        if role != Role::Edge {
            until("the learner is added", || {
                let Node { cluster, runtime } = self.leader();
                runtime.block_on(cluster.store.add_learner(id, &address)).ok()
            });
        }
    }

    fn options(&self, id: u64) -> Options {
        Options {
            disk_reserve_bytes: 0,
            is_edge: self.machines[&id].identity.peer_identity().is_edge,
            ..Options::new(self.directory.path().join(id.to_string()), id)
        }
    }

    fn listener(&mut self, id: u64) -> TcpListener {
        let machine = self.machines.get_mut(&id).unwrap();
        let bind = || until("the port is free", || TcpListener::bind(machine.listen).ok());
        let listener = machine.listener.take().unwrap_or_else(bind);
        listener.set_nonblocking(true).unwrap();
        listener
    }

    fn start(&mut self, id: u64) {
        let (listener, options, runtime) = (self.listener(id), self.options(id), runtime());
        let machine = &self.machines[&id];
        let cluster = runtime.block_on(async {
            let dir = DataDir::open(&options.data_dir).unwrap();
            let connector = Arc::new(PeerConnector::new(machine.identity.clone(), Handle::current()));
            let cluster_id = self.authority.cluster_id().to_string();
            let store = RaftStore::open(options, cluster_id, connector.clone()).await;
            let addresses = ClusterAddresses {
                advertise: machine.advertise.to_string(),
                join: Vec::new(),
            };
            let secret = Some(ClusterSecret::new(SECRET));
            let cluster = Cluster::new(
                dir,
                store.unwrap(),
                connector,
                addresses,
                secret,
                Handle::current(),
            );
            cluster.set_served(cluster.store.applied());
            let listener = Listener::incoming(&listener).unwrap();
            tokio::spawn(port::serve(&cluster, listener, std::future::pending()).unwrap());
            cluster
        });
        runtime.spawn(maintenance::run(Arc::clone(&cluster), Duration::ZERO));
        let watched = Arc::clone(&cluster);
        runtime.spawn(async move { FreshnessWatch(&watched).watch_freshness(None).await });
        if cluster.is_edge() {
            let address = self.machines[&1].advertise.to_string();
            runtime.spawn(bootstrap_or_register(
                Arc::clone(&cluster),
                None,
                vec![Seed { id: 1, address }],
            ));
        }
        self.running.insert(id, Node { cluster, runtime });
    }

    fn kill(&mut self, id: u64) {
        let Node { cluster, runtime } = self.running.remove(&id).unwrap();
        drop(cluster);
        runtime.shutdown_timeout(DEADLINE);
    }

    fn node(&self, id: u64) -> &Arc<Cluster> {
        &self.running[&id].cluster
    }

    fn leader(&self) -> &Node {
        until("a node leads with a quorum", || {
            self.running.values().find(|node| {
                let status = node.cluster.store.status();
                status.role == "leader" && status.quorum
            })
        })
    }

    fn write(&self, key: Key, value: Vec<u8>) {
        let value = value.into();
        let ops = vec![Op::Put { key, value }];
        until("a write is committed", || {
            let Node { cluster, runtime } = self.leader();
            // The tests write entities, which the cluster's own writer refuses.
            let txn = troop_store::Txn {
                request: troop_store::RequestId {
                    client: rand::random(),
                    sequence: 0,
                },
                guards: Vec::new(),
                ops: ops.clone(),
                ensures: Vec::new(),
                stamped_at_ms: troop_stdx::clock::now_ms(),
                actor: "test".to_owned(),
            };
            let deadline = crate::records::writer::WRITE_DEADLINE;
            runtime
                .block_on(troop_store::WritableStore::propose(
                    &*cluster.store,
                    txn,
                    deadline,
                ))
                .ok()
        });
    }
}

impl Node {
    /// Returns the voters as this node sees them. The set is empty during a joint configuration.
    fn voters(&self) -> BTreeSet<u64> {
        let members = self.cluster.store.members();
        let is_settled = members.iter().all(|member| !member.is_changing);
        let voters = members.iter().filter(|member| member.voter && is_settled);
        voters.map(|member| member.id).collect()
    }
}

fn record(name: &str) -> Key {
    Key::record("services", name.as_bytes())
}

fn has(node: &Cluster, key: &Key) -> bool {
    read(&*node.store, |view| view.get(key)).unwrap().is_some()
}
