//! All secrets that a node uses, each with a task that reads it from its vault.
//!
//! A secret is known from its first lookup until its last [`SecretValue`] is dropped. Scripts keep none, so those that
//! they ask for are held in a cache; only their lookups take locks on a worker, and none for longer than a copy.

use crate::{
    files::Files,
    options::Options,
    reference::{Reference, vault_of},
    secret::{Key, Secret, SecretValue},
    vault::Vault,
};
use quick_cache::sync::Cache;
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{sleep, timeout},
};
use troop_runtime::TaskSet;
use troop_schema::{EXTERNAL_VAULTS, Record};
use troop_stdx::{Backoff, escaped};

/// Delays between reads that fail.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How long the first read of a secret is waited for. Less than a write waits until it is served.
const FIRST_READ_WAIT: Duration = Duration::from_secs(3);

/// The same if the last read at its vault has failed: enough for one that is back.
const FAILING_VAULT_WAIT: Duration = Duration::from_millis(500);

/// The same for many, as long as one after the other arrives.
const FIRST_READS_WAIT: Duration = Duration::from_secs(30);

/// A script could make its references from what clients send.
const SCRIPT_SECRETS_MAX: usize = 1_000;

/// Every report of a node to its peers has the warnings.
const WARNINGS_MAX: usize = 10;
const REASON_MAX_CHARS: usize = 300;

pub struct Secrets {
    options: Options,
    files: Files,
    /// For references that name a type.
    of_types: HashMap<&'static str, Arc<Vault>>,
    /// The entities that are served, by prefix; `None` for one of the type `env`.
    served: watch::Sender<HashMap<String, Option<Arc<Vault>>>>,
    /// The last one that was made for each prefix.
    latest: Mutex<HashMap<String, Weak<Vault>>>,
    by_key: Mutex<HashMap<Key, Weak<Secret>>>,
    of_scripts: Cache<Key, Arc<Secret>>,
    changes: watch::Sender<()>,
    failed_reads: AtomicU64,
    tasks: TaskSet,
    runtime: Handle,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecretCounts {
    pub current: u64,
    /// The last read failed, and an earlier value is used.
    pub stale: u64,
    pub missing: u64,
    /// Since the start.
    pub failed_reads: u64,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

impl Secrets {
    /// Reads run on the runtime on which this is called.
    pub fn new(options: Options) -> Arc<Self> {
        let runtime = Handle::current();
        let files = Files::new(options.files.clone(), runtime.clone());
        let of_type = |kind| {
            let config = options.configs.get(kind).cloned().unwrap_or_default();
            (kind, Vault::new((kind, kind, &config), None, &options, &files))
        };
        let secrets = Arc::new(Secrets {
            of_types: EXTERNAL_VAULTS.map(of_type).into(),
            options,
            files,
            served: watch::Sender::default(),
            latest: Mutex::default(),
            by_key: Mutex::default(),
            of_scripts: Cache::new(SCRIPT_SECRETS_MAX),
            changes: watch::Sender::new(()),
            failed_reads: AtomicU64::new(0),
            tasks: TaskSet::new(),
            runtime,
        });
        secrets.start_renewals(secrets.of_types.values());
        secrets
    }

    /// The vault of an entity; the same as before if its configuration is. Calls no server.
    pub fn vault(&self, prefix: &str, kind: &str, config: &Record) -> Arc<Vault> {
        let mut latest = locked(&self.latest);
        latest.retain(|_, vault| vault.strong_count() > 0);
        let before = latest.get(prefix).and_then(Weak::upgrade);
        let vault = Vault::new((prefix, kind, config), before, &self.options, &self.files);
        latest.insert(prefix.to_owned(), Arc::downgrade(&vault));
        vault
    }

    /// The vault that the settings make of a type.
    pub fn vault_of_type(&self, kind: &str) -> Option<Arc<Vault>> {
        self.of_types.get(kind).cloned()
    }

    /// What a reference stands for now. The first lookup of a secret starts its reads.
    pub fn look_up(self: &Arc<Self>, vault: &Arc<Vault>, reference: &str) -> SecretValue {
        value_of(vault, reference, |key| self.secret(key, vault))
    }

    /// The same with the vaults that are served. `None` if the reference is not to an external vault.
    pub fn look_up_for_script(self: &Arc<Self>, reference: &str) -> Option<SecretValue> {
        let vault = self.served_vault(vault_of(reference)?)?;
        Some(value_of(&vault, reference, |key| {
            let secret = self.of_scripts.get(&key).unwrap_or_else(|| {
                let secret = self.secret(key.clone(), &vault);
                self.of_scripts.insert(key, Arc::clone(&secret));
                secret
            });
            secret.is_asked_for.store(true, Relaxed);
            secret
        }))
    }

    /// Sets the vault entities that scripts use and whose tokens are renewed, by prefix; `None` for one of the type `env`.
    pub fn serve(&self, vaults: HashMap<String, Option<Arc<Vault>>>) {
        self.start_renewals(vaults.values().flatten());
        self.served.send_replace(vaults);
        for secret in self.all() {
            match self.served_vault(&secret.key.prefix) {
                Some(vault) if vault.location == secret.key.location => secret.follow(&vault),
                _ => _ = self.of_scripts.remove(&secret.key),
            }
        }
    }

    /// Changes whenever some [`SecretValue`] may be outdated.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub fn counts(&self) -> SecretCounts {
        let mut counts = SecretCounts {
            failed_reads: self.failed_reads.load(Relaxed),
            ..SecretCounts::default()
        };
        for secret in self.all() {
            let state = secret.state.borrow();
            match (&state.value, &state.failure) {
                (Some(_), None) => counts.current += 1,
                (Some(_), Some(_)) => counts.stale += 1,
                (None, _) => counts.missing += 1,
            }
        }
        counts
    }

    /// One for each vault with stale secrets. Who lacks a value says so itself.
    pub fn warnings(&self) -> Vec<String> {
        let mut reasons = BTreeMap::<String, Vec<String>>::new();
        for secret in self.all() {
            let state = secret.state.borrow();
            if let (Some(_), Some(failure)) = (&state.value, &state.failure) {
                reasons
                    .entry(secret.key.prefix.clone())
                    .or_default()
                    .push(failure.to_string());
            }
        }
        let warning = |(prefix, reasons): (String, Vec<String>)| {
            let first = reasons.iter().min().into_iter().flat_map(|reason| reason.chars());
            let first: String = first.take(REASON_MAX_CHARS).collect();
            let count = reasons.len();
            format!(
                "the vault {prefix} fails, and the last values of {count} of its secrets stay in use: {}",
                escaped(&first)
            )
        };
        reasons.into_iter().take(WARNINGS_MAX).map(warning).collect()
    }

    /// Ends all reads.
    pub async fn close(&self) {
        self.tasks.finish(Duration::ZERO).await;
    }

    /// Also while no secret is read: the token must still be valid when one is.
    fn start_renewals<'a>(&self, vaults: impl Iterator<Item = &'a Arc<Vault>>) {
        for task in vaults.filter_map(|vault| vault.renewals()) {
            self.tasks.spawn_on("renew a token of Vault", &self.runtime, task);
        }
    }

    /// An entity comes before a type: earlier releases allowed these prefixes.
    fn served_vault(&self, prefix: &str) -> Option<Arc<Vault>> {
        let entity = self.served.borrow().get(prefix).cloned();
        entity.unwrap_or_else(|| self.vault_of_type(prefix))
    }

    fn all(&self) -> Vec<Arc<Secret>> {
        locked(&self.by_key).values().filter_map(Weak::upgrade).collect()
    }

    fn secret(self: &Arc<Self>, key: Key, vault: &Arc<Vault>) -> Arc<Secret> {
        let mut by_key = locked(&self.by_key);
        if let Some(secret) = by_key.get(&key).and_then(Weak::upgrade) {
            secret.follow(vault);
            return secret;
        }
        let secret = Arc::new(Secret::new(key.clone(), vault));
        by_key.insert(key.clone(), Arc::downgrade(&secret));
        drop(by_key);
        let (secrets, own, vaults) = (
            Arc::downgrade(self),
            Arc::downgrade(&secret),
            secret.vault.subscribe(),
        );
        self.tasks.spawn_on("read a secret", &self.runtime, async move {
            let mut end = vaults.clone();
            tokio::select! {
                _ = keep_current(&secrets, &own, &key, vaults) => {}
                // Nobody needs the secret any more, so it does not stay in the queue of its vault.
                _ = end.wait_for(|_| false) => {}
            }
            if let Some(secrets) = secrets.upgrade() {
                let mut by_key = locked(&secrets.by_key);
                if by_key.get(&key).is_some_and(|known| known.ptr_eq(&own)) {
                    by_key.remove(&key);
                }
            }
        });
        secret
    }
}

/// Returns when each secret has been tried with the latest configuration of its vault, or when that takes too long.
pub async fn wait_for_first_reads(values: &[SecretValue]) {
    let one_by_one = async {
        for (secret, _) in values.iter().filter_map(|value| value.secret.as_ref()) {
            let is_down = secret.vault.borrow().is_unavailable();
            let within = if is_down {
                FAILING_VAULT_WAIT
            } else {
                FIRST_READ_WAIT
            };
            if timeout(within, secret.until_read()).await.is_err() {
                return;
            }
        }
    };
    _ = timeout(FIRST_READS_WAIT, one_by_one).await;
}

fn value_of(vault: &Vault, text: &str, secret: impl FnOnce(Key) -> Arc<Secret>) -> SecretValue {
    let checked = Reference::parse(text).and_then(|parsed| vault.check(&parsed.resource).map(|()| parsed));
    match checked {
        Ok(reference) => {
            let key = Key {
                prefix: vault.prefix.clone(),
                location: vault.location.clone(),
                resource: reference.resource.clone(),
            };
            SecretValue::of(secret(key), &reference, vault)
        }
        Err(reason) => SecretValue::impossible(reason),
    }
}

async fn keep_current(
    secrets: &Weak<Secrets>,
    secret: &Weak<Secret>,
    key: &Key,
    mut vaults: watch::Receiver<Arc<Vault>>,
) -> Option<()> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        let vault = Arc::clone(&vaults.borrow_and_update());
        let result = vault.read(&key.resource).await;
        let pause = {
            let (secrets, secret) = (secrets.upgrade()?, secret.upgrade()?);
            let retry = backoff.next_delay(rand::random());
            match result {
                Ok(_) => backoff.reset(),
                Err(_) => _ = secrets.failed_reads.fetch_add(1, Relaxed),
            }
            let (pause, has_changed) = secret.record(&vault, result, retry);
            if has_changed {
                secrets.changes.send_replace(());
            }
            // What a script once asked for in vain is not tried for ever.
            let is_missing = secret.state.borrow().value.is_none();
            if is_missing && retry >= RETRY_MAX / 2 && !secret.is_asked_for.swap(false, Relaxed) {
                secrets.of_scripts.remove(key);
            }
            pause
        };
        tokio::select! {
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            changed = vaults.changed() => changed.ok()?,
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
