//! The metrics of budgets. They have one series for each budget, because a budget can have very many accounts.

use crate::budgets::spending::Spending;
use std::collections::BTreeMap;
use troop_stdx::clock::now_s;
use troop_telemetry::{Exposition, metric};

pub(super) fn report(spending: &Spending, out: &mut Exposition) {
    let (accounts, now_s, mut budgets) = (spending.all(), now_s(), BTreeMap::<&str, (f64, u64)>::new());
    for account in accounts
        .iter()
        .filter(|account| account.key.ends_s > now_s && account.limit() > 0)
    {
        let ratio = account.total().spent() as f64 / account.limit() as f64;
        let (fullest, exhausted) = budgets.entry(&account.key.budget).or_default();
        (*fullest, *exhausted) = (fullest.max(ratio), *exhausted + u64::from(ratio >= 1.0));
    }
    out.metric(metric::BUDGET_SPENT_RATIO);
    for (budget, (fullest, _)) in &budgets {
        out.sample(&[("budget", *budget)], *fullest);
    }
    out.metric(metric::BUDGET_ACCOUNTS_EXHAUSTED);
    for (budget, (_, exhausted)) in &budgets {
        out.sample(&[("budget", *budget)], *exhausted);
    }
}
