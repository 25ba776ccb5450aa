//! Finds the intervals for which some node's usage may be missing from this node's book.

use crate::{
    key::{Key, Kind},
    ledger::Ledger,
    peers::Standing,
    runs::{self, Evidence, Gap, GapKind, LatestKnown, Run},
};
use std::{collections::BTreeSet, io, ops::Range};
use troop_stdx::clock::now_s;

/// What this node knows of the other nodes when it reads the rows of their processes.
struct Whereabouts<'a> {
    running_processes: BTreeSet<u64>,
    listed: BTreeSet<u64>,
    unheard: BTreeSet<u64>,
    latest: &'a LatestKnown,
}

impl Evidence for Whereabouts<'_> {
    fn may_run(&self, run: &Run) -> bool {
        self.running_processes.contains(&run.process) || self.unheard.contains(&run.node)
    }

    fn has_returned(&self, node: u64, known_s: u64) -> bool {
        self.listed.contains(&node) || self.latest.get(node) > known_s
    }
}

impl Ledger {
    /// Returns all gaps that reach into `times_s`, ordered by their kind and with the growing ones first. This blocks.
    pub fn gaps(&self, times_s: Range<u64>) -> io::Result<Vec<Gap>> {
        let latest = LatestKnown::read(&self.book)?;
        let mut gaps = self.unheard(times_s.end);
        gaps.retain(|_| times_s.start <= now_s());
        // This process may never have heard the node, but the book knows since when it lacks the node's counts.
        for gap in &mut gaps {
            if self.peers.get(gap.id).standing == Standing::Unknown {
                gap.from_s = gap.from_s.max(latest.get(gap.id).checked_sub(1));
            }
        }
        gaps.extend(
            self.stored_gaps(&times_s, &latest)?
                .into_iter()
                .map(|(_, gap)| gap),
        );
        gaps.sort_by_key(|gap| (gap.kind, gap.until_s.is_some(), gap.from_s));
        Ok(gaps)
    }

    /// Acknowledges the gaps that reach into `times_s`, apart from those of nodes that are listed and unheard. This blocks.
    pub fn acknowledge(&self, times_s: &Range<u64>) -> io::Result<()> {
        let gaps = self.stored_gaps(times_s, &LatestKnown::read(&self.book)?)?;
        self.book.edit(|edit| {
            gaps.iter().try_for_each(|(key, gap)| {
                edit.update(key, |row| runs::acknowledge(row, gap, times_s.end, now_s()))
            })
        })?;
        self.written.notify_waiters();
        self.book.sync()
    }

    /// Whether a node that has left the list may still return with counts. This blocks.
    pub(crate) fn misses_unlisted_node(&self) -> io::Result<bool> {
        let gaps = self.stored_gaps(&(0..u64::MAX), &LatestKnown::read(&self.book)?)?;
        Ok(gaps
            .iter()
            .any(|(_, gap)| gap.kind == GapKind::Missing && gap.until_s.is_none()))
    }

    /// Returns the nodes of the cluster from which this node may not have all that they counted before `until_s`.
    pub fn unheard(&self, until_s: u64) -> Vec<Gap> {
        self.all_unheard(until_s).collect()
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
            kind: GapKind::Missing,
        });
        gaps.filter(|gap| gap.until_s >= gap.from_s).collect()
    }

    fn stored_gaps(&self, times_s: &Range<u64>, latest: &LatestKnown) -> io::Result<Vec<(Key, Gap)>> {
        let running = self.peers.running_processes().into_iter();
        let names = self.host.channel().network.names().unwrap_or_default();
        let whereabouts = Whereabouts {
            running_processes: running.chain([self.book.process]).collect(),
            listed: names.into_keys().collect(),
            unheard: self.all_unheard(times_s.end).map(|gap| gap.id).collect(),
            latest,
        };
        let now_s = now_s();
        let is_within =
            |gap: &Gap| gap.from_s < Some(times_s.end) && gap.until_s.unwrap_or(now_s) >= times_s.start;
        let mut gaps = Vec::new();
        for pair in self.book.rows(Kind::Run.all()) {
            let (key, row) = pair?;
            let gap = runs::gap_of(&row, times_s.end, &whereabouts)?.filter(is_within);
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
                kind: GapKind::Missing,
            })
        })
    }
}
