//! The accounts of quotas or of budgets that are in memory. Requests look up and update an account without a lock. The
//! shares of all processes are behind a lock, for the tasks that save and exchange them.

use super::{
    account::{Account, AccountKey, Column, KeyedShare},
    family::Family,
    shares::{Changes, Entry, Shares, credit_writer},
};
use crate::{
    calendar::Day,
    row::{Share, Writer},
    storage::locked,
};
use arc_swap::ArcSwap;
use imbl::OrdMap;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
};
use tokio::sync::{
    Notify,
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    watch,
};
use troop_stdx::clock::now_ms;

/// The default limit for the number of accounts.
const ACCOUNTS_MAX: usize = 250_000;

/// The writer of the share that holds the level of a quota's last reset.
const RESETS: Writer = Writer {
    day: Day::NEVER,
    process: 1,
};

pub struct Accounts<K> {
    /// A random id that identifies this process.
    pub process: u64,
    pub(super) open: ArcSwap<OrdMap<Arc<K>, Arc<Account<K>>>>,
    /// The number of accounts in each group.
    sizes: ArcSwap<OrdMap<String, usize>>,
    accounts_max: AtomicUsize,
    /// The queue of accounts that requests have changed. Each account is in the queue at most once.
    changed: UnboundedSender<Arc<Account<K>>>,
    pub(super) shares: Mutex<Shares<K>>,
    pub(super) loads: Loads<K>,
    pub(super) is_needed: watch::Sender<bool>,
    pub(super) is_synchronized: AtomicBool,
    /// The names of the first few nodes whose shares this node is not receiving.
    pub(super) unheard: ArcSwap<Vec<String>>,
    /// The position in the sequence of shares up to which they are in the book.
    pub(super) saved: AtomicU64,
    /// A time that has certainly passed, in seconds since 1970.
    pub(super) trusted_s: AtomicU64,
}

impl<K: AccountKey> Default for Accounts<K> {
    fn default() -> Self {
        let (changed, queue) = unbounded_channel();
        Accounts {
            process: rand::random(),
            open: ArcSwap::default(),
            sizes: ArcSwap::default(),
            accounts_max: AtomicUsize::new(ACCOUNTS_MAX),
            changed,
            shares: Mutex::new(Shares::new(queue)),
            loads: Loads::default(),
            is_needed: watch::Sender::new(false),
            is_synchronized: AtomicBool::new(false),
            unheard: ArcSwap::default(),
            saved: AtomicU64::new(0),
            trusted_s: AtomicU64::new(u64::MAX),
        }
    }
}

impl<K: AccountKey> Accounts<K> {
    /// Starts the exchange with other nodes. Until a limit is configured, there is nothing to exchange.
    pub fn mark_needed(&self) {
        self.is_needed.send_replace(true);
    }

    pub async fn needed(&self) {
        // The sender is in `self`, so this cannot fail.
        let _ = self.is_needed.subscribe().wait_for(|is_needed| *is_needed).await;
    }

    /// Returns whether this node has recently received all shares of a majority of the members.
    pub fn is_synchronized(&self) -> bool {
        self.is_synchronized.load(SeqCst)
    }

    pub fn unheard(&self) -> Vec<String> {
        self.unheard.load().to_vec()
    }

    /// Returns the number of accounts, and the number beyond which callers should open no more.
    pub fn occupancy(&self) -> (usize, usize) {
        (self.open.load().len(), self.accounts_max.load(SeqCst))
    }

    pub fn set_accounts_max(&self, accounts_max: usize) {
        self.accounts_max.store(accounts_max, SeqCst);
    }

    pub fn size_of(&self, group: &str) -> usize {
        self.sizes.load().get(group).copied().unwrap_or(0)
    }

    /// Returns all accounts, sorted by key.
    pub fn all(&self) -> Vec<Arc<Account<K>>> {
        self.open.load().values().cloned().collect()
    }

    pub fn get(&self, key: &K) -> Option<Arc<Account<K>>> {
        self.open.load().get(key).cloned()
    }

    /// Returns the account for this key, creating it if necessary. Several threads may do this concurrently.
    pub fn open(&self, key: &Arc<K>) -> Arc<Account<K>> {
        loop {
            let known = self.open.load_full();
            if let Some(account) = known.get(key) {
                return Arc::clone(account);
            }
            let account = Arc::new(Account::new(Arc::clone(key), self.changed.clone()));
            let with_account = Arc::new(known.update(Arc::clone(key), Arc::clone(&account)));
            if Arc::ptr_eq(&known, &self.open.compare_and_swap(&known, with_account)) {
                self.change_size(key, 1);
                return account;
            }
        }
    }

    pub(super) fn has_expired(&self, expires_s: u64, now_ms: u64) -> bool {
        expires_s <= (now_ms / 1_000).min(self.trusted_s.load(SeqCst))
    }

    pub(super) fn change_size(&self, key: &K, by: isize) {
        let Some(group) = key.group() else { return };
        self.sizes.rcu(
            |sizes| match sizes.get(group).copied().unwrap_or(0).saturating_add_signed(by) {
                0 => sizes.without(group),
                size => sizes.update(group.to_owned(), size),
            },
        );
    }

    /// Corrects what an account has spent. The difference is a share of its own, so requests that this node has not yet
    /// heard of still count.
    pub fn correct(&self, key: &Arc<K>, spent: u64) {
        let (mut shares, now_ms) = (self.shares(), now_ms());
        let Entry { account, row, .. } = self.entry(&mut shares, key);
        let (counted, wanted) = (account.counted().spent(), spent.saturating_add(account.credit()));
        let (version, columns) = match wanted.checked_sub(counted) {
            Some(0) => return,
            Some(more) => (
                now_ms,
                vec![(Column::Used as u8, more), (Column::Limit as u8, account.limit())],
            ),
            None => (0, vec![(Column::Credit as u8, counted - wanted)]),
        };
        let writer = match version {
            0 => credit_writer(account.credit()),
            _ => row.writer(K::day(now_ms), rand::random()),
        };
        shares.put(
            key,
            Share {
                writer,
                version,
                columns: columns.into_iter().collect(),
            },
            now_ms,
        );
    }

    /// Sets the counts of an account's family to zero. A reset is a level of which the highest wins, so that several nodes
    /// may do it at once.
    pub(crate) fn reset(&self, key: K) {
        let (mut shares, now_ms) = (self.shares(), now_ms());
        let members = shares.family_of(&key).into_iter().map(|(member, _)| member);
        for member in members.chain([key]) {
            let Some(Entry { row, .. }) = shares.entries.get(&member) else {
                continue;
            };
            let left = row
                .total(Column::Used as u8)
                .saturating_sub(row.total(Column::Credit as u8));
            let level = row
                .share(RESETS)
                .map_or(0, |share| share.version)
                .saturating_add(left);
            let share = Share {
                writer: RESETS,
                version: level,
                columns: [(Column::Credit as u8, level)].into_iter().collect(),
            };
            if left > 0 {
                shares.put(&member, share, now_ms);
            }
        }
    }

    /// Takes those of the shares that are newer than the known ones.
    pub fn merge(&self, received: Vec<KeyedShare<K>>) {
        let (mut shares, now_ms) = (self.shares(), now_ms());
        for (key, share) in received {
            // A share that finds no room here still arrives in the book.
            let (count, count_max) = self.occupancy();
            let has_room = K::IS_RESIDENT || count < count_max / 4 * 3 || self.get(&key).is_some();
            if has_room && !self.has_expired(key.expires_s(), now_ms) {
                self.entry(&mut shares, &key);
                shares.put(&key, share, now_ms);
            }
        }
    }

    pub fn has_changes_since(&self, position: u64) -> bool {
        self.shares().last_position > position
    }

    /// Returns up to [`SHARES_MAX`](super::shares::SHARES_MAX) shares that have changed after `position`.
    pub fn changes_since(&self, position: u64) -> Changes<K> {
        self.shares().changes_since(position)
    }

    pub(super) fn entry<'a>(&self, shares: &'a mut Shares<K>, key: &Arc<K>) -> &'a mut Entry<K> {
        shares
            .entries
            .entry(Arc::clone(key))
            .or_insert_with(|| Entry::new(self.open(key)))
    }

    /// Locks the shares, after updating them with the changes that requests have made so far.
    pub(super) fn shares(&self) -> MutexGuard<'_, Shares<K>> {
        let (mut shares, now_ms) = (locked(&self.shares), now_ms());
        // Requests keep adding to the queue, so read only the accounts that are in it at this moment.
        for _ in 0..shares.changed.len() {
            let Ok(account) = shares.changed.try_recv() else {
                break;
            };
            // The account may have been evicted while a request held it. Its change then goes to its successor.
            let entry = self.entry(&mut shares, &account.key);
            if let Some(share) = entry.own_share_after(&account, self.process, now_ms) {
                shares.put(&account.key, share, now_ms);
            }
        }
        shares
    }
}

/// An account that is to be read from the book, possibly with its family and the generation of that family's names.
pub(crate) type Wanted<K> = (Arc<Account<K>>, Option<(Family, u32)>);

/// The accounts that wait to be read from the book.
pub(super) struct Loads<K> {
    /// Each account is in this queue at most once alone, and once with its family.
    pub wanted: UnboundedSender<Wanted<K>>,
    pub queue: tokio::sync::Mutex<UnboundedReceiver<Wanted<K>>>,
    pub done: Notify,
    /// Whether requests wait for the disk.
    pub is_working: AtomicBool,
}

impl<K> Default for Loads<K> {
    fn default() -> Self {
        let (wanted, queue) = unbounded_channel();
        Loads {
            wanted,
            queue: tokio::sync::Mutex::new(queue),
            done: Notify::new(),
            is_working: AtomicBool::new(false),
        }
    }
}
