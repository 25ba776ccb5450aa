//! [`Store`] on top of Raft. Reads use the local state. Proposals and read index requests go to the leader, and are
//! retried until the deadline by the node that received the request; other nodes only name the leader. The request id
//! lets the leader recognize a retry and return the first outcome. At the deadline, the error says that nothing was
//! written if no attempt can have arrived, and otherwise that the outcome is unknown.

use super::{
    RaftStore,
    attempts::{Attempt, LocalWrite},
    batches::Batches,
    turns::Update,
};
use crate::{
    network::{TrafficClass, client::Client},
    options::{PROPOSAL_MIN_BYTES, PROPOSALS_MAX_BYTES},
    state_machine::is_chunked,
};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use openraft::async_runtime::WatchReceiver;
use std::{error::Error, iter, sync::Weak, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::Status;
use troop_proto::peer::{
    self as wire, propose_reply::Result as Proposed, read_index_reply::Result as ReadIndex,
};
use troop_store::{
    Deadline, Event, EventPage, EventsError, LargeCommit, Outcome, ProposeError, ReadError, ReadView,
    Revision, Store, Txn, ViewError, WritableStore, codec,
    memory::{RevisionView, check_size, events_of},
    state_machine::{self, StateSummary},
};

/// The pause between two attempts, unless the leader changes sooner. It is short compared with an election, and long
/// compared with a round trip.
const PAUSE: Duration = Duration::from_millis(20);
/// How long to wait for a reply before the next attempt, on a fast network. A leader that hangs is replaced within two
/// elections.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);
const NO_LEADER: &str = "no leader is known";

/// An error that says that no connection was made, so the request cannot have arrived. A
/// [`Connector`](crate::Connector) puts it into the source chain of its errors.
#[derive(Debug, thiserror::Error)]
#[error("could not connect to {address}: {reason}")]
pub struct NotConnected {
    pub address: String,
    pub reason: String,
}

impl WritableStore for RaftStore {
    fn propose(&self, txn: Txn, deadline: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(propose(self, txn, deadline))
    }
}

impl Store for RaftStore {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.state
            .for_readers()
            .with_snapshot(|view| f(&RevisionView::of(view)));
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.state.for_readers().with_snapshot(state_machine::summary)
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.progress.revision.subscribe()
    }

    fn generation(&self) -> u64 {
        self.progress.generation()
    }

    fn large_commits(&self) -> watch::Receiver<LargeCommit> {
        self.progress.large_commits.subscribe()
    }

    fn waiting_events(&self) -> Result<Vec<Event>, ViewError> {
        Ok(self.progress.waiting_events.borrow().clone())
    }

    fn applied_at(&self, revision: Revision) -> Option<std::time::Instant> {
        self.progress.apply_times.of(revision)
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        Box::pin(linearize(self, deadline))
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        if let Some(page) = self.progress.recent_events.page(after, limit) {
            return Ok(page);
        }
        self.state
            .for_readers()
            .with_snapshot(|view| events_of(view, after, limit))
    }

    fn unchanged_since(&self, revision: Revision) -> Result<bool, ViewError> {
        self.state
            .for_readers()
            .with_snapshot(|view| state_machine::unchanged_since(view, revision))
    }
}

async fn propose(store: &RaftStore, txn: Txn, deadline: Duration) -> Result<Outcome, ProposeError> {
    let packed = Bytes::from(check_size(&txn)?);
    let deadline = Deadline::after(deadline, store.large_commits());
    let Some(Ok(_permits)) = deadline.run(store.proposals.acquire_many(weight(&packed))).await else {
        let reason = "too many writes are in flight on this node".into();
        return Err(ProposeError::Refused(reason));
    };
    let mut perhaps_sent = false;
    let give_up = |perhaps_sent, reason: String, nothing_happened: fn(String) -> ProposeError| {
        if perhaps_sent {
            let request = txn.request;
            return ProposeError::Unknown { request, reason };
        }
        nothing_happened(reason)
    };
    loop {
        if let Some(stopped) = store.stopped_because() {
            return Err(give_up(perhaps_sent, stopped, ProposeError::Stopped));
        }
        let mut leader_changes = leader_changes(store);
        let attempt = Instant::now() + attempt_max(store).min(deadline.remaining());
        let tried = tokio::select! {
            tried = timeout_at(attempt, try_propose(store, &txn, packed.clone())) => tried,
            () = leader_changed(store) => Ok(Attempt::PerhapsSent("the leader has changed".into())),
        };
        // The leader answers only when it has applied the entry, and may be slower than this node.
        let applied_here = || state_machine::recorded_outcome(&*store.state.for_readers(), &txn).ok()?;
        let reason =
            match tried.unwrap_or_else(|_| applied_here().map_or_else(Attempt::unanswered, Attempt::Done)) {
                Attempt::Done(outcome) => {
                    if let Outcome::Applied(revision) = outcome {
                        // The change is already committed, so a timeout here only ends the wait and is not an error.
                        deadline.run(wait_until_commit_is_durable(store, revision)).await;
                    }
                    return Ok(outcome);
                }
                // An earlier attempt may still be applied, whatever this one returned.
                Attempt::Final(reason) => return Err(give_up(perhaps_sent, reason, ProposeError::Refused)),
                Attempt::NotSent(reason) => reason,
                Attempt::PerhapsSent(reason) => {
                    perhaps_sent = true;
                    reason
                }
            };
        if deadline.remaining() <= PAUSE {
            return Err(give_up(perhaps_sent, reason, ProposeError::Unavailable));
        }
        pause(&mut leader_changes).await;
    }
}

/// Waits until this node's commit index on disk covers `revision`, so that it would serve that revision after a power
/// failure even without a quorum.
async fn wait_until_commit_is_durable(store: &RaftStore, revision: Revision) {
    let is_only_voter = {
        let metrics = store.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .voter_ids()
            .eq([metrics.id])
    };
    // An edge or a sole voter need not wait, because it applies its whole log at startup. A hanging disk must not delay
    // the response either.
    if store.is_edge() || is_only_voter || store.disk_times().hangs() {
        return;
    }
    if store.progress.wait_for(revision.get()).await.is_ok() {
        store.log.sync_committed(revision.get()).await;
    }
}

fn attempt_max(store: &RaftStore) -> Duration {
    ATTEMPT_MAX.max(store.timing().election_timeout)
}

/// Returns how many permits a proposal takes from the in-flight limit, which is its size in KiB.
fn weight(packed: &Bytes) -> u32 {
    (packed.len().clamp(PROPOSAL_MIN_BYTES, PROPOSALS_MAX_BYTES) >> 10) as u32
}

/// Whether a transaction may be forwarded to the leader in a batch. It may not if it is large or could delay the
/// others: the leader may hold back a guarded update, and a staged change set takes long to apply.
fn can_share_call(txn: &Txn, packed: &Bytes) -> bool {
    packed.len() <= PROPOSAL_MIN_BYTES && Update::of(txn).is_none() && !is_chunked(txn)
}

async fn try_propose(store: &RaftStore, txn: &Txn, packed: Bytes) -> Attempt {
    match find_leader(store) {
        Target::Local => match store.write_local(packed).await {
            LocalWrite::Done(outcome) => Attempt::Done(outcome),
            LocalWrite::Refused(reason) => Attempt::Final(reason),
            LocalWrite::NotLeader(_, reason) => Attempt::NotSent(reason),
            LocalWrite::Unknown(reason) => Attempt::PerhapsSent(reason),
        },
        Target::Node(id) => {
            if can_share_call(txn, &packed) {
                let attempt = store.forwards.submit(packed).await;
                return attempt.unwrap_or_else(|| Attempt::PerhapsSent("raft has stopped".into()));
            }
            let mut results = forward(client_of(store, id), vec![packed]).await;
            results.pop().unwrap_or_else(Attempt::unanswered)
        }
        Target::Unknown => Attempt::NotSent(NO_LEADER.into()),
    }
}

impl RaftStore {
    pub(super) fn forward_in_batches(store: Weak<RaftStore>) -> Batches<Attempt> {
        Batches::start(move |proposals| {
            let client = store.upgrade().and_then(|store| match find_leader(&store) {
                Target::Node(id) => client_of(&store, id),
                Target::Local | Target::Unknown => None,
            });
            forward(client, proposals)
                .map(stream::iter)
                .flatten_stream()
                .boxed()
        })
    }
}

/// Sends transactions to the leader in one call. Returns their results in the same order.
async fn forward(client: Option<Client>, proposals: Vec<Bytes>) -> Vec<Attempt> {
    let count = proposals.len();
    let Some(mut client) = client else {
        return vec![Attempt::NotSent(NO_LEADER.into()); count];
    };
    let mut proposals = proposals.into_iter();
    let request = wire::ProposeRequest {
        txn: proposals.next().unwrap_or_default(),
        further: proposals.collect(),
    };
    let reply = match client.propose(request).await {
        Ok(reply) => reply.into_inner(),
        Err(status) if never_connected(&status) => {
            return vec![Attempt::NotSent(status.message().to_owned()); count];
        }
        Err(status) => return vec![Attempt::PerhapsSent(status.message().to_owned()); count],
    };
    let results = iter::once(reply.result).chain(reply.further.into_iter().map(|further| further.result));
    let attempts = results.map(|result| match result {
        Some(Proposed::Outcome(bytes)) => match codec::unpack(&bytes) {
            Ok(outcome) => Attempt::Done(outcome),
            Err(e) => Attempt::PerhapsSent(format!("cannot decode the leader's reply: {e}")),
        },
        Some(Proposed::Refused(reason)) => Attempt::Final(reason),
        Some(Proposed::NotLeader(hint)) => Attempt::NotSent(hint.reason),
        Some(Proposed::Unknown(reason)) => Attempt::PerhapsSent(reason),
        None => Attempt::PerhapsSent("the leader's reply is empty".into()),
    });
    attempts.collect()
}

async fn linearize(store: &RaftStore, deadline: Duration) -> Result<Revision, ReadError> {
    let until = Instant::now() + deadline;
    loop {
        if let Some(stopped) = store.stopped_because() {
            return Err(ReadError::Stopped(stopped));
        }
        let mut leader_changes = leader_changes(store);
        let attempt = until.min(Instant::now() + attempt_max(store));
        let tried = tokio::select! {
            tried = timeout_at(attempt, try_read_index(store)) => tried,
            () = leader_changed(store) => Ok(Err("the leader has changed".into())),
        };
        let reason = match tried {
            Ok(Ok(index)) => return wait_for_index(store, index, until).await,
            Ok(Err(reason)) => reason,
            Err(_) => "the leader did not reply in time".into(),
        };
        if Instant::now() + PAUSE >= until {
            return Err(ReadError::Unavailable(reason));
        }
        pause(&mut leader_changes).await;
    }
}

async fn try_read_index(store: &RaftStore) -> Result<u64, String> {
    match find_leader(store) {
        Target::Local => store.read_index_local(None).await.map_err(|(_, reason)| reason),
        Target::Node(id) => {
            let mut client = client_of(store, id).ok_or(NO_LEADER)?;
            let reply = client.read_index(store.stored_vote()?).await;
            match reply
                .map_err(|status| status.message().to_owned())?
                .into_inner()
                .result
            {
                Some(ReadIndex::Index(index)) => Ok(index),
                Some(ReadIndex::NotLeader(hint)) => Err(hint.reason),
                None => Err("the leader's reply is empty".into()),
            }
        }
        Target::Unknown => Err(NO_LEADER.into()),
    }
}

async fn wait_for_index(store: &RaftStore, index: u64, until: Instant) -> Result<Revision, ReadError> {
    match timeout_at(until, store.progress.wait_for(index)).await {
        Ok(Ok(())) => Ok(*store.progress.revision.borrow()),
        Ok(Err(_)) => Err(ReadError::Stopped("it was shut down".into())),
        Err(_) => Err(ReadError::Behind {
            wanted: Revision::new(index),
            applied: *store.progress.revision.borrow(),
        }),
    }
}

/// Completes when a different node becomes the leader. The caller then resends its request to the new leader, which is
/// safe because duplicates are detected.
async fn leader_changed(store: &RaftStore) {
    let known_leader = store.known_leader();
    let (mut changes, metrics) = (leader_changes(store), store.raft().server_metrics());
    loop {
        let leads = metrics.borrow_watched().current_leader;
        if known_leader.is_some() && leads.is_some() && leads != known_leader {
            return;
        }
        if changes.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

enum Target {
    Local,
    Node(u64),
    Unknown,
}

fn find_leader(store: &RaftStore) -> Target {
    match store.known_leader() {
        Some(id) if id == store.node_id() => Target::Local,
        Some(id) => Target::Node(id),
        None => Target::Unknown,
    }
}

fn client_of(store: &RaftStore, id: u64) -> Option<Client> {
    let address = store.address_of(id)?;
    Some(store.network.client(id, &address, TrafficClass::Control))
}

/// Returns a receiver for future leader changes. Create it before an attempt, so that changes during the attempt are
/// not missed.
fn leader_changes(store: &RaftStore) -> watch::Receiver<Option<u64>> {
    let mut leader_changes = store.leader_changes.clone();
    // Mark the current value as seen, because the cloned receiver would report it as a change.
    leader_changes.borrow_and_update();
    leader_changes
}

/// Waits for a change of leadership, or for [`PAUSE`].
async fn pause(leader_changes: &mut watch::Receiver<Option<u64>>) {
    // The caller retries after a leader change and after a timeout alike.
    let _ = tokio::time::timeout(PAUSE, leader_changes.changed()).await;
}

fn never_connected(status: &Status) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    while let Some(error) = cause {
        if error.is::<NotConnected>() {
            return true;
        }
        cause = error.source();
    }
    false
}
