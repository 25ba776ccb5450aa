//! The shares of the accounts in memory. They are numbered in the order in which this node learnt of their latest change,
//! so a reader needs to remember only its position in that sequence.

use super::{
    account::{Account, AccountKey, Amounts, Column, KeyedShare},
    family,
};
use crate::{
    calendar::Day,
    row::{Row, Share, Writer},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
};
use tokio::sync::mpsc::UnboundedReceiver;
use troop_stdx::clock::now_ms;

/// The maximum number of shares in one message. That is typically 200 KiB, and 1.2 MiB with the longest names.
pub const SHARES_MAX: usize = 2_048;

/// A share that has not changed for this long is assumed to belong to a killed process. Its reservations then count as
/// spent.
const RESERVED_MAX_MS: u64 = 3_600_000;

pub(super) struct Shares<K> {
    pub changed: UnboundedReceiver<Arc<Account<K>>>,
    pub entries: BTreeMap<Arc<K>, Entry<K>>,
    by_position: BTreeMap<u64, (Arc<K>, Writer)>,
    pub last_position: u64,
    /// The key at which the next sweep begins.
    pub next_swept: Option<Arc<K>>,
}

pub(super) struct Entry<K> {
    pub account: Arc<Account<K>>,
    pub row: Row,
    /// The position of each share's latest change, in ascending order.
    positions: Vec<(Writer, u64)>,
    /// The number under which this process counts in the row, once it has counted.
    process: Option<u64>,
    pub used_at_ms: u64,
    /// The name of the same customer's account without a plan, whose row links all their accounts. It is set when a request
    /// first reads these accounts.
    pub home: Option<u64>,
}

/// A batch of changed shares, oldest change first.
pub struct Changes<K> {
    pub shares: Vec<KeyedShare<K>>,
    /// The position from which the next batch follows.
    pub position: u64,
    pub has_more: bool,
}

impl<K: AccountKey> Shares<K> {
    pub fn new(changed: UnboundedReceiver<Arc<Account<K>>>) -> Self {
        Shares {
            changed,
            entries: BTreeMap::new(),
            by_position: BTreeMap::new(),
            last_position: 0,
            next_swept: None,
        }
    }

    /// Takes a share for an existing entry, if it is news.
    pub fn put(&mut self, key: &K, share: Share, now_ms: u64) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        let (writer, version, limit) = (
            share.writer,
            share.version,
            share.columns.get(Column::Limit as u8),
        );
        if !entry.row.put(share) {
            return;
        }
        if let Some(at) = entry.positions.iter().position(|(known, _)| *known == writer) {
            self.by_position.remove(&entry.positions.remove(at).1);
        }
        self.last_position += 1;
        entry.positions.push((writer, self.last_position));
        self.by_position
            .insert(self.last_position, (Arc::clone(&entry.account.key), writer));
        if limit > 0 && entry.row.shares().iter().all(|share| share.version <= version) {
            entry.account.limit.store(limit, SeqCst);
        }
        entry.used_at_ms = now_ms;
        entry.sum(now_ms);
        self.sum_family(key, now_ms);
    }

    /// Takes a row of the book for an existing entry.
    pub fn put_row(&mut self, key: &K, mut row: Row, now_ms: u64) {
        row.shares()
            .iter()
            .for_each(|share| self.put(key, share.clone(), now_ms));
        row.note = Default::default();
        if let Some(entry) = self.entries.get_mut(key)
            && entry.row.merge(row)
        {
            let folded = entry
                .positions
                .extract_if(.., |(writer, _)| entry.row.share(*writer).is_none());
            folded.for_each(|(_, position)| _ = self.by_position.remove(&position));
            entry.sum(now_ms);
            self.sum_family(key, now_ms);
        }
    }

    /// Tells each account of a family what the others have counted, and returns whether all of them are in memory. If one is
    /// not, the next request reads the family again.
    pub fn sum_family(&mut self, key: &K, now_ms: u64) -> bool {
        let (members, mut total) = (self.family_of(key), 0_u64);
        for (member, unit) in &members {
            match self.entries.get(member).filter(|entry| entry.account.is_loaded()) {
                Some(entry) => total = total.saturating_add(family::used(&entry.row, *unit)),
                None => {
                    self.leave_family(key);
                    return false;
                }
            }
        }
        for (member, unit) in &members {
            if let Some(entry) = self.entries.get_mut(member) {
                let others = total.saturating_sub(family::used(&entry.row, *unit));
                entry.account.inherited.store(others >> unit, SeqCst);
                entry.used_at_ms = now_ms;
            }
        }
        true
    }

    /// Returns the keys and the units of all accounts in a key's family, or nothing if the account is alone.
    pub fn family_of(&self, key: &K) -> Vec<(K, u8)> {
        let Some(home) = self.entries.get(key).and_then(|entry| entry.home) else {
            return Vec::new();
        };
        let entry = key.relative(home).and_then(|home| self.entries.get(&home));
        let mut members = entry.map(|entry| family::links(&entry.row)).unwrap_or_default();
        if members.is_empty() && key.name() == Some(home) {
            return Vec::new();
        }
        members.entry(home).or_insert(0);
        let keyed = |(name, unit)| Some((key.relative(name)?, unit));
        members.into_iter().filter_map(keyed).collect()
    }

    fn leave_family(&self, key: &K) {
        let members = self.family_of(key);
        let entries = members.iter().map(|(member, _)| member).chain([key]);
        for entry in entries.filter_map(|member| self.entries.get(member)) {
            entry.account.joined.store(0, SeqCst);
        }
    }

    pub fn remove(&mut self, key: &K) {
        self.leave_family(key);
        for (_, position) in self
            .entries
            .remove(key)
            .into_iter()
            .flat_map(|entry| entry.positions)
        {
            self.by_position.remove(&position);
        }
    }

    pub fn changes_since(&self, position: u64) -> Changes<K> {
        let mut later = self.by_position.range(position.saturating_add(1)..);
        let shares = later.by_ref().take(SHARES_MAX).filter_map(|(_, (key, writer))| {
            Some((
                Arc::clone(key),
                self.entries.get(key)?.row.share(*writer)?.clone(),
            ))
        });
        let shares = shares.collect();
        let next = later.next().map(|(position, _)| position - 1);
        Changes {
            shares,
            position: next.unwrap_or(self.last_position),
            has_more: next.is_some(),
        }
    }
}

impl<K: AccountKey> Entry<K> {
    pub fn new(account: Arc<Account<K>>) -> Self {
        Entry {
            account,
            row: Row::default(),
            positions: Vec::new(),
            process: None,
            used_at_ms: now_ms(),
            home: None,
        }
    }

    pub fn last_position(&self) -> u64 {
        self.positions.last().map_or(0, |(_, position)| *position)
    }

    /// Returns this process's share with what requests have counted in `changed` since the last call, if that is anything.
    pub fn own_share_after(&mut self, changed: &Account<K>, process: u64, now_ms: u64) -> Option<Share> {
        // The flag is cleared before the amounts are read, so a concurrent change is either read or queued again.
        changed.is_changed.store(false, SeqCst);
        let (local, collected) = (changed.local.get(), changed.collected.get());
        changed.collected.set(local);
        self.used_at_ms = now_ms;
        if local == collected {
            return None;
        }
        // An account that was not read from the disk may lack a share of this process, which must not be overwritten.
        let is_loaded = self.account.is_loaded();
        let process = *self
            .process
            .get_or_insert_with(|| if is_loaded { process } else { rand::random() });
        let writer = self.row.writer(K::day(now_ms), process);
        let before = self.row.share(writer);
        let Amounts { used, reserved } = before
            .map(amounts)
            .unwrap_or_default()
            .plus(local)
            .minus(collected);
        let columns = [
            (Column::Used, used),
            (Column::Reserved, reserved),
            (Column::Limit, changed.limit()),
        ];
        Some(Share {
            writer,
            version: before.map_or(now_ms, |share| now_ms.max(share.version + 1)),
            columns: columns
                .into_iter()
                .map(|(column, count)| (column as u8, count))
                .collect(),
        })
    }

    /// Tells the account the sum of its shares.
    pub fn sum(&self, now_ms: u64) {
        let is_running = |share: &&Share| {
            Some(share.writer.process) == self.process
                || now_ms.saturating_sub(share.version) <= RESERVED_MAX_MS
        };
        let running = self.row.shares().iter().filter(is_running).map(amounts);
        let all = Amounts {
            used: self.row.total(Column::Used as u8),
            reserved: running.fold(Amounts::default(), Amounts::plus).reserved,
        };
        self.account.others.set(all.minus(self.account.collected.get()));
        self.account.credit.store(credit(&self.row), SeqCst);
    }
}

/// Returns the writer for a new credit of a budget whose credits so far add up to `before`. The upper 32 bits of its process
/// number depend only on `before`, so the credits that several nodes give at the same time can be recognized.
pub(super) fn credit_writer(before: u64) -> Writer {
    /// 2^64 divided by the golden ratio, as in Fibonacci hashing.
    const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
    Writer {
        day: Day::NEVER,
        process: (before.wrapping_add(1).wrapping_mul(MIX) & !u64::from(u32::MAX))
            | u64::from(rand::random::<u32>()),
    }
}

/// Returns the sum of a row's credits. Of those that were given at the same time, only the highest counts.
fn credit(row: &Row) -> u64 {
    let all = row.total(Column::Credit as u8);
    if all == 0 {
        return 0;
    }
    let of = |share: &Share| share.columns.get(Column::Credit as u8);
    let same_time = row
        .shares()
        .chunk_by(|a, b| (a.writer.day, a.writer.process >> 32) == (b.writer.day, b.writer.process >> 32));
    let repeated = same_time.map(|shares| {
        let credits = shares.iter().map(of);
        credits.clone().fold(0, u64::saturating_add) - credits.max().unwrap_or_default()
    });
    repeated.fold(all, u64::saturating_sub)
}

fn amounts(share: &Share) -> Amounts {
    Amounts {
        used: share.columns.get(Column::Used as u8),
        reserved: share.columns.get(Column::Reserved as u8),
    }
}
