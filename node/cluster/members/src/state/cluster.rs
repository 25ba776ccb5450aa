//! This node's handle to its cluster, which the rest of troop and the services of the peer port share.

use crate::{
    credentials::{
        cluster_secret::ClusterSecret,
        current_identity::CurrentIdentity,
        data_dir::{DataDir, Removal},
        token::Role,
    },
    records::{
        member_records::{self, Admitted, MemberRecordsError},
        writer::{self, WRITE_DEADLINE, Writer},
    },
    state::{
        callers::Callers,
        cluster_time::ClusterTime,
        edge_leases::Edges,
        freshness_marks::Freshness,
        last_contacts::LastContacts,
        missing_edges::MissingEdges,
        process::{Duplicate, Process},
    },
    transport::{connect::PeerConnector, listen::ConnectionOrigin, require_member::REMOVED},
};
use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::watch};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use troop_api_types::cluster::ClosedListener;
use troop_endpoints::EndpointTable;
use troop_health::{Exclusion, OtherCluster, ProgramState};
use troop_proto::peer::cluster_client::ClusterClient;
use troop_raft_store::{Connector, RaftStatus, RaftStore, TrafficClass, network::CallMetadata};
use troop_stdx::clock::now_ms;
use troop_store::{
    Revision, Store, ViewError, WritableStore,
    feature_level::{self, FeatureLevel},
    read,
};

/// The timeout of one cluster management call to another node.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection from a node of another cluster is remembered. Such nodes retry at least every second.
const FOREIGN_CONNECTION_RECENT: Duration = Duration::from_secs(5);
/// The timeout for a member's report. It is short, so that a dead member does not block the status. Round-trip times
/// are added for a distant member.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) type ClusterPeer = ClusterClient<InterceptedService<Channel, CallMetadata>>;

/// Why this process is no longer a node of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The node was removed for good.
    Removed,
    /// Another process runs as this node. This one uses a copy of its data directory.
    Duplicate,
    /// The ephemeral cluster was lost. At its next start, the node joins the cluster that has replaced it.
    Abandoned,
}

#[derive(Clone, Debug, Default)]
pub struct ClusterAddresses {
    /// The `host:port` at which other nodes reach this node's peer port.
    pub advertise: String,
    /// Peer addresses of members, from the settings.
    pub join: Vec<String>,
}

/// The interface through which the cluster code gets status information from the other parts of this node.
pub trait QueryHandler: Send + Sync + 'static {
    /// Returns the state of this node's other parts, as input for the health verdict. This is called often.
    fn state(&self) -> ProgramState {
        ProgramState::default()
    }

    /// Returns the listeners that this node does not serve. This is called often.
    fn closed_listeners(&self) -> Vec<ClosedListener> {
        Vec::new()
    }

    /// Returns a text that lists the certificates in the configuration that are about to expire, if there are any.
    fn expiring_certificates(&self) -> Option<String> {
        None
    }
}

pub struct Cluster {
    pub(crate) identity: Arc<CurrentIdentity>,
    /// Locked while the identity is replaced.
    pub(crate) renewing: Mutex<()>,
    /// The leader holds this lock while it changes the voters. Two changes that are each safe could together cost the
    /// quorum.
    pub(crate) changing_voters: tokio::sync::Mutex<()>,
    pub(crate) topics: troop_topics::ChannelState,
    pub(crate) dir: DataDir,
    pub(crate) store: Arc<RaftStore>,
    pub(crate) connector: Arc<PeerConnector>,
    pub(crate) writer: Writer,
    pub(crate) advertise: String,
    pub(crate) join: Vec<String>,
    /// The cluster secret, which lets new nodes join without a token.
    pub(crate) cluster_secret: Option<ClusterSecret>,
    pub(crate) process: Process,
    pub(crate) runtime: Handle,
    pub(crate) duplicate: Mutex<Option<Duplicate>>,
    pub(crate) callers: Callers,
    pub(crate) edges: Edges,
    pub(crate) endpoints: Arc<EndpointTable>,
    pub(crate) missing_edges: MissingEdges,
    pub(crate) last_contacts: LastContacts,
    pub(crate) time: ClusterTime,
    pub(crate) freshness: Freshness,
    pub(crate) other_cluster: watch::Sender<Option<OtherCluster>>,
    /// Set if the cluster has excluded this node while it keeps running. The value is the reason.
    pub(crate) exclusion: watch::Sender<Option<Exclusion>>,
    /// The setting `ephemeral`.
    pub(crate) is_ephemeral: AtomicBool,
    pub(crate) abandoned: AtomicBool,
    /// Why the last read of the admitted nodes failed.
    pub(crate) records_error: watch::Sender<Option<String>>,
    foreign_connection: Mutex<Option<Instant>>,
    pub(crate) save_state: OnceLock<SaveState>,
    served: OnceLock<watch::Receiver<Revision>>,
    encryption_keys: OnceLock<Vec<String>>,
    query_handler: OnceLock<Arc<dyn QueryHandler>>,
    departure: watch::Sender<Option<Departure>>,
}

type SaveState = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

impl Cluster {
    /// Creates the handle. Connections run on `runtime`. The data plane is attached later with [`Cluster::set_served`],
    /// because a joining node has nothing to serve yet.
    pub fn new(
        dir: DataDir,
        store: Arc<RaftStore>,
        connector: Arc<PeerConnector>,
        addresses: ClusterAddresses,
        cluster_secret: Option<ClusterSecret>,
        runtime: Handle,
    ) -> Arc<Self> {
        let identity = Arc::clone(connector.identity());
        let time = ClusterTime::new(dir.stored_clock());
        let port: Arc<dyn WritableStore> = store.clone();
        let writer = Writer::new(port, format!("node {}", identity.node_id()));
        Arc::new(Cluster {
            identity,
            renewing: Mutex::default(),
            changing_voters: tokio::sync::Mutex::default(),
            topics: troop_topics::ChannelState::default(),
            dir,
            store,
            connector,
            writer,
            advertise: addresses.advertise,
            join: addresses.join,
            cluster_secret,
            process: Process::new(),
            runtime,
            duplicate: Mutex::default(),
            callers: Callers::default(),
            edges: Edges::default(),
            endpoints: Arc::default(),
            missing_edges: MissingEdges::default(),
            last_contacts: LastContacts::new(),
            time,
            freshness: Freshness::default(),
            other_cluster: watch::Sender::new(None),
            exclusion: watch::Sender::new(None),
            is_ephemeral: AtomicBool::new(false),
            abandoned: AtomicBool::new(false),
            records_error: watch::Sender::new(None),
            foreign_connection: Mutex::default(),
            save_state: OnceLock::new(),
            served: OnceLock::new(),
            encryption_keys: OnceLock::new(),
            query_handler: OnceLock::new(),
            departure: watch::Sender::new(None),
        })
    }

    pub fn node_id(&self) -> u64 {
        self.identity.node_id()
    }

    /// Whether this node follows the log without being a member.
    pub fn is_edge(&self) -> bool {
        self.identity.peer_identity().is_edge
    }

    /// Returns all members and edges, ordered by id. If the read fails, this node's report carries a warning until a
    /// later read succeeds.
    pub fn admitted(&self) -> Result<Vec<Admitted>, MemberRecordsError> {
        let nodes = read(&*self.store, member_records::nodes);
        self.records_error
            .send_replace(nodes.as_ref().err().map(ToString::to_string));
        nodes
    }

    pub(crate) fn admitted_edges(&self) -> Result<Vec<Admitted>, MemberRecordsError> {
        let mut nodes = self.admitted()?;
        nodes.retain(|node| node.row.role == Role::Edge);
        Ok(nodes)
    }

    pub fn feature_level(&self) -> Result<FeatureLevel, ViewError> {
        read(&*self.store, feature_level::read_level)
    }

    /// Waits until this node has applied its own write.
    pub(crate) async fn wait_until_applied(&self, revision: Revision) -> Result<(), String> {
        writer::wait_until_applied(&*self.store, revision, WRITE_DEADLINE).await
    }

    /// Sets the revision that this node's data plane serves.
    pub fn set_served(&self, served: watch::Receiver<Revision>) {
        // This is called only once, during startup.
        let _ = self.served.set(served);
    }

    pub(crate) fn served(&self) -> Option<&watch::Receiver<Revision>> {
        self.served.get()
    }

    /// Waits until this node's data plane serves `revision`. Returns false at the time limit.
    pub async fn serves(&self, revision: Revision, limit: Duration) -> bool {
        let Some(mut served) = self.served().cloned() else {
            return false;
        };
        matches!(
            tokio::time::timeout(limit, served.wait_for(|now| *now >= revision)).await,
            Ok(Ok(_))
        )
    }

    /// Sets the fingerprints of the keys with which this node can read an encrypted configuration.
    pub fn set_encryption_keys(&self, fingerprints: Vec<String>) {
        // This is called only once, during startup.
        let _ = self.encryption_keys.set(fingerprints);
    }

    pub(crate) fn encryption_keys(&self) -> Vec<String> {
        self.encryption_keys.get().cloned().unwrap_or_default()
    }

    pub fn set_query_handler(&self, query_handler: Arc<dyn QueryHandler>) {
        // This is called only once, during startup.
        let _ = self.query_handler.set(query_handler);
    }

    pub(crate) fn query_handler(&self) -> Option<&Arc<dyn QueryHandler>> {
        self.query_handler.get()
    }

    pub(crate) fn closed_listeners(&self) -> Vec<ClosedListener> {
        let handler = self.query_handler();
        handler
            .map(|handler| handler.closed_listeners())
            .unwrap_or_default()
    }

    pub fn saved_states_dir(&self) -> PathBuf {
        self.dir.saved_states_dir()
    }

    /// Sets the function that saves a diverged edge's state. The state is never replaced before it has been saved. The
    /// function may block, and is called again if the cluster's state fails to arrive.
    pub fn save_state_with(&self, save: impl Fn() -> Result<(), String> + Send + Sync + 'static) {
        self.save_state.get_or_init(|| Arc::new(save));
    }

    /// Returns the upstream endpoints that this node uses and relays to other nodes.
    pub fn endpoints(&self) -> &Arc<EndpointTable> {
        &self.endpoints
    }

    pub fn zone(&self) -> Option<&str> {
        self.endpoints.zone.get()
    }

    pub fn name(&self) -> &str {
        self.identity.name()
    }

    /// Returns the address at which other nodes reach this node's peer port.
    pub fn advertised(&self) -> &str {
        &self.advertise
    }

    pub fn raft_status(&self) -> RaftStatus {
        self.store.status()
    }

    /// Whether this node has caught up with the cluster since it started, or has given up waiting for that.
    pub(crate) fn has_started(&self) -> bool {
        self.freshness.caught_up.get().is_some()
    }

    pub(crate) fn set_caught_up(&self) {
        self.freshness
            .caught_up
            .get_or_init(|| (self.store.generation(), *self.store.applied().borrow()));
    }

    /// Returns a receiver whose value is set when this process learns that it is no longer a node of the cluster.
    pub fn departure(&self) -> watch::Receiver<Option<Departure>> {
        self.departure.subscribe()
    }

    /// Whether this node has left a lost cluster for good, and only serves its last configuration.
    pub(crate) fn has_abandoned(&self) -> bool {
        self.abandoned.load(SeqCst)
    }

    pub(crate) fn has_departed(&self) -> bool {
        self.departure.borrow().is_some()
    }

    /// Records that this process has left the cluster. Only the first reason is stored, and only the first call returns
    /// true.
    pub(crate) fn depart(&self, why: Departure) -> bool {
        self.departure
            .send_if_modified(|departure| departure.replace(departure.unwrap_or(why)).is_none())
    }

    /// Handles an incoming connection on the peer port.
    pub(crate) fn record_connection(&self, origin: ConnectionOrigin) {
        match origin {
            ConnectionOrigin::Member(identity) => {
                if self.connector.backoff(identity.node_id).reset() {
                    tracing::info!(node_id = identity.node_id, "member reachable again");
                }
            }
            ConnectionOrigin::Foreign => {
                let mut last = self
                    .foreign_connection
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                *last = Some(Instant::now());
            }
        }
    }

    /// Whether this node looks like a member that lost its data directory and created a new cluster instead of
    /// rejoining. The signs are that it is alone, was never configured, and is called by nodes of another cluster.
    pub(crate) fn seems_lost(&self) -> bool {
        let last = *self
            .foreign_connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        last.is_some_and(|last| last.elapsed() < FOREIGN_CONNECTION_RECENT)
            && !self.is_ephemeral.load(SeqCst)
            && self.store.members().len() <= 1
            && self.store.unchanged_since(Revision::ZERO).unwrap_or(false)
    }

    /// Handles an error from another node and returns its message. If the error says that this node was removed or
    /// excluded, this node leaves the cluster.
    pub(crate) fn check_refusal(&self, status: &tonic::Status) -> String {
        if crate::transport::require_member::is_of_earlier_epoch(status, self.store.status().term) {
            return "it was left out by `troop recover`".to_owned();
        }
        if let Some(exclusion) = crate::transport::require_member::exclusion_in(status) {
            self.exclude(exclusion);
        } else if crate::transport::require_member::says_removed(status) {
            self.leave(status.message());
        }
        status.message().to_owned()
    }

    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        *self.exclusion.borrow()
    }

    pub(crate) fn exclude(&self, exclusion: Exclusion) {
        // Ignore a claim that the only voter was removed for absence. It can only come from the members from before a
        // recovery, which `join` may still name.
        let members = self.store.members();
        let voters: Vec<u64> = members
            .iter()
            .filter(|member| member.voter)
            .map(|member| member.id)
            .collect();
        if exclusion == Exclusion::Absence && voters == [self.node_id()] {
            return;
        }
        if !self.has_started() {
            return self.leave(REMOVED);
        }
        self.exclusion
            .send_if_modified(|known| known.replace(known.unwrap_or(exclusion)).is_none());
    }

    /// Records that this node was removed: it will not start from this directory again.
    pub(crate) fn leave(&self, reason: &str) {
        self.mark_removed();
        if self.depart(Departure::Removed) {
            tracing::error!(reason, "this node no longer belongs to the cluster");
        }
    }

    pub(crate) fn mark_removed(&self) {
        let me = self.identity.peer_identity();
        let removal = Removal {
            cluster_id: me.cluster_id,
            node_id: me.node_id,
            removed_at_ms: now_ms(),
        };
        if let Err(error) = self.dir.mark_removed(removal) {
            tracing::error!(%error, "cannot record that this node was removed; it may start again");
        }
    }

    /// Returns the timeout for a call to node `id` that the node can reply to immediately.
    pub(crate) fn report_timeout(&self, id: u64) -> Duration {
        self.store
            .reply_timeout(id, super::probes::time_limit(REPORT_TIMEOUT))
    }

    /// A client for cluster management calls to another node.
    pub(crate) fn client(&self, id: u64, address: &str) -> ClusterPeer {
        self.client_over(self.connector.channel(id, address, TrafficClass::Control), id)
    }

    /// Whether a member's machine refuses connections to its peer port, which shows that the member does not run.
    pub async fn refuses_connections(&self, id: u64) -> bool {
        let member = self
            .store
            .members()
            .iter()
            .find(|member| member.id == id)
            .cloned();
        match member {
            Some(member) => self.connector.is_refused(id, &member.address).await,
            None => false,
        }
    }

    /// A client for cluster management calls to an edge, which may be far away.
    pub(crate) fn edge_client(&self, id: u64, address: &str) -> ClusterPeer {
        self.client_over(self.connector.edge_channel(id, address), id)
    }

    pub(crate) fn client_over(&self, channel: Channel, id: u64) -> ClusterPeer {
        let me = self.identity.peer_identity();
        let metadata = CallMetadata {
            cluster: me.cluster_id.to_string(),
            from: me.node_id,
            to: id,
        };
        ClusterClient::with_interceptor(channel, metadata)
    }

    /// Returns when this node's certificate expires, in milliseconds since 1970.
    pub fn certificate_expires_at_ms(&self) -> u64 {
        self.identity.load().validity_ms().end
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, tonic::Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(reply) => reply.map(tonic::Response::into_inner),
        Err(_) => Err(tonic::Status::deadline_exceeded(format!(
            "no reply within {limit:?}"
        ))),
    }
}
