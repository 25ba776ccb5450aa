//! The members and the term of a node whose Raft task has not run yet. openraft's first metrics have no members and
//! term 0, as on a node without a cluster. Opening the store does not wait for real metrics, because the proxy starts
//! only afterwards and must not depend on Raft. The values on disk are reported until then.

use crate::{
    disk::LogStore,
    state_machine::StateMachine,
    types::{Membership, StoredMembership, Types},
};
use openraft::{RaftMetrics, StorageHelper};
use std::{error::Error, sync::Arc};

/// The membership and the term that were on disk when the store was opened.
pub(super) struct StartupState {
    membership: Arc<StoredMembership>,
    term: u64,
}

impl StartupState {
    /// Reads the values with which Raft will start. The membership is the latest in the log, committed or not.
    pub(super) async fn read(
        log: &mut LogStore,
        state_machine: &mut StateMachine,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let term = log.reader().vote()?.map_or(0, |vote| vote.leader_id.term);
        let memberships = StorageHelper::new(log, state_machine).get_membership().await?;
        Ok(StartupState {
            membership: Arc::clone(memberships.effective()),
            term,
        })
    }

    pub(super) fn membership<'a>(&'a self, metrics: &'a RaftMetrics<Types>) -> &'a Membership {
        match has_members(metrics) {
            true => metrics.membership_config.membership(),
            false => self.membership.membership(),
        }
    }

    pub(super) fn term(&self, metrics: &RaftMetrics<Types>) -> u64 {
        match has_members(metrics) {
            true => metrics.current_term,
            // Raft may be running already: a joining node learns the leader's term before it receives a membership.
            false => metrics.current_term.max(self.term),
        }
    }
}

fn has_members(metrics: &RaftMetrics<Types>) -> bool {
    metrics.membership_config.membership().nodes().next().is_some()
}
