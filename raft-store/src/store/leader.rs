//! Operations that only the leader can do. Any other node refuses and names the leader if it knows one. It
//! never forwards, so that calls cannot loop; the node that got the request decides where to retry.
//!
//! Entries in the log are applied by every node, and one that cannot be decoded stops all of them. So the
//! leader decodes each transaction before it appends it.

use super::{DiskSpace, RaftStore, turns::Update};
use crate::types::{ApplyResponse, Packed, Types, Vote};
use bytes::Bytes;
use openraft::{
    LinearizerOption,
    error::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError},
};
use tokio::time::Instant;
use troop_store::{ChangeNote, Op, Outcome, Txn, codec, entry::ENTRY_MAX_BYTES, feature_level};

/// Result of a write on this node.
#[derive(Debug)]
pub enum LocalWrite {
    /// It was applied, or refused by a guard.
    Done(Outcome),
    /// Not proposed: this node is not the leader. Names the leader, if known.
    NotLeader(Option<u64>, String),
    /// Not proposed, and no other node would accept it either.
    Refused(String),
    /// It may have been proposed.
    Unknown(String),
}

impl RaftStore {
    /// Proposes an encoded transaction if this node is the leader, and waits until it is applied here.
    pub(crate) async fn write_local(&self, packed: Bytes) -> LocalWrite {
        let status = self.status();
        if status.leader != Some(self.node_id()) {
            return LocalWrite::NotLeader(status.leader, "this node is not the leader".into());
        }
        if self.disk_times().hangs() {
            return LocalWrite::NotLeader(None, "the leader's disk hangs".into());
        }
        if !self.holds_lease() {
            // An entry that is not appended cannot have an unknown outcome.
            return LocalWrite::NotLeader(None, "no majority of the voters answers the leader".into());
        }
        let checked = decode_txn(&packed).and_then(|txn| self.check_disk_space(&txn).map(|()| txn));
        let update = match checked.map(|txn| Update::of(&txn)) {
            Ok(update) => update,
            Err(reason) => return LocalWrite::Refused(reason),
        };
        let Some(update) = update else {
            return self.append_and_apply(packed).await;
        };
        self.turns.wait(&update).await;
        let written = self.append_and_apply(packed).await;
        if let LocalWrite::Done(outcome) = &written {
            self.turns.record(&update, outcome, Instant::now());
        }
        written
    }

    async fn append_and_apply(&self, packed: Bytes) -> LocalWrite {
        match self.raft().client_write(Packed(packed)).await {
            Ok(response) => match response.data {
                ApplyResponse(Some(outcome)) => LocalWrite::Done(outcome),
                ApplyResponse(None) => {
                    LocalWrite::Unknown("the entry at this index is not a transaction".into())
                }
            },
            // openraft: rejected before it was appended.
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let (leader, reason) = not_leader(&to);
                LocalWrite::NotLeader(leader, reason)
            }
            Err(error) => LocalWrite::Unknown(error.to_string()),
        }
    }

    /// The log index up to which entries must be applied for a linearizable read, if this node leads and a
    /// quorum confirms it. `caller` is the node that reads, if it is another one, with the vote that it held after
    /// the read had begun.
    pub(crate) async fn read_index_local(
        &self,
        caller: Option<(u64, Vote)>,
    ) -> Result<u64, (Option<u64>, String)> {
        // openraft asks the followers only if its lease has run out. The read relies on the confirmation below.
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

    /// Below the reserve only transactions that free space are accepted.
    fn check_disk_space(&self, txn: &Txn) -> Result<(), String> {
        // If the free space is not known, the write is tried.
        let full = self.disk_space().filter(DiskSpace::is_full);
        let Some(disk) = full.filter(|_| !frees_space(txn)) else {
            return Ok(());
        };
        let free_mib = disk.free_bytes >> 20;
        Err(format!(
            "the leader's disk is nearly full ({free_mib} MiB free): only deletes are accepted until there is space"
        ))
    }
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

fn frees_space(txn: &Txn) -> bool {
    txn.ops.iter().all(|op| match op {
        Op::Delete { .. } | Op::CompactEvents { .. } => true,
        // Every delete of a record says who made it.
        Op::Emit { channel, .. } => channel == ChangeNote::CHANNEL,
        Op::Put { .. } | Op::Unstage { .. } | Op::Rewrite { .. } => false,
    })
}

fn not_leader(to: &ForwardToLeader<Types>) -> (Option<u64>, String) {
    match to.leader_id {
        Some(leader) => (Some(leader), format!("node {leader} is the leader")),
        None => (None, format!("there is no leader ({:?})", to.reason)),
    }
}
