//! Shows and resets the quotas of one caller. Accounts have hashes for names, so each configured limit is asked for the
//! caller's account. Every method blocks.

use crate::{
    accounts::{family, row_key},
    ledger::Ledger,
    quotas::{Identifier, QuotaCount, QuotaKey, Rule},
};
use std::{io, sync::Arc};
use troop_stdx::clock::now_ms;

impl Ledger {
    /// Returns what a caller has used of a limit as of the last [`Ledger::save_accounts`], or `None` if it was never counted.
    pub fn quota(&self, rule: &Rule, identifier: &Identifier) -> io::Result<Option<QuotaCount>> {
        let (window, mut used) = ((rule.window)(&self.quotas, identifier, now_ms()), None);
        for (key, family, share) in window.accounts {
            let rows = family.rows(key.name, |name| {
                self.book.row(&row_key(&QuotaKey { name, ..key }))
            })?;
            // Nobody knows which plan applies to a caller that is no consumer, so its limits are those that have counted it.
            // Before a limit was changed, it may have counted in an account with another unit.
            let has_counted = rows
                .iter()
                .any(|(name, (unit, row))| row.is_some() && (*name == key.name || *unit != family.unit));
            if matches!(identifier, Identifier::Text(_)) && !has_counted {
                continue;
            }
            for (unit, row) in rows.into_values() {
                if let Some(row) = row {
                    *used.get_or_insert(0.0) += family::used(&row, unit) as f64 * share;
                }
            }
        }
        Ok(used.map(|used: f64| QuotaCount {
            used: used.ceil() as u64,
            resets_at: window.resets_at,
            ..rule.about.clone()
        }))
    }

    /// Sets what a caller has used of a limit to zero, under all plans.
    pub fn reset_quota(&self, rule: &Rule, identifier: &Identifier) -> io::Result<()> {
        let accounts = &self.quotas.accounts;
        for (key, family, _) in (rule.window)(&self.quotas, identifier, now_ms()).accounts {
            let account = accounts.open(&Arc::new(key));
            accounts.join(&self.book, &account, &family, self.quotas.generation())?;
            accounts.reset(key);
        }
        Ok(())
    }
}
