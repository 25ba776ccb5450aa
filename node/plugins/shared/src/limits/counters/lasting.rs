//! With the policy `cluster`, counts for an hour or longer are accounts of the ledger. A request waits for its accounts to
//! be read from the disk. A caller for whom the ledger has no room is counted in the table, like a shorter window.

use super::{Counters, Key};
use std::sync::Arc;
use troop_ledger::{
    accounts::Account,
    quotas::{CallerWindow, Callers, Identifier, QuotaCount, QuotaKey, Quotas, Rule},
};

const LASTING_MIN_S: u64 = 3_600;

impl Key {
    #[inline]
    fn lasts(&self) -> bool {
        self.ends_s >= self.window + LASTING_MIN_S
    }

    fn of_ledger(&self) -> QuotaKey {
        QuotaKey {
            name: self.name,
            ends_s: self.ends_s,
        }
    }
}

impl Counters {
    pub(crate) fn with_quotas(self, quotas: Option<Arc<Quotas>>) -> Self {
        Counters { quotas, ..self }
    }

    /// Lets operators see and reset a limit, if it lasts, for as long as the result is held. `window` returns for an
    /// identifier and a time when its window ends, and its counters with the factors by which they count.
    pub(crate) fn publish(
        &self,
        about: QuotaCount,
        window: impl Fn(&Identifier, u64) -> (u64, Vec<(Key, f64)>) + Send + Sync + 'static,
    ) -> Option<Arc<Rule>> {
        let quotas = self.quotas.as_ref().filter(|_| {
            window(&Identifier::Text(String::new()), 0)
                .1
                .iter()
                .any(|(key, _)| key.lasts())
        })?;
        let rule: Arc<Rule> = Arc::new(move |identifier, now_ms| {
            let (resets_at, keys) = window(identifier, now_ms);
            let accounts = keys
                .iter()
                .map(|(key, factor)| (key.of_ledger(), factor * key.requests(1) as f64));
            CallerWindow {
                count: QuotaCount {
                    resets_at,
                    ..about.clone()
                },
                accounts: accounts.collect(),
            }
        });
        quotas.add_rule(&rule);
        Some(rule)
    }

    #[inline]
    fn quotas_for(&self, key: Key) -> Option<&Quotas> {
        self.quotas
            .as_deref()
            .filter(|quotas| key.lasts() && !quotas.is_suspended())
    }

    /// Whether a request may use a counter without calling [`Counters::prepare`].
    #[inline]
    pub fn is_ready(&self, key: Key) -> bool {
        let is_loaded = |quotas: &Quotas| {
            quotas
                .accounts
                .get(&key.of_ledger())
                .is_some_and(|account| account.is_loaded())
        };
        self.quotas_for(key).is_none_or(is_loaded)
    }

    /// Waits for the first synchronization with the cluster, and for the stored counts of these counters.
    pub async fn prepare(&self, keys: impl IntoIterator<Item = Key>, callers: Callers) {
        self.first_sync.wait().await;
        for key in keys {
            let Some(quotas) = self.quotas_for(key) else {
                continue;
            };
            match quotas.account(key.of_ledger(), callers) {
                Some(account) => quotas.accounts.load(&account).await,
                None => {
                    key.tag.report_full();
                    self.slot(key, None);
                }
            }
        }
    }

    #[inline]
    pub(super) fn account(&self, key: Key) -> Option<Arc<Account<QuotaKey>>> {
        self.account_in(self.quotas_for(key)?, key)
    }

    #[inline(never)]
    fn account_in(&self, quotas: &Quotas, key: Key) -> Option<Arc<Account<QuotaKey>>> {
        quotas.accounts.get(&key.of_ledger()).or_else(|| {
            // Either `prepare` has found no room and taken a slot, or the account was evicted during a long request.
            let callers = if self.contains(key) {
                Callers::Anybody
            } else {
                Callers::Known
            };
            quotas.account(key.of_ledger(), callers)
        })
    }
}
