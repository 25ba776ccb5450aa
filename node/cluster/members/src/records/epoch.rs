//! Tells the members from before the last recovery from those of the present epoch, also if this node has never heard of
//! them. A node's id is the revision that admitted it, so each node that joined since has an id after the recovery.
//!
//! The lost members may have admitted nodes with later ids, too. Raft refuses those by their term
//! ([`troop_raft_store::epoch`]), and they cannot change the membership. Edges go on with the recovered node.

use crate::records::member_records::{self, MemberRecordsError};
use troop_raft_store::RaftStore;
use troop_store::read;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Epoch {
    Present,
    Earlier,
    /// The cluster was recovered, and the member may also have joined after the last entry that this node has.
    Unknown,
}

pub(crate) fn of_member(store: &RaftStore, id: u64) -> Result<Epoch, MemberRecordsError> {
    if store.address_of(id).is_some() {
        return Ok(Epoch::Present);
    }
    read(store, |view| {
        let Some(recovery) = view.get(&member_records::recovery_key())? else {
            return Ok(Epoch::Present);
        };
        // The recovery has deleted the rows of all members but the recovered one.
        Ok(if member_records::nodes(view)?.iter().any(|node| node.id == id) {
            Epoch::Present
        } else if id < recovery.modified.get() {
            Epoch::Earlier
        } else {
            Epoch::Unknown
        })
    })
}
