//! [`Store`] over Raft: reads use the local state; proposals and read indexes go to the leader and are
//! retried until the deadline. Only the node that got the request retries; the others just name the leader.
//! The request id lets the leader recognise a retry and return the first outcome. If no attempt can have
//! arrived when time runs out, the error says that nothing was written; otherwise it says that the outcome is
//! unknown.

use super::{RaftStore, leader::LocalWrite};
use crate::{
    network::{TrafficClass, client::Client},
    options::{PROPOSAL_MIN_BYTES, PROPOSALS_MAX_BYTES},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use std::{error::Error, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::Status;
use troop_proto::peer::{
    self as wire, propose_reply::Result as Proposed, read_index_reply::Result as ReadIndex,
};
use troop_store::{
    EventPage, EventsError, Outcome, ProposeError, ReadError, ReadView, Revision, Store, Txn, ViewError,
    codec,
    memory::{RevisionView, check_size, events_of},
    state_machine::{self, StateSummary},
};

/// Pause between two attempts when nothing new is known. Short against an election, long against a round
/// trip.
const PAUSE: Duration = Duration::from_millis(20);
/// Longest wait for one reply before another attempt, on a fast network; a leader that hangs is replaced within two
/// elections.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// The connection was never made, so the request cannot have arrived. [`Connector`](crate::Connector)s put
/// this into the source chain of their errors.
#[derive(Debug, thiserror::Error)]
#[error("could not connect to {address}: {reason}")]
pub struct NotConnected {
    pub address: String,
    pub reason: String,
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

    fn applied_at(&self, revision: Revision) -> Option<std::time::Instant> {
        self.progress.apply_times.of(revision)
    }

    fn propose(&self, txn: Txn, deadline: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(propose(self, txn, deadline))
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        Box::pin(linearize(self, deadline))
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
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
    let until = Instant::now() + deadline;
    let Ok(Ok(_permits)) = timeout_at(until, store.proposals.acquire_many(weight(&packed))).await else {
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
        let attempt = until.min(Instant::now() + attempt_max(store));
        let tried = tokio::select! {
            tried = timeout_at(attempt, try_propose(store, packed.clone())) => tried,
            () = leader_changed(store) => Ok(Attempt::PerhapsSent("the leader has changed".into())),
        };
        let reason = match tried.unwrap_or_else(|_| Attempt::unanswered()) {
            Attempt::Done(outcome) => return Ok(outcome),
            // An earlier attempt may still be applied, whatever this one returned.
            Attempt::Final(reason) => return Err(give_up(perhaps_sent, reason, ProposeError::Refused)),
            Attempt::NotSent(reason) => reason,
            Attempt::PerhapsSent(reason) => {
                perhaps_sent = true;
                reason
            }
        };
        if Instant::now() + PAUSE >= until {
            return Err(give_up(perhaps_sent, reason, ProposeError::Unavailable));
        }
        pause(&mut leader_changes).await;
    }
}

fn attempt_max(store: &RaftStore) -> Duration {
    ATTEMPT_MAX.max(store.timing().election_timeout)
}

/// Permits that a proposal takes, in KiB.
fn weight(packed: &Bytes) -> u32 {
    (packed.len().clamp(PROPOSAL_MIN_BYTES, PROPOSALS_MAX_BYTES) >> 10) as u32
}

/// The result of one attempt.
enum Attempt<T> {
    Done(T),
    /// No node will do it.
    Final(String),
    /// It did not reach the leader.
    NotSent(String),
    /// It may have reached the leader.
    PerhapsSent(String),
}

impl<T> Attempt<T> {
    fn unanswered() -> Self {
        Attempt::PerhapsSent("the leader did not reply in time".into())
    }
}

async fn try_propose(store: &RaftStore, packed: Bytes) -> Attempt<Outcome> {
    match find_leader(store) {
        Target::Local => match store.write_local(packed).await {
            LocalWrite::Done(outcome) => Attempt::Done(outcome),
            LocalWrite::Refused(reason) => Attempt::Final(reason),
            LocalWrite::NotLeader(_, reason) => Attempt::NotSent(reason),
            LocalWrite::Unknown(reason) => Attempt::PerhapsSent(reason),
        },
        Target::Node(mut client) => match client.propose(wire::ProposeRequest { txn: packed }).await {
            Ok(reply) => match reply.into_inner().result {
                Some(Proposed::Outcome(bytes)) => match codec::unpack(&bytes) {
                    Ok(outcome) => Attempt::Done(outcome),
                    Err(e) => Attempt::PerhapsSent(format!("cannot decode the leader's reply: {e}")),
                },
                Some(Proposed::Refused(reason)) => Attempt::Final(reason),
                Some(Proposed::NotLeader(hint)) => Attempt::NotSent(hint.reason),
                None => Attempt::PerhapsSent("the leader's reply is empty".into()),
            },
            Err(status) if never_connected(&status) => Attempt::NotSent(status.message().to_owned()),
            Err(status) => Attempt::PerhapsSent(status.message().to_owned()),
        },
        Target::Unknown => Attempt::NotSent("no leader is known".into()),
    }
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
        Target::Node(mut client) => match client.read_index(store.stored_vote()?).await {
            Ok(reply) => match reply.into_inner().result {
                Some(ReadIndex::Index(index)) => Ok(index),
                Some(ReadIndex::NotLeader(hint)) => Err(hint.reason),
                None => Err("the leader's reply is empty".into()),
            },
            Err(status) => Err(status.message().to_owned()),
        },
        Target::Unknown => Err("no leader is known".into()),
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

/// Completes when a node other than the current leader leads. The request is then sent to the new leader; a
/// second copy does no harm.
async fn leader_changed(store: &RaftStore) {
    let known_leader = store.status().leader;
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
    Node(Client),
    Unknown,
}

fn find_leader(store: &RaftStore) -> Target {
    match store.status().leader {
        Some(id) if id == store.node_id() => Target::Local,
        Some(id) => match store.address_of(id) {
            Some(address) => Target::Node(store.network.client(id, &address, TrafficClass::Control)),
            None => Target::Unknown,
        },
        None => Target::Unknown,
    }
}

/// Reports changes of leadership from now on. Created before an attempt, so that changes during it are not
/// missed.
fn leader_changes(store: &RaftStore) -> watch::Receiver<Option<u64>> {
    let mut leader_changes = store.leader_changes.clone();
    // A new receiver reports the current value as changed.
    leader_changes.borrow_and_update();
    leader_changes
}

/// Waits for a change of leadership, or for [`PAUSE`].
async fn pause(leader_changes: &mut watch::Receiver<Option<u64>>) {
    // The caller checks again in either case.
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
