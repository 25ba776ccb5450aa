//! An account is what one caller has used of one limit in one period. Requests update it with atomics.

use crate::{calendar::Day, key::Kind, row::Share};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
};
use tokio::sync::mpsc::UnboundedSender;

pub type KeyedShare<K> = (Arc<K>, Share);

/// Names an account, and says how accounts of its sort are kept.
pub trait AccountKey: Ord + Send + Sync + Sized + 'static {
    const KIND: Kind;
    /// The topic on which nodes exchange the shares.
    const TOPIC: &'static str;
    /// What the health verdict calls the accounts, if it is to report nodes that do not exchange them.
    const WATCHED_AS: Option<&'static str>;
    /// Whether all accounts stay in memory. Otherwise they are read when a request needs them, and evicted when idle.
    const IS_RESIDENT: bool;

    /// Returns the day of a share that is counted now.
    fn day(now_ms: u64) -> Day;

    fn expires_s(&self) -> u64;

    /// Returns the group in whose size this account counts.
    fn group(&self) -> Option<&str> {
        None
    }

    /// Returns the account's name within a family, if accounts of this sort have families.
    fn name(&self) -> Option<u64> {
        None
    }

    /// Returns the key of the account with this name in the same family.
    fn relative(&self, _name: u64) -> Option<Self> {
        None
    }

    /// Returns the subject of the row's key, which is never encrypted, and the row's note.
    fn to_stored(&self) -> (Vec<u8>, Vec<u8>);

    fn from_stored(expires_s: u64, subject: &[u8], note: &[u8]) -> Option<Self>;

    /// Encodes shares for another node.
    fn write(shares: &[KeyedShare<Self>], out: &mut Vec<u8>);

    /// Returns `None` if any share is malformed.
    fn read(bytes: &[u8]) -> Option<Vec<KeyedShare<Self>>>;
}

/// The columns of an account's shares. Their numbers are stored.
#[derive(Clone, Copy)]
pub enum Column {
    Used,
    Reserved,
    /// What an administrator has deducted.
    Credit,
    /// The limit that applied to the share's latest change. Unlike the other columns, it is not summed up.
    Limit,
    /// The share is a link to another account of the family, and this is that account's unit plus one.
    Link,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// The sum of the spent and the reserved amount.
    pub used: u64,
    /// The part of `used` that is reserved for calls in progress.
    pub reserved: u64,
}

impl Amounts {
    pub fn plus(self, other: Amounts) -> Amounts {
        Amounts {
            used: self.used.saturating_add(other.used),
            reserved: self.reserved.saturating_add(other.reserved),
        }
    }

    pub(super) fn minus(self, other: Amounts) -> Amounts {
        Amounts {
            used: self.used.saturating_sub(other.used),
            reserved: self.reserved.saturating_sub(other.reserved),
        }
    }

    pub fn spent(self) -> u64 {
        self.used.saturating_sub(self.reserved)
    }
}

#[derive(Default)]
pub(super) struct AtomicAmounts {
    used: AtomicU64,
    reserved: AtomicU64,
}

impl AtomicAmounts {
    pub fn get(&self) -> Amounts {
        Amounts {
            used: self.used.load(SeqCst),
            reserved: self.reserved.load(SeqCst),
        }
    }

    pub fn set(&self, amounts: Amounts) {
        self.used.store(amounts.used, SeqCst);
        self.reserved.store(amounts.reserved, SeqCst);
    }
}

pub struct Account<K> {
    pub key: Arc<K>,
    /// What requests have counted in this object.
    pub(super) local: AtomicAmounts,
    /// The part of `local` that is in the shares.
    pub(super) collected: AtomicAmounts,
    /// The sum of the shares, without `collected`.
    pub(super) others: AtomicAmounts,
    pub(super) credit: AtomicU64,
    /// What the other accounts of the family have counted.
    pub(super) inherited: AtomicU64,
    /// The value of `Quotas::generation` when the customer's other accounts were read, or 0 if `inherited` may be stale.
    pub(super) joined: AtomicU32,
    pub(super) limit: AtomicU64,
    /// Whether the account is in the queue `changed`.
    pub(super) is_changed: AtomicBool,
    changed: UnboundedSender<Arc<Account<K>>>,
    /// Whether the account is in the queue of those that are to be read from the disk.
    pub(super) is_wanted: AtomicBool,
    /// Whether the account is in that queue together with its family.
    pub(super) is_joining: AtomicBool,
    /// Whether the account has all shares that the disk has.
    pub(super) is_loaded: AtomicBool,
}

impl<K: AccountKey> Account<K> {
    pub(super) fn new(key: Arc<K>, changed: UnboundedSender<Arc<Account<K>>>) -> Self {
        Account {
            key,
            local: AtomicAmounts::default(),
            collected: AtomicAmounts::default(),
            others: AtomicAmounts::default(),
            credit: AtomicU64::new(0),
            inherited: AtomicU64::new(0),
            joined: AtomicU32::new(0),
            limit: AtomicU64::new(0),
            is_changed: AtomicBool::new(false),
            changed,
            is_wanted: AtomicBool::new(false),
            is_joining: AtomicBool::new(false),
            is_loaded: AtomicBool::new(K::IS_RESIDENT),
        }
    }

    /// Returns what all processes have counted in the account's family, less what administrators have deducted.
    pub fn total(&self) -> Amounts {
        let only = |used| Amounts { used, reserved: 0 };
        let own = self.counted().minus(only(self.credit()));
        own.plus(only(self.inherited.load(SeqCst)))
    }

    pub(super) fn counted(&self) -> Amounts {
        self.local.get().plus(self.others.get())
    }

    pub(super) fn credit(&self) -> u64 {
        self.credit.load(SeqCst)
    }

    /// Returns the limit that applied to the most recent reservation.
    pub fn limit(&self) -> u64 {
        self.limit.load(SeqCst)
    }

    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(SeqCst)
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.is_wanted.load(SeqCst) || self.is_joining.load(SeqCst)
    }

    /// Whether the customer's other accounts were read since the last import of a snapshot, and are still in memory.
    pub(crate) fn has_joined(&self, generation: u32) -> bool {
        self.joined.load(SeqCst) == generation
    }

    /// Adds to what is used, and returns the new total.
    pub fn add(self: &Arc<Self>, amount: u64) -> u64 {
        let local = self.local.used.fetch_add(amount, SeqCst).saturating_add(amount);
        self.mark_changed();
        local
            .saturating_add(self.others.used.load(SeqCst))
            .saturating_sub(self.credit())
            .saturating_add(self.inherited.load(SeqCst))
    }

    /// Undoes an earlier `add`.
    pub fn take_back(self: &Arc<Self>, amount: u64) {
        // The closure always returns a value, so this cannot fail.
        let _ = self
            .local
            .used
            .try_update(SeqCst, SeqCst, |used| Some(used.saturating_sub(amount)));
        self.mark_changed();
    }

    /// Atomically checks the limit and reserves `amount`. Returns the usage before the reservation, or `None` if that
    /// usage has already reached the limit.
    pub fn reserve(self: &Arc<Self>, amount: u64, limit: u64) -> Option<u64> {
        self.limit.store(limit, SeqCst);
        let (others, credit) = (self.others.used.load(SeqCst), self.credit());
        let total = |local: u64| local.saturating_add(others).saturating_sub(credit);
        let with_call = |local: u64| (total(local) < limit).then(|| local.saturating_add(amount));
        let before = self.local.used.try_update(SeqCst, SeqCst, with_call).ok()?;
        self.local.reserved.fetch_add(amount, SeqCst);
        self.mark_changed();
        Some(total(before))
    }

    /// Replaces a reservation by what was spent.
    pub fn settle(self: &Arc<Self>, reserved: u64, spent: u64) {
        let settled = |used: u64| Some(used.saturating_sub(reserved).saturating_add(spent));
        // The closure always returns a value, so this cannot fail.
        let _ = self.local.used.try_update(SeqCst, SeqCst, settled);
        self.local.reserved.fetch_sub(reserved, SeqCst);
        self.mark_changed();
    }

    fn mark_changed(self: &Arc<Self>) {
        if !self.is_changed.swap(true, SeqCst) {
            // Sending fails only if the table has been dropped.
            let _ = self.changed.send(Arc::clone(self));
        }
    }
}
