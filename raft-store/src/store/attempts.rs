//! What can come of one attempt to propose a transaction, on the leader and on the node that got the request.

use troop_store::Outcome;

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

/// The result of one attempt.
#[derive(Clone)]
pub(super) enum Attempt {
    Done(Outcome),
    /// No node will do it.
    Final(String),
    /// It did not reach the leader.
    NotSent(String),
    /// It may have reached the leader.
    PerhapsSent(String),
}

impl Attempt {
    pub(super) fn unanswered() -> Self {
        Attempt::PerhapsSent("the leader did not reply in time".into())
    }
}

/// The result of a proposal that was sent with others. `None` if the leader has ignored it: up to version 0.2.0, a leader
/// reads only the first transaction of a call.
pub(super) type Forwarded = Option<Attempt>;
