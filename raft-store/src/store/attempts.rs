//! The possible results of one attempt to propose a transaction, on the leader and on the node that received the
//! request.

use troop_store::Outcome;

/// Result of a write on this node.
#[derive(Debug)]
pub enum LocalWrite {
    /// The transaction was applied, or was refused by a guard.
    Done(Outcome),
    /// The transaction was not proposed, because this node is not the leader. The first field is the leader, if known.
    NotLeader(Option<u64>, String),
    /// The transaction was not proposed, and no other node would accept it either.
    Refused(String),
    /// The transaction may or may not have been proposed.
    Unknown(String),
}

/// The result of one attempt to get a proposal to the leader.
#[derive(Clone)]
pub(super) enum Attempt {
    Done(Outcome),
    /// The proposal was refused, and retrying at any node would not help.
    Final(String),
    /// The proposal did not reach the leader.
    NotSent(String),
    /// The proposal may have reached the leader.
    PerhapsSent(String),
}

impl Attempt {
    pub(super) fn unanswered() -> Self {
        Attempt::PerhapsSent("the leader did not reply in time".into())
    }
}
