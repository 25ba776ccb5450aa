//! Finds the nodes of which some usage may be missing from this node's book.

use crate::{
    ledger::Ledger,
    peers::Standing,
    runs::{self, Gap},
};
use std::{io, ops::Range};
use troop_stdx::clock::now_s;

/// The most nodes that a report names as missing. A fleet of edges can have thousands of crashes in a year.
const MISSING_MAX: usize = 100;

impl Ledger {
    /// Returns the nodes that may have lost usage within `times_s`, or have not sent all of it. This blocks.
    pub fn gaps(&self, times_s: Range<u64>) -> io::Result<Vec<Gap>> {
        let mut running = self.peers.running_processes();
        running.push(self.book.process);
        let mut missing = self.unheard(times_s.end);
        missing.extend(runs::with_losses(&self.book, &times_s, &running)?);
        missing.truncate(MISSING_MAX);
        Ok(missing)
    }

    /// Returns the nodes of the cluster from which this node may not have all that they counted before `until_s`.
    pub fn unheard(&self, until_s: u64) -> Vec<Gap> {
        let network = self.host.channel().network;
        let names = network
            .names()
            .unwrap_or_else(|| [(0, "the list of nodes".to_owned())].into());
        let missing = names
            .into_iter()
            .filter(|(id, _)| *id != network.me())
            .filter_map(|(id, name)| {
                let peer = self.peers.get(id);
                let heard_s = peer
                    .complete_at
                    .map(|at| now_s().saturating_sub(at.elapsed().as_secs()));
                let reason = match peer.standing {
                    Standing::HasLedger if !peer.counts_usage => "has usage_retention set to 0",
                    _ if peer.is_heard() && !peer.has_failed => return None,
                    _ if heard_s > Some(until_s.saturating_add(60)) => return None,
                    Standing::Refuses => "is starting, or runs a release that counts no usage",
                    Standing::HasLedger if peer.has_more && !peer.has_failed => "is still sending its counts",
                    Standing::HasLedger | Standing::Unknown => "does not respond",
                };
                Some(Gap {
                    id,
                    name,
                    reason: reason.to_owned(),
                })
            });
        missing.take(MISSING_MAX).collect()
    }
}
