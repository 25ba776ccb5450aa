//! The gRPC service through which edges get the log and snapshots and send their reports. Both members and edges offer
//! it.
//!
//! A slow edge gets its entries late. Nothing is buffered in memory for it, but the log is retained, within the limits
//! of [`troop_raft_store::log_holds`]. An edge that was removed, or whose certificate is from a former CA, is refused
//! within [`STATUS_INTERVAL`], even on an open stream.

use crate::state::{aligned_timer, cluster::Cluster, read_index::ReadIndex};
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    task::{JoinError, JoinSet},
    time::{Interval, interval, timeout},
};
use tonic::{Extensions, Request, Response, Status, Streaming};
use troop_proto::peer::{self as wire, edges_server, follow_reply, follow_request};
use troop_raft_store::{ClusterCheck, FeedError, Follower, network::admission, options::MESSAGE_MAX_BYTES};
use troop_store::Store;
use troop_telemetry::incident::{self, IncidentKind::EdgeDiverged};

/// How often a node sends its status, including whether there is a quorum, to each edge. Several statuses fit into the
/// time for which a silent leader is still considered alive.
pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(400);
/// Status messages are aligned to multiples of this time, so that an idle node wakes once for many edges.
const STATUS_STEP: Duration = Duration::from_millis(100);
/// The longest wait for the first message of a stream, and for the first report.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that one call waits for edges to serve a revision. Callers with a longer timeout call again.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The most snapshots that this node sends at once. Further requests are refused, and the edge retries here or at
/// another node.
const SNAPSHOTS_MAX: usize = 4;
/// The most relaying edges between an edge and the member that its entries come from. Each relay adds delay.
pub(crate) const RELAYS_MAX: usize = 3;
const PURGED: follow_reply::Part = follow_reply::Part::Purged(wire::Empty {});

pub struct EdgeService {
    cluster: Arc<Cluster>,
    cluster_check: Arc<dyn ClusterCheck>,
    snapshots: Arc<Semaphore>,
}

impl EdgeService {
    pub fn server(
        cluster: Arc<Cluster>,
        cluster_check: Arc<dyn ClusterCheck>,
    ) -> edges_server::EdgesServer<Self> {
        edges_server::EdgesServer::new(EdgeService {
            cluster,
            cluster_check,
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
        })
        .max_encoding_message_size(MESSAGE_MAX_BYTES)
    }

    /// Authenticates the caller and returns its node id.
    fn admit<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let me = self.cluster.identity.peer_identity();
        let cluster = me.cluster_id.to_string();
        let peer = admission::admit(&*self.cluster_check, &cluster, me.node_id, request)?;
        Ok(peer.node_id)
    }

    /// Opens the log for an edge. If the edge is ahead of this node, catches up with the leader first and tries again.
    async fn supply(&self, edge: u64, start: &wire::FollowStart) -> Result<Follower, FeedError> {
        let store = &self.cluster.store;
        let mut supplied = store.supply(edge, start, false);
        if matches!(supplied, Err(FeedError::Behind(_))) && ReadIndex(&self.cluster).becomes_current().await {
            supplied = store.supply(edge, start, true);
        }
        if matches!(supplied, Err(FeedError::Diverged(_))) {
            incident::report(EdgeDiverged, edge, || {
                format!(
                    "edge {edge} serves changes that the cluster has lost; if that lasts, see `troop status` there"
                )
            });
        } else if supplied.is_ok() {
            incident::resolve(EdgeDiverged, edge);
        }
        supplied
    }

    fn snapshot_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let permit = Arc::clone(&self.snapshots).try_acquire_owned();
        permit.map_err(|_| Status::resource_exhausted("other edges get a snapshot now"))
    }

    /// Refuses an edge if this node has no source itself, gets its entries from that edge, or is too many relays away
    /// from a member.
    fn check_path(&self, caller: u64) -> Result<(), Status> {
        let path = source_path(&self.cluster);
        if path.is_empty() {
            return Err(Status::unavailable("this edge has lost its own source"));
        }
        if path.contains(&caller) {
            return Err(Status::unavailable("this edge gets its entries from the caller"));
        }
        if path.len() > RELAYS_MAX + 1 {
            return Err(Status::unavailable(format!(
                "there are {RELAYS_MAX} edges between this one and a member already: follow another node"
            )));
        }
        Ok(())
    }
}

type Replies = BoxStream<'static, Result<wire::FollowReply, Status>>;
type Parts = BoxStream<'static, Result<wire::SnapshotPart, Status>>;

fn sending(
    parts: impl Stream<Item = wire::SnapshotPart> + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response<Parts> {
    let parts = parts.map(move |part| {
        let _held_until_the_end = &permit;
        Ok(part)
    });
    Response::new(parts.boxed())
}

fn reply(part: follow_reply::Part) -> wire::FollowReply {
    wire::FollowReply { part: Some(part) }
}

#[tonic::async_trait]
impl edges_server::Edges for EdgeService {
    type FollowStream = Replies;
    type FetchStream = Parts;
    type FetchCurrentStream = Parts;

    async fn follow(
        &self,
        request: Request<Streaming<wire::FollowRequest>>,
    ) -> Result<Response<Replies>, Status> {
        let caller = self.admit(&request)?;
        self.check_path(caller)?;
        let (_, connection, mut requests) = request.into_parts();
        let first = timeout(START_TIMEOUT, requests.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no first message"))??;
        let Some(follow_request::Part::Start(start)) = first.and_then(|first| first.part) else {
            return Err(Status::invalid_argument("the first message has no start"));
        };
        let generation = self.cluster.store.generation();
        let follower = match self.supply(caller, &start).await {
            Ok(follower) => Some(follower),
            Err(FeedError::Purged(_)) => None,
            Err(error) => return Err(refusal(&error)),
        };
        let mut awaited = self.cluster.edges.awaited();
        // Send the awaited revision at once, because a client may already be waiting for it.
        awaited.mark_changed();
        let lease = Lease {
            cluster: Arc::clone(&self.cluster),
            edge: caller,
            stream: rand::random(),
        };
        let (accepted, first_report) = oneshot::channel();
        let following = Following {
            cluster: Arc::clone(&self.cluster),
            edge: caller,
            connection,
            cluster_check: Arc::clone(&self.cluster_check),
            reading: JoinSet::from_iter([read_reports(lease, requests, accepted)]),
            first_report: Some(first_report),
            queued: follower.is_none().then_some(PURGED).into_iter().collect(),
            follower,
            received: start.received.unwrap_or_default(),
            awaited,
            status_due: interval(STATUS_INTERVAL),
        };
        let replies = stream::unfold(Some(following), move |following| async move {
            let mut following = following?;
            let next = following.next_part().await;
            if following.cluster.store.generation() != generation {
                return Some((Err(Status::unavailable("this edge has replaced its state")), None));
            }
            match next {
                Ok(Some(part)) => Some((Ok(reply(part)), Some(following))),
                Ok(None) => None,
                Err(status) => Some((Err(status), None)),
            }
        });
        Ok(Response::new(replies.boxed()))
    }

    async fn fetch(
        &self,
        request: Request<wire::FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let caller = self.admit(&request)?;
        let permit = self.snapshot_permit()?;
        Ok(sending(
            self.cluster
                .store
                .snapshot_parts(caller, request.get_ref())
                .await?,
            permit,
        ))
    }

    async fn fetch_current(&self, request: Request<wire::FetchRequest>) -> Result<Response<Parts>, Status> {
        let caller = self.admit(&request)?;
        self.check_path(caller)?;
        let permit = self.snapshot_permit()?;
        if !ReadIndex(&self.cluster).becomes_current().await {
            return Err(Status::unavailable("the source has no quorum"));
        }
        Ok(sending(
            self.cluster
                .store
                .current_parts(caller, request.get_ref())
                .await?,
            permit,
        ))
    }

    async fn wait_edges(
        &self,
        request: Request<wire::WaitServedRequest>,
    ) -> Result<Response<wire::EdgeReports>, Status> {
        self.admit(&request)?;
        let request = request.into_inner();
        let limit = Duration::from_millis(request.timeout_ms).min(WAIT_MAX);
        let edges = self.cluster.edges.wait_served(request.revision, limit).await;
        Ok(Response::new(wire::EdgeReports { edges }))
    }
}

/// Returns the ids of this node and of the chain of nodes through which it gets its entries. The list is empty on an
/// edge without a source.
fn source_path(cluster: &Cluster) -> Vec<u64> {
    let above = cluster.edges.path();
    if cluster.is_edge() && above.is_empty() {
        return above;
    }
    std::iter::once(cluster.node_id()).chain(above).collect()
}

fn refusal(error: &FeedError) -> Status {
    let text = error.to_string();
    match error {
        FeedError::Diverged(_) => Status::data_loss(text),
        FeedError::Log(_) => Status::internal(text),
        FeedError::Purged(_) | FeedError::Behind(_) | FeedError::Stopped => Status::unavailable(text),
    }
}

/// A guard that keeps the reports of an edge valid until its stream ends.
struct Lease {
    cluster: Arc<Cluster>,
    edge: u64,
    stream: u64,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.cluster.edges.end(self.edge, self.stream);
    }
}

/// Reads an edge's reports until it closes the stream. This runs separately from sending, so that the edge does not
/// count as silent while replies wait for a slow link. `accepted` is notified when the first report has shown that the
/// edge's release is supported.
async fn read_reports(
    lease: Lease,
    mut requests: Streaming<wire::FollowRequest>,
    accepted: oneshot::Sender<()>,
) -> Result<(), Status> {
    let cluster = &lease.cluster;
    let mut accepted = Some(accepted);
    while let Some(request) = requests.message().await? {
        match request.part {
            Some(follow_request::Part::Reports(reports)) => {
                if let Some(accepted) = accepted.take() {
                    // The first report is that of the sender itself.
                    let level = reports.edges.first().map_or(0, |own| own.feature_level);
                    cluster.connector.old_nodes.record(lease.edge, level);
                    cluster.connector.old_nodes.check(lease.edge)?;
                    // The receiver is gone only if the stream has ended.
                    let _ = accepted.send(());
                }
                cluster.edges.record(lease.edge, lease.stream, reports.edges);
            }
            Some(follow_request::Part::Content(mark)) => {
                // Close the stream. Which of the two states is correct is decided when the edge reconnects.
                if cluster.store.content_marks().matches(mark) == Some(false) {
                    return Err(Status::unavailable(format!(
                        "the states differ after entry {}",
                        mark.index
                    )));
                }
            }
            _ => return Err(Status::invalid_argument("a later message has no reports")),
        }
    }
    Ok(())
}

/// Ends the stream to an edge in the way in which its reports have ended.
fn end_of_reports(
    ended: Result<Result<(), Status>, JoinError>,
) -> Result<Option<follow_reply::Part>, Status> {
    ended
        .map_err(|error| Status::internal(error.to_string()))?
        .map(|()| None)
}

/// One open stream to an edge.
struct Following {
    cluster: Arc<Cluster>,
    edge: u64,
    /// The extensions of the connection, which hold the edge's client certificate.
    connection: Extensions,
    cluster_check: Arc<dyn ClusterCheck>,
    /// The task that reads the reports. It ends with this stream.
    reading: JoinSet<Result<(), Status>>,
    /// Nothing is sent until this says that the first report was accepted.
    first_report: Option<oneshot::Receiver<()>>,
    /// The log reader for this edge. It is `None` while the edge fetches a snapshot; the stream then stays open only
    /// for the edge's reports.
    follower: Option<Follower>,
    /// The pieces of a large entry that the edge had already received when it connected.
    received: wire::ReceivedPieces,
    /// The messages of one batch of entries, which are sent before anything else.
    queued: VecDeque<follow_reply::Part>,
    awaited: watch::Receiver<u64>,
    status_due: Interval,
}

impl Following {
    /// Waits for the next message to the edge. Returns `None` when the edge has closed the stream.
    async fn next_part(&mut self) -> Result<Option<follow_reply::Part>, Status> {
        if let Some(first_report) = self.first_report.take() {
            let accepted = timeout(START_TIMEOUT, first_report).await;
            if accepted
                .map_err(|_| Status::deadline_exceeded("no first report"))?
                .is_err()
            {
                // The task that reads the reports has ended, and has the reason.
                return self.reading.join_next().await.map_or(Ok(None), end_of_reports);
            }
        }
        if let Some(part) = self.queued.pop_front() {
            return Ok(Some(part));
        }
        let cluster = &self.cluster;
        let Some(follower) = &mut self.follower else {
            while timeout(STATUS_INTERVAL, self.reading.join_next()).await.is_err() {
                self.cluster_check.authenticate(&self.connection)?;
            }
            return Ok(None);
        };
        tokio::select! {
            Some(ended) = self.reading.join_next() => end_of_reports(ended),
            _ = self.status_due.tick() => {
                self.status_due.reset_at(aligned_timer::last_within(STATUS_INTERVAL, STATUS_STEP));
                // Authenticate again: the edge may have been removed, or its CA retired, since the stream was opened.
                self.cluster_check.authenticate(&self.connection)?;
                let raft = cluster.store.status();
                if let Some(reason) = raft.stopped {
                    return Err(Status::unavailable(format!("the store has stopped here: {reason}")));
                }
                Ok(Some(follow_reply::Part::Status(wire::SourceStatus {
                    path: source_path(cluster),
                    duplicates: cluster.edges.duplicates_for(self.edge),
                    // Claim a quorum only if this node is up to date, because the edge then treats `applied_index` as
                    // the cluster's index.
                    has_quorum: raft.quorum && cluster.has_started() && !cluster.store.is_loading_snapshot(),
                    applied_index: raft.applied_index,
                    compares_content: true,
                    has_endpoints: cluster.endpoints.is_expected(),
                    idle_topics: cluster.channel().idle_topics(),
                })))
            }
            changed = self.awaited.changed() => {
                changed.map_err(|_| Status::unavailable("this node stops"))?;
                let revision = *self.awaited.borrow_and_update();
                Ok(Some(follow_reply::Part::AwaitedRevision(revision)))
            }
            messages = follower.next_messages(&self.received) => match messages {
                Ok(messages) => {
                    self.queued = messages.into();
                    Ok(self.queued.pop_front())
                }
                Err(FeedError::Purged(_)) => {
                    self.follower = None;
                    Ok(Some(PURGED))
                }
                Err(error) => Err(refusal(&error)),
            },
        }
    }
}
