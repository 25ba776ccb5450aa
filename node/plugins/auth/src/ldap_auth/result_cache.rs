//! A per-node cache of recent LDAP bind results. It stores neither user names nor passwords: each key is an HMAC with a
//! secret of this process.
//! Concurrent requests with the same credentials share one bind.

use aws_lc_rs::hmac;
use quick_cache::sync::Cache;
use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};
use troop_stdx::memory::{self, Part};

const ENTRY_BYTES: usize = Part::LdapResults.entry_bytes();

type ResultKey = [u8; 32];

#[derive(Clone, Copy)]
struct CachedResult {
    is_valid: bool,
    until: Instant,
}

pub(super) struct ResultCache {
    results: Cache<ResultKey, CachedResult>,
    secret: hmac::Key,
}

impl Default for ResultCache {
    fn default() -> Self {
        ResultCache {
            results: Cache::new(memory::max_entries(Part::LdapResults)),
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
        }
    }
}

impl fmt::Debug for ResultCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResultCache").finish_non_exhaustive()
    }
}

impl ResultCache {
    /// Creates a cache that shrinks when the node is short of memory.
    pub fn in_budget() -> Arc<Self> {
        let cache = Arc::new(ResultCache::default());
        memory::track_resizable(
            Part::LdapResults,
            &cache,
            |cache| cache.results.len() * ENTRY_BYTES,
            |cache, max_bytes| cache.results.set_capacity((max_bytes / ENTRY_BYTES) as u64),
        );
        cache
    }

    /// Returns whether the credentials are valid, from the cache or else by awaiting `ask`. Errors are not cached.
    pub async fn get<E>(
        &self,
        key_parts: &[&[u8]],
        ttl: Duration,
        ask: impl Future<Output = Result<bool, E>>,
    ) -> Result<bool, E> {
        if ttl.is_zero() {
            return ask.await;
        }
        let key = self.key(key_parts);
        let now = Instant::now();
        self.results.remove_if(&key, |known| known.until <= now);
        let result = async {
            ask.await.map(|is_valid| CachedResult {
                is_valid,
                until: Instant::now() + ttl,
            })
        };
        let known = self.results.get_or_insert_async(&key, result).await?;
        Ok(known.is_valid)
    }

    fn key(&self, key_parts: &[&[u8]]) -> ResultKey {
        let mut context = hmac::Context::with_key(&self.secret);
        for part in key_parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let mut key = ResultKey::default();
        key.copy_from_slice(context.sign().as_ref());
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use tokio::time::sleep;

    const LIFE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn requests_at_the_same_time_ask_once() {
        let (cache, asked) = (ResultCache::default(), AtomicUsize::new(0));
        let ask = || async {
            asked.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(10)).await;
            Ok::<_, ()>(true)
        };
        let results = join_all((0..20).map(|_| cache.get(&[b"a", b"b"], LIFE, ask()))).await;
        assert_eq!(results, vec![Ok(true); 20]);
        assert_eq!(asked.load(Relaxed), 1);
        assert_eq!(
            cache.get(&[b"ab", b""], LIFE, async { Ok::<_, ()>(false) }).await,
            Ok(false)
        );
    }

    #[tokio::test]
    async fn errors_and_old_answers_are_not_used_again() {
        let cache = ResultCache::default();
        let mut answers = Vec::new();
        for (ttl, answer) in [
            (LIFE, Err(())),
            (Duration::from_millis(1), Ok(true)),
            (LIFE, Ok(false)),
            (LIFE, Ok(true)),
            (Duration::ZERO, Ok(true)),
        ] {
            answers.push(cache.get(&[b"a"], ttl, async { answer }).await);
            sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(answers, [Err(()), Ok(true), Ok(false), Ok(false), Ok(true)]);
    }
}
