//! A recovery begins a new epoch by skipping a million terms. A node refuses Raft's calls from an earlier epoch without
//! naming its term: the callers would adopt that term, elect a leader in the next one, and depose the recovered node.

use tonic::{Code, Status};

/// The lost members may have elected leaders while this node was away, and edges take the later of two terms for
/// that of the cluster. This is more than an election per second for a week.
pub(crate) const TERMS_SKIPPED: u64 = 1_000_000;

/// The caller compares the text, so it must not change.
const ENDED: &str = "troop recover has ended the epoch of this node";

/// Whether a recovery lies between the two terms.
pub fn is_after_recovery(term: u64, earlier_term: u64) -> bool {
    term.saturating_sub(earlier_term) > TERMS_SKIPPED / 2
}

pub(crate) fn check(own_term: u64, caller_term: u64) -> Result<(), Status> {
    if is_after_recovery(own_term, caller_term) {
        return Err(Status::failed_precondition(ENDED));
    }
    Ok(())
}

pub(crate) fn has_ended(refusal: &Status) -> bool {
    refusal.code() == Code::FailedPrecondition && refusal.message() == ENDED
}
