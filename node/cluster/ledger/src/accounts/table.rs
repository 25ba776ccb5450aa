//! Moves accounts between the memory and the book.

use super::{
    account::{Account, AccountKey},
    family::{self, Family},
    in_memory::{Accounts, Wanted},
};
use crate::{
    book::Book,
    key::{self, Key},
    row::Row,
};
use std::{
    io,
    ops::Bound,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::time::timeout;
use troop_stdx::clock::{TrustedTime, now_ms};

/// How long a request waits for its account. After one such wait, none waits until the disk has answered.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The accounts that are read in one turn. All their requests wait for the last of them.
const LOADS_MAX: usize = 256;

/// How many accounts a sweep looks at, and after how many milliseconds without a request it evicts one.
const CALM_SWEEP: (usize, u64) = (64, 600_000);

/// Like [`CALM_SWEEP`], for a table that is more than half full.
const URGENT_SWEEP: (usize, u64) = (2_048, 500);

/// What the ledger does with a table of accounts. The methods with a book may block.
pub trait Table: Send + Sync {
    /// Reads the accounts that are always in memory. From now on, requests wait for the others.
    fn attach(&self, book: &Book) -> io::Result<()>;

    /// Sets the time by which accounts expire, which a wrong clock does not move.
    fn trust(&self, time: TrustedTime);

    fn is_needed(&self) -> bool;

    /// Returns whether all shares that this node knows have been written.
    fn is_saved(&self) -> bool;

    fn save(&self, book: &Book) -> io::Result<()>;

    /// Updates the accounts in memory from rows of the book. Rows of other kinds are ignored.
    fn take_rows(&self, rows: &[(Key, Row)]);

    /// Looks at the next few accounts, and removes those that have expired or are idle.
    fn sweep(&self);
}

pub(crate) fn row_key<K: AccountKey>(key: &K) -> Key {
    K::KIND.key(key.expires_s(), &key.to_stored().0)
}

impl<K: AccountKey> Accounts<K> {
    /// Has an account read from the disk, without waiting for that.
    pub fn want(&self, account: &Arc<Account<K>>) {
        if !account.is_loaded() && !account.is_wanted.swap(true, SeqCst) {
            // The receiver is in `self`, so this cannot fail.
            let _ = self.loads.wanted.send((Arc::clone(account), None));
        }
    }

    /// Like [`Accounts::want`], but for the account's whole family.
    pub(crate) fn want_family(
        &self,
        account: &Arc<Account<K>>,
        generation: u32,
        family: impl FnOnce() -> Family,
    ) {
        if !account.has_joined(generation) && !account.is_joining.swap(true, SeqCst) {
            // The receiver is in `self`, so this cannot fail.
            let _ = self
                .loads
                .wanted
                .send((Arc::clone(account), Some((family(), generation))));
        }
    }

    /// Waits until an account has been read from the disk, unless the disk fails or hangs.
    pub async fn load(&self, account: &Arc<Account<K>>) {
        self.want(account);
        let loading = async {
            loop {
                let done = self.loads.done.notified();
                if !account.is_awaited() || !self.loads.is_working.load(SeqCst) {
                    return;
                }
                done.await;
            }
        };
        if timeout(LOAD_TIMEOUT, loading).await.is_err() {
            self.loads.is_working.store(false, SeqCst);
            self.loads.done.notify_waiters();
        }
    }

    pub(crate) async fn wanted(&self) -> Vec<Wanted<K>> {
        let mut wanted = Vec::new();
        self.loads
            .queue
            .lock()
            .await
            .recv_many(&mut wanted, LOADS_MAX)
            .await;
        wanted
    }

    pub(crate) fn load_from(&self, book: &Book, wanted: Vec<Wanted<K>>) -> io::Result<()> {
        let mut result = Ok(());
        for (account, family) in wanted {
            let (loaded, flag) = match family {
                Some((family, generation)) => (
                    self.join(book, &account, &family, generation),
                    &account.is_joining,
                ),
                None => (self.load_one(book, &account), &account.is_wanted),
            };
            flag.store(false, SeqCst);
            result = result.and(loaded);
        }
        self.loads.is_working.store(true, SeqCst);
        self.loads.done.notify_waiters();
        result
    }

    fn load_one(&self, book: &Book, account: &Account<K>) -> io::Result<()> {
        if !account.is_loaded() {
            let key = row_key(&*account.key);
            self.take_rows(book.row(&key)?.map(|row| (key, row)).as_slice());
            account.is_loaded.store(true, SeqCst);
        }
        Ok(())
    }

    /// Reads the family of an account into memory, and links those of its members that its home does not know yet.
    pub(crate) fn join(
        &self,
        book: &Book,
        account: &Account<K>,
        family: &Family,
        generation: u32,
    ) -> io::Result<()> {
        let key = &account.key;
        let keyed = |name| {
            Arc::new(
                key.relative(name)
                    .expect("invariant: only accounts with names have families"),
            )
        };
        let members = family.rows(key.name().unwrap_or_default(), |name| {
            // The memory may have shares that are not in the book yet, and the other way round.
            let mut row = book.row(&row_key(&*keyed(name)))?;
            if let Some(entry) = self.shares().entries.get(&keyed(name)) {
                row.get_or_insert_default().merge(entry.row.clone());
            }
            io::Result::Ok(row)
        })?;
        for name in members.keys() {
            self.load_one(book, &self.open(&keyed(*name)))?;
        }
        let (mut shares, now_ms, home) = (self.shares(), now_ms(), keyed(family.home));
        let linked = family::links(&self.entry(&mut shares, &home).row);
        for (&name, &(unit, _)) in &members {
            self.entry(&mut shares, &keyed(name)).home = Some(family.home);
            if linked.get(&name).copied().or((name == family.home).then_some(0)) != Some(unit) {
                let link = family::link(&self.entry(&mut shares, &home).row, name, unit, now_ms);
                shares.put(&home, link, now_ms);
            }
        }
        if shares.sum_family(key, now_ms) {
            account.joined.store(generation, SeqCst);
        }
        Ok(())
    }
}

impl<K: AccountKey> Table for Accounts<K> {
    fn attach(&self, book: &Book) -> io::Result<()> {
        self.loads.is_working.store(true, SeqCst);
        if K::IS_RESIDENT {
            for pair in book.rows(K::KIND.all()) {
                self.take_rows(&[pair?]);
            }
        }
        Ok(())
    }

    fn trust(&self, time: TrustedTime) {
        self.trusted_s.store(time.as_s(), SeqCst);
    }

    fn is_needed(&self) -> bool {
        *self.is_needed.borrow()
    }

    fn is_saved(&self) -> bool {
        !self.has_changes_since(self.saved.load(SeqCst))
    }

    fn save(&self, book: &Book) -> io::Result<()> {
        let (mut position, end) = (self.saved.load(SeqCst), self.shares().last_position);
        while position < end {
            let (changes, mut folded) = (self.changes_since(position), Vec::new());
            book.edit(|edit| {
                changes.shares.into_iter().try_for_each(|(account, share)| {
                    let (subject, note) = account.to_stored();
                    let key = K::KIND.key(account.expires_s(), &subject);
                    edit.update(&key, |row| {
                        // A busy account is never evicted, so it learns here of the shares that the book has folded.
                        if !K::IS_RESIDENT && row.share(share.writer).is_none() && !row.shares().is_empty() {
                            folded.push((key.clone(), row.clone()));
                        }
                        row.note.bytes = note;
                        row.put(share)
                    })
                })
            })?;
            self.take_rows(&folded);
            position = changes.position;
        }
        if book.storage.is_written() {
            self.saved.fetch_max(position, SeqCst);
        }
        Ok(())
    }

    fn take_rows(&self, rows: &[(Key, Row)]) {
        let now_ms = now_ms();
        for (key, row) in rows
            .iter()
            .filter(|(key, _)| K::KIND.has(key) && !self.has_expired(key::number(key), now_ms))
        {
            let key = K::from_stored(key::number(key), key::subject(key), &row.note.bytes);
            if let Some(key) = key
                .filter(|key| K::IS_RESIDENT || self.get(key).is_some())
                .map(Arc::new)
            {
                let mut shares = self.shares();
                self.entry(&mut shares, &key);
                shares.put_row(&key, row.clone(), now_ms);
            }
        }
    }

    fn sweep(&self) {
        let (mut shares, now_ms, (count, count_max)) = (self.shares(), now_ms(), self.occupancy());
        let (length, idle_ms) = if !K::IS_RESIDENT && count > count_max / 2 {
            URGENT_SWEEP
        } else {
            CALM_SWEEP
        };
        let (open, first) = (self.open.load_full(), shares.next_swept.take());
        let mut accounts =
            open.range::<_, Arc<K>>((first.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded));
        for (key, account) in accounts.by_ref().take(length) {
            let entry = self.entry(&mut shares, key);
            let is_idle = !K::IS_RESIDENT
                && now_ms.abs_diff(entry.used_at_ms) >= idle_ms
                && entry.last_position() <= self.saved.load(SeqCst)
                && !account.is_changed.load(SeqCst);
            if (is_idle || self.has_expired(key.expires_s(), now_ms)) && !account.is_awaited() {
                // Accounts are removed one at a time. A rebuilt map would keep losing the race against new accounts.
                self.open.rcu(|open| open.without(key));
                self.change_size(key, -1);
                shares.remove(key);
            } else if account.others.get().reserved > 0 {
                entry.sum(now_ms);
            }
        }
        shares.next_swept = accounts.next().map(|(key, _)| Arc::clone(key));
    }
}
