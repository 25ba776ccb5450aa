//! The counters received from the other nodes.
//! The sum over all nodes is computed again from the stored counts whenever one of them changes, so it cannot
//! drift.
//! A restarted node counts from zero, but what it admitted before still counts against the limit. So the
//! counts from before the restart are kept and added.

use super::counter_update::CounterUpdate;
use crate::limits::counters::{Counted, SLOTS};
use std::collections::HashMap;

/// Counts per node, plus one update. More than the table holds, so that making room frees a ninth at least.
const COUNTS_MAX: usize = SLOTS + SLOTS / 8;

/// How often the counts of a node are removed whose windows have ended.
const CLEANUP_INTERVAL_S: u64 = 60;

#[derive(Default)]
pub(super) struct RemoteCounters {
    nodes: HashMap<u64, NodeCounters>,
    ignored: u64,
}

#[derive(Default)]
struct NodeCounters {
    incarnation: u64,
    /// Number of the last update.
    number: u64,
    counts: HashMap<u64, Entry>,
    /// When ended counts were removed, in seconds since 1970.
    cleaned_s: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    ends_s: u32,
    /// Counted before the node's last restart.
    before: u32,
    count: u32,
}

impl RemoteCounters {
    /// Before an update: if a node has too many counts, drops those that the table has not kept. Refusing new ones
    /// instead would let a flood at one plugin instance stop the exchange for all.
    pub fn make_room(&mut self, node: u64, now_s: u64, is_kept: impl Fn(Counted) -> bool) {
        if let Some(node) = self.nodes.get_mut(&node)
            && node.counts.len() >= COUNTS_MAX
        {
            let stays = |&(name, Entry { ends_s, count, .. }): &(u64, Entry)| {
                u64::from(ends_s) > now_s && is_kept(Counted { name, ends_s, count })
            };
            // Not `retain`: its tombstones would make the map double its size.
            let kept: Vec<_> = node.counts.drain().filter(stays).collect();
            node.counts.extend(kept);
        }
    }

    /// Applies an update. `changed` gets each name in it with the sum over all nodes, and returns whether that fits.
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
            self.write(update.from, *counted);
            let count = self.sum(counted.name, counted.ends_s);
            if !changed(Counted { count, ..*counted }) {
                self.ignored += 1;
            }
        }
    }

    /// Counts that did not fit.
    pub fn ignored(&self) -> u64 {
        self.ignored
    }

    /// Removes ended counts of one node, since each can have many, and the node if it has no others: edges come and go.
    fn clean_up(&mut self, now_s: u64) {
        let is_due = |node: &NodeCounters| now_s.abs_diff(node.cleaned_s) >= CLEANUP_INTERVAL_S;
        let Some((id, node)) = self.nodes.iter_mut().find(|(_, node)| is_due(node)) else {
            return;
        };
        let id = *id;
        node.cleaned_s = now_s;
        node.counts.retain(|_, entry| u64::from(entry.ends_s) > now_s);
        node.counts.shrink_to(2 * node.counts.len());
        if node.counts.is_empty() {
            self.nodes.remove(&id);
        }
    }

    /// Whether the update is newer than the last one of its sender. Also handles a restart of the sender.
    fn accept(&mut self, update: &CounterUpdate, now_s: u64) -> bool {
        let new = || NodeCounters {
            cleaned_s: now_s,
            ..NodeCounters::default()
        };
        let node_counters = self.nodes.entry(update.from).or_insert_with(new);
        if node_counters.incarnation != update.incarnation {
            node_counters.incarnation = update.incarnation;
            node_counters.number = 0;
            for entry in node_counters.counts.values_mut() {
                entry.before = entry.before.saturating_add(entry.count);
                entry.count = 0;
            }
        }
        let news = update.number > node_counters.number;
        if news {
            node_counters.number = update.number;
        }
        news
    }

    fn write(&mut self, from: u64, counted: Counted) {
        let node_counters = self.nodes.entry(from).or_default();
        let fresh = Entry {
            ends_s: counted.ends_s,
            before: 0,
            count: 0,
        };
        let entry = node_counters.counts.entry(counted.name).or_insert(fresh);
        if entry.ends_s != counted.ends_s {
            *entry = fresh;
        }
        entry.count = counted.count;
    }

    fn sum(&self, name: u64, ends_s: u32) -> u32 {
        self.sum_without(None, name, ends_s)
    }

    /// The sum over all nodes except one.
    pub fn sum_without(&self, node: Option<u64>, name: u64, ends_s: u32) -> u32 {
        let of = |node_counters: &NodeCounters| match node_counters.counts.get(&name) {
            Some(entry) if entry.ends_s == ends_s => entry.before.saturating_add(entry.count),
            _ => 0,
        };
        let others = self.nodes.iter().filter(|(id, _)| Some(**id) != node);
        others
            .map(|(_, counters)| of(counters))
            .fold(0, u32::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies updates, each as (node, process start, number, end of the window, count), and checks the last
    /// sum of name 9.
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
            };
            remote_counters.apply(&update, u64::from(now_s), |_| true);
        };
        (1..=100).for_each(|edge| send(edge, 50));
        (51..=400).for_each(|now_s| send(0, now_s));
        let kept: Vec<_> = remote_counters.nodes.iter().collect();
        assert!(matches!(kept[..], [(0, node)] if node.counts.len() < 100));
    }

    #[test]
    fn a_node_with_too_many_counts_loses_those_that_the_table_has_not_kept() {
        let mut remote_counters = RemoteCounters::default();
        let counted = |name| Counted {
            name,
            ends_s: 60,
            count: 1,
        };
        let last = COUNTS_MAX as u64;
        let update = CounterUpdate {
            from: 1,
            incarnation: 1,
            number: 1,
            counts: (0..=last).map(counted).collect(),
        };
        let is_kept = |counted: Counted| counted.name == last;
        remote_counters.apply(&update, 50, is_kept);
        remote_counters.make_room(1, 50, is_kept);
        assert_eq!(remote_counters.nodes[&1].counts.len(), 1);
        assert_eq!(
            (remote_counters.sum(last, 60), remote_counters.ignored()),
            (1, last)
        );
    }
}
