//! A copy of credentials that expire, such as an access token. Concurrent requests share one fetch.
//!
//! The copy is renewed in the background before it expires, and stays in use until then if that fails. A failure is
//! named in the node's status. A copy that the other side refuses is dropped.

use crate::{
    secret_cache::{SecretCache, SecretHash},
    shared_calls::{Call, SharedCalls},
};
use arc_swap::ArcSwapOption;
use std::{
    fmt::Display,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use troop_plugin_api::BackgroundTasks;
use troop_stdx::clock::{Deadline, monotonic_ms};
use troop_telemetry::background;

/// The renewal begins this long before a value expires. The metadata services of clouds have its successor by then.
const RENEWAL_MARGIN: Duration = Duration::from_secs(180);
/// From this long before a value expires, requests wait for the renewal, because they might otherwise arrive too late.
const WAITING_MARGIN: Duration = Duration::from_secs(60);
/// The shortest time between two renewals in the background, and between two refusals that drop a value. It bounds the
/// calls to a provider whose new values are refused too.
const INTERVAL_MIN_MS: u64 = 2_000;

#[derive(Clone)]
pub struct Expiring<T> {
    pub value: T,
    /// When the value expires, or `None` if it never does.
    pub ends: Option<SystemTime>,
}

pub struct RefreshingCache<T, E> {
    /// The clause with which the status names a failure, such as `no access token can be fetched`.
    failure: &'static str,
    cached: Arc<ArcSwapOption<Cached<T>>>,
    calls: SharedCalls<Result<T, Arc<E>>>,
    key: SecretHash,
    renewals: Pace,
    refusals: Pace,
}

struct Cached<T> {
    value: T,
    times: Option<Times>,
}

struct Times {
    renewal: Deadline,
    waiting: Deadline,
    end: Deadline,
}

/// The monotonic time, in milliseconds, from which the next action is allowed.
#[derive(Default)]
struct Pace(AtomicU64);

impl<T: Clone + Send + Sync + 'static, E: Display + Send + Sync + 'static> RefreshingCache<T, E> {
    pub fn new(failure: &'static str, background_tasks: &Arc<dyn BackgroundTasks>) -> Self {
        RefreshingCache {
            failure,
            cached: Arc::default(),
            calls: SharedCalls::new(background_tasks),
            key: SecretCache::<()>::new(1).hash("renewed", &[]),
            renewals: Pace::default(),
            refusals: Pace::default(),
        }
    }

    /// Returns the cached value, or the result of `fetch` if the value is missing or about to expire. Returns `None` if
    /// the node is stopping.
    pub async fn get<F>(&self, fetch: impl FnOnce() -> F) -> Option<Result<T, Arc<E>>>
    where
        F: Future<Output = Result<Expiring<T>, E>> + Send + 'static,
    {
        let cached = self.cached.load_full();
        if let Some(cached) = cached.filter(|cached| !cached.has_passed(|times| times.waiting)) {
            if cached.has_passed(|times| times.renewal) && self.renewals.admits() {
                self.renew(fetch);
            }
            return Some(Ok(cached.value.clone()));
        }
        let fetched = self.renew(fetch)?.result().await?;
        Some(fetched.or_else(|error| {
            let valid = self
                .cached
                .load_full()
                .filter(|cached| !cached.has_passed(|times| times.end));
            valid.map(|cached| cached.value.clone()).ok_or(error)
        }))
    }

    /// Drops the value because the other side has refused it, so that the next request gets a new one.
    pub fn note_refusal(&self) {
        if self.refusals.admits() {
            self.cached.store(None);
        }
    }

    fn renew<F>(&self, fetch: impl FnOnce() -> F) -> Option<Call<Result<T, Arc<E>>>>
    where
        F: Future<Output = Result<Expiring<T>, E>> + Send + 'static,
    {
        self.calls.join("get credentials", self.key, || {
            let fetching = fetch();
            let (cached, failure) = (Arc::clone(&self.cached), self.failure);
            Some(async move {
                let found = fetching
                    .await
                    .inspect_err(|error| background::retrying(failure, error))?;
                background::succeeded(failure);
                cached.store(Some(Arc::new(Cached {
                    value: found.value.clone(),
                    times: found.ends.map(Times::before),
                })));
                Ok(found.value)
            })
        })
    }
}

impl<T> Cached<T> {
    fn has_passed(&self, time: impl FnOnce(&Times) -> Deadline) -> bool {
        self.times.as_ref().is_some_and(|times| time(times).has_passed())
    }
}

impl Times {
    fn before(end: SystemTime) -> Self {
        let end = end.duration_since(UNIX_EPOCH).unwrap_or_default();
        let earlier = |margin: Duration| Deadline::at_s(end.saturating_sub(margin).as_secs());
        Times {
            renewal: earlier(RENEWAL_MARGIN),
            waiting: earlier(WAITING_MARGIN),
            end: earlier(Duration::ZERO),
        }
    }
}

impl Pace {
    fn admits(&self) -> bool {
        let now_ms = monotonic_ms();
        let next = |allowed_ms: u64| (now_ms >= allowed_ms).then_some(now_ms + INTERVAL_MIN_MS);
        self.0.fetch_update(Relaxed, Relaxed, next).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, AtomicU32};
    use troop_plugins_testing::TestTasks;

    /// A cache with a provider whose values are the numbers of its calls.
    struct Site {
        cache: RefreshingCache<u32, &'static str>,
        tasks: Arc<TestTasks>,
        lifetime: Duration,
        calls: AtomicU32,
        is_down: AtomicBool,
    }

    impl Site {
        fn new(lifetime_s: u64) -> Self {
            let tasks = Arc::new(TestTasks::default());
            Site {
                cache: RefreshingCache::new("no number", &(Arc::clone(&tasks) as Arc<dyn BackgroundTasks>)),
                tasks,
                lifetime: Duration::from_secs(lifetime_s),
                calls: AtomicU32::new(0),
                is_down: AtomicBool::new(false),
            }
        }

        async fn get(&self) -> Option<u32> {
            let fetch = || {
                let found = Expiring {
                    value: self.calls.fetch_add(1, Relaxed) + 1,
                    ends: Some(troop_stdx::clock::now() + self.lifetime),
                };
                std::future::ready((!self.is_down.load(Relaxed)).then_some(found).ok_or("down"))
            };
            self.cache.get(fetch).await?.ok()
        }
    }

    #[tokio::test]
    async fn a_value_is_kept_until_shortly_before_it_expires() {
        for (lifetime_s, second) in [(3_600, 1), (30, 2)] {
            let site = Site::new(lifetime_s);
            assert_eq!([site.get().await, site.get().await], [Some(1), Some(second)]);
        }
    }

    #[tokio::test]
    async fn no_request_waits_for_a_timely_renewal() {
        let site = Site::new(150);
        assert_eq!([site.get().await, site.get().await], [Some(1), Some(1)]);
        site.tasks.finish().await;
        assert_eq!(site.get().await, Some(2));
    }

    #[tokio::test]
    async fn a_value_stays_while_its_renewal_fails_but_not_beyond_its_end() {
        for (lifetime_s, kept) in [(30, Some(1)), (0, None)] {
            let site = Site::new(lifetime_s);
            site.get().await;
            site.is_down.store(true, Relaxed);
            assert_eq!(site.get().await, kept);
        }
    }

    #[tokio::test]
    async fn a_refused_value_is_replaced_at_a_bounded_rate() {
        let (site, began_ms) = (Site::new(3_600), monotonic_ms());
        site.get().await;
        site.cache.note_refusal();
        assert_eq!(site.get().await, Some(2));
        for _ in 0..100 {
            site.cache.note_refusal();
            site.get().await;
        }
        let allowed = 2 + (monotonic_ms() - began_ms) / INTERVAL_MIN_MS;
        assert!(u64::from(site.calls.load(Relaxed)) <= allowed);
    }
}
