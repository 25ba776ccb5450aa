//! What this process has learnt about the ledgers of the other nodes.

use crate::{book::Cursor, storage::locked};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};
use tokio::time::Instant;
use troop_stdx::clock::now_s;

/// A node counts as heard for this long after a message. It is enough for one lost heartbeat of an edge.
const HEARD_FOR: Duration = Duration::from_secs(8);

/// A removed member is remembered for as long as it would have kept its recent traffic.
const REMOVED_KEPT: Duration = Duration::from_secs(3_600);

/// Whether another node's ledger is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    #[default]
    Unknown,
    HasLedger,
    /// The node refuses the ledger's calls, because it is starting.
    Refuses,
}

#[derive(Clone, Default)]
pub(crate) struct Peer {
    pub standing: Standing,
    pub process: u64,
    pub counts_usage: bool,
    pub is_edge: bool,
    /// Whether the node's process has stopped after handing over all its counts, and nothing suggests that another one runs.
    pub has_stopped: bool,
    /// Whether the node could not be shown to be off at some time after that stop.
    pub may_run_again: bool,
    /// The node's name, once it has been seen in the list of nodes.
    pub name: Option<String>,
    /// When this process first saw the node in that list.
    pub listed_at: Option<Instant>,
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

    /// Returns `complete_at` as a time of the wall clock.
    pub fn complete_s(&self) -> Option<u64> {
        self.complete_at
            .map(|at| now_s().saturating_sub(at.elapsed().as_secs()))
    }

    /// Returns the position up to which the node has all of this node's changes.
    pub fn delivered(&self) -> u64 {
        self.has.as_ref().map_or(0, Cursor::complete_position)
    }
}

#[derive(Clone)]
pub(crate) struct RemovedMember {
    pub id: u64,
    pub name: String,
    pub heard_at: Instant,
}

#[derive(Default)]
pub(crate) struct Peers {
    known: Mutex<BTreeMap<u64, Peer>>,
    removed_members: Mutex<Vec<RemovedMember>>,
}

impl Peers {
    pub fn get(&self, node: u64) -> Peer {
        locked(&self.known).get(&node).cloned().unwrap_or_default()
    }

    pub fn update(&self, node: u64, change: impl FnOnce(&mut Peer)) {
        change(locked(&self.known).entry(node).or_default());
    }

    /// Forgets the nodes that are neither listed nor heard, and returns them.
    pub fn keep_listed(&self, names: &BTreeMap<u64, String>) -> Vec<(u64, Peer)> {
        let (mut known, mut removed) = (locked(&self.known), locked(&self.removed_members));
        removed.retain(|member| member.heard_at.elapsed() < REMOVED_KEPT);
        for id in names.keys() {
            known.entry(*id).or_default();
        }
        for (&id, peer) in known.iter_mut() {
            match (names.get(&id), &peer.name, peer.complete_at) {
                (Some(name), None, _) => {
                    peer.name = Some(name.clone());
                    peer.listed_at = Some(Instant::now());
                }
                (None, Some(name), Some(heard_at))
                    if !peer.is_edge && !removed.iter().any(|member| member.id == id) =>
                {
                    let name = name.clone();
                    removed.push(RemovedMember { id, name, heard_at });
                }
                _ => {}
            }
        }
        let is_gone = |id: &u64, peer: &mut Peer| !names.contains_key(id) && !peer.is_heard();
        known.extract_if(.., is_gone).collect()
    }

    pub fn removed_members(&self) -> Vec<RemovedMember> {
        locked(&self.removed_members).clone()
    }

    pub fn running_processes(&self) -> Vec<u64> {
        locked(&self.known)
            .values()
            .filter(|peer| peer.is_heard())
            .map(|peer| peer.process)
            .collect()
    }
}
