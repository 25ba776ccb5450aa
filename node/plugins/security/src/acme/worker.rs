//! The background task of a node, which loads certificates and orders those that are missing or about to expire.
//! A lock in the store ensures that only one node at a time orders a certificate for a name.

use super::{
    advice::{Advice, Advisor},
    authority::{OrderError, order},
    backoff::Backoff,
    dns::published::sweep,
    instance::Instance,
    known::{
        AcmeState, CERTIFICATES_MAX, COMMANDS_MAX, Command, HANDSHAKES_MAX, Inbox, KnownCertificate, Message,
        Requester,
    },
    local_ca,
    on_demand::{OnDemand, Slot},
    storage::{NAMES_KEY, PLUGIN, Storage, StoredCertificate, certificate_key, order_key, pause_key},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use serde_json::{Value, json};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{interval, sleep},
};
use troop_plugin_api::{BackgroundTasks, RecordError, Records};
use troop_stdx::clock::now_s;

/// The maximum number of certificates that are read from the store concurrently.
const READS_MAX: usize = 8;
/// The maximum number of concurrent orders. An order spends most of its time waiting.
const ORDERS_MAX: usize = 8;
/// How many of the concurrent orders may be on demand. The rest are reserved for renewals and configured names.
const ON_DEMAND_ORDERS_MAX: usize = ORDERS_MAX / 2;
/// The interval of the periodic check. Most certificates last for weeks, and a renewal that is due before the next
/// check gets a separate timer.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// The retry interval after the list of names could not be read or written. It must be short, because the health status
/// drops a failure that is not reported again within 20 seconds.
const LIST_RETRY: Duration = Duration::from_secs(5);
/// How often a node sweeps for abandoned challenge records while any challenge record is in DNS.
const SWEEP_PAUSE: Duration = Duration::from_secs(5);
/// If a certificate expires within this time, a failed renewal is retried as soon as the backoff allows.
const URGENT_S: u64 = 6 * 3_600;

/// Starts the background task, unless it is already running.
pub(super) fn start(known: &Arc<AcmeState>, tasks: &Arc<dyn BackgroundTasks>) {
    let inbox = known.inbox.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Some(inbox) = inbox else { return };
    let records = known.records.get_or_init(|| tasks.records());
    let worker = Worker::new(known, records);
    let closing = tasks.closing();
    let work = async move {
        tokio::select! {
            () = worker.work(inbox) => {}
            () = worker.remove_abandoned_records() => {}
            () = closing => {}
        }
    };
    tasks.spawn("certificates", Box::pin(work));
}

#[derive(Clone)]
pub(super) struct Worker {
    known: Arc<AcmeState>,
    records: Arc<dyn Records>,
    advisor: Arc<Advisor>,
    reads: Arc<Semaphore>,
    /// Limits concurrent orders. It is separate from `reads`, so that stored certificates are still loaded while a CA
    /// does not respond.
    orders: Arc<Semaphore>,
    on_demand_orders: Arc<Semaphore>,
    on_demand: Arc<OnDemand>,
}

impl Worker {
    pub(super) fn new(known: &Arc<AcmeState>, records: &Arc<dyn Records>) -> Self {
        Worker {
            known: Arc::clone(known),
            records: Arc::clone(records),
            advisor: Arc::new(Advisor::new()),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            orders: Arc::new(Semaphore::new(ORDERS_MAX)),
            on_demand_orders: Arc::new(Semaphore::new(ON_DEMAND_ORDERS_MAX)),
            on_demand: Arc::default(),
        }
    }

    async fn work(&self, mut inbox: Inbox) {
        let mut ticks = interval(CHECK_INTERVAL);
        let (mut retries, mut has_list) = (interval(LIST_RETRY), true);
        let mut running: FuturesUnordered<BoxFuture<'static, (String, Option<u64>)>> =
            FuturesUnordered::new();
        // The names that are being processed, each with whether an operator has requested it again in the meantime.
        let mut names: HashMap<String, bool> = HashMap::new();
        // The names that are due before the next periodic check, sorted by their due time. Each name appears once.
        let mut planned: BTreeSet<(u64, String)> = BTreeSet::new();
        loop {
            let pause = planned
                .first()
                .map(|(at_s, _)| Duration::from_secs(at_s.saturating_sub(now_s())));
            let command = tokio::select! {
                Some((name, next_s)) = running.next() => {
                    if names.remove(&name) == Some(true) {
                        self.known.enqueue(Command::Get(name.clone(), Requester::Operator));
                    }
                    planned.retain(|(_, planned_name)| *planned_name != name);
                    let next_s = next_s.filter(|next_s| *next_s <= now_s() + CHECK_INTERVAL.as_secs());
                    planned.extend(next_s.map(|next_s| (next_s.max(now_s() + 1), name)));
                    continue;
                }
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => match planned.pop_first() {
                    Some((_, name)) => Command::Get(name, Requester::Schedule),
                    None => continue,
                },
                _ = ticks.tick() => Command::CheckAll,
                _ = retries.tick(), if !has_list => {
                    let listed = self.listed_names().await;
                    retries.reset();
                    if listed.is_none() {
                        continue;
                    }
                    Command::CheckAll
                }
                Some(name) = inbox.handshakes.recv(), if running.len() < HANDSHAKES_MAX => {
                    Command::Get(name, Requester::Client)
                }
                command = inbox.commands.recv(), if running.len() < COMMANDS_MAX => match command {
                    Some(command) => command,
                    None => return,
                },
            };
            match command {
                Command::CheckAll => has_list = self.check_all(Requester::Schedule).await,
                Command::RefreshAll => {
                    self.advisor.expire();
                    has_list = self.check_all(Requester::Operator).await;
                }
                Command::Read(name) => {
                    if let Err(error) = self.read(&name).await {
                        tracing::warn!(name, %error, "a new certificate cannot be read");
                    }
                    // This node has to schedule the new certificate's renewal too.
                    self.known.enqueue(Command::Get(name, Requester::Schedule));
                }
                Command::Get(name, requester) => {
                    if let Some(is_asked_again) = names.get_mut(&name) {
                        *is_asked_again |= requester == Requester::Operator;
                    } else {
                        names.insert(name.clone(), false);
                        let worker = self.clone();
                        running.push(Box::pin(async move {
                            let next_s = worker.get(&name, requester).await;
                            (name, next_s)
                        }));
                    }
                }
            }
        }
    }

    /// Removes the challenge records that nodes have left in DNS when they died during an order. This function never
    /// returns.
    async fn remove_abandoned_records(&self) {
        loop {
            self.known.dns_records.notified().await;
            loop {
                sleep(SWEEP_PAUSE).await;
                let newest = self
                    .known
                    .instances()
                    .into_iter()
                    .rfind(|instance| instance.dns.is_some());
                let Some(provider) = newest.as_ref().and_then(|instance| instance.dns.as_ref()) else {
                    break;
                };
                // Without a quorum the sweep fails, and is retried in the next iteration.
                if let Ok(swept) = sweep(&Storage(&*self.records), provider).await {
                    for name in swept.interrupted {
                        self.known.enqueue(Command::Get(name, Requester::Schedule));
                    }
                    if !swept.has_records {
                        break;
                    }
                }
            }
        }
    }

    async fn listed_names(&self) -> Option<BTreeSet<String>> {
        let listed = self.update_name_list().await;
        if let Err(error) = &listed {
            tracing::warn!(%error, "the list of certificates cannot be read or written");
            troop_telemetry::background::retrying("acme cannot read or write its list of names", error);
        }
        listed.ok()
    }

    /// Queues a check of every name that is configured or has a certificate. Returns whether the stored list of names
    /// could be read.
    async fn check_all(&self, requester: Requester) -> bool {
        self.known.dns_records.notify_one();
        let listed = self.listed_names().await;
        let (has_list, mut names) = (listed.is_some(), listed.unwrap_or_default());
        names.extend(self.known.certificates.load().keys().cloned());
        for instance in self.known.instances() {
            names.extend(instance.listed().cloned());
        }
        names
            .into_iter()
            .for_each(|name| self.known.enqueue(Command::Get(name, requester)));
        has_list
    }

    /// Loads a name's certificate from the store, and returns whether there was a usable certificate.
    async fn read(&self, name: &str) -> Result<bool, RecordError> {
        let stored: Option<StoredCertificate> = Storage(&*self.records).get(&certificate_key(name)).await?;
        let Some(stored) = stored else { return Ok(false) };
        if let Err(reason) = self.known.put(name, &stored) {
            tracing::warn!(name, reason, "a stored certificate cannot be used");
            return Ok(false);
        }
        Ok(true)
    }

    /// Loads the name's certificate, and orders a new certificate if that is due. Returns when the name should be
    /// checked again, if that is known.
    pub(super) async fn get(&self, name: &str, requester: Requester) -> Option<u64> {
        let read = {
            let _turn = self.reads.acquire().await;
            self.read(name).await
        };
        // A host's certificate is not renewed once a wildcard certificate covers the host.
        let instance = self
            .known
            .instance_for(name)
            .filter(|_| self.known.certificate_name(name) == name)?;
        if read.is_ok() && !self.is_due(name, &instance) {
            if let Some(id) = self.id(name) {
                self.advisor.update(&instance.directory, name, &id).await;
            }
            if !self.is_due(name, &instance) {
                return self.next_check_s(name, &instance);
            }
        }
        let result = match read {
            Ok(_) => self.order_in_turn(name, &instance, requester).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = result
            && !self.has_new_ca(name, &instance)
        {
            // These errors mean that no order was attempted. They are not logged, because every handshake would repeat
            // them.
            let is_new = !matches!(error, OrderError::Paused(_) | OrderError::Limited(_));
            if is_new {
                tracing::warn!(name, %error, "no certificate");
            }
            super::failed_orders::report(&self.known, name, &error, self.is_due(name, &instance));
            if requester == Requester::Operator || (is_new && requester == Requester::Schedule) {
                self.known.set_failure(name, Some(&error.to_string()));
            }
        }
        self.next_check_s(name, &instance)
    }

    fn certificate(&self, name: &str) -> Option<Arc<KnownCertificate>> {
        self.known.certificates.load().get(name).cloned()
    }

    /// Returns the certificate's identifier for renewal information, or `None` if the configured CA cannot be asked
    /// about this certificate.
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

    /// Returns the suggested renewal time. A certificate from a different CA is due immediately. The growing delay
    /// between such early renewals keeps nodes with different configurations from replacing each other's certificates
    /// in a loop.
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

    fn next_check_s(&self, name: &str, instance: &Instance) -> Option<u64> {
        // The CA was changed while this name was being processed, so the check after that change has skipped it.
        if self.has_new_ca(name, instance) {
            return Some(0);
        }
        let now_s = now_s();
        let after_backoff_s = now_s + instance.backoff.as_secs() + 1;
        let Some(renewal_s) = self.renewal_s(name, instance) else {
            // The name has no certificate, because its order has failed or another node is placing it. A name in `domains` is
            // checked again after the backoff, and any other name at its next TLS handshake.
            return instance.lists(name).then_some(after_backoff_s);
        };
        if renewal_s > now_s {
            return Some(
                self.advice(name)
                    .map_or(renewal_s, |advice| advice.next_request_s.min(renewal_s)),
            );
        }
        // The renewal is overdue, so the order has failed or another node is placing it. CAs rate-limit failures, so
        // the next periodic check is soon enough unless the certificate is about to expire, or has expired.
        let left_s = self.certificate(name)?.lifetime.valid.end.saturating_sub(now_s);
        (left_s < URGENT_S).then_some(after_backoff_s)
    }

    /// Whether `on_demand_limit` applies, which it does if the only reason for the order is a client's TLS handshake.
    fn is_limited(&self, name: &str, instance: &Instance, requester: Requester) -> bool {
        requester != Requester::Operator
            && instance.on_demand_limit > 0
            && !instance.lists(name)
            && self.certificate(name).is_none()
    }

    async fn order_in_turn(
        &self,
        name: &str,
        instance: &Instance,
        requester: Requester,
    ) -> Result<(), OrderError> {
        let _on_demand_turn = if requester == Requester::Client && !instance.lists(name) {
            Some(self.on_demand_orders.acquire().await)
        } else {
            None
        };
        let _turn = self.orders.acquire().await;
        // The plugin may have been removed or changed in the meantime.
        match self.known.instance_for(name) {
            // The future is boxed to keep this function's future small, because many names may be waiting for a permit.
            Some(instance) => Box::pin(self.order(name, &instance, requester)).await,
            None => Ok(()),
        }
    }

    fn is_due(&self, name: &str, instance: &Instance) -> bool {
        match self.renewal_s(name, instance) {
            Some(renewal_s) => renewal_s <= now_s(),
            // The node has no room for another certificate, so it would order this certificate again for every
            // handshake.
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

    async fn order(&self, name: &str, instance: &Instance, requester: Requester) -> Result<(), OrderError> {
        let is_limited = self.is_limited(name, instance, requester);
        if is_limited {
            self.on_demand.check(name, instance)?;
        }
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
        let backoff = Backoff {
            storage: &storage,
            instance,
            name,
            lock: &lock,
        };
        backoff.check(requester == Requester::Operator).await?;
        if !storage
            .create(&lock, &json!(instance.directory), Some(instance.backoff))
            .await?
        {
            return Ok(());
        }
        // Another node may have finished the order between the first read and taking the lock.
        if self.read(name).await? && !self.is_due(name, instance) {
            return Ok(storage.remove(&lock).await?);
        }
        let mut slot = None;
        if is_limited {
            match self.on_demand.take(&storage, name, instance).await {
                Ok(taken) => slot = Some(taken),
                Err(error) => {
                    storage.remove(&lock).await?;
                    return Err(error);
                }
            }
        }
        self.issue(&backoff, slot).await?;
        Ok(storage.remove(&lock).await?)
    }

    /// Obtains the certificate, stores it and notifies all nodes. After a failure, the lock stays until the backoff
    /// ends.
    async fn issue(&self, backoff: &Backoff<'_>, slot: Option<Slot>) -> Result<(), OrderError> {
        let (storage, instance, name) = (backoff.storage, backoff.instance, backoff.name);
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
            Ok(local_ca::issue(storage, name).await?)
        } else {
            order(instance, &*self.records, name, backoff.lock, replaced).await
        };
        let certificate = match issued {
            Ok(certificate) => StoredCertificate { early, ..certificate },
            Err(failure) => {
                let left_s = old
                    .as_ref()
                    .and_then(|old| old.lifetime.valid.end.checked_sub(now_s()));
                if let Err(error) = backoff.failed(&failure, left_s.map(Duration::from_secs)).await {
                    tracing::warn!(name, %error, "the next order may begin earlier than it should");
                }
                if let Some(slot) = slot.filter(|_| !failure.may_be_issued)
                    && let Err(error) = slot.free_early(storage).await
                {
                    tracing::warn!(name, %error, "a failed order counts against on_demand_limit for a week");
                }
                return Err(failure.error);
            }
        };
        self.known.put(name, &certificate).map_err(OrderError::Other)?;
        storage
            .replace(&certificate_key(name), &json!(certificate))
            .await?;
        storage.remove(&order_key(name, &instance.directory)).await?;
        self.update_name_list().await?;
        tracing::info!(name, "a new certificate is in use");
        let message = serde_json::to_vec(&Message::Certificate(name.to_owned()));
        self.records
            .broadcast(PLUGIN, message.unwrap_or_default().into())
            .await?;
        Ok(backoff.succeeded().await?)
    }

    /// Adds the names of this node's certificates to the stored list that nodes load at startup, and returns that list.
    /// If two nodes write it concurrently, a name may be missing until the next check.
    async fn update_name_list(&self) -> Result<BTreeSet<String>, RecordError> {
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
