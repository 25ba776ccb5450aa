//! What this process has learnt about the ledgers of the other nodes.

use crate::{book::Cursor, storage::locked};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};
use tokio::time::Instant;

/// A node counts as heard for this long after a message. It is enough for one lost heartbeat of an edge.
const HEARD_FOR: Duration = Duration::from_secs(8);

/// Whether another node has a ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    #[default]
    Unknown,
    HasLedger,
    /// The node refuses the ledger's calls, because it runs release 0.4.0 or an earlier one, or is starting.
    Refuses,
}

#[derive(Clone, Default)]
pub(crate) struct Peer {
    pub standing: Standing,
    pub process: u64,
    pub counts_usage: bool,
    /// How far the node has read this node's changes.
    pub has: Option<Cursor>,
    /// When this node last had all that the other node had.
    pub complete_at: Option<Instant>,
    /// Whether the last call to the node has failed.
    pub has_failed: bool,
    /// Whether the node has more to send than its last message held.
    pub has_more: bool,
}

impl Peer {
    pub fn is_heard(&self) -> bool {
        self.complete_at.is_some_and(|at| at.elapsed() < HEARD_FOR)
    }

    /// Returns the position up to which the node has all of this node's changes.
    pub fn delivered(&self) -> u64 {
        self.has.as_ref().map_or(0, Cursor::complete_position)
    }
}

#[derive(Default)]
pub(crate) struct Peers(Mutex<BTreeMap<u64, Peer>>);

impl Peers {
    pub fn get(&self, node: u64) -> Peer {
        locked(&self.0).get(&node).cloned().unwrap_or_default()
    }

    pub fn update(&self, node: u64, change: impl FnOnce(&mut Peer)) {
        change(locked(&self.0).entry(node).or_default());
    }

    pub fn retain(&self, is_listed: impl Fn(u64) -> bool) {
        locked(&self.0).retain(|node, peer| is_listed(*node) || peer.is_heard());
    }

    pub fn running_processes(&self) -> Vec<u64> {
        locked(&self.0)
            .values()
            .filter(|peer| peer.is_heard())
            .map(|peer| peer.process)
            .collect()
    }
}
