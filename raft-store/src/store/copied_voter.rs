//! A voter that starts from a copy of its data directory may have forgotten entries that it acknowledged. Raft's voting
//! rule compares the candidate's log with the voter's own, so this voter could help elect a node that lacks committed
//! entries.
//!
//! Until it has caught up with a leader, such a voter grants a vote only if it knows that the candidate's log is long
//! enough, either from a leader's commit index or from the logs of all other voters.

use super::{RaftStore, measuring::running, vote_demand::VoteRequirement};
use crate::{
    disk::copy_mark::CopyMark,
    network::{TrafficClass, convert},
    options::REPLY_TIMEOUT,
    types::Types,
};
use futures_util::future::join_all;
use openraft::raft::VoteRequest;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use troop_runtime::blocking;

/// The pause between two rounds of asking the voters where their logs end. It is shorter than the election timeout, so
/// that a cluster that was restored as a whole elects a leader as fast as any other.
const ASK_PAUSE: Duration = Duration::from_millis(200);

impl RaftStore {
    /// If this node refuses to vote because its data directory is a copy, returns a message with the reason and what an
    /// operator can do.
    pub fn withheld_vote(&self) -> Option<String> {
        let VoteRequirement::Unknown(silent) = &*self.demand.borrow() else {
            return None;
        };
        let mark = CopyMark::of(&self.options.data_dir).path;
        (!silent.is_empty()).then(|| {
            format!(
                "its data directory is a copy and may lack changes that it has acknowledged, and the voters {silent:?} do not \
                 respond. Start them. If they are lost, delete {} to go on without the changes that only they have",
                mark.display()
            )
        })
    }

    /// Spawns a task that keeps `demand`, the requirement on a candidate's log, up to date while this node runs from a
    /// copied data directory. Once the node has caught up, the directory is marked as an original.
    pub(super) fn watch_copy(self: &Arc<Self>, mark: CopyMark) {
        let weak = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(store) = running(&weak) {
                if !mark.shows_copy() || store.has_caught_up() {
                    store.demand.send_replace(VoteRequirement::Unrestricted);
                    drop(store);
                    if let Ok(Err(error)) = blocking::spawn(move || mark.renew()).await {
                        tracing::warn!(%error, "cannot mark the data directory; a copy of it may not be noticed");
                    }
                    return;
                }
                let demand = store.ask_voters().await;
                let was_withheld = store.withheld_vote().is_some();
                store.demand.send_replace(demand);
                if let Some(reason) = store.withheld_vote().filter(|_| !was_withheld) {
                    tracing::warn!(reason, "this node withholds its vote");
                }
                drop(store);
                sleep(ASK_PAUSE).await;
            }
        });
    }

    fn has_caught_up(&self) -> bool {
        let (committed, status) = (self.leader_contact.committed(), self.status());
        let has_committed = committed.is_some() && *self.progress.applied.borrow() >= committed;
        has_committed || (status.role == "leader" && status.quorum)
    }

    async fn ask_voters(&self) -> VoteRequirement {
        // Once a leader's commit index is known, `lacks_committed` checks candidates against that, so nothing more is
        // required.
        if self.leader_contact.committed().is_some() {
            return VoteRequirement::Unrestricted;
        }
        let Ok(vote) = self.vote_now().await else {
            return VoteRequirement::Unknown(Vec::new());
        };
        // Ask with a pre-vote request. It changes nothing, and its refusal says where the voter's log ends.
        let request = convert::vote_request_out(&VoteRequest::<Types>::new(vote, None));
        let mut voters = self.members();
        voters.retain(|member| member.voter && member.id != self.node_id());
        let ends = join_all(voters.iter().map(async |voter| {
            let mut client = self
                .network
                .client(voter.id, &voter.address, TrafficClass::Heartbeat);
            let reply = timeout(REPLY_TIMEOUT, client.pre_vote(request))
                .await
                .ok()?
                .ok()?;
            Some(convert::vote_reply_in(reply.into_inner()).ok()?.last_log_id)
        }))
        .await;
        let silent = voters.iter().zip(&ends).filter(|(_, end)| end.is_none());
        let silent: Vec<u64> = silent.map(|(voter, _)| voter.id).collect();
        if silent.is_empty() {
            VoteRequirement::Reaches(ends.into_iter().flatten().flatten().max())
        } else {
            VoteRequirement::Unknown(silent)
        }
    }
}
