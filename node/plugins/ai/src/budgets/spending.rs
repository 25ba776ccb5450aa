//! Reserves the expected usage of a call in the account of a budget.

use super::account::BudgetKey;
use std::sync::Arc;
use troop_ledger::accounts::{Account, Accounts, Amounts};
use troop_telemetry::incident::{self, IncidentKind};

/// A further quarter of the limit for accounts is reserved for small budgets, so that a flood of owners in one budget does
/// not block the other budgets.
const RESERVE_DIVISOR: usize = 4;

/// The spending of all budgets, which survives configuration changes.
pub type Spending = Accounts<BudgetKey>;

/// Why a call gets no reservation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    UsedUp(Amounts),
    TooManyAccounts,
}

/// An amount that counts as used while a call is in progress. Dropping the reservation without settling it charges
/// nothing.
pub(crate) struct Reservation {
    account: Arc<Account<BudgetKey>>,
    amount: u64,
    /// The account's usage before this reservation was added.
    pub used_before: u64,
    spent: u64,
}

impl Reservation {
    /// Reserves `amount` in an account, provided that the account's usage is below `limit`.
    pub fn make(spending: &Spending, key: BudgetKey, amount: u64, limit: u64) -> Result<Self, Denial> {
        let account = match spending.get(&key) {
            Some(account) => account,
            None => {
                check_room(spending, &key.budget)?;
                spending.open(&Arc::new(key))
            }
        };
        let Some(used_before) = account.reserve(amount, limit) else {
            return Err(Denial::UsedUp(account.total()));
        };
        Ok(Reservation {
            account,
            amount,
            used_before,
            spent: 0,
        })
    }

    pub fn settle(mut self, spent: u64) {
        self.spent = spent;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.settle(self.amount, self.spent);
    }
}

/// Checks whether a budget may open another account. Once the limit for accounts is reached, the more accounts a budget
/// already has, the less of the remaining headroom it may use.
fn check_room(spending: &Spending, budget: &str) -> Result<(), Denial> {
    let ((total, total_max), budget_accounts) = (spending.occupancy(), spending.size_of(budget));
    if total < total_max || budget_accounts + (total - total_max) * RESERVE_DIVISOR < total_max {
        return Ok(());
    }
    incident::report(IncidentKind::CountersFull, budget, || {
        format!(
            "the plugin ai-budget refuses new clients of the budget {budget}, which has {budget_accounts} accounts"
        )
    });
    Err(Denial::TooManyAccounts)
}
