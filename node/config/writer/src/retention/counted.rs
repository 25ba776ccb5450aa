//! Keeps statistics about the history for retention: the count, size and time of events, summed up in groups. Each
//! event is read once. A new leader starts counting at the oldest event, so for a few seconds it removes less than the
//! limits require.

use super::{
    cause::{is_by_operator, is_configuration},
    steps::{EVENTS_PER_READ, READ_MAX_BYTES},
};
use std::{ops::Add, time::Duration};
use troop_schema::Registry;
use troop_store::{ChangeNote, Event, History, Op, Revision, SkipRanges, ViewError, codec::packed_len};

/// The maximum number of events counted in one call, which takes a few tens of milliseconds.
const COUNTED_MAX: usize = 4_096;
/// The number of events after which a group is closed, once its last revision is complete. Events are always removed in
/// whole groups, oldest first.
const GROUP_EVENTS: u64 = 256;
/// A group is also closed by a change in a later period of this length. A group stays as long as its newest change, so
/// on a quiet cluster its oldest change would otherwise outlive the age limit by months.
const GROUP_PERIOD_MS: u64 = 3_600_000;
/// Events caused by proxy clients always get at least 1/N of the size limit, where N is this value. Subscribers must
/// still be able to find the newest of these events.
const CLIENTS_SHARE: u64 = 4;
/// The minimum length of a run of non-configuration events that is recorded as a range for readers to skip. A shorter
/// run is read about as fast as it is skipped.
const SKIPPED_MIN_EVENTS: u64 = 32;
/// The maximum number of skip ranges that are stored. The newest ranges are kept, and take about twenty kilobytes.
const SKIP_RANGES_MAX: usize = 1_024;
/// The skip ranges are stored again once they have grown by this many events. That is fewer than the number of
/// revisions that one page of the history examines.
const UNSTORED_MAX_EVENTS: u64 = 1_024;

/// The retention limits of the history. A node that was offline for longer than the history reaches back must read the
/// whole state again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of events to keep. The limit applies separately to operator changes and to events caused by proxy
    /// clients.
    pub events: u64,
    /// The total uncompressed size of the events to keep. Events caused by proxy clients get the space that operator
    /// changes leave.
    pub bytes: Option<u64>,
    pub age: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    events: u64,
    bytes: u64,
}

impl Add for Amount {
    type Output = Amount;

    fn add(self, other: Amount) -> Amount {
        Amount {
            events: self.events + other.events,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// Events that are removed together.
#[derive(Clone, Copy, Debug, Default)]
struct Group {
    last: Revision,
    operators: Amount,
    clients: Amount,
    /// The time of the group's latest change that has a timestamp.
    at_ms: Option<u64>,
}

/// The running totals of the revision that is being counted. They cannot be attributed yet, because only a revision's
/// last event names its author.
#[derive(Debug, Default)]
struct Current {
    configuration: Amount,
    rest: Amount,
    note: Option<ChangeNote>,
}

#[derive(Debug, Default)]
pub(super) struct HistoryStats {
    groups: Vec<Group>,
    current: Option<Current>,
    /// The position of the next event to count, as its revision and its ordinal within that revision.
    next: (Revision, u32),
    is_behind: bool,
    pub(super) outdated_below: Revision,
    skip_ranges: SkipRanges,
    /// The current run of revisions without a configuration change, as its first revision and its number of events.
    skippable: Option<(Revision, u64)>,
    unstored_events: u64,
}

impl HistoryStats {
    /// Counts the next batch of history events, and returns whether more remain.
    pub(super) fn count_more(
        &mut self,
        registry: &Registry,
        history: History<'_>,
        is_outdated: &dyn Fn(&Event) -> bool,
    ) -> Result<bool, ViewError> {
        let (floor, complete) = (history.floor()?, history.complete_floor()?);
        self.groups.retain_mut(|group| {
            if group.last < complete {
                group.clients = Amount::default();
            }
            group.last >= floor && (group.operators + group.clients).events > 0
        });
        if self.next.0 < floor {
            (self.next, self.current) = ((floor, 0), None);
        }
        let mut bytes = 0;
        for _ in 0..COUNTED_MAX / EVENTS_PER_READ {
            let events = history.from(self.next.0, self.next.1, EVENTS_PER_READ)?;
            for event in &events {
                bytes += self.count(registry, event);
                if event.revision < complete && is_outdated(event) {
                    self.outdated_below = after(event.revision);
                }
            }
            self.is_behind = events.len() == EVENTS_PER_READ;
            if !self.is_behind {
                self.end_revision();
                break;
            }
            if bytes > READ_MAX_BYTES {
                break;
            }
        }
        let ranges = &mut self.skip_ranges.0;
        ranges.retain(|(_, last)| *last >= complete);
        ranges.drain(..ranges.len().saturating_sub(SKIP_RANGES_MAX));
        Ok(self.is_behind)
    }

    /// Returns the first revision to keep under the limits for operator changes and the age limit. Everything before it
    /// is removed, whoever wrote it. Zero means that everything is kept.
    pub(super) fn floor(&self, retention: Retention, now_ms: u64) -> Revision {
        let age_ms = retention
            .age
            .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let oldest_ms = age_ms.map_or(0, |age_ms| now_ms.saturating_sub(age_ms));
        // A group without a timestamp is at least as old as the next group that has one. Stop at the first group that
        // is young enough to keep, so that one change from a node whose clock is behind cannot remove the whole
        // history.
        self.groups
            .iter()
            .take_while(|group| group.at_ms.is_none_or(|at_ms| at_ms < oldest_ms))
            .filter(|group| group.at_ms.is_some())
            .map(|group| after(group.last))
            .fold(self.floor_by(retention, |group| group.operators), Revision::max)
    }

    /// Returns the first revision to keep of the events caused by proxy clients. Zero means that all of them are kept.
    pub(super) fn floor_of_clients(&self, retention: Retention) -> Revision {
        let used: u64 = self.groups.iter().map(|group| group.operators.bytes).sum();
        let bytes = retention
            .bytes
            .map(|most| most.saturating_sub(used).max(most / CLIENTS_SHARE));
        self.floor_by(Retention { bytes, ..retention }, |group| group.clients)
    }

    /// Returns an operation that stores the skip ranges, if they have grown enough since they were last stored. A
    /// failed write is harmless, because the next write stores all ranges again.
    pub(super) fn new_skip_ranges(&mut self) -> Option<Op> {
        if self.is_behind || self.unstored_events < UNSTORED_MAX_EVENTS {
            return None;
        }
        self.unstored_events = 0;
        Some(self.skip_ranges.put())
    }

    fn floor_by(&self, retention: Retention, amount_of: impl Fn(&Group) -> Amount) -> Revision {
        let mut kept = Amount::default();
        for group in self
            .groups
            .iter()
            .rev()
            .filter(|group| amount_of(group).events > 0)
        {
            let has_enough = kept.events >= retention.events;
            kept = kept + amount_of(group);
            if has_enough || retention.bytes.is_some_and(|most| kept.bytes > most) {
                return after(group.last);
            }
        }
        Revision::ZERO
    }

    /// Adds one event to the statistics, and returns its size in bytes.
    fn count(&mut self, registry: &Registry, event: &Event) -> usize {
        if event.revision != self.next.0 {
            self.end_revision();
        }
        self.next = (event.revision, event.ordinal + 1);
        let current = self.current.get_or_insert_with(Current::default);
        current.note = ChangeNote::read(&event.body);
        let is_note_of_change = current.note.is_some() && current.configuration.events > 0;
        let amount = if is_note_of_change || is_configuration(registry, &event.body) {
            &mut current.configuration
        } else {
            &mut current.rest
        };
        let bytes = packed_len(event);
        amount.events += 1;
        amount.bytes += bytes as u64;
        bytes
    }

    fn end_revision(&mut self) {
        let Some(current) = self.current.take() else {
            return;
        };
        let is_full = |group: &Group| (group.operators + group.clients).events >= GROUP_EVENTS;
        let is_over = |group: &Group| {
            let times = group.at_ms.zip(current.note.as_ref().map(|note| note.at_ms));
            times.is_some_and(|(last_ms, at_ms)| last_ms / GROUP_PERIOD_MS < at_ms / GROUP_PERIOD_MS)
        };
        if self
            .groups
            .last()
            .is_none_or(|group| is_full(group) || is_over(group))
        {
            self.groups.push(Group::default());
        }
        if let Some(group) = self.groups.last_mut() {
            group.last = self.next.0;
            group.at_ms = current.note.as_ref().map(|note| note.at_ms).or(group.at_ms);
            group.clients = group.clients + current.rest;
            if is_by_operator(current.note.as_ref()) {
                group.operators = group.operators + current.configuration;
            } else {
                group.clients = group.clients + current.configuration;
            }
        }
        if current.configuration.events > 0 {
            self.skippable = None;
            return;
        }
        let (first, events) = self.skippable.get_or_insert((self.next.0, 0));
        *events += current.rest.events;
        if *events >= SKIPPED_MIN_EVENTS {
            self.unstored_events += current.rest.events;
            self.skip_ranges.0.pop_if(|range| range.0 == *first);
            self.skip_ranges.0.push((*first, self.next.0));
        }
    }
}

fn after(revision: Revision) -> Revision {
    Revision::new(revision.get() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_groups_beyond_each_limit_are_removed() {
        let amount = Amount {
            events: 10,
            bytes: 100,
        };
        let times = [None, Some(5), None, Some(20), Some(1)];
        let groups = (1..).zip(times).map(|(last, at_ms)| Group {
            last: Revision::new(last),
            operators: amount,
            clients: amount + amount,
            at_ms,
        });
        let counted = HistoryStats {
            groups: groups.collect(),
            ..HistoryStats::default()
        };
        for (events, bytes, age_ms, expected) in [
            (100, None, None, [0, 0]),
            (50, None, None, [0, 3]),
            (15, None, None, [4, 5]),
            (100, Some(900), None, [0, 4]),
            (100, Some(350), None, [3, 6]),
            // A group without a timestamp is removed together with the next group that has one, and a clock that is
            // behind removes nothing.
            (100, None, Some(10), [3, 0]),
        ] {
            let age = age_ms.map(Duration::from_millis);
            let retention = Retention { events, bytes, age };
            let floors = [counted.floor(retention, 20), counted.floor_of_clients(retention)];
            assert_eq!(floors.map(Revision::get), expected, "{retention:?}");
        }
    }
}
