//! The background task of a node: reads certificates, and orders those that are missing or end soon.
//! A lock in the store lets one node order at a time for a name.

use super::{
    advice::{Advice, Advisor},
    authority::{Failure, OrderError, order},
    instance::Instance,
    known::{CERTIFICATES_MAX, Known, KnownCertificate, Message, WISHES_MAX, Wish},
    local_ca,
    storage::{NAMES_KEY, PLUGIN, Storage, StoredCertificate, certificate_key, pause_key},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use serde_json::{Value, json};
use std::{
    collections::{BTreeSet, HashSet},
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{interval, sleep},
};
use troop_plugin_api::{BackgroundTasks, RecordError, Records};
use troop_stdx::clock::now_s;

/// Certificates that are read at the same time.
const READS_MAX: usize = 8;
/// Orders at the same time. An order waits most of its time.
const ORDERS_MAX: usize = 8;
/// Most certificates last for weeks. What is due before the next check has a time of its own.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// After the list of names has failed. The verdict forgets a failure that is not repeated within 20 seconds.
const LIST_RETRY: Duration = Duration::from_secs(5);
/// A certificate that ends within this time is ordered again as soon as that is allowed.
const URGENT_S: u64 = 6 * 3_600;

/// Starts the task, once.
pub(super) fn start(known: &Arc<Known>, tasks: &Arc<dyn BackgroundTasks>) {
    let inbox = known.inbox.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Some(inbox) = inbox else { return };
    let records = known.records.get_or_init(|| tasks.records());
    let worker = Worker {
        known: Arc::clone(known),
        records: Arc::clone(records),
        advisor: Arc::new(Advisor::new()),
        reads: Arc::new(Semaphore::new(READS_MAX)),
        orders: Arc::new(Semaphore::new(ORDERS_MAX)),
    };
    let closing = tasks.closing();
    let work = async move {
        tokio::select! {
            () = worker.work(inbox) => {}
            () = closing => {}
        }
    };
    tasks.spawn("certificates", Box::pin(work));
}

#[derive(Clone)]
struct Worker {
    known: Arc<Known>,
    records: Arc<dyn Records>,
    advisor: Arc<Advisor>,
    reads: Arc<Semaphore>,
    /// Apart from `reads`, so that certificates are used although an authority does not respond.
    orders: Arc<Semaphore>,
}

impl Worker {
    async fn work(self, mut inbox: mpsc::Receiver<Wish>) {
        let mut ticks = interval(CHECK_INTERVAL);
        let (mut retries, mut has_list) = (interval(LIST_RETRY), true);
        let mut running: FuturesUnordered<BoxFuture<'static, (String, Option<u64>)>> =
            FuturesUnordered::new();
        let mut names = HashSet::new();
        // Names that cannot wait for the next check, each once, by their time.
        let mut planned: BTreeSet<(u64, String)> = BTreeSet::new();
        loop {
            let pause = planned
                .first()
                .map(|(at_s, _)| Duration::from_secs(at_s.saturating_sub(now_s())));
            let wish = tokio::select! {
                Some((name, next_s)) = running.next() => {
                    names.remove(&name);
                    planned.retain(|(_, own)| *own != name);
                    let next_s = next_s.filter(|next_s| *next_s <= now_s() + CHECK_INTERVAL.as_secs());
                    planned.extend(next_s.map(|next_s| (next_s.max(now_s() + 1), name)));
                    continue;
                }
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => match planned.pop_first() {
                    Some((_, name)) => Wish::Get(name),
                    None => continue,
                },
                _ = ticks.tick() => Wish::CheckAll,
                _ = retries.tick(), if !has_list => {
                    let listed = self.listed_names().await;
                    retries.reset();
                    if listed.is_none() {
                        continue;
                    }
                    Wish::CheckAll
                }
                wish = inbox.recv(), if running.len() < WISHES_MAX => match wish {
                    Some(wish) => wish,
                    None => return,
                },
            };
            match wish {
                Wish::CheckAll => has_list = self.check_all().await,
                Wish::AskAgain => {
                    self.advisor.expire();
                    has_list = self.check_all().await;
                }
                Wish::Read(name) => {
                    if let Err(error) = self.read(&name).await {
                        tracing::warn!(name, %error, "a new certificate cannot be read");
                    }
                    // Its renewal has to be planned here too.
                    self.known.wish(Wish::Get(name));
                }
                Wish::Get(name) => {
                    if names.insert(name.clone()) {
                        let worker = self.clone();
                        running.push(Box::pin(async move {
                            let next_s = worker.get(&name).await;
                            (name, next_s)
                        }));
                    }
                }
            }
        }
    }

    async fn listed_names(&self) -> Option<BTreeSet<String>> {
        let listed = self.remember().await;
        if let Err(error) = &listed {
            tracing::warn!(%error, "the list of certificates cannot be read or written");
            troop_telemetry::background::retrying("acme cannot read or write its list of names", error);
        }
        listed.ok()
    }

    /// Wishes for all names that are listed or have a certificate. Returns whether it had the stored list.
    async fn check_all(&self) -> bool {
        let listed = self.listed_names().await;
        let (has_list, mut names) = (listed.is_some(), listed.unwrap_or_default());
        names.extend(self.known.certificates.load().keys().cloned());
        for instance in self.known.instances() {
            names.extend(instance.listed().cloned());
        }
        names
            .into_iter()
            .for_each(|name| self.known.wish(Wish::Get(name)));
        has_list
    }

    /// Whether there is a certificate in the store.
    async fn read(&self, name: &str) -> Result<bool, RecordError> {
        let stored: Option<StoredCertificate> = Storage(&*self.records).get(&certificate_key(name)).await?;
        let Some(stored) = stored else { return Ok(false) };
        if let Err(reason) = self.known.put(name, &stored) {
            tracing::warn!(name, reason, "a stored certificate cannot be used");
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns when the name should be looked at again, if that matters.
    async fn get(&self, name: &str) -> Option<u64> {
        let read = {
            let _turn = self.reads.acquire().await;
            self.read(name).await
        };
        let instance = self.known.instance_for(name)?;
        if read.is_ok() && !self.is_due(name, &instance) {
            if let Some(id) = self.id(name) {
                self.advisor.update(&instance.directory, name, &id).await;
            }
            if !self.is_due(name, &instance) {
                return self.next_look_s(name, &instance);
            }
        }
        let result = match read {
            Ok(_) => self.order_in_turn(name).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = result
            && !self.has_new_ca(name, &instance)
        {
            tracing::warn!(name, %error, "no certificate");
            super::failed_orders::report(&self.known, name, &error, self.is_due(name, &instance));
            self.known.set_failure(name, Some(&error.to_string()));
        }
        self.next_look_s(name, &instance)
    }

    fn certificate(&self, name: &str) -> Option<Arc<KnownCertificate>> {
        self.known.certificates.load().get(name).cloned()
    }

    /// `None` if the configured CA cannot be asked about the certificate.
    fn id(&self, name: &str) -> Option<String> {
        let (certificate, instance) = (self.certificate(name)?, self.known.instance_for(name)?);
        if instance.is_local() || certificate.is_of_another_ca(&instance) {
            return None;
        }
        certificate.id.as_ref().map(ToString::to_string)
    }

    fn advice(&self, name: &str) -> Option<Advice> {
        Some(self.advisor.known(name, &self.id(name)?))
    }

    /// A certificate of another CA is due at once. The growing pause between such renewals keeps nodes whose
    /// configurations differ from replacing each other's certificates in a loop.
    fn advised_s(&self, name: &str, instance: &Instance) -> Option<u64> {
        if self.certificate(name)?.is_of_another_ca(instance) {
            return Some(0);
        }
        self.advice(name)?.renewal_s
    }

    fn renewal_s(&self, name: &str, instance: &Instance) -> Option<u64> {
        let advised_s = self.advised_s(name, instance);
        Some(
            self.certificate(name)?
                .lifetime
                .renewal_s(instance.renew_before_s, advised_s),
        )
    }

    fn has_new_ca(&self, name: &str, instance: &Instance) -> bool {
        let newest = self.known.instance_for(name);
        newest.is_some_and(|newest| newest.directory != instance.directory)
    }

    fn next_look_s(&self, name: &str, instance: &Instance) -> Option<u64> {
        // The check that followed the change has skipped this name, which was in progress.
        if self.has_new_ca(name, instance) {
            return Some(0);
        }
        let (renewal_s, now_s) = (self.renewal_s(name, instance)?, now_s());
        if renewal_s > now_s {
            return Some(
                self.advice(name)
                    .map_or(renewal_s, |advice| advice.next_request_s.min(renewal_s)),
            );
        }
        // The order has failed, or another node makes it. Authorities count failures, so the next check is soon enough
        // unless the certificate is about to end.
        let left_s = self.certificate(name)?.lifetime.valid.end.checked_sub(now_s)?;
        (left_s < URGENT_S).then(|| now_s + instance.backoff.as_secs() + 1)
    }

    async fn order_in_turn(&self, name: &str) -> Result<(), OrderError> {
        let _turn = self.orders.acquire().await;
        // The plugin may have been removed or changed in the meantime.
        match self.known.instance_for(name) {
            // Boxed, because many names may wait for their turn.
            Some(instance) => Box::pin(self.order(name, &instance)).await,
            None => Ok(()),
        }
    }

    fn is_due(&self, name: &str, instance: &Instance) -> bool {
        match self.renewal_s(name, instance) {
            Some(renewal_s) => renewal_s <= now_s(),
            // This node could not keep it, and would order it again for each handshake.
            None if self.known.certificates.load().len() >= CERTIFICATES_MAX => {
                tracing::warn!(
                    name,
                    max = CERTIFICATES_MAX,
                    "no certificate: this node keeps no more"
                );
                false
            }
            None => true,
        }
    }

    async fn order(&self, name: &str, instance: &Instance) -> Result<(), OrderError> {
        let storage = Storage(&*self.records);
        let lock = storage.order_lock(name, &instance.directory).await?;
        if storage
            .get::<Value>(&pause_key(&instance.directory))
            .await?
            .is_some()
        {
            return Err(OrderError::Other(
                "the authority has asked for a pause (Retry-After)",
            ));
        }
        if !storage
            .create(&lock, &json!(instance.directory), Some(instance.backoff))
            .await?
        {
            return Ok(());
        }
        // Another node may have finished between the look and the lock.
        if self.read(name).await? && !self.is_due(name, instance) {
            return Ok(storage.remove(&lock).await?);
        }
        let old = self.certificate(name);
        let advised_s = self.advised_s(name, instance);
        let early = old.as_ref().map_or(0, |old| {
            old.lifetime.next_early(instance.renew_before_s, advised_s)
        });
        let replaced = old
            .as_ref()
            .filter(|old| !old.is_of_another_ca(instance))
            .and_then(|old| old.id.as_ref());
        let issued = if instance.is_local() {
            Ok(local_ca::issue(&storage, name).await?)
        } else {
            order(instance, &*self.records, name, replaced).await
        };
        let certificate = match issued {
            Ok(certificate) => StoredCertificate { early, ..certificate },
            Err(failure) => return Err(self.back_off(name, &lock, instance, failure).await),
        };
        self.known.put(name, &certificate).map_err(OrderError::Other)?;
        storage
            .replace(&certificate_key(name), &json!(certificate))
            .await?;
        self.remember().await?;
        tracing::info!(name, "a new certificate is in use");
        let message = serde_json::to_vec(&Message::Certificate(name.to_owned()));
        self.records
            .broadcast(PLUGIN, message.unwrap_or_default().into())
            .await?;
        Ok(storage.remove(&lock).await?)
    }

    /// Keeps the lock until the next attempt may begin, on any node.
    async fn back_off(&self, name: &str, lock: &str, instance: &Instance, failure: Failure) -> OrderError {
        let storage = Storage(&*self.records);
        let pause = failure.pause.unwrap_or_default();
        let mut kept = storage.keep_locked(lock, pause.max(instance.backoff)).await;
        if failure.is_for_all && pause.as_secs() > 0 {
            kept = kept.and(storage.keep_locked(&pause_key(&instance.directory), pause).await);
        }
        if let Err(error) = kept {
            tracing::warn!(name, %error, "the next order may begin earlier than it should");
        }
        failure.error
    }

    /// Adds the names of the certificates in use to the list of those that are read when a node starts, and returns
    /// it. If two nodes write at the same time, a name may be lost until the next check.
    async fn remember(&self) -> Result<BTreeSet<String>, RecordError> {
        let storage = Storage(&*self.records);
        let mut names: BTreeSet<String> = storage.get(NAMES_KEY).await?.unwrap_or_default();
        let listed = names.len();
        names.extend(self.known.certificates.load().keys().cloned());
        if names.len() > listed {
            storage.replace(NAMES_KEY, &json!(names)).await?;
        }
        Ok(names)
    }
}
