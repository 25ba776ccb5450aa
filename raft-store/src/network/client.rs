//! Raft's RPC client: sends log entries, votes and snapshots to one member.

use super::{
    addresses::Addresses, admission::CallMetadata, append_stream::AppendStream, backoff::Backoff, convert,
    transfer::outgoing_snapshot::OutgoingSnapshot,
};
use crate::{
    disk::{Snapshot, SnapshotDir},
    epoch,
    log_holds::LogHolds,
    options::{MESSAGE_MAX_BYTES, REPLY_TIMEOUT},
    types::{Peer, Types, Vote},
};
use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt, future::BoxFuture, stream::BoxStream};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use std::{
    future::Future,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::oneshot;
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};
use troop_proto::peer::peer_client::PeerClient;

/// The longest wait for replies after the last entries of a stream were sent. It allows for the largest message and the
/// data before it, 6 MiB in all, at 256 kbit/s.
const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(300);

/// Each class of traffic to a member has a connection of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrafficClass {
    /// Log entries.
    Log,
    /// Heartbeats, pings and votes: small calls that must not wait behind entries.
    Heartbeat,
    Snapshot,
    /// Proposals, read indexes, cluster management.
    Control,
}

/// Connects to members. A channel connects on first use, and again after it broke.
pub trait Connector: Send + Sync + 'static {
    fn channel(&self, node_id: u64, address: &str, class: TrafficClass) -> Channel;

    /// Returns the backoff for a member. It is shared across all of the member's addresses.
    fn backoff(&self, node_id: u64) -> Arc<Backoff>;

    /// Whether a member's port refuses connections, which means that its process has exited. Returns false for a member
    /// that hangs or is cut off.
    fn is_refused(&self, node_id: u64, address: &str) -> BoxFuture<'static, bool>;
}

/// A client that adds [`CallMetadata`] to each call.
pub type Client = PeerClient<InterceptedService<Channel, CallMetadata>>;

/// The factory of RPC clients, from which openraft gets its connections. Clones share the table of addresses.
#[derive(Clone)]
pub struct Network {
    connector: Arc<dyn Connector>,
    cluster: String,
    me: u64,
    addresses: Arc<Mutex<Addresses>>,
    holds: Arc<LogHolds>,
    /// Whether a member has refused a call because `troop recover` has continued the cluster without this node.
    is_superseded: Arc<AtomicBool>,
}

impl Network {
    pub(crate) fn new(connector: Arc<dyn Connector>, cluster: String, me: u64, holds: Arc<LogHolds>) -> Self {
        Network {
            connector,
            cluster,
            me,
            addresses: Arc::default(),
            holds,
            is_superseded: Arc::default(),
        }
    }

    pub fn client(&self, node_id: u64, address: &str, class: TrafficClass) -> Client {
        let metadata = CallMetadata {
            cluster: self.cluster.clone(),
            from: self.me,
            to: node_id,
        };
        PeerClient::with_interceptor(self.connector.channel(node_id, address, class), metadata)
            .max_decoding_message_size(MESSAGE_MAX_BYTES)
            .max_encoding_message_size(MESSAGE_MAX_BYTES)
    }

    /// Records the address at which the Raft membership lists a member. Connections look up the address on each
    /// reconnect.
    pub fn listed(&self, node_id: u64, address: &str) {
        self.addresses().listed(node_id, address);
    }

    /// Records the address that a member has announced. It is used until the Raft membership lists a new address.
    pub fn announced(&self, node_id: u64, address: &str) {
        self.addresses().announced(node_id, address);
        self.connector.backoff(node_id).reset();
    }

    /// Returns the current address of a member that the Raft membership lists at `listed`.
    pub fn address(&self, node_id: u64, listed: &str) -> String {
        let mut addresses = self.addresses();
        addresses.listed(node_id, listed);
        addresses.of(node_id).unwrap_or(listed).to_owned()
    }

    /// See [`Connector::is_refused`].
    pub(crate) async fn is_refused(&self, node_id: u64, address: &str) -> bool {
        self.connector.is_refused(node_id, address).await
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Relaxed)
    }

    fn record_refusal(&self, refusal: &Status) {
        self.is_superseded
            .fetch_or(epoch::has_ended(refusal), Ordering::Relaxed);
    }

    fn addresses(&self) -> MutexGuard<'_, Addresses> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection(&self, target: u64, node: &Peer, class: TrafficClass) -> Connection {
        self.listed(target, &node.address);
        Connection {
            network: self.clone(),
            target,
            class,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, TrafficClass::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, TrafficClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, TrafficClass::Snapshot)
    }
}

/// A connection to one member for one class of traffic.
pub struct Connection {
    network: Network,
    target: u64,
    class: TrafficClass,
}

impl Connection {
    fn client(&self) -> Client {
        self.client_of(self.class)
    }

    /// Returns the client for vote requests. It uses the heartbeat connection, which pings keep open between any two
    /// members.
    fn election_client(&self) -> Client {
        self.client_of(TrafficClass::Heartbeat)
    }

    /// Sends what the member lacks of the snapshot, and returns the member's vote.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        limit: Duration,
    ) -> Result<Vote, RPCError<Types>> {
        let mut client = self.client();
        let offer = within(REPLY_TIMEOUT, client.offer_snapshot(convert::vote_out(&vote))).await?;
        let member_vote = convert::vote_in(offer.vote).map_err(failed)?;
        // The member already has the snapshot if only the reply to the previous transfer was lost.
        let has_snapshot = offer.applied.map(convert::log_id_in) == snapshot.meta.last_log_id;
        if has_snapshot || member_vote.leader_id > vote.leader_id {
            return Ok(member_vote);
        }
        let opened = OutgoingSnapshot::open(vote, snapshot, offer.progress.unwrap_or_default()).await;
        let parts = opened
            .map_err(failed)?
            .into_parts(self.target, &self.network.holds);
        let reply = within(limit, client.snapshot(parts)).await.inspect_err(|error| {
            tracing::warn!(node_id = self.target, %error, "a snapshot has not reached a member; trying again");
        })?;
        convert::vote_in(reply.vote).map_err(failed)
    }

    fn client_of(&self, class: TrafficClass) -> Client {
        let address = self.network.addresses().of(self.target).map(str::to_owned);
        self.network
            .client(self.target, &address.unwrap_or_default(), class)
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let reply = within(
            option.soft_ttl(),
            self.client().append_once(convert::append_out(&rpc)),
        )
        .await?;
        convert::append_once_in(&rpc, reply).map_err(failed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        async move {
            let backoff = self.network.connector.backoff(self.target);
            backoff.wait().await;
            let (requests, overdue) = with_deadline(input, self.class);
            let (messages, stream) = AppendStream::new(requests.map(|request| convert::append_out(&request)));
            let mut client = self.client();
            let opening = client.append(messages).map_ok(|response| stream.replies(response));
            let opened = within(REPLY_TIMEOUT, opening).await;
            match &opened {
                Ok(_) => drop(backoff.reset()),
                // A member that is reachable but refuses the stream also counts as a failure.
                Err(error) if backoff.failed(&error.to_string()) => {
                    tracing::warn!(node_id = self.target, %error, "cannot reach a member; retrying at least every second");
                }
                Err(_) => {}
            }
            let replies = opened?.take_until(overdue);
            let replies = replies.map(|reply| {
                let reply = reply.inspect_err(|status| self.network.record_refusal(status));
                let reply = reply.and_then(convert::append_reply_in).map_err(failed)?;
                if let Ok(Some(upto)) = &reply {
                    self.network.holds.replicated(self.target, upto.index);
                }
                Ok(reply)
            });
            Ok(replies.boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let reply = within(
            option.soft_ttl(),
            self.election_client()
                .request_vote(convert::vote_request_out(&rpc)),
        )
        .await?;
        convert::vote_reply_in(reply).map_err(failed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let reply = within(
            option.soft_ttl(),
            self.election_client()
                .pre_vote(convert::vote_request_out(&rpc))
                .inspect_err(|status| self.network.record_refusal(status)),
        )
        .await?;
        convert::vote_reply_in(reply).map_err(failed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => sent.map(SnapshotResponse::new).map_err(streaming),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        within(
            option.soft_ttl(),
            self.election_client().transfer(convert::transfer_out(&req)),
        )
        .await?;
        Ok(Ok(()))
    }
}

/// Returns the request stream, and a future that completes when the replies are overdue. The deadline is needed because
/// openraft reads a reply stream to its end, even after losing leadership, and sends the member no further heartbeat
/// until then.
fn with_deadline<S: Stream>(
    requests: S,
    class: TrafficClass,
) -> (impl Stream<Item = S::Item>, BoxFuture<'static, ()>) {
    let (sending, sent) = oneshot::channel::<()>();
    let overdue = async move {
        if class == TrafficClass::Heartbeat {
            return tokio::time::sleep(REPLY_TIMEOUT).await;
        }
        // This completes when the request stream is dropped, because that stream owns the sender.
        let _ = sent.await;
        tokio::time::sleep(LAST_REPLY_TIMEOUT).await;
    };
    let requests = requests.inspect(move |_| {
        let _held = &sending;
    });
    (requests, overdue.boxed())
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<Types>> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(failed(status)),
        Err(_) => Err(RPCError::Unreachable(Unreachable::from_string(format!(
            "no reply within {limit:?}"
        )))),
    }
}

/// Converts a gRPC error for openraft, which retries `Unreachable` after a pause, and any other error at once.
fn failed(status: Status) -> RPCError<Types> {
    match status.code() {
        Code::Unavailable
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::FailedPrecondition
        | Code::Unimplemented => RPCError::Unreachable(Unreachable::from_string(status)),
        _ => RPCError::Network(NetworkError::from_string(status)),
    }
}

fn streaming(error: RPCError<Types>) -> StreamingError<Types> {
    match error {
        RPCError::Timeout(e) => e.into(),
        RPCError::Unreachable(e) => e.into(),
        RPCError::Network(e) => e.into(),
        RPCError::RemoteError(e) => StreamingError::Network(NetworkError::from_string(e)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream::pending;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn replies_have_a_deadline_unless_more_entries_may_follow() {
        let (_requests, overdue) = with_deadline(pending::<()>(), TrafficClass::Heartbeat);
        timeout(REPLY_TIMEOUT * 2, overdue).await.unwrap();
        let (requests, mut overdue) = with_deadline(pending::<()>(), TrafficClass::Log);
        timeout(LAST_REPLY_TIMEOUT * 2, &mut overdue).await.unwrap_err();
        drop(requests);
        timeout(LAST_REPLY_TIMEOUT * 2, overdue).await.unwrap();
    }
}
