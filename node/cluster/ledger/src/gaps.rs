//! Finds the intervals for which some node's usage may be missing from this node's book.

use crate::{
    key::{Key, Kind},
    ledger::Ledger,
    peers::Standing,
    runs::{self, Gap, Run},
};
use std::{io, ops::Range};
use troop_stdx::clock::now_s;

/// The most gaps that a report names. A fleet of edges can have thousands of crashes in a year.
const GAPS_MAX: usize = 100;

impl Ledger {
    /// Returns the gaps that reach into `times_s`, with the acknowledged ones last. This blocks.
    pub fn gaps(&self, times_s: Range<u64>) -> io::Result<Vec<Gap>> {
        let mut gaps = self.unheard(times_s.end);
        gaps.retain(|_| times_s.start <= now_s());
        // This process may never have heard the node, but the book knows since when it lacks the node's counts.
        for pair in self.book.rows(Kind::Run.range(0..1)) {
            let Some((node, known_s)) = runs::known_of_node(&pair?.1) else {
                continue;
            };
            let is_unknown =
                |gap: &&mut Gap| gap.id == node && self.peers.get(node).standing == Standing::Unknown;
            for gap in gaps.iter_mut().filter(is_unknown) {
                gap.from_s = gap.from_s.max(Some(known_s.saturating_sub(1)));
            }
        }
        gaps.extend(self.stored_gaps(&times_s)?.into_iter().map(|(_, gap)| gap));
        gaps.sort_by_key(|gap| (gap.is_acknowledged, gap.until_s.is_some(), gap.from_s));
        gaps.truncate(GAPS_MAX);
        Ok(gaps)
    }

    /// Acknowledges the gaps that reach into `times_s`, apart from those of nodes that are listed and unheard. This blocks.
    pub fn acknowledge(&self, times_s: &Range<u64>) -> io::Result<()> {
        let gaps = self.stored_gaps(times_s)?;
        self.book.edit(|edit| {
            let mut keys = gaps.iter().map(|(key, _)| key);
            keys.try_for_each(|key| edit.update(key, runs::acknowledge))
        })?;
        self.written.notify_waiters();
        self.book.sync()
    }

    /// Returns the nodes of the cluster from which this node may not have all that they counted before `until_s`.
    pub fn unheard(&self, until_s: u64) -> Vec<Gap> {
        self.all_unheard(until_s).take(GAPS_MAX).collect()
    }

    /// Returns the members that were removed since `since_s`, and took their recent traffic with them.
    pub fn removed_members(&self, since_s: u64) -> Vec<Gap> {
        let removed = self.peers.removed_members().into_iter();
        let gaps = removed.map(|member| Gap {
            id: member.id,
            name: member.name,
            reason: "was removed".to_owned(),
            from_s: Some(since_s),
            until_s: Some(now_s().saturating_sub(member.heard_at.elapsed().as_secs())),
            is_acknowledged: false,
        });
        gaps.filter(|gap| gap.until_s >= gap.from_s).collect()
    }

    fn stored_gaps(&self, times_s: &Range<u64>) -> io::Result<Vec<(Key, Gap)>> {
        let (running, now_s) = (self.peers.running_processes(), now_s());
        let unheard = Vec::from_iter(self.all_unheard(times_s.end).map(|gap| gap.id));
        let may_run = |run: &Run| {
            run.process == self.book.process || running.contains(&run.process) || unheard.contains(&run.node)
        };
        let mut gaps = Vec::new();
        for pair in self.book.rows(Kind::Run.all()) {
            let (key, row) = pair?;
            let is_within = |gap: &Gap| gap.from_s < Some(times_s.end) && gap.until_s >= Some(times_s.start);
            let gap = runs::gap_of(&row, now_s, may_run)?.filter(is_within);
            gaps.extend(gap.map(|gap| (key, gap)));
        }
        Ok(gaps)
    }

    fn all_unheard(&self, until_s: u64) -> impl Iterator<Item = Gap> {
        let network = self.host.channel().network;
        let names = network
            .names()
            .unwrap_or_else(|| [(0, "the list of nodes".to_owned())].into());
        let me = network.me();
        let others = names.into_iter().filter(move |(id, _)| *id != me);
        others.filter_map(move |(id, name)| {
            let peer = self.peers.get(id);
            let mut heard_s = peer.complete_s();
            let reason = match peer.standing {
                Standing::HasLedger if !peer.counts_usage => {
                    heard_s = None;
                    "has usage_retention set to 0"
                }
                _ if peer.is_heard() && !peer.has_failed => return None,
                // A stopped edge is taken off the list, so one that is listed has run again.
                _ if peer.has_stopped && (!peer.is_edge || peer.is_heard()) => return None,
                _ if heard_s > Some(until_s.saturating_add(60)) => return None,
                Standing::Refuses => "is starting",
                Standing::HasLedger if peer.has_more && !peer.has_failed => "is still sending its counts",
                Standing::HasLedger | Standing::Unknown => "does not respond",
            };
            Some(Gap {
                id,
                name,
                reason: reason.to_owned(),
                // A node writes its counts once a second, and only then passes them on.
                from_s: heard_s.map(|heard_s| heard_s.saturating_sub(2)),
                until_s: None,
                is_acknowledged: false,
            })
        })
    }
}
