//! Operations that only the leader can perform. Any other node refuses them, and names the leader if it knows one. It
//! never forwards a call, so calls cannot loop; the node that received the request decides where to retry.
//!
//! Every node applies each log entry, and an entry that cannot be decoded would stop them all. So the leader decodes
//! each transaction before appending it.

use super::{DiskSpace, Raft, RaftStore, attempts::LocalWrite, batches::Batches, turns::Update, urgent};
use crate::types::{ApplyResponse, Packed, Types, Vote};
use bytes::Bytes;
use futures_util::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};
use openraft::{
    LinearizerOption,
    error::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError},
    raft::WriteOption,
};
use std::sync::Weak;
use tokio::time::Instant;
use troop_store::{Txn, codec, entry::ENTRY_MAX_BYTES, feature_level};

impl RaftStore {
    /// Proposes an encoded transaction if this node is the leader, and waits until it is applied here.
    pub(crate) async fn write_local(&self, packed: Bytes) -> LocalWrite {
        let leader = self.known_leader();
        if leader != Some(self.node_id()) {
            return LocalWrite::NotLeader(leader, "this node is not the leader".into());
        }
        if self.disk_times().hangs() {
            return LocalWrite::NotLeader(None, "the leader's disk hangs".into());
        }
        if !self.holds_lease() {
            // Refuse before appending, so that the client gets a definite failure instead of an unknown outcome.
            return LocalWrite::NotLeader(None, "no majority of the voters answers the leader".into());
        }
        let (update, is_urgent) = match decode_txn(&packed) {
            Ok(txn) => (
                Update::of(&txn),
                urgent::is_urgent(&txn.ops, self.options.urgent_entities),
            ),
            Err(reason) => return LocalWrite::Refused(reason),
        };
        if let Some(update) = &update {
            self.turns.wait(update).await;
        }
        let written = match self.appends.submit(packed.clone()).await {
            // The batch was refused because the disk is nearly full. This transaction is appended anyway.
            Some(LocalWrite::Refused(_)) if is_urgent => append(self.raft(), vec![packed]).next().await,
            written => written,
        };
        if let (Some(update), Some(LocalWrite::Done(outcome))) = (&update, &written) {
            self.turns.record(update, outcome, Instant::now());
        }
        written.unwrap_or_else(|| LocalWrite::Unknown("raft has stopped".into()))
    }

    /// Returns the index up to which a node must apply the log for a linearizable read. It fails unless this node leads
    /// and a quorum confirms that. If another node is reading, `caller` is that node's id and the vote that it held
    /// after the read began.
    pub(crate) async fn read_index_local(
        &self,
        caller: Option<(u64, Vote)>,
    ) -> Result<u64, (Option<u64>, String)> {
        // openraft asks the followers only if its own lease has expired, so the read relies on `confirm_leadership`
        // below instead.
        let raft = self.raft();
        match raft.get_read_log_id(LinearizerOption::new(None, true)).await {
            // Read the index before confirming leadership: everything acknowledged before the read is at or
            // below it.
            Ok((read, _applied)) => {
                let leader = read.committed_leader_id();
                let vote = Vote::new_committed(leader.term, leader.node_id);
                let confirmed = self.confirm_leadership(vote, caller).await;
                confirmed.map_err(|reason| (None, reason))?;
                Ok(read.index())
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => Err(not_leader(&to)),
            Err(error) => Err((None, error.to_string())),
        }
    }

    /// Starts the batcher that appends proposals to this leader's log. It refuses a whole batch while the free disk
    /// space is below the reserve. If the free space is unknown, the write is attempted.
    pub(super) fn append_in_batches(store: Weak<RaftStore>) -> Batches<LocalWrite> {
        Batches::start(move |proposals| {
            let Some(store) = store.upgrade() else {
                return stream::empty().boxed();
            };
            let Some(disk) = store.disk_space().filter(DiskSpace::is_full) else {
                return append(store.raft(), proposals);
            };
            let free_mib = disk.free_bytes >> 20;
            let reason = format!(
                "the leader's disk is nearly full ({free_mib} MiB free): only deletes and blocks are accepted until there is space"
            );
            stream::repeat_with(move || LocalWrite::Refused(reason.clone())).boxed()
        })
    }
}

/// Appends the transactions to the log, and yields the result of each one once it is applied.
fn append(raft: Raft, proposals: Vec<Bytes>) -> BoxStream<'static, LocalWrite> {
    let entries = proposals.into_iter().map(Packed);
    let appended = async move { raft.client_write_many(entries, WriteOption::default()).await };
    let results = appended.try_flatten_stream().map(|result| match result {
        Ok(Ok(written)) => match written.response {
            ApplyResponse(Some(outcome)) => LocalWrite::Done(outcome),
            ApplyResponse(None) => LocalWrite::Unknown("the entry at this index is not a transaction".into()),
        },
        // openraft rejected the entry before appending it.
        Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
            let (leader, reason) = not_leader(&to);
            LocalWrite::NotLeader(leader, reason)
        }
        Ok(Err(error)) => LocalWrite::Unknown(error.to_string()),
        Err(fatal) => LocalWrite::Unknown(fatal.to_string()),
    });
    results.boxed()
}

fn decode_txn(packed: &Bytes) -> Result<Txn, String> {
    if packed.len() > ENTRY_MAX_BYTES {
        return Err(format!("{} bytes are more than one entry may have", packed.len()));
    }
    let txn = codec::unpack(packed).map_err(|e| {
        format!("the leader cannot decode the change; it may run an older version than the sender: {e}")
    })?;
    feature_level::check_txn(&txn).map_err(|unknown| unknown.to_string())?;
    Ok(txn)
}

fn not_leader(to: &ForwardToLeader<Types>) -> (Option<u64>, String) {
    match to.leader_id {
        Some(leader) => (Some(leader), format!("node {leader} is the leader")),
        None => (None, format!("there is no leader ({:?})", to.reason)),
    }
}
