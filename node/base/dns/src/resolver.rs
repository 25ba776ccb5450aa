//! The cache of names. Reading it takes no lock and does not read the clock.
//!
//! Each cached name has a task, which looks it up again for as long as it is in use. Meanwhile callers get the last good
//! answer (RFC 8767). A name that is not in use expires. Its next caller waits for a lookup, because the address may by
//! now belong to another machine.

use crate::{
    failures::{Failures, LookupCounts},
    machine::Machine,
    options::DnsOptions,
    resolution::{Mark, NameError, NameOrigin, Resolution},
    search::{self, Answer},
    sources::Sources,
};
use arc_swap::ArcSwap;
use hickory_resolver::net::NetError;
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use troop_stdx::memory::{self, Part};

/// The shortest time between two lookups of one name, and so the shortest TTL. Kong: a failure is cached for as long.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The upper bound for TTLs. A longer time from the settings could overflow the clock.
const TTL_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The longest TTL of an answer for which a query has failed. RFC 8767 suggests 30 s, but requests could go to the wrong
/// machine for all that time.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A name with addresses is renewed if a caller has asked for it within this time, or since its last lookup.
const IN_USE_FOR: Duration = Duration::from_secs(60);

/// Kong: how long the answer for an expired name may still be used if there is no new one.
const STALE_MAX: Duration = Duration::from_secs(3_600);

/// RFC 8767 §5: how long to wait for a new answer before an expired one is used.
const STALE_ANSWER_DELAY: Duration = Duration::from_millis(1_800);

/// The maximum number of marked addresses of one name, which bounds the search for a mark.
const MARKS_MAX: usize = 64;

/// The estimated memory of an expired cache entry, which no longer has a task that renews it. In an endurance run,
/// evicting 6,500 such entries freed up to 3 MiB.
const EXPIRED_BYTES: usize = 512;

/// The latest answer of a name's task, or `None` during its first lookup.
type Answers = watch::Receiver<Option<Arc<Resolution>>>;

/// The answers of a name's task, and the signal that makes the task look the name up early.
type TaskHandles = (Answers, Arc<Notify>);

pub struct Resolver {
    cached: ArcSwap<imbl::HashMap<Arc<str>, Arc<Resolution>>>,
    tasks: Mutex<HashMap<Arc<str>, TaskHandles>>,
    sources: watch::Receiver<Arc<Sources>>,
    machine: Arc<dyn Machine>,
    options: DnsOptions,
    runtime: Handle,
    /// The maximum number of cached names, because hosts can come from requests. Further names are looked up for each
    /// use, and as many of them may wait for their lookup. Configured names do not count against this limit.
    names_max: usize,
    /// The number of tasks whose names come from the configuration.
    configured_names: AtomicUsize,
    failures: Failures,
}

/// The task of one name. However it ends, the name expires.
struct Renewal {
    resolver: Arc<Resolver>,
    name: Arc<str>,
    origin: NameOrigin,
    answers: watch::Sender<Option<Arc<Resolution>>>,
    wake: Arc<Notify>,
}

impl Resolver {
    /// Creates a resolver whose lookups run on `runtime`.
    pub fn new(runtime: Handle, options: &DnsOptions, machine: Arc<dyn Machine>) -> Arc<Self> {
        let resolver = Arc::new(Resolver {
            cached: ArcSwap::default(),
            tasks: Mutex::default(),
            sources: Sources::follow(Arc::clone(&machine), options.clone(), &runtime),
            machine,
            options: options.clone(),
            runtime,
            names_max: memory::max_entries(Part::DnsNames),
            configured_names: AtomicUsize::new(0),
            failures: Failures::default(),
        });
        memory::track(Part::DnsNames, &resolver, Resolver::held_bytes);
        resolver
    }

    fn held_bytes(&self) -> usize {
        let bytes_of = |resolution: &Arc<Resolution>| match resolution.is_expired {
            true => EXPIRED_BYTES,
            false => Part::DnsNames.entry_bytes(),
        };
        self.cached.load().values().map(bytes_of).sum()
    }

    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub fn options(&self) -> &DnsOptions {
        &self.options
    }

    /// Returns the name servers that are currently asked.
    pub fn name_servers(&self) -> Vec<SocketAddr> {
        self.sources.borrow().servers.addresses()
    }

    pub fn lookup_counts(&self) -> LookupCounts {
        self.failures.counts()
    }

    /// Describes the lookups that have been failing for some seconds, if there are any.
    pub fn lasting_failure(&self) -> Option<String> {
        self.failures.describe(&self.name_servers())
    }

    /// Returns the cached answer unless it is expired, and counts that as a use of the name.
    pub fn cached(&self, name: &str) -> Option<Arc<Resolution>> {
        let resolution = self.last(name).filter(|resolution| !resolution.is_expired)?;
        resolution.note_use();
        Some(resolution)
    }

    /// Returns the cached answer, even if it is expired.
    pub fn last(&self, name: &str) -> Option<Arc<Resolution>> {
        self.cached.load().get(name).cloned()
    }

    /// Resolves a name that a plugin has chosen.
    pub async fn resolve(self: &Arc<Self>, name: &str) -> Arc<Resolution> {
        self.resolve_from(NameOrigin::Plugin, name).await
    }

    /// Returns the cached answer, or else waits for a lookup. The lookup continues even if all callers stop waiting.
    pub async fn resolve_from(self: &Arc<Self>, origin: NameOrigin, name: &str) -> Arc<Resolution> {
        if let Some(resolution) = self.cached(name) {
            return resolution;
        }
        let failed = |error| Arc::new(Resolution::failed(error, INTERVAL_MIN));
        let Some((mut answers, _)) = self.task_of(origin, name) else {
            return failed(NameError::Shortage);
        };
        let answer = answers
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|answer| answer.clone());
        answer.unwrap_or_else(|| failed(NameError::Failed("the resolver stopped".into())))
    }

    /// Starts a lookup before the TTL has run out, unless there has just been one. The returned future waits for that
    /// lookup, and may be dropped.
    pub fn refresh(self: &Arc<Self>, name: &str) -> impl Future<Output = ()> + Send + use<> {
        let last = self.last(name);
        let origin = last.as_ref().map_or(NameOrigin::Plugin, |last| last.origin);
        let is_due = last.is_none_or(|last| last.age() >= INTERVAL_MIN);
        let mut task = is_due.then(|| self.task_of(origin, name)).flatten();
        if let Some((answers, wake)) = &mut task
            && answers.borrow_and_update().is_some()
        {
            wake.notify_one();
        }
        async move {
            if let Some((mut answers, _)) = task {
                _ = answers.changed().await;
            }
        }
    }

    /// Refreshes a name to which datagrams are sent, if its answer is a few seconds old. Nothing else would reveal that
    /// its address is dead.
    pub fn refresh_for_datagrams(self: &Arc<Self>, name: &str) {
        if self.last(name).is_some_and(|last| last.age() >= RETRY_INTERVAL) {
            drop(self.refresh(name));
        }
    }

    /// Sets or removes the mark of one of a name's addresses. Returns whether that changed anything.
    pub fn mark(&self, name: &str, address: SocketAddr, mark: Option<Mark>) -> bool {
        let is_change = |last: &Resolution| {
            let has_room = last.marks.len() < MARKS_MAX || last.mark_of(address).is_some();
            last.mark_of(address) != mark && has_room && last.contains(address)
        };
        let marked = |last: Option<&Resolution>| {
            let mut next = last.filter(|last| is_change(last))?.clone();
            next.marks.retain(|(marked, _)| *marked != address);
            next.marks.extend(mark.map(|mark| (address, mark)));
            Some(next)
        };
        self.last(name).is_some_and(|last| is_change(&last)) && self.replace(name, marked).is_some()
    }

    /// Returns the handles of a name's task, and starts that task if necessary. Returns `None` if there are too many.
    fn task_of(self: &Arc<Self>, origin: NameOrigin, name: &str) -> Option<TaskHandles> {
        let mut tasks = self.tasks();
        let is_full = origin == NameOrigin::Plugin && tasks.len() >= self.capacity() + self.names_max;
        if tasks.contains_key(name) || is_full {
            return tasks.get(name).cloned();
        }
        if origin == NameOrigin::Configuration {
            self.configured_names.fetch_add(1, Relaxed);
        }
        let renewal = Renewal {
            resolver: Arc::clone(self),
            name: name.into(),
            origin,
            answers: watch::Sender::new(None),
            wake: Arc::default(),
        };
        let handles = (renewal.answers.subscribe(), Arc::clone(&renewal.wake));
        tasks.insert(Arc::clone(&renewal.name), handles.clone());
        // A runtime that has stopped drops the task at once, and that takes the lock.
        drop(tasks);
        self.runtime.spawn(renewal.run());
        Some(handles)
    }

    fn capacity(&self) -> usize {
        self.names_max + self.configured_names.load(Relaxed)
    }

    fn tasks(&self) -> MutexGuard<'_, HashMap<Arc<str>, TaskHandles>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `failure` gets the cause if a query has failed, also if the last answer takes its place.
    async fn look_up(
        &self,
        name: &str,
        sources: &Sources,
        last: Option<&Resolution>,
        failure: &OnceLock<String>,
    ) -> Resolution {
        if let Some(address) = self.machine.built_in(name) {
            return Resolution::of(
                Answer {
                    addresses: vec![address],
                    ..Answer::default()
                },
                TTL_MAX,
            );
        }
        let previous = last.map(|last| Arc::clone(&last.replies)).unwrap_or_default();
        let is_awaited = last.is_none_or(|last| last.is_expired);
        let found = search::find(name, &self.options.order, sources, &previous, is_awaited, failure).await;
        if let Err(error) = &found {
            failure.get_or_init(|| error.to_string());
        }
        match (found, last.filter(|last| last.addresses().is_ok())) {
            (Ok(answer), _) => {
                let ttl = match answer.addresses.is_empty() {
                    true => self.options.not_found_ttl,
                    false => self.options.valid_ttl.unwrap_or(answer.ttl),
                };
                let ttl_max = if failure.get().is_some() {
                    RETRY_INTERVAL
                } else {
                    TTL_MAX
                };
                Resolution::of(answer, ttl.clamp(INTERVAL_MIN, ttl_max))
            }
            (Err(_), Some(last)) => stale(last),
            (Err(NetError::Io(error)), None) if self.machine.is_shortage(&error) => {
                Resolution::failed(NameError::Shortage, INTERVAL_MIN)
            }
            (Err(error), None) => Resolution::failed(NameError::Failed(error.to_string()), INTERVAL_MIN),
        }
    }

    /// Replaces the cached resolution of a name with what `next` makes of it. Returns the new resolution, or `None` if
    /// `next` returned nothing or the cache is full.
    fn replace(
        &self,
        name: &str,
        next: impl Fn(Option<&Resolution>) -> Option<Resolution>,
    ) -> Option<Arc<Resolution>> {
        let mut stored = None;
        let before = self.cached.rcu(|known| {
            let mut known = imbl::HashMap::clone(known);
            let last = known.get(name).cloned();
            if last.is_none() && known.len() >= self.capacity() {
                known.retain(|_, resolution| !resolution.is_expired);
            }
            let has_room = last.is_some() || known.len() < self.capacity();
            let fits = |next: &Resolution| has_room || next.origin == NameOrigin::Configuration;
            stored = next(last.as_deref()).filter(fits).map(|mut next| {
                next.replaced = CancellationToken::new();
                Arc::new(next)
            });
            known.extend(stored.clone().map(|next| (Arc::<str>::from(name), next)));
            known
        });
        if let (Some(last), Some(_)) = (before.get(name), &stored) {
            last.replaced.cancel();
        }
        stored
    }
}

/// Returns a copy of an answer that is served for a little longer, because there is no new one.
fn stale(last: &Resolution) -> Resolution {
    let mut stale = last.clone();
    (stale.found_at, stale.ttl, stale.is_expired) = (Instant::now(), RETRY_INTERVAL, false);
    stale
}

impl Renewal {
    async fn run(self) {
        let mut sources = self.resolver.sources.clone();
        // A name that was asked for only once is not renewed, so that made-up names do not multiply their lookups.
        let is_repeated = self.resolver.last(&self.name).is_some();
        let (mut used_at, mut is_renewed, mut has_existed) = (Instant::now(), is_repeated, false);
        loop {
            let (began, current) = (Instant::now(), Arc::clone(&sources.borrow_and_update()));
            let failure = OnceLock::new();
            // The lookup is boxed, so that the task needs little memory while it sleeps.
            let mut found = tokio::select! {
                found = Box::pin(self.look_up(&current, &failure)) => found,
                Ok(()) = sources.changed() => continue,
            };
            let exists = found.addresses().is_ok();
            if has_existed && !exists {
                // The name of a container is gone while it restarts, whatever `dns_not_found_ttl` expects.
                found.ttl = found.ttl.min(RETRY_INTERVAL);
            }
            has_existed |= exists;
            let failures = &self.resolver.failures;
            failures.count(failure.get().is_some(), exists);
            // A name that a client has made up must not appear in the status.
            let is_needed = has_existed || self.origin == NameOrigin::Configuration;
            // A needed name is looked up again while that fails, so that the status names the failure and sees its end.
            let is_failing = is_needed && failure.get().is_some();
            match failure.into_inner().filter(|_| is_needed) {
                Some(cause) => failures.add(&self.name, began, cause),
                None => failures.remove(&self.name),
            }
            found.is_idle = used_at.elapsed() >= IN_USE_FOR;
            let Some(found) = self.publish(found) else { return };
            let is_requested = tokio::select! {
                () = sleep(found.ttl.saturating_sub(began.elapsed())) => false,
                Ok(()) = sources.changed() => false,
                () = self.wake.notified() => true,
            };
            sleep_until(began + INTERVAL_MIN).await;
            if found.usage.is_used.swap(false, Relaxed) {
                (used_at, is_renewed) = (Instant::now(), true);
            } else if !(is_requested
                || ((is_failing || (exists && is_renewed)) && used_at.elapsed() < IN_USE_FOR))
            {
                return;
            }
        }
    }

    /// Looks the name up. If that takes long and there is an expired answer, callers get that answer meanwhile.
    async fn look_up(&self, sources: &Sources, failure: &OnceLock<String>) -> Resolution {
        let last = self
            .resolver
            .last(&self.name)
            .filter(|last| !last.is_expired || last.age() < last.ttl + STALE_MAX);
        let mut lookup = Box::pin(
            self.resolver
                .look_up(&self.name, sources, last.as_deref(), failure),
        );
        if let Some(last) = last
            .as_ref()
            .filter(|last| last.is_expired && last.addresses().is_ok())
        {
            match timeout(STALE_ANSWER_DELAY, &mut lookup).await {
                Ok(found) => return found,
                Err(_) => _ = self.publish(stale(last)),
            }
        }
        lookup.await
    }

    /// Caches an answer, and hands it to the callers that wait. Returns `None` if the cache is full.
    fn publish(&self, found: Resolution) -> Option<Arc<Resolution>> {
        let stored = self.resolver.replace(&self.name, |last| {
            let mut next = found.clone();
            next.origin = self.origin;
            if let Some(last) = last {
                next.usage = Arc::clone(&last.usage);
                next.marks = last
                    .marks
                    .iter()
                    .copied()
                    .filter(|(address, _)| found.contains(*address))
                    .collect();
            }
            Some(next)
        });
        self.answers
            .send_replace(Some(stored.clone().unwrap_or_else(|| Arc::new(found))));
        stored
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        let mut tasks = self.resolver.tasks();
        tasks.remove(&self.name);
        self.resolver.failures.remove(&self.name);
        if self.origin == NameOrigin::Configuration {
            self.resolver.configured_names.fetch_sub(1, Relaxed);
        }
        self.resolver.replace(&self.name, |last| {
            let mut expired = last?.clone();
            expired.is_expired = true;
            Some(expired)
        });
    }
}

#[cfg(test)]
mod tests;
