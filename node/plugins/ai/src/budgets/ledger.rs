//! All accounts as this node knows them. Requests find an account and change its numbers without a lock.
//! Behind a lock, for the tasks that write and exchange them, are the shares of all processes, in the order in which this
//! node learned of their last change. So a reader needs to remember only its position.

use super::{
    account::{Account, AccountKey, Amounts},
    share::{CREDIT_VERSION, SHARES_MAX, Share},
};
use arc_swap::ArcSwap;
use imbl::OrdMap;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    watch,
};
use troop_stdx::clock::now_ms;
use troop_telemetry::incident::{self, IncidentKind};

/// Beyond this, calls that need a new account in a large budget are refused. Every node keeps all of them in memory.
const ACCOUNTS_MAX: usize = 250_000;

/// There is room for a quarter more, so that a flood of owners in one budget does not close the others.
const RESERVE_DIVISOR: usize = 4;

/// How often expired accounts are removed.
const CLEANUP_INTERVAL_S: u64 = 3_600;

/// A share that has not changed for so long is of a process that was killed. Its calls cost what they reserved.
const RESERVED_MAX_MS: u64 = 3_600_000;

/// The spending of all budgets. It outlives configurations.
pub struct Ledger {
    /// A random number of this process.
    pub(super) process: u64,
    accounts: ArcSwap<OrdMap<Arc<AccountKey>, Arc<Account>>>,
    /// The number of accounts, by budget.
    sizes: ArcSwap<OrdMap<String, usize>>,
    pub(super) accounts_max: usize,
    /// It holds each account at most once.
    changed: UnboundedSender<Arc<Account>>,
    shares: Mutex<Shares>,
    is_needed: watch::Sender<bool>,
    pub(super) is_synchronized: AtomicBool,
    /// The first names of the nodes whose spending does not arrive.
    pub(crate) unheard: ArcSwap<Vec<String>>,
    /// The position up to which the file has the shares.
    pub(super) saved: AtomicU64,
}

struct Shares {
    changed: UnboundedReceiver<Arc<Account>>,
    by_position: BTreeMap<u64, Share>,
    /// Those of the shares of each account, by process.
    positions: BTreeMap<Arc<AccountKey>, Vec<(u64, u64)>>,
    last_position: u64,
    cleaned_s: u64,
}

/// Shares in the order of their positions.
pub(super) struct Changes {
    pub shares: Vec<Share>,
    /// Where the next ones begin.
    pub position: u64,
    pub has_more: bool,
}

/// Why a call gets no reservation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    UsedUp(Amounts),
    TooManyAccounts,
}

/// An amount that counts as used while a call runs. If it is dropped, the call took nothing.
pub(crate) struct Reservation {
    account: Arc<Account>,
    changed: UnboundedSender<Arc<Account>>,
    pub amount: u64,
    /// What was used without it.
    pub used_before: u64,
    spent: u64,
}

impl Reservation {
    pub fn settle(mut self, spent: u64) {
        self.spent = spent;
    }

    fn mark_changed(&self) {
        if !self.account.is_changed.swap(true, SeqCst) {
            // It fails only if the ledger is gone.
            let _ = self.changed.send(Arc::clone(&self.account));
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.settle(self.amount, self.spent);
        self.mark_changed();
    }
}

impl Default for Ledger {
    fn default() -> Self {
        let (sender, changed) = unbounded_channel();
        Ledger {
            process: rand::random(),
            accounts: ArcSwap::default(),
            sizes: ArcSwap::default(),
            accounts_max: ACCOUNTS_MAX,
            changed: sender,
            shares: Mutex::new(Shares {
                changed,
                by_position: BTreeMap::new(),
                positions: BTreeMap::new(),
                last_position: 0,
                cleaned_s: 0,
            }),
            is_needed: watch::Sender::new(false),
            unheard: ArcSwap::default(),
            is_synchronized: AtomicBool::new(false),
            saved: AtomicU64::new(0),
        }
    }
}

impl Ledger {
    /// Resolves when a budget is first configured. Until then there is nothing to write or to exchange.
    pub async fn needed(&self) {
        // The sender is in `self`, so this cannot fail.
        let _ = self.is_needed.subscribe().wait_for(|is_needed| *is_needed).await;
    }

    pub(crate) fn mark_needed(&self) {
        self.is_needed.send_replace(true);
    }

    /// Whether this node has lately got all that a majority of the members know.
    pub fn is_synchronized(&self) -> bool {
        self.is_synchronized.load(SeqCst)
    }

    pub fn set_unheard(&self, names: Vec<String>) {
        self.unheard.store(Arc::new(names));
    }

    /// Whether the file has all that this node knows.
    pub fn is_saved(&self) -> bool {
        !self.has_changes_since(self.saved.load(SeqCst))
    }

    /// In the order of their keys.
    pub(crate) fn accounts(&self) -> Vec<Arc<Account>> {
        self.accounts.load().values().cloned().collect()
    }

    /// Reserves an amount, if less than the limit is used.
    pub(crate) fn reserve(&self, key: AccountKey, amount: u64, limit: u64) -> Result<Reservation, Denial> {
        let accounts = self.accounts.load();
        let account = match accounts.get(&key) {
            Some(account) => Arc::clone(account),
            None => {
                self.check_room(&key.budget, accounts.len())?;
                self.open(&Arc::new(key))
            }
        };
        let Some(used_before) = account.reserve(amount, limit) else {
            return Err(Denial::UsedUp(account.total()));
        };
        let reservation = Reservation {
            account,
            changed: self.changed.clone(),
            amount,
            used_before,
            spent: 0,
        };
        reservation.mark_changed();
        Ok(reservation)
    }

    /// Sets what was spent. The difference is a share of its own, so calls that this node does not know yet still count.
    pub(crate) fn correct(&self, account: &Account, spent: u64) {
        let (mut shares, now_ms) = (self.shares(), now_ms());
        let counted = account.own.get().plus(account.others.get()).spent();
        let wanted = spent.saturating_add(account.credit.load(SeqCst));
        let (version, used, limit) = match wanted.checked_sub(counted) {
            Some(0) => return,
            Some(more) => (now_ms, more, account.limit()),
            None => (CREDIT_VERSION, 0, counted - wanted),
        };
        shares.put(Share {
            key: Arc::clone(&account.key),
            process: rand::random(),
            version,
            amounts: Amounts { used, reserved: 0 },
            limit,
        });
        self.sum_others(&shares, account, now_ms / 1_000);
    }

    /// The more accounts a budget has, the more of the reserve it must leave to the others.
    fn check_room(&self, budget: &str, total: usize) -> Result<(), Denial> {
        if total < self.accounts_max {
            return Ok(());
        }
        let own = self.sizes.load().get(budget).copied().unwrap_or(0);
        if own + (total - self.accounts_max) * RESERVE_DIVISOR < self.accounts_max {
            return Ok(());
        }
        incident::report(IncidentKind::CountersFull, budget, || {
            format!(
                "the plugin ai-budget refuses new clients of the budget {budget}, which has {own} accounts"
            )
        });
        Err(Denial::TooManyAccounts)
    }

    fn change_size(&self, budget: &str, by: isize) {
        self.sizes.rcu(
            |sizes| match sizes.get(budget).copied().unwrap_or(0).saturating_add_signed(by) {
                0 => sizes.without(budget),
                size => sizes.update(budget.to_owned(), size),
            },
        );
    }

    /// The account of this key, which another thread may be opening too.
    fn open(&self, key: &Arc<AccountKey>) -> Arc<Account> {
        loop {
            let known = self.accounts.load_full();
            if let Some(account) = known.get(key) {
                return Arc::clone(account);
            }
            let with_account = known.update(Arc::clone(key), Arc::new(Account::new(Arc::clone(key))));
            let before = self.accounts.compare_and_swap(&known, Arc::new(with_account));
            if Arc::ptr_eq(&known, &before) {
                self.change_size(&key.budget, 1);
            }
        }
    }

    /// Takes those of the shares that are newer than the known ones.
    pub(super) fn merge(&self, received: Vec<Share>) {
        let (mut shares, now_s) = (self.shares(), now_ms() / 1_000);
        for mut share in received {
            let is_known = shares.version(&share.key, share.process) >= Some(share.version);
            if is_known || share.process == self.process || share.key.is_expired(now_s) {
                continue;
            }
            let account = self.open(&share.key);
            share.key = Arc::clone(&account.key);
            let (version, limit) = (share.version, share.limit);
            shares.put(share);
            self.sum_others(&shares, &account, now_s);
            if version != CREDIT_VERSION && shares.of(&account.key).all(|share| share.version <= version) {
                account.limit.store(limit, SeqCst);
            }
        }
    }

    fn sum_others(&self, shares: &Shares, account: &Account, now_s: u64) {
        let amounts = |share: &Share| match (now_s * 1_000).saturating_sub(share.version) > RESERVED_MAX_MS {
            true => Amounts {
                reserved: 0,
                ..share.amounts
            },
            false => share.amounts,
        };
        let others = shares
            .of(&account.key)
            .filter(|share| share.process != self.process);
        account
            .others
            .set(others.map(amounts).fold(Amounts::default(), Amounts::plus));
        let credits = shares
            .of(&account.key)
            .filter(|share| share.version == CREDIT_VERSION);
        let credit = credits.map(|share| share.limit).fold(0, u64::saturating_add);
        account.credit.store(credit, SeqCst);
    }

    pub(super) fn has_changes_since(&self, position: u64) -> bool {
        self.shares().last_position > position
    }

    /// At most [`SHARES_MAX`] of the shares after a position.
    pub(super) fn changes_since(&self, position: u64) -> Changes {
        let shares = self.shares();
        let mut later = shares.by_position.range(position.saturating_add(1)..);
        let found = later
            .by_ref()
            .take(SHARES_MAX)
            .map(|(_, share)| share.clone())
            .collect();
        let next = later.next().map(|(position, _)| position - 1);
        Changes {
            shares: found,
            position: next.unwrap_or(shares.last_position),
            has_more: next.is_some(),
        }
    }

    /// With what requests have changed until now.
    fn shares(&self) -> MutexGuard<'_, Shares> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ms = now_ms();
        // Requests go on meanwhile, so this must not wait for an empty channel.
        for _ in 0..shares.changed.len() {
            let Ok(account) = shares.changed.try_recv() else {
                break;
            };
            // First: a change from now on is either read below, or marks the account again.
            account.is_changed.store(false, SeqCst);
            let version = shares.version(&account.key, self.process);
            shares.put(Share {
                key: Arc::clone(&account.key),
                process: self.process,
                version: version.map_or(now_ms, |version| now_ms.max(version + 1)),
                amounts: account.own.get(),
                limit: account.limit(),
            });
        }
        if (now_ms / 1_000).abs_diff(shares.cleaned_s) >= CLEANUP_INTERVAL_S {
            self.clean_up(&mut shares, now_ms / 1_000);
        }
        shares
    }

    fn clean_up(&self, shares: &mut Shares, now_s: u64) {
        shares.cleaned_s = now_s;
        shares.by_position.retain(|_, share| !share.key.is_expired(now_s));
        shares.positions.retain(|key, _| !key.is_expired(now_s));
        // One by one: a new map of all would never be ready before a request has opened another account.
        for (key, account) in self.accounts.load_full().iter() {
            if key.is_expired(now_s) {
                self.accounts.rcu(|accounts| accounts.without(key));
                self.change_size(&key.budget, -1);
            } else if account.others.get().reserved > 0 {
                self.sum_others(shares, account, now_s);
            }
        }
    }
}

impl Shares {
    fn of(&self, key: &AccountKey) -> impl Iterator<Item = &Share> {
        let positions = self.positions.get(key).into_iter().flatten();
        positions.filter_map(|(_, position)| self.by_position.get(position))
    }

    fn version(&self, key: &AccountKey, process: u64) -> Option<u64> {
        let found = self.of(key).find(|share| share.process == process);
        found.map(|share| share.version)
    }

    fn put(&mut self, share: Share) {
        self.last_position += 1;
        let positions = self.positions.entry(Arc::clone(&share.key)).or_default();
        if let Some(at) = positions
            .iter()
            .position(|(process, _)| *process == share.process)
        {
            self.by_position.remove(&positions.swap_remove(at).1);
        }
        positions.push((share.process, self.last_position));
        self.by_position.insert(self.last_position, share);
    }
}
