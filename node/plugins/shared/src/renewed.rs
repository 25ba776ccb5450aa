//! A cache for one value that expires and is then fetched again, such as an access token. Concurrent requests share one
//! fetch.

use crate::{
    secret_cache::{SecretCache, SecretHash},
    shared_calls::SharedCalls,
};
use arc_swap::ArcSwapOption;
use std::{
    future::Future,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use troop_plugin_api::BackgroundTasks;
use troop_stdx::clock::Deadline;

/// A value is refreshed this long before it expires, so that requests which carry it still arrive while it is valid.
const MARGIN: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Expiring<T> {
    pub value: T,
    /// When the value expires, or `None` if it never does.
    pub ends: Option<SystemTime>,
}

pub struct RefreshingCache<T, E> {
    /// The value, and when it is to be refreshed.
    cached: Arc<ArcSwapOption<(T, Option<Deadline>)>>,
    calls: SharedCalls<Result<T, Arc<E>>>,
    key: SecretHash,
}

impl<T: Clone + Send + Sync + 'static, E: Send + Sync + 'static> RefreshingCache<T, E> {
    pub fn new(background_tasks: &Arc<dyn BackgroundTasks>) -> Self {
        RefreshingCache {
            cached: Arc::default(),
            calls: SharedCalls::new(background_tasks),
            key: SecretCache::<()>::new(1).hash("renewed", &[]),
        }
    }

    /// Returns the cached value, or the result of `fetch` if the value is missing or about to expire. Returns `None` if
    /// the node is stopping.
    pub async fn get<F>(&self, fetch: impl FnOnce() -> F) -> Option<Result<T, Arc<E>>>
    where
        F: Future<Output = Result<Expiring<T>, E>> + Send + 'static,
    {
        if let Some((value, refresh)) = self.cached.load().as_deref()
            && !refresh.is_some_and(Deadline::has_passed)
        {
            return Some(Ok(value.clone()));
        }
        let begin = || {
            let (fetching, cached) = (fetch(), Arc::clone(&self.cached));
            Some(async move {
                let found = fetching.await.map_err(Arc::new)?;
                let ends = found
                    .ends
                    .map(|ends| ends.duration_since(UNIX_EPOCH).unwrap_or_default());
                let refresh = ends.map(|ends| Deadline::at_s(ends.saturating_sub(MARGIN).as_secs()));
                cached.store(Some(Arc::new((found.value.clone(), refresh))));
                Ok(found.value)
            })
        };
        self.calls
            .join("get credentials", self.key, begin)?
            .result()
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    use troop_plugins_testing::TestTasks;

    #[tokio::test]
    async fn a_value_is_kept_until_shortly_before_it_expires() {
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
        for (seconds, calls) in [(3_600, 1), (30, 2)] {
            let (renewed, count) = (
                RefreshingCache::<u32, ()>::new(&tasks),
                Arc::new(AtomicU32::new(0)),
            );
            for _ in 0..2 {
                let count = Arc::clone(&count);
                let fetch = || async move {
                    Ok(Expiring {
                        value: count.fetch_add(1, Relaxed),
                        ends: Some(troop_stdx::clock::now() + Duration::from_secs(seconds)),
                    })
                };
                assert!(renewed.get(fetch).await.is_some_and(|found| found.is_ok()));
            }
            assert_eq!(count.load(Relaxed), calls);
        }
    }
}
