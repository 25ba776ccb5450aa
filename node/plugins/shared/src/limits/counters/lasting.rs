//! With the policy `cluster`, counts for an hour or longer are accounts of the ledger. A request waits for its accounts to
//! be read from the disk. A caller for whom the ledger has no room is counted in the table, like a shorter window.

use super::{Counters, Key};
use crate::limits::naming::{Lasting, Naming};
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

    /// Hands a limit to the ledger, if it lasts. `counter_key` selects the text by which consumers are counted. `window` returns
    /// for an identifier and a time when its window ends, and its counters with the share of each that still counts.
    pub(crate) fn publish(
        &self,
        about: QuotaCount,
        (naming, counter_key): (Naming, Option<String>),
        window: impl Fn(&[u8], u64) -> (u64, Vec<(Key, f64)>) + Send + Sync + 'static,
    ) -> Option<Lasting> {
        let quotas = self
            .quotas
            .as_ref()
            .filter(|_| window(b"", 0).1.iter().any(|(key, _)| key.lasts()))?;
        let (naming, hasher) = (Arc::new(naming), self.hasher);
        let names = Arc::clone(&naming);
        let window = move |quotas: &Quotas, identifier: &Identifier, now_ms| {
            let identifier = identifier.text(counter_key.as_deref());
            let (resets_at, keys) = window(identifier, now_ms);
            let account = |(key, share): (Key, f64)| {
                let family = names.family(quotas, hasher, (key.name, key.unit), identifier);
                (key.of_ledger(), family, share)
            };
            CallerWindow {
                resets_at,
                accounts: keys.into_iter().map(account).collect(),
            }
        };
        let rule = Arc::new(Rule {
            about,
            group: naming.plan.group,
            window: Box::new(window),
        });
        quotas.add_rule(&rule);
        Some(Lasting { naming, _rule: rule })
    }

    #[inline]
    fn quotas_for(&self, key: Key) -> Option<&Quotas> {
        self.quotas.as_deref().filter(|_| key.lasts())
    }

    /// Whether a request may use a counter without calling [`Counters::prepare`].
    #[inline]
    pub fn is_ready(&self, key: Key) -> bool {
        self.quotas_for(key)
            .is_none_or(|quotas| quotas.is_ready(&key.of_ledger()))
    }

    /// Waits for the first synchronization with the cluster, and for the stored counts of these counters of an identifier.
    pub async fn prepare(&self, keys: Vec<(Key, &Lasting)>, identifier: &[u8], callers: Callers) {
        self.first_sync.wait().await;
        for (key, Lasting { naming, .. }) in keys {
            let Some(quotas) = self.quotas_for(key) else {
                continue;
            };
            let family = || naming.family(quotas, self.hasher, (key.name, key.unit), identifier);
            match quotas.account(key.of_ledger(), callers) {
                Some(account) => quotas.prepare(&account, family).await,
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
