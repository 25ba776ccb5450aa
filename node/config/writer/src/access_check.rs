//! The check that a change opens nothing without consent. This crate cannot compute access, so its callers supply the check.

use crate::error::ChangeError;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use troop_store::Op;

pub trait AccessCheck: Send + Sync {
    /// Fails with [`ChangeError::Conflict`] if `ops` need consent in this node's current state.
    fn check<'a>(&'a self, ops: &'a [Op]) -> BoxFuture<'a, Result<(), ChangeError>>;
}

/// The writes of a change, with the check that they must pass just before each attempt to commit them.
pub(crate) struct CheckedWrites {
    pub(crate) check: Arc<dyn AccessCheck>,
    pub(crate) ops: Vec<Op>,
}
