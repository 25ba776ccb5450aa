//! A copy of something that another server owns, such as an access token or a set of keys. Concurrent requests share one fetch.
//!
//! The last good value stays in use while fetches fail, until its [`Freshness`] has ended. A failed fetch is repeated in the
//! background with a back-off, and the node's status names a failure that lasts. A value that the other side refuses is dropped.

use crate::{
    shared_calls::{Call, SharedCalls},
    tasks::Tasks,
};
use arc_swap::ArcSwapOption;
use std::{
    fmt::Display,
    iter::repeat_n,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::sleep;
use troop_stdx::{
    Backoff,
    clock::{Deadline, MonotonicTime},
};
use troop_telemetry::Attempts;

/// The pause after a failed fetch, and the shortest time between two refusals that drop a value. It bounds the calls to a
/// server that fails, or whose new values are refused too.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// So many fetches in the background follow a failure at [`RETRY_INTERVAL`], by when the status names it. Further ones back off.
const STEADY_RETRIES: usize = 2;
/// The longest pause between fetches in the background. A server that works again is thus found within ten seconds.
const BACKOFF_MAX: Duration = Duration::from_secs(9);
/// The renewal begins this long before credentials expire. The metadata services of clouds have their successor by then.
const RENEWAL_MARGIN: Duration = Duration::from_secs(180);
/// From this long before credentials expire, requests wait for the renewal, because they might otherwise arrive too late.
const WAITING_MARGIN: Duration = Duration::from_secs(60);

/// The server that owns a value.
pub trait Source: Send + Sync + 'static {
    type Value: Send + Sync + 'static;
    type Error: Display + Send + Sync + 'static;

    fn fetch(&self) -> impl Future<Output = Result<Self::Value, Self::Error>> + Send;

    /// Whether whatever was derived from the former value must end with it.
    fn withdraws(_former: &Self::Value, _new: &Self::Value) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Freshness {
    Fresh,
    /// Requests still use the cached value, while a new one is fetched in the background.
    Due,
    /// Requests wait for the renewal, and use the value only if that fails.
    Ending,
    Ended,
}

pub type Fetched<S> = Result<Arc<<S as Source>::Value>, Arc<<S as Source>::Error>>;

pub struct OutsideCopy<S: Source>(Arc<Shared<S>>);

struct Shared<S: Source> {
    source: S,
    value: ArcSwapOption<S::Value>,
    /// The error of the last fetch, if that has failed.
    failure: ArcSwapOption<S::Error>,
    generation: AtomicU64,
    /// When the last fetch ended and when a value was last dropped, by [`MonotonicTime::as_ms`]. Both are 0 at first.
    fetched_ms: AtomicU64,
    refused_ms: AtomicU64,
    is_retrying: AtomicBool,
    attempts: Attempts,
    calls: SharedCalls<(), Fetched<S>>,
}

impl<S: Source> OutsideCopy<S> {
    /// `failure` is the clause with which the status names a failure, such as `no token for Vertex AI can be fetched`.
    pub fn new(source: S, failure: String, tasks: &Arc<impl Tasks + ?Sized>) -> Self {
        OutsideCopy(Arc::new(Shared {
            source,
            value: ArcSwapOption::empty(),
            failure: ArcSwapOption::empty(),
            generation: AtomicU64::new(0),
            fetched_ms: AtomicU64::new(0),
            refused_ms: AtomicU64::new(0),
            is_retrying: AtomicBool::new(false),
            attempts: Attempts::of(failure),
            calls: SharedCalls::new(tasks),
        }))
    }

    pub fn source(&self) -> &S {
        &self.0.source
    }

    /// Returns the last good value, however old it is.
    pub fn last(&self) -> Option<Arc<S::Value>> {
        self.0.value.load_full()
    }

    /// Returns a number that rises whenever a new value [withdraws](Source::withdraws) the former one.
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Acquire)
    }

    /// Returns the value if nobody has to wait for a new one. A value that is due is renewed at most once in `interval`.
    pub fn current(
        &self,
        freshness: impl Fn(&S::Value) -> Freshness,
        interval: Duration,
    ) -> Option<Arc<S::Value>> {
        let value = self.last()?;
        match freshness(&value) {
            Freshness::Fresh => {}
            Freshness::Due => _ = self.renew(interval),
            Freshness::Ending | Freshness::Ended => return None,
        }
        Some(value)
    }

    /// Returns a usable value, and waits for a fetch if there is none. Returns `None` if the node is stopping.
    pub async fn get(
        &self,
        freshness: impl Fn(&S::Value) -> Freshness,
        interval: Duration,
    ) -> Option<Fetched<S>> {
        if let Some(value) = self.current(&freshness, interval) {
            return Some(Ok(value));
        }
        let pause = match self.0.failure.load().is_some() {
            true => interval,
            false => Duration::ZERO,
        };
        let error = match self.renew(pause) {
            Some(call) => match call.result().await? {
                Ok(value) => return Some(Ok(value)),
                Err(error) => Some(error),
            },
            None => self.0.failure.load_full(),
        };
        let usable = self.last().filter(|value| freshness(value) < Freshness::Ended);
        usable.map(Ok).or(error.map(Err))
    }

    /// Joins the running fetch, or starts one. Returns `None` if the last fetch ended less than `interval` ago. After a
    /// failure, the pause is at most [`RETRY_INTERVAL`].
    pub fn renew(&self, interval: Duration) -> Option<Call<Fetched<S>>> {
        self.0.renew(interval)
    }

    /// Drops the value because the other side has refused it, so that the next request gets a new one.
    pub fn note_refusal(&self) {
        let next = |last_ms| has_passed(last_ms, RETRY_INTERVAL).then(|| MonotonicTime::now().as_ms());
        if self.0.refused_ms.try_update(Relaxed, Relaxed, next).is_ok() {
            self.0.value.store(None);
        }
    }
}

impl<S: Source> Shared<S> {
    fn renew(self: &Arc<Self>, interval: Duration) -> Option<Call<Fetched<S>>> {
        self.calls.join("fetch a copy", (), || {
            let pause = match self.failure.load().is_some() {
                true => interval.min(RETRY_INTERVAL),
                false => interval,
            };
            has_passed(self.fetched_ms.load(Relaxed), pause).then(|| Arc::clone(self).fetch())
        })
    }

    async fn fetch(self: Arc<Self>) -> Fetched<S> {
        let fetched = self.attempts.watch(self.source.fetch()).await;
        let fetched = fetched.map(Arc::new).map_err(Arc::new);
        if let Ok(value) = &fetched {
            let former = self.value.swap(Some(Arc::clone(value)));
            // This follows the swap, so that nothing that comes from the former value gets the new generation.
            if former.is_some_and(|former| S::withdraws(&former, value)) {
                self.generation.fetch_add(1, Release);
            }
        }
        self.fetched_ms.store(MonotonicTime::now().as_ms(), Relaxed);
        self.failure.store(fetched.clone().err());
        if fetched.is_err() && !self.is_retrying.swap(true, Relaxed) {
            self.spawn_retries();
        }
        fetched
    }

    fn spawn_retries(self: &Arc<Self>) {
        let retrying = retry(Arc::downgrade(self));
        let closing = self.calls.tasks().closing();
        let task = async move {
            tokio::select! {
                _ = retrying => {}
                () = closing => {}
            }
        };
        self.calls.tasks().spawn("fetch a copy again", Box::pin(task));
    }
}

/// Fetches until that succeeds, or until nobody needs the copy.
async fn retry<S: Source>(copy: Weak<Shared<S>>) -> Option<()> {
    let mut backoff = Backoff::new(2 * RETRY_INTERVAL, BACKOFF_MAX);
    let mut steady = repeat_n(RETRY_INTERVAL, STEADY_RETRIES);
    loop {
        sleep(
            steady
                .next()
                .unwrap_or_else(|| backoff.next_delay(rand::random())),
        )
        .await;
        let copy = copy.upgrade()?;
        if copy.failure.load().is_none() {
            copy.is_retrying.store(false, Relaxed);
            return Some(());
        }
        let call = copy.renew(Duration::ZERO)?;
        drop(copy);
        _ = call.result().await?;
    }
}

fn has_passed(since_ms: u64, time: Duration) -> bool {
    since_ms == 0 || u128::from(MonotonicTime::now().as_ms().saturating_sub(since_ms)) >= time.as_millis()
}

/// Credentials that may expire.
pub struct Expiring<T> {
    pub value: T,
    /// From when on the value has each freshness, the worst one first.
    stages: Option<[(Deadline, Freshness); 3]>,
}

impl<T> Expiring<T> {
    pub fn new(value: T, end: Option<SystemTime>) -> Self {
        let stages = end.map(|end| {
            let end = end.duration_since(UNIX_EPOCH).unwrap_or_default();
            [
                (Duration::ZERO, Freshness::Ended),
                (WAITING_MARGIN, Freshness::Ending),
                (RENEWAL_MARGIN, Freshness::Due),
            ]
            .map(|(margin, stage)| (Deadline::at_s(end.saturating_sub(margin).as_secs()), stage))
        });
        Expiring { value, stages }
    }

    pub fn freshness(&self) -> Freshness {
        let reached = self.stages.iter().flatten().find(|(from, _)| from.has_passed());
        reached.map_or(Freshness::Fresh, |(_, stage)| *stage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::OwnedTasks;
    use std::sync::atomic::AtomicU32;

    /// A server whose values are the numbers of its calls.
    struct Numbers {
        lifetime: Duration,
        calls: AtomicU32,
        is_down: AtomicBool,
    }

    impl Source for Numbers {
        type Value = Expiring<u32>;
        type Error = &'static str;

        async fn fetch(&self) -> Result<Self::Value, Self::Error> {
            let end = troop_stdx::clock::now() + self.lifetime;
            let found = Expiring::new(self.calls.fetch_add(1, Relaxed) + 1, Some(end));
            (!self.is_down.load(Relaxed)).then_some(found).ok_or("down")
        }
    }

    fn copy(lifetime_s: u64) -> (OutsideCopy<Numbers>, Arc<OwnedTasks>) {
        let tasks = Arc::new(OwnedTasks::default());
        let source = Numbers {
            lifetime: Duration::from_secs(lifetime_s),
            calls: AtomicU32::new(0),
            is_down: AtomicBool::new(false),
        };
        (OutsideCopy::new(source, "no number".to_owned(), &tasks), tasks)
    }

    async fn get(copy: &OutsideCopy<Numbers>) -> Option<u32> {
        Some(copy.get(Expiring::freshness, Duration::ZERO).await?.ok()?.value)
    }

    #[tokio::test]
    async fn a_value_is_kept_until_shortly_before_it_expires() {
        for (lifetime_s, second) in [(3_600, 1), (30, 2)] {
            let (copy, _) = copy(lifetime_s);
            assert_eq!([get(&copy).await, get(&copy).await], [Some(1), Some(second)]);
        }
    }

    #[tokio::test]
    async fn no_request_waits_for_a_timely_renewal() {
        let (copy, tasks) = copy(150);
        assert_eq!([get(&copy).await, get(&copy).await], [Some(1), Some(1)]);
        tasks.finish().await;
        assert_eq!(get(&copy).await, Some(2));
    }

    #[tokio::test]
    async fn a_value_stays_while_its_renewal_fails_but_not_beyond_its_end() {
        for (lifetime_s, kept) in [(30, Some(1)), (0, None)] {
            let (copy, _) = copy(lifetime_s);
            get(&copy).await;
            copy.source().is_down.store(true, Relaxed);
            assert_eq!(get(&copy).await, kept);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_fetch_is_repeated_without_a_request_until_it_succeeds() {
        let (copy, tasks) = copy(3_600);
        copy.source().is_down.store(true, Relaxed);
        assert_eq!(get(&copy).await, None);
        sleep(RETRY_INTERVAL * 5 / 2).await;
        copy.source().is_down.store(false, Relaxed);
        tasks.finish().await;
        assert_eq!(copy.last().map(|found| found.value), Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_failure_is_fetched_less_often_and_its_end_is_found_within_ten_seconds() {
        let (copy, _) = copy(3_600);
        copy.source().is_down.store(true, Relaxed);
        assert_eq!(get(&copy).await, None);
        sleep(RETRY_INTERVAL * 200).await;
        let calls = copy.source().calls.load(Relaxed);
        assert!((60..140).contains(&calls), "{calls}");
        copy.source().is_down.store(false, Relaxed);
        sleep(Duration::from_secs(10)).await;
        assert!(copy.last().is_some());
    }

    #[tokio::test]
    async fn a_refused_value_is_replaced_at_a_bounded_rate() {
        let ((copy, _), began) = (copy(3_600), MonotonicTime::now());
        get(&copy).await;
        copy.note_refusal();
        assert_eq!(get(&copy).await, Some(2));
        for _ in 0..100 {
            copy.note_refusal();
            get(&copy).await;
        }
        let allowed = 2 + u128::from(MonotonicTime::now().ms_since(began)) / RETRY_INTERVAL.as_millis();
        assert!(u128::from(copy.source().calls.load(Relaxed)) <= allowed);
    }
}
