//! Shows and resets the quotas of one caller. Accounts have hashes for names, so each configured limit is asked for the
//! caller's account.

use crate::{
    accounts::row_key,
    ledger::Ledger,
    quotas::{Identifier, QuotaCount},
};
use std::{collections::BTreeSet, io, sync::Arc};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

impl Ledger {
    /// Returns the windows in which a caller has been counted. If `reset` has the id of a window's plugin
    /// instance, the window is then set to zero.
    pub async fn caller_quotas(
        self: &Arc<Self>,
        identifier: Identifier,
        reset: Vec<Uuid>,
    ) -> Result<Vec<QuotaCount>, String> {
        let found = self
            .read(move |ledger| ledger.visit_quotas(&identifier, &reset))
            .await?;
        found.map_err(|error| format!("the ledger cannot be used: {error}"))
    }

    fn visit_quotas(&self, identifier: &Identifier, reset: &[Uuid]) -> io::Result<Vec<QuotaCount>> {
        let (accounts, rules, now_ms) = (&self.quotas.accounts, self.quotas.rules(), now_ms());
        // An instance that was changed has a second rule, until the requests of the earlier configuration have ended.
        let (mut counts, mut seen) = (Vec::new(), BTreeSet::new());
        for window in rules.iter().map(|rule| rule(identifier, now_ms)) {
            let (plugin_id, mut used) = (window.count.plugin_id, None);
            for (key, factor) in window.accounts {
                let exists = accounts.get(&key).is_some() || self.book.row(&row_key(&key))?.is_some();
                if !exists || !seen.insert((plugin_id, key)) {
                    continue;
                }
                let account = accounts.open(&Arc::new(key));
                accounts.load_from(&self.book, vec![Arc::clone(&account)])?;
                *used.get_or_insert(0.0) += account.total().used as f64 * factor;
                if reset.contains(&plugin_id) {
                    accounts.correct(&account.key, 0);
                }
            }
            counts.extend(used.map(|used: f64| QuotaCount {
                used: used.ceil() as u64,
                ..window.count
            }));
        }
        if !reset.is_empty() {
            self.save()?;
        }
        counts.sort_by_key(|count| (count.plugin_id, count.resets_at));
        Ok(counts)
    }
}
