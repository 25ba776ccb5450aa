//! A memory budget that threads draw on without a lock, with a fair share for each owner.
//!
//! An owner must leave free a fraction of the bytes that it holds. So a single owner can use nearly the whole budget,
//! and the next owner still finds room. While another owner is waiting, an owner must leave free as much as it holds,
//! so that the bytes it releases go to the waiting owner.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

/// Callers do not charge the budget for a body up to this size. That is less than a request's headers may take, and it
/// spares most requests from writing to a counter that threads share.
pub const UNCHARGED_MAX_BYTES: usize = 16 << 10;
/// Charges up to this size still succeed after larger charges have used up their owner's share.
pub const SMALL_MAX_BYTES: usize = 256 << 10;
/// The number of per-owner accounts, which is a prime. A fixed-size table needs no lock. Two owners share an account
/// with a probability of one in this number.
const ACCOUNTS: u128 = 4_093;
/// The maximum number of waiters per owner. Further waiters would not be served in time, and each waiter holds a
/// connection.
const WAITERS_MAX: usize = 256;

/// A callback for memory shortages. It receives the budget and the owner whose charge did not fit.
pub type OnShortage = dyn Fn(&Budget, u128) + Send + Sync;

pub struct Budget {
    max_bytes: usize,
    is_enforced: AtomicBool,
    used_bytes: AtomicUsize,
    /// The sum of all [`Deferred`] bytes.
    deferred_bytes: AtomicUsize,
    waiters: AtomicUsize,
    accounts: Box<[Account]>,
    on_shortage: Box<OnShortage>,
}

#[derive(Default)]
struct Account {
    bytes: AtomicUsize,
    waiters: AtomicUsize,
    /// The high and low 64 bits of the id of the account's most recent owner. They are used only for reports.
    owner: [AtomicU64; 2],
}

/// How urgently memory is needed, which determines how much of the budget must stay free for other owners.
#[derive(Clone, Copy)]
pub enum Need {
    /// The work can be done without this memory.
    Optional,
    Required,
    /// No memory has to stay free, because the charge is released immediately or there are no other owners.
    Unshared,
}

/// A reservation of bytes in a budget, which is released on drop. A clone has the same owner and holds no bytes.
pub struct Charge {
    budget: Arc<Budget>,
    owner: u128,
    bytes: usize,
}

/// A guard that marks its owner as waiting for memory until the guard is dropped.
pub struct Waiter(Charge);

/// A guard that counts bytes which are buffered on disk and will need the budget later, until the guard is dropped.
pub struct Deferred(Arc<Budget>, usize);

impl Budget {
    pub fn new(max_bytes: usize, on_shortage: Box<OnShortage>) -> Arc<Self> {
        Arc::new(Budget {
            max_bytes,
            is_enforced: AtomicBool::new(true),
            used_bytes: AtomicUsize::new(0),
            deferred_bytes: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            accounts: (0..ACCOUNTS).map(|_| Account::default()).collect(),
            on_shortage,
        })
    }

    /// Turns enforcement on or off. An unenforced budget grants every charge, and only reports a shortage when its
    /// usage exceeds the maximum.
    pub fn set_enforced(&self, is_enforced: bool) {
        self.is_enforced.store(is_enforced, Relaxed);
    }

    /// Creates a charge of zero bytes for `owner`.
    pub fn charge(self: &Arc<Self>, owner: u128) -> Charge {
        Charge {
            budget: Arc::clone(self),
            owner,
            bytes: 0,
        }
    }

    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    pub fn waiters(&self) -> usize {
        self.waiters.load(Relaxed)
    }

    /// Returns the owner that holds the most bytes, and that number of bytes.
    pub fn largest_owner(&self) -> Option<(u128, usize)> {
        let account = self
            .accounts
            .iter()
            .max_by_key(|account| account.bytes.load(Relaxed))?;
        let [high, low] = account
            .owner
            .each_ref()
            .map(|half| u128::from(half.load(Relaxed)));
        let bytes = account.bytes.load(Relaxed);
        (bytes > 0).then_some(((high << 64) | low, bytes))
    }
}

impl Charge {
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes held by the other charges of the same owner.
    pub fn other_bytes(&self) -> usize {
        self.account().bytes.load(Relaxed).saturating_sub(self.bytes)
    }

    /// Grows the charge to `bytes`. If there is no room, returns `false` and leaves the charge unchanged.
    pub fn grow(&mut self, bytes: usize, need: Need) -> bool {
        if bytes <= self.bytes {
            return true;
        }
        let (more, ceiling) = (bytes - self.bytes, self.ceiling(bytes, need));
        let raised = |used: usize| used.checked_add(more).filter(|sum| *sum <= ceiling);
        let fits = self
            .budget
            .used_bytes
            .try_update(Relaxed, Relaxed, raised)
            .is_ok();
        if fits {
            self.add(more);
            if !self.budget.is_enforced.load(Relaxed) && self.budget.used_bytes() > self.budget.max_bytes {
                self.report_shortage();
            }
        }
        fits
    }

    pub fn grow_or_report(&mut self, bytes: usize, need: Need) -> bool {
        let fits = self.grow(bytes, need);
        if !fits {
            self.report_shortage();
        }
        fits
    }

    pub fn report_shortage(&self) {
        (self.budget.on_shortage)(&self.budget, self.owner);
    }

    /// Shrinks the charge to `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        if bytes < self.bytes {
            let less = self.bytes - bytes;
            self.account().bytes.fetch_sub(less, Relaxed);
            self.budget.used_bytes.fetch_sub(less, Relaxed);
            self.bytes = bytes;
        }
    }

    /// Splits off a charge of `bytes` for memory that is already allocated. If this charge is smaller, the difference
    /// is charged even if that exceeds the budget.
    pub fn split(&mut self, bytes: usize) -> Charge {
        let lacking = bytes.saturating_sub(self.bytes);
        self.budget.used_bytes.fetch_add(lacking, Relaxed);
        self.add(lacking);
        self.bytes -= bytes;
        let mut part = self.clone();
        part.bytes = bytes;
        part
    }

    /// Transfers this charge to the owner of `other`. Returns `false` if that owner then exceeds its share.
    pub fn move_to(&mut self, other: &Charge) -> bool {
        if self.owner == other.owner {
            return true;
        }
        let bytes = std::mem::take(&mut self.bytes);
        self.account().bytes.fetch_sub(bytes, Relaxed);
        self.owner = other.owner;
        self.add(bytes);
        self.budget.used_bytes() <= self.ceiling(bytes, Need::Required)
    }

    /// Records `bytes` that are buffered on disk and will need the budget later. A shortage is reported if all such
    /// bytes together exceed the budget.
    pub fn defer(&self, bytes: usize) -> Deferred {
        if self.budget.deferred_bytes.fetch_add(bytes, Relaxed) + bytes > self.budget.max_bytes {
            self.report_shortage();
        }
        Deferred(Arc::clone(&self.budget), bytes)
    }

    /// Registers the owner as waiting for memory. Returns `None` if the owner already has too many waiters.
    pub fn waiter(&self) -> Option<Waiter> {
        self.budget.waiters.fetch_add(1, Relaxed);
        let before = self.account().waiters.fetch_add(1, Relaxed);
        let waiter = Waiter(self.clone());
        (before < WAITERS_MAX).then_some(waiter)
    }

    /// Returns the highest total usage of the budget at which this charge may hold `bytes`.
    fn ceiling(&self, bytes: usize, need: Need) -> usize {
        if !self.budget.is_enforced.load(Relaxed) {
            return usize::MAX;
        }
        let others = self.other_bytes();
        let owner_bytes = others.saturating_add(bytes);
        let is_contended = self.budget.waiters() > self.account().waiters.load(Relaxed);
        let for_waiters = if is_contended { others } else { 0 };
        let left_free = match need {
            Need::Optional => owner_bytes,
            Need::Required if bytes <= SMALL_MAX_BYTES => for_waiters.max(owner_bytes / 10),
            Need::Required => for_waiters.max(owner_bytes / 6),
            Need::Unshared => 0,
        };
        self.budget.max_bytes.saturating_sub(left_free)
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        let account = self.account();
        account.bytes.fetch_add(bytes, Relaxed);
        account.owner[0].store((self.owner >> 64) as u64, Relaxed);
        account.owner[1].store(self.owner as u64, Relaxed);
    }

    fn account(&self) -> &Account {
        &self.budget.accounts[(self.owner % ACCOUNTS) as usize]
    }
}

impl Clone for Charge {
    fn clone(&self) -> Self {
        self.budget.charge(self.owner)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.account().waiters.fetch_sub(1, Relaxed);
        self.0.budget.waiters.fetch_sub(1, Relaxed);
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        self.0.deferred_bytes.fetch_sub(self.1, Relaxed);
    }
}

/// Data together with its memory charge. It is meant for `Bytes::from_owner`, so that the charge is released when the
/// last slice is dropped.
pub struct Charged<T>(pub T, pub Charge);

impl<T: AsRef<[u8]>> AsRef<[u8]> for Charged<T> {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn take_all(budget: &Arc<Budget>, owner: u128, need: Need) -> Vec<Charge> {
        let take = || {
            let mut charge = budget.charge(owner);
            charge.grow(MIB, need).then_some(charge)
        };
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn one_owner_gets_nearly_all_and_yields_to_one_that_waits() {
        let budget = Budget::new(100 * MIB, Box::new(|_, _| {}));
        assert_eq!(take_all(&budget, 1, Need::Optional).len(), 50);
        let mut greedy = take_all(&budget, 1, Need::Required);
        assert_eq!(budget.largest_owner(), Some((1, 85 * MIB)));
        assert_eq!(take_all(&budget, 2, Need::Required).len(), 12);
        let waiter = budget.charge(2).waiter();
        greedy.truncate(60);
        assert!(take_all(&budget, 1, Need::Required).is_empty());
        drop(waiter);
        assert_eq!(take_all(&budget, 1, Need::Required).len(), 25);
    }

    #[test]
    fn a_budget_that_is_not_enforced_only_reports() {
        let (report, reports) = std::sync::mpsc::channel();
        let budget = Budget::new(100, Box::new(move |_, owner| report.send(owner).unwrap()));
        budget.set_enforced(false);
        let mut charge = budget.charge(7);
        for (bytes, reported) in [(100, None), (101, Some(7))] {
            assert!(charge.grow(bytes, Need::Optional));
            assert_eq!(reports.try_recv().ok(), reported);
        }
    }

    #[test]
    fn bytes_on_disk_are_a_shortage_when_they_exceed_the_budget() {
        let (report, reports) = std::sync::mpsc::channel();
        let budget = Budget::new(100, Box::new(move |_, owner| report.send(owner).unwrap()));
        drop(budget.charge(6).defer(100));
        let _held = [7, 8].map(|owner| budget.charge(owner).defer(60));
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), [8]);
    }

    #[test]
    fn what_is_split_or_moved_is_given_back_once() {
        let budget = Budget::new(100, Box::new(|_, _| {}));
        let mut charge = budget.charge(1);
        assert!(charge.grow(40, Need::Required));
        let part = charge.split(10);
        assert!(charge.move_to(&budget.charge(2)));
        let larger = charge.split(200);
        assert_eq!(
            (budget.used_bytes(), budget.largest_owner()),
            (210, Some((2, 200)))
        );
        drop((charge, part, larger));
        assert_eq!((budget.used_bytes(), budget.largest_owner()), (0, None));
    }
}
