//! A lock-free, fixed-size table of request counters that all workers of a node share.
//! The hash of a counter's name selects a row of slots, and overflow rows in case that row is full. A new counter takes
//! a slot that is free or whose window has ended, so expired counters need no cleanup. Beyond [`CAPACITY`] there may be
//! no such slot. Then [`eviction`] chooses a counter to replace, whose count restarts from zero.
//! The table of the policy `cluster` passes windows of an hour or more on to the ledger, see [`lasting`].

mod lasting;

use super::{
    dirty_rows::{DirtyRows, Rows},
    eviction::{self, Candidate, Tag},
    first_sync::FirstSync,
    naming,
};
use siphasher::sip::SipHasher13;
use std::{
    hash::Hasher,
    iter,
    ops::Range,
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
};
use troop_ledger::quotas::Quotas;
use troop_stdx::{
    clock::now_s,
    memory::{self, Part, Usage},
};
use troop_telemetry::{Exposition, metric};

/// The number of counters that the manual guarantees to fit into a table of the full size.
const CAPACITY: usize = 1 << 18;

/// The number of slots in a full-size table, at 32 bytes each. With [`CAPACITY`] counters in use, a fifth of the rows are full.
const SLOTS: usize = CAPACITY / 2 * 3;

/// The number of rows that are probed for a counter. At [`CAPACITY`], the chance that all of them are full is about 1
/// in 10^11.
const PROBES: usize = 16;

const _: () = assert!(SLOTS * size_of::<Slot>() == Part::RateLimitCounters.full_bytes());

/// The number of slots in a row. They are adjacent in memory.
pub const ROW: usize = 8;

/// The reserved name that marks an unused slot.
const FREE: u64 = 0;

/// The reserved name that marks a slot while a worker is reassigning it.
const BUSY: u64 = 1;

/// Identifies a counter by its hashed name and its time window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    pub name: u64,
    /// The start of the window, in seconds since 1970.
    pub window: u64,
    /// The end of the window, in seconds since 1970.
    pub ends_s: u64,
    /// The counter is stored in units of 2^`unit` requests. See [`unit()`].
    pub unit: u8,
    pub tag: Tag,
}

/// Returns the number of slots that the memory budget allows for one table.
pub(super) fn slots() -> usize {
    memory::max_bytes(Part::RateLimitCounters) / size_of::<[Slot; ROW]>() * ROW
}

/// Returns the size of one table on this node.
pub fn total_bytes() -> u64 {
    (slots() * size_of::<Slot>()) as u64
}

/// Returns the scale, as a power of two, at which counts are stored for this limit. A slot can count to four billion,
/// so for larger limits requests are counted probabilistically in larger units. The error is less than 0.01 % by the
/// time the limit is reached.
pub fn unit(limit: f64) -> u8 {
    const UNITS_MAX: f64 = 2_147_483_648.0;
    let (mut units, mut unit) = (limit, 0);
    while unit < 32 && units > UNITS_MAX {
        units /= 2.0;
        unit += 1;
    }
    unit
}

impl Key {
    /// Converts a number of requests into units, rounding up or down at random so that the average is exact.
    fn units(&self, requests: u64) -> u32 {
        let units = if self.unit == 0 {
            requests
        } else {
            let fraction = rand::random::<u64>() & ((1 << self.unit) - 1);
            requests.saturating_add(fraction) >> self.unit
        };
        u32::try_from(units).unwrap_or(u32::MAX)
    }

    fn requests(&self, units: u32) -> u64 {
        u64::from(units) << self.unit
    }

    /// Finishes the hash of a counter's name. The result is never one of the reserved values [`FREE`] and [`BUSY`].
    pub fn named(name: &SipHasher13) -> u64 {
        Key::of_hash(name.finish())
    }

    pub fn of_hash(hash: u64) -> u64 {
        hash.max(BUSY + 1)
    }
}

pub struct Counters {
    pub first_sync: FirstSync,
    slots: Box<[Slot]>,
    /// For each row, the latest window end of any counter that overflowed from it into another row. A lookup for a
    /// later window needs to search only the row itself.
    overflow_ends_s: Box<[AtomicU64]>,
    evicted: AtomicU64,
    /// The rows that have changed on this node. They are tracked only if the table is shared with other nodes.
    changed: Option<DirtyRows>,
    hasher: SipHasher13,
    quotas: Option<Arc<Quotas>>,
    _usage: Usage,
}

/// One counter in the table. `count` and `others` each pack the end of the window into the upper 32 bits and a count
/// into the lower 32 bits.
#[derive(Default)]
struct Slot {
    name: AtomicU64,
    /// The count of this node, in the key's units.
    count: AtomicU64,
    /// The sum of the counts of all other nodes.
    others: AtomicU64,
    /// The [`Tag`] with the counter's plugin instance, unit and limit.
    tag: AtomicU64,
}

/// A count as it is sent to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counted {
    pub name: u64,
    /// End of the window, in seconds since 1970.
    pub ends_s: u32,
    pub count: u32,
}

impl Counted {
    pub fn key(&self) -> Key {
        Key {
            name: Key::of_hash(self.name),
            window: 0,
            ends_s: u64::from(self.ends_s),
            unit: 0,
            tag: Tag::REMOTE,
        }
    }
}

impl Default for Counters {
    fn default() -> Self {
        Counters::with_slots(slots(), rand::random())
    }
}

fn packed(ends_s: u64, count: u32) -> u64 {
    (ends_s << 32) | u64::from(count)
}

fn unpacked(value: u64) -> (u64, u32) {
    (value >> 32, (value & u64::from(u32::MAX)) as u32)
}

impl Slot {
    /// Returns the end of the slot's latest window on any node, or 0 if the slot is free.
    fn ends_s(&self) -> u64 {
        self.count.load(Relaxed).max(self.others.load(Relaxed)) >> 32
    }

    /// Reassigns the slot to `key` if its window has ended by `time_s`. Returns whether it did.
    fn take_ended(&self, key: Key, time_s: u64) -> bool {
        let held = self.name.load(Acquire);
        self.ends_s() <= time_s && self.replace(held, key)
    }

    /// Assigns the slot to `key` with a count of zero, provided that its name is still `held`. Returns `false` if
    /// another worker has taken the slot first.
    fn replace(&self, held: u64, key: Key) -> bool {
        let is_taken = held != BUSY && self.name.compare_exchange(held, BUSY, Acquire, Relaxed).is_ok();
        if is_taken {
            self.count.store(packed(key.ends_s, 0), Relaxed);
            self.others.store(0, Relaxed);
            self.tag.store(key.tag.0, Relaxed);
            self.name.store(key.name, Release);
        }
        is_taken
    }

    /// Takes the tag of a key, because its limit may have changed, or another node's update may have created the slot.
    #[inline(always)]
    fn follow_tag(&self, key: Key) {
        let held = Tag(self.tag.load(Relaxed));
        if held != key.tag {
            self.change_tag(held, key.tag);
        }
    }

    /// Converts the counts to the unit of a key, if its limit has been changed to one with another unit.
    #[inline(always)]
    fn follow_unit(&self, key: Key) -> &Slot {
        let held = Tag(self.tag.load(Relaxed));
        if held.unit() != key.tag.unit() && held != Tag::REMOTE {
            self.change_tag(held, key.tag);
        }
        self
    }

    /// Of the workers that find the same old tag, only one converts the counts.
    #[cold]
    fn change_tag(&self, old: Tag, new: Tag) {
        let is_changed = self.tag.compare_exchange(old.0, new.0, Relaxed, Relaxed).is_ok();
        if !is_changed || old.unit() == new.unit() || [old, new].contains(&Tag::REMOTE) {
            return;
        }
        for value in [&self.count, &self.others] {
            // The closure always returns a value, so this cannot fail.
            let _ = value.try_update(Relaxed, Relaxed, |held| {
                let (ends_s, count) = unpacked(held);
                let converted = (u64::from(count) << old.unit()) >> new.unit();
                Some(packed(ends_s, u32::try_from(converted).unwrap_or(u32::MAX)))
            });
        }
    }

    /// Returns the sum of the local and the remote count, ignoring either if it does not belong to the window that ends
    /// at `ends_s`.
    fn total(&self, ends_s: u64) -> u32 {
        let of = |value: u64| match unpacked(value) {
            (ends, count) if ends == ends_s => count,
            _ => 0,
        };
        of(self.count.load(Relaxed)).saturating_add(of(self.others.load(Relaxed)))
    }
}

impl Counters {
    /// Creates a table for sharing with other nodes. It tracks changed rows, and hashes names like every other table
    /// with the same secret.
    pub fn shared(slots: usize, secret: u128) -> Self {
        Counters {
            changed: Some(DirtyRows::of(slots / ROW)),
            ..Counters::with_slots(slots, secret)
        }
    }

    fn with_slots(slots: usize, secret: u128) -> Self {
        let usage = Usage::new(Part::RateLimitCounters);
        usage.set(slots * size_of::<Slot>());
        Counters {
            _usage: usage,
            first_sync: FirstSync::default(),
            slots: (0..slots).map(|_| Slot::default()).collect(),
            overflow_ends_s: (0..slots / ROW).map(|_| AtomicU64::new(0)).collect(),
            evicted: AtomicU64::new(0),
            changed: None,
            quotas: None,
            hasher: naming::keyed(secret),
        }
    }

    /// Starts hashing a counter's name. The hash is keyed, so a client cannot choose an identifier that collides with
    /// another client's counter.
    pub fn begin_name(&self, write: impl FnOnce(&mut SipHasher13)) -> SipHasher13 {
        let mut hasher = self.hasher;
        write(&mut hasher);
        hasher
    }

    /// Whether other nodes hash the same names, so that their form has to stay as it is.
    pub(super) fn is_shared(&self) -> bool {
        self.changed.is_some()
    }

    /// Returns the unit as it goes into a counter's name. Counts travel between nodes and are stored without their unit, so
    /// in a shared table each unit has counters of its own, which the ledger adds up. Any other table converts its counts.
    pub(super) fn unit_in_name(&self, unit: u8) -> u8 {
        if self.is_shared() { unit } else { 0 }
    }

    /// Writes the table's metrics, and returns the bytes used by counters whose windows have not ended.
    pub fn report(&self, plugin: &str, policy: &str, out: &mut Exposition) -> u64 {
        let (labels, now_s) = ([("plugin", plugin), ("policy", policy)], now_s());
        let is_used = |slot: &&Slot| slot.name.load(Relaxed) != FREE && slot.ends_s() > now_s;
        let used = self.slots.iter().filter(is_used).count();
        out.metric(metric::RATE_LIMIT_COUNTERS);
        out.sample(
            &labels,
            used + self
                .quotas
                .as_ref()
                .map_or(0, |quotas| quotas.accounts.occupancy().0),
        );
        out.metric(metric::RATE_LIMIT_COUNTERS_EVICTED_TOTAL);
        out.sample(&labels, self.evicted.load(Relaxed));
        (used * size_of::<Slot>()) as u64
    }

    pub fn rows(&self) -> usize {
        self.overflow_ends_s.len()
    }

    /// Returns the home row of a counter, which the lower 32 bits of its name select.
    fn row_of(&self, name: u64) -> usize {
        ((u64::from(name as u32) * self.rows() as u64) >> 32) as usize
    }

    /// Returns the positions of all slots that a counter may occupy, starting with its home row. The name's highest bit
    /// is ignored, so the two counters of a sliding window have the same positions.
    fn positions(&self, name: u64) -> impl Iterator<Item = usize> {
        /// 2^64 divided by the golden ratio, as in Fibonacci hashing.
        const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
        let further = iter::successors(Some(name << 1), |hash| Some(hash.wrapping_mul(MIX)));
        let hashes = iter::once(name).chain(further.map(|hash| hash >> 32));
        hashes
            .take(PROBES)
            .flat_map(move |hash| positions_in(self.row_of(hash)))
    }

    /// Returns the rows that have changed on this node since the last call.
    pub fn take_changed(&self) -> Rows {
        let none = || Rows::none(self.rows());
        self.changed.as_ref().map_or_else(none, DirtyRows::take)
    }

    fn mark_changed(&self, row: usize) {
        if let Some(changed) = &self.changed {
            changed.put(row);
        }
    }

    /// Returns this node's counts in a row, for the counters whose windows have not ended.
    pub fn counts_in_row(&self, row: usize, now_s: u64) -> impl Iterator<Item = Counted> {
        self.slots[row * ROW..][..ROW].iter().filter_map(move |slot| {
            let (ends_s, count) = unpacked(slot.count.load(Relaxed));
            let name = slot.name.load(Relaxed);
            let is_used_here = count > 0 || slot.tag.load(Relaxed) != Tag::REMOTE.0;
            (name > BUSY && is_used_here && ends_s > now_s).then_some(Counted {
                name,
                ends_s: ends_s as u32,
                count,
            })
        })
    }

    /// Returns the cluster-wide totals in a row, for the counters whose windows have not ended.
    pub fn totals_in_row(&self, row: usize, now_s: u64) -> impl Iterator<Item = Counted> {
        self.slots[positions_in(row)].iter().filter_map(move |slot| {
            let (name, ends_s) = (slot.name.load(Acquire), slot.ends_s());
            let count = slot.total(ends_s);
            (name > BUSY && ends_s > now_s).then_some(Counted {
                name,
                ends_s: ends_s as u32,
                count,
            })
        })
    }

    /// Sets the requests that all other nodes have counted in Redis.
    pub fn set_others(&self, key: Key, requests: u64) {
        let count = u32::try_from(requests >> key.unit).unwrap_or(u32::MAX);
        if let Some((_, slot)) = self.slot(key, None) {
            slot.follow_unit(key)
                .others
                .store(packed(key.ends_s, count), Relaxed);
        }
    }

    /// Sets a counter's sum over all other nodes. Returns `false` if the table has no room for the counter.
    pub fn set_remote(&self, counted: Counted) -> bool {
        let key = counted.key();
        let Some((_, slot)) = self.slot(key, Some(counted.count)) else {
            return false;
        };
        slot.others.store(packed(key.ends_s, counted.count), Relaxed);
        true
    }

    /// Like [`Counters::set_remote`], but never lowers the count within a window. An edge node gets the sum from
    /// several members, and some of them may be behind.
    pub fn raise_remote(&self, counted: Counted) {
        let (ends_s, count) = (u64::from(counted.ends_s), counted.count);
        let Some((_, Slot { others, .. })) = self.slot(counted.key(), Some(count)) else {
            return;
        };
        // The update fails only if the stored count is already at least as high.
        let _ = others.try_update(Relaxed, Relaxed, |held| {
            let (ends, known) = unpacked(held);
            (ends != ends_s || known < count).then(|| packed(ends_s, count))
        });
    }

    pub fn contains(&self, key: Key) -> bool {
        self.find(key).is_some()
    }

    /// Returns a counter's row and its raw remote count, which lets the caller detect a change.
    pub(super) fn remote_state(&self, key: Key) -> Option<(usize, u64)> {
        self.find(key).map(|(row, slot)| (row, slot.others.load(Relaxed)))
    }

    pub fn read(&self, key: Key) -> u64 {
        if let Some(account) = self.account(key) {
            return account.total().used << key.unit;
        }
        self.find(key).map_or(0, |(_, slot)| {
            key.requests(slot.follow_unit(key).total(key.ends_s))
        })
    }

    /// Returns the number of requests that this node alone has counted.
    pub fn local_count(&self, key: Key) -> u64 {
        match self
            .find(key)
            .map(|(_, slot)| unpacked(slot.follow_unit(key).count.load(Relaxed)))
        {
            Some((ends_s, count)) if ends_s == key.ends_s => key.requests(count),
            _ => 0,
        }
    }

    /// Adds to a counter and returns the new total.
    pub fn add(&self, key: Key, by: u64) -> u64 {
        if let Some(account) = self.account(key) {
            return account.add(key.units(by).into()) << key.unit;
        }
        let Some((row, slot)) = self.slot(key, None) else {
            return by;
        };
        let by = key.units(by);
        slot.follow_tag(key);
        // The closure always returns a value, so this cannot fail.
        let _ = slot.count.try_update(Relaxed, Relaxed, |held| {
            let (ends_s, count) = unpacked(held);
            let after = if ends_s == key.ends_s {
                count.saturating_add(by)
            } else {
                by
            };
            Some(packed(key.ends_s, after))
        });
        self.mark_changed(row);
        key.requests(slot.total(key.ends_s))
    }

    /// Undoes an earlier `add` in the same window.
    pub fn take_back(&self, key: Key, by: u64) {
        let by = key.units(by);
        if let Some(account) = self.account(key) {
            account.take_back(by.into());
        } else if let Some((row, slot)) = self.find(key) {
            // If the slot belongs to another window by now, there is nothing to subtract.
            let _ = slot.follow_unit(key).count.try_update(Relaxed, Relaxed, |held| {
                let (ends_s, count) = unpacked(held);
                (ends_s == key.ends_s).then(|| packed(ends_s, count.saturating_sub(by)))
            });
            self.mark_changed(row);
        }
    }

    /// Returns the row and the slot of a counter, and creates the counter if necessary. For `remote_count`, see
    /// [`Counters::occupy`].
    #[inline(always)]
    fn slot(&self, key: Key, remote_count: Option<u32>) -> Option<(usize, &Slot)> {
        self.find(key).or_else(|| self.occupy(key, remote_count))
    }

    #[inline(always)]
    fn find(&self, key: Key) -> Option<(usize, &Slot)> {
        let row = self.row_of(key.name);
        let mut slots = self.slots[positions_in(row)].iter();
        match slots.find(|slot| slot.name.load(Relaxed) == key.name) {
            Some(slot) => Some((row, slot)),
            None if self.overflow_ends_s[row].load(Relaxed) < key.ends_s => None,
            None => self.find_in_all_rows(key.name),
        }
    }

    #[cold]
    fn find_in_all_rows(&self, name: u64) -> Option<(usize, &Slot)> {
        let at = self
            .positions(name)
            .find(|at| self.slots[*at].name.load(Relaxed) == name)?;
        Some((at / ROW, &self.slots[at]))
    }

    /// Assigns a slot to a new counter. `remote_count` is set if the counter comes from other nodes. Such a counter
    /// evicts only a counter that is lower and not exhausted, because other nodes resend whole rows repeatedly and keep
    /// their own counts anyway.
    #[inline(never)]
    fn occupy(&self, key: Key, remote_count: Option<u32>) -> Option<(usize, &Slot)> {
        // Another worker may be adding the same name.
        let take =
            |slot: &Slot, time_s: u64| slot.name.load(Relaxed) == key.name || slot.take_ended(key, time_s);
        let row = self.row_of(key.name);
        // The start of the key's window is known to be in the past, so using it as the time usually avoids reading the
        // clock.
        if let Some(slot) = self.slots[positions_in(row)]
            .iter()
            .find(|slot| take(slot, key.window))
        {
            return Some((row, slot));
        }
        let now_s = now_s();
        let vacant = self.positions(key.name).find(|at| take(&self.slots[*at], now_s));
        let at = vacant.or_else(|| self.evict(key, remote_count))?;
        if at / ROW != row {
            self.overflow_ends_s[row].fetch_max(key.ends_s, Relaxed);
        }
        Some((at / ROW, &self.slots[at]))
    }

    /// Evicts another counter to make room for `key`, and returns the position of the slot.
    #[cold]
    fn evict(&self, key: Key, remote_count: Option<u32>) -> Option<usize> {
        let candidate = |at: usize| {
            let slot = &self.slots[at];
            let (name, ends_s) = (slot.name.load(Acquire), slot.ends_s());
            let (tag, count) = (Tag(slot.tag.load(Relaxed)), slot.total(ends_s));
            (name != BUSY).then_some(Candidate {
                at,
                name,
                tag,
                ends_s,
                count,
            })
        };
        let mut candidates = Vec::with_capacity(PROBES * ROW);
        candidates.extend(self.positions(key.name).filter_map(candidate));
        loop {
            let chosen = eviction::choose(&mut candidates)?;
            chosen.tag.report_full();
            if remote_count.is_some_and(|count| count <= chosen.count || chosen.used_share() >= 1.0) {
                return None;
            }
            let slot = &self.slots[chosen.at];
            if slot.name.load(Relaxed) == key.name {
                return Some(chosen.at);
            }
            if slot.replace(chosen.name, key) {
                self.evicted.fetch_add(1, Relaxed);
                return Some(chosen.at);
            }
            candidates.retain(|other| other.at != chosen.at);
        }
    }
}

fn positions_in(row: usize) -> Range<usize> {
    row * ROW..(row + 1) * ROW
}

#[cfg(test)]
mod full_table;

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn key(counters: &Counters, about: &str, window: u64) -> Key {
        Key {
            name: Key::named(&counters.begin_name(|name| name.write(about.as_bytes()))),
            window,
            ends_s: window + 60,
            unit: 0,
            tag: Tag::REMOTE,
        }
    }

    #[test]
    fn counters_are_separate_by_name_and_restart_with_each_window() {
        let counters = Counters::default();
        let (a, b) = (key(&counters, "a", 0), key(&counters, "b", 0));
        assert_eq!(
            (counters.add(a, 1), counters.add(a, 2), counters.add(b, 1)),
            (1, 3, 1)
        );
        assert_eq!((counters.read(a), counters.read(b)), (3, 1));
        counters.take_back(a, 1);
        assert_eq!(counters.read(a), 2);
        let next = key(&counters, "a", 60);
        assert_eq!((counters.read(next), counters.add(next, 1)), (0, 1));
        counters.take_back(a, 1);
        assert_eq!(counters.read(next), 1);
    }

    #[test]
    fn remote_counts_apply_to_the_limit_and_are_not_sent_back() {
        let counters = Counters::shared(SLOTS, 7);
        let key = key(&counters, "a", 0);
        let counted = |count| Counted {
            name: key.name,
            ends_s: 60,
            count,
        };
        counters.set_remote(counted(5));
        assert_eq!((counters.read(key), counters.add(key, 2)), (5, 7));
        counters.set_remote(counted(6));
        assert_eq!(counters.read(key), 8);
        let sent = || {
            let mut rows = counters.take_changed();
            let mut sent = Vec::new();
            while let Some(row) = rows.pop_from(0) {
                sent.extend(counters.counts_in_row(row, 59));
            }
            sent
        };
        assert_eq!(sent(), [counted(2)]);
        assert_eq!(sent(), []);
        let row = counters.row_of(key.name);
        assert_eq!(counters.counts_in_row(row, 60).count(), 0, "its window is over");
    }

    #[test]
    fn a_full_row_reuses_the_slots_of_ended_windows() {
        let counters = Counters::with_slots(ROW, 1);
        let long = key(&counters, "long", 4_000_000_000);
        counters.add(long, 7);
        for n in 0..10_000 {
            counters.add(key(&counters, &n.to_string(), n), 1);
        }
        assert_eq!(counters.read(long), 7);
        let last = key(&counters, "9999", 9_999);
        assert_eq!(counters.read(last), 1);
    }

    #[test]
    fn limits_of_many_billions_are_reached() {
        assert_eq!([1.0, 2e9, 1e10, 1e30].map(unit), [0, 0, 3, 32]);
        let counters = Counters::default();
        let key = Key {
            unit: unit(1e10),
            ..key(&counters, "a", 0)
        };
        let used = (0..100).fold(None, |_, _| Some(counters.add(key, 100_000_001)));
        assert!(
            (10_000_000_000..10_000_001_000).contains(&used.expect("a total")),
            "{used:?}"
        );
        let before = counters.read(key);
        (0..80_000).for_each(|_| _ = counters.add(key, 1));
        let added = counters.read(key) - before;
        assert!((75_000..85_000).contains(&added), "{added}");
    }

    #[test]
    fn a_count_stays_when_its_limit_changes() {
        const STEP: u64 = 1 << 20;
        let limits = [5e8, 2.1e9, 3e9, 1e10, 1e13];
        for (before, after) in limits
            .into_iter()
            .flat_map(|one| limits.map(|other| (one, other)))
        {
            let counters = Counters::with_slots(ROW, 1);
            let under = |limit| Key {
                unit: unit(limit),
                tag: Tag::new("rate-limiting", uuid::Uuid::max()).with_limit(limit, unit(limit)),
                ..key(&counters, "a", 0)
            };
            counters.add(under(before), 3 * STEP);
            counters.set_others(under(before), 2 * STEP);
            let seen = [
                counters.read(under(after)),
                counters.add(under(before), STEP),
                counters.add(under(after), STEP),
                counters.local_count(under(before)),
            ];
            assert_eq!(seen, [5, 6, 7, 5].map(|steps| steps * STEP), "{before} {after}");
        }
    }

    #[test]
    fn no_count_is_lost_between_threads() {
        const THREADS: u64 = 4;
        const EACH: u64 = 20_000;
        let counters = Arc::new(Counters::default());
        let key = key(&counters, "a", 0);
        counters.add(key, 0);
        let threads: Vec<_> = (0..THREADS)
            .map(|_| {
                let counters = Arc::clone(&counters);
                std::thread::spawn(move || (0..EACH).for_each(|_| _ = counters.add(key, 1)))
            })
            .collect();
        threads
            .into_iter()
            .for_each(|thread| thread.join().expect("a thread"));
        assert_eq!(counters.read(key), THREADS * EACH);
    }
}
