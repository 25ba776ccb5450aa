//! The counters received from the other nodes.
//! The sum over all nodes is recomputed from the stored counts whenever a count changes, so it cannot drift.
//! Counts are kept per process rather than per node, because requests from before a restart still count, and because
//! cloned nodes share a node id.

use super::counter_update::{self, CounterUpdate};
use crate::limits::counters::{Counted, slots};
use std::collections::HashMap;

/// How often each node's counts from ended windows are removed.
const CLEANUP_INTERVAL_S: u64 = 60;

/// A process that has sent nothing for this long is assumed to have ended, and its counts are merged with those of the
/// node's other ended processes. If it does come back, its counts are included twice.
const ENDED_AFTER_S: u64 = 3_600;

/// The pseudo-incarnation under which the counts of all ended processes of a node are merged.
const ENDED: u64 = 0;

/// Identifies a process by its node id and its incarnation.
type Process = (u64, u64);

/// A process, and how many of its counts have been read.
pub(super) type Place = (Process, u64);

#[derive(Default)]
pub(super) struct RemoteCounters {
    nodes: HashMap<Process, NodeCounters>,
    ignored: u64,
}

#[derive(Default)]
struct NodeCounters {
    /// The sequence number of the last accepted update.
    number: u64,
    counts: HashMap<u64, Entry>,
    /// When the last update arrived, in seconds since 1970.
    updated_s: u64,
    /// When the counts of ended windows were last removed, in seconds since 1970.
    cleaned_s: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    ends_s: u32,
    count: u32,
}

/// Returns the limit for the counts that are stored per node, which one update may overshoot. It is an eighth more than
/// this node's table holds, so that `make_room` always frees at least a ninth.
fn counts_max() -> usize {
    slots() + slots() / 8
}

impl NodeCounters {
    fn count(&self, name: u64, ends_s: u32) -> u32 {
        let entry = self.counts.get(&name).filter(|entry| entry.ends_s == ends_s);
        entry.map_or(0, |entry| entry.count)
    }
}

impl RemoteCounters {
    /// Makes room before an update: if a node has too many counts, those that the counter table has evicted are
    /// dropped. Refusing new counts instead would let a flood at one plugin instance stop the synchronization for all
    /// instances.
    pub fn make_room(&mut self, process: Process, now_s: u64, is_in_table: impl Fn(Counted) -> bool) {
        for process in [process, (process.0, ENDED)] {
            if let Some(node) = self.nodes.get_mut(&process)
                && node.counts.len() >= counts_max()
            {
                let stays = |&(name, Entry { ends_s, count }): &(u64, Entry)| {
                    u64::from(ends_s) > now_s && is_in_table(Counted { name, ends_s, count })
                };
                // `retain` is not used, because its tombstones would make the map double its capacity.
                let remaining: Vec<_> = node.counts.drain().filter(stays).collect();
                node.counts.extend(remaining);
            }
        }
    }

    /// Applies an update. `changed` is called for each counter in it with the new sum over all nodes, and returns
    /// whether the table had room for that counter.
    pub fn apply(&mut self, update: &CounterUpdate, now_s: u64, mut changed: impl FnMut(Counted) -> bool) {
        self.clean_up(now_s);
        if !self.accept(update, now_s) {
            return;
        }
        for counted in update
            .counts
            .iter()
            .filter(|count| u64::from(count.ends_s) > now_s)
        {
            self.write((update.from, update.incarnation), *counted);
            let count = self.sum(counted.name, counted.ends_s);
            if !changed(Counted { count, ..*counted }) {
                self.ignored += 1;
            }
        }
    }

    /// Returns the next counts of one process for a member that has started. The merged counts of ended processes are left
    /// out, because another member may still know those processes one by one.
    pub fn known_from(&self, (first, read): Place) -> Option<CounterUpdate> {
        let skipped = |process: &Process| if *process == first { read as usize } else { 0 };
        let unread = self.nodes.iter().filter(|(process, node)| {
            **process >= first && process.1 != ENDED && node.counts.len() > skipped(process)
        });
        let (process, node) = unread.min_by_key(|(process, _)| **process)?;
        let entries = node
            .counts
            .iter()
            .skip(skipped(process))
            .take(counter_update::COUNTS_MAX);
        let counts: Vec<_> = entries
            .map(|(&name, &Entry { ends_s, count })| Counted { name, ends_s, count })
            .collect();
        Some(CounterUpdate {
            from: process.0,
            incarnation: process.1,
            number: (skipped(process) + counts.len()) as u64,
            counts,
            position: None,
        })
    }

    /// Like [`RemoteCounters::apply`], for what another member knows of a process. This never lowers a count.
    pub fn recall(&mut self, update: &CounterUpdate, now_s: u64, mut changed: impl FnMut(Counted) -> bool) {
        let process = (update.from, update.incarnation);
        let new = || NodeCounters {
            updated_s: now_s,
            cleaned_s: now_s,
            ..NodeCounters::default()
        };
        for counted in update
            .counts
            .iter()
            .filter(|count| u64::from(count.ends_s) > now_s)
        {
            let known = self
                .nodes
                .entry(process)
                .or_insert_with(new)
                .counts
                .get(&counted.name);
            if known.is_none_or(|known| (known.ends_s, known.count) < (counted.ends_s, counted.count)) {
                self.write(process, *counted);
                changed(Counted {
                    count: self.sum(counted.name, counted.ends_s),
                    ..*counted
                });
            }
        }
    }

    /// Returns how many received counts were ignored because the counter table had no room.
    pub fn ignored(&self) -> u64 {
        self.ignored
    }

    /// Removes the counts of ended windows for one node per call, because each node can have many. A silent node
    /// without counts is removed entirely, because edge nodes come and go.
    fn clean_up(&mut self, now_s: u64) {
        let is_due = |node: &NodeCounters| now_s.abs_diff(node.cleaned_s) >= CLEANUP_INTERVAL_S;
        let Some((id, node)) = self.nodes.iter_mut().find(|(_, node)| is_due(node)) else {
            return;
        };
        let id = *id;
        node.cleaned_s = now_s;
        node.counts.retain(|_, entry| u64::from(entry.ends_s) > now_s);
        node.counts.shrink_to(2 * node.counts.len());
        let (updated_s, silent_s) = (node.updated_s, now_s.saturating_sub(node.updated_s));
        let is_successor =
            |(other, node): (&Process, &NodeCounters)| other.0 == id.0 && node.updated_s > updated_s;
        if node.counts.is_empty() && silent_s >= CLEANUP_INTERVAL_S {
            self.nodes.remove(&id);
        } else if id.1 != ENDED && silent_s >= ENDED_AFTER_S && self.nodes.iter().any(is_successor) {
            self.merge_ended(id);
        }
    }

    /// Merges the counts of an ended process into its node's `ENDED` entry, so that a node that restarts repeatedly
    /// does not use more and more memory.
    fn merge_ended(&mut self, process: Process) {
        let Some(node) = self.nodes.remove(&process) else {
            return;
        };
        let ended = self.nodes.entry((process.0, ENDED)).or_default();
        for (name, Entry { ends_s, count }) in node.counts {
            let count = count.saturating_add(ended.count(name, ends_s));
            ended.counts.insert(name, Entry { ends_s, count });
        }
    }

    /// Whether the update is newer than the last one of its sender.
    fn accept(&mut self, update: &CounterUpdate, now_s: u64) -> bool {
        let new = || NodeCounters {
            cleaned_s: now_s,
            ..NodeCounters::default()
        };
        let node = self
            .nodes
            .entry((update.from, update.incarnation))
            .or_insert_with(new);
        let is_newer = update.number > node.number;
        if is_newer {
            (node.number, node.updated_s) = (update.number, now_s);
        }
        is_newer
    }

    fn write(&mut self, from: Process, Counted { name, ends_s, count }: Counted) {
        let counts = &mut self.nodes.entry(from).or_default().counts;
        if count == 0 {
            counts.remove(&name);
        } else {
            counts.insert(name, Entry { ends_s, count });
        }
    }

    pub fn sum(&self, name: u64, ends_s: u32) -> u32 {
        self.nodes
            .values()
            .map(|node| node.count(name, ends_s))
            .fold(0, u32::saturating_add)
    }

    /// Returns `total` minus the count that `process` has contributed.
    pub fn without(&self, process: Process, total: Counted) -> Counted {
        let contributed = self
            .nodes
            .get(&process)
            .map_or(0, |node| node.count(total.name, total.ends_s));
        Counted {
            count: total.count.saturating_sub(contributed),
            ..total
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies updates, each given as (node, incarnation, sequence number, end of the window, count), and checks the
    /// last sum for the counter named 9.
    fn check(updates: &[(u64, u64, u64, u32, u32)], sum: Option<u32>) {
        let mut remote_counters = RemoteCounters::default();
        let mut last = None;
        for &(from, incarnation, number, ends_s, count) in updates {
            let counts = vec![Counted {
                name: 9,
                ends_s,
                count,
            }];
            let update = CounterUpdate {
                from,
                incarnation,
                number,
                counts,
                position: None,
            };
            remote_counters.apply(&update, 50, |total| {
                last = Some(total.count);
                true
            });
        }
        assert_eq!(last, sum, "{updates:?}");
    }

    #[test]
    fn a_later_update_replaces_and_an_older_one_is_ignored() {
        check(&[(1, 1, 1, 60, 5), (1, 1, 2, 60, 7)], Some(7));
        check(&[(1, 1, 2, 60, 7), (1, 1, 1, 60, 5)], Some(7));
        check(&[(1, 1, 1, 60, 5), (1, 1, 1, 60, 6)], Some(5));
    }

    #[test]
    fn the_sum_covers_all_nodes_and_their_earlier_process_starts() {
        check(&[(1, 1, 1, 60, 5), (2, 1, 1, 60, 7)], Some(12));
        check(&[(1, 1, 9, 60, 5), (1, 2, 1, 60, 1)], Some(6));
        check(&[(1, 1, 9, 60, 5), (1, 2, 1, 60, 1), (1, 3, 1, 60, 2)], Some(8));
    }

    #[test]
    fn the_counts_of_ended_processes_are_merged() {
        let mut remote_counters = RemoteCounters::default();
        for now_s in (0..10_000).step_by(5) {
            let update = CounterUpdate {
                from: 1,
                incarnation: 1 + (now_s / 100).min(4),
                number: 1 + now_s,
                counts: vec![Counted {
                    name: 9,
                    ends_s: 86_400,
                    count: 2,
                }],
                position: None,
            };
            remote_counters.apply(&update, now_s, |_| true);
        }
        assert_eq!(
            (remote_counters.nodes.len(), remote_counters.sum(9, 86_400)),
            (2, 10)
        );
    }

    #[test]
    fn windows_are_separate_and_expired_ones_do_not_count() {
        check(&[(1, 1, 1, 60, 5), (1, 1, 2, 70, 1)], Some(1));
        check(&[(1, 1, 1, 60, 5), (2, 1, 1, 70, 1)], Some(1));
        check(&[(1, 1, 1, 50, 5)], None);
    }

    #[test]
    fn ended_counts_and_nodes_that_are_gone_need_no_memory() {
        let mut remote_counters = RemoteCounters::default();
        let mut send = |from: u64, now_s: u32| {
            let counts = vec![Counted {
                name: u64::from(now_s),
                ends_s: now_s + 1,
                count: 1,
            }];
            let update = CounterUpdate {
                from,
                incarnation: 1,
                number: u64::from(now_s),
                counts,
                position: None,
            };
            remote_counters.apply(&update, u64::from(now_s), |_| true);
        };
        (1..=100).for_each(|edge| send(edge, 50));
        (51..=400).for_each(|now_s| send(0, now_s));
        let kept: Vec<_> = remote_counters.nodes.iter().collect();
        assert!(matches!(kept[..], [((0, _), node)] if node.counts.len() < 100));
    }

    #[test]
    fn a_node_with_too_many_counts_loses_those_that_the_table_has_not_kept() {
        let mut remote_counters = RemoteCounters::default();
        let counted = |name| Counted {
            name,
            ends_s: 60,
            count: 1,
        };
        let last = counts_max() as u64;
        let update = CounterUpdate {
            from: 1,
            incarnation: 1,
            number: 1,
            counts: (0..=last).map(counted).collect(),
            position: None,
        };
        let is_in_table = |counted: Counted| counted.name == last;
        remote_counters.apply(&update, 50, is_in_table);
        remote_counters.make_room((1, 1), 50, is_in_table);
        assert_eq!(remote_counters.nodes[&(1, 1)].counts.len(), 1);
        assert_eq!(
            (remote_counters.sum(last, 60), remote_counters.ignored()),
            (1, last)
        );
    }
}
