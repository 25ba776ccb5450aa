//! Request coalescing: among requests with the same key, one fetches the response while the others wait.
//! The waiting requests get only a signal to look in the cache again, so coalescing cannot give one caller another's
//! response.
//! After an uncacheable response, requests with that key do not wait until a cacheable response has been seen again.

use quick_cache::sync::Cache;
use std::{
    convert::Infallible,
    hash::{BuildHasher as _, Hash, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// How long a request waits for another request's fetch, like nginx's `proxy_cache_lock_timeout`. The limit is needed
/// because a response arrives only as fast as its client reads, and may never end.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum number of times that one request waits: once to learn the `Vary` header, once for its variant, and once
/// for a fetch whose client disconnected.
const WAITS_MAX: u8 = 3;

/// One fetch is tracked for each of so many bytes of the response cache, and takes about 500 bytes. Evicting a fetch costs
/// only one extra request to the service or one useless wait.
const CACHE_BYTES_PER_FETCH: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Ended,
    Unshared,
}

struct Progress {
    state: watch::Sender<State>,
    deadline: Instant,
}

/// The fetches that are in progress, and markers for keys whose last response could not be shared.
pub(super) struct Fetches {
    by_id: Cache<u64, Arc<Progress>>,
    hasher: RandomState,
}

pub(super) enum FetchRole {
    Fetch(Fetch),
    /// Another request is already fetching the response.
    Wait(Fetch),
}

/// A request's handle to a fetch. If the fetching request drops it without calling `end`, one of the waiting requests
/// takes over.
pub(super) struct Fetch {
    fetches: Arc<Fetches>,
    id: u64,
    progress: Arc<Progress>,
    is_first: bool,
}

/// Tracks how often one request has waited for other fetches, and its overall deadline.
#[derive(Default)]
pub(super) struct Waiter {
    waits: u8,
    deadline: Option<Instant>,
}

impl Fetches {
    pub fn for_cache_of(bytes: usize) -> Self {
        Fetches {
            by_id: Cache::new(bytes / CACHE_BYTES_PER_FETCH),
            hasher: RandomState::new(),
        }
    }

    pub fn join(self: &Arc<Self>, request: impl Hash) -> FetchRole {
        let (id, mut is_first) = (self.hasher.hash_one(request), false);
        let Ok(progress) = self.by_id.get_or_insert_with(&id, || {
            is_first = true;
            Ok::<_, Infallible>(Arc::new(Progress {
                state: watch::Sender::new(State::Running),
                deadline: Instant::now() + WAIT_MAX,
            }))
        });
        let fetch = Fetch {
            fetches: Arc::clone(self),
            id,
            progress,
            is_first,
        };
        match is_first || fetch.state() == State::Unshared {
            true => FetchRole::Fetch(fetch),
            false => FetchRole::Wait(fetch),
        }
    }
}

impl Fetch {
    /// Ends the fetch and wakes the waiting requests. `is_shared` says whether the cache now has a response that they
    /// can use.
    pub fn end(&self, is_shared: bool) {
        if is_shared {
            self.fetches
                .by_id
                .remove_if(&self.id, |tracked| Arc::ptr_eq(tracked, &self.progress));
        }
        let state = if is_shared { State::Ended } else { State::Unshared };
        self.progress.state.send_replace(state);
    }

    fn state(&self) -> State {
        *self.progress.state.borrow()
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        if self.is_first && self.state() == State::Running {
            // A fetch that has outlasted the deadline may be a stream, so it is marked as unshared to keep later
            // requests from waiting for it in vain.
            self.end(Instant::now() < self.progress.deadline);
        }
    }
}

impl Waiter {
    pub fn has_waited(&self) -> bool {
        self.waits > 0
    }

    /// Waits for the fetch. Returns the fetch if this request should now go to the service itself, or `None` if it may
    /// wait again.
    pub async fn wait(&mut self, fetch: Fetch) -> Option<Fetch> {
        self.waits += 1;
        let deadline = *self.deadline.get_or_insert(fetch.progress.deadline);
        let mut state = fetch.progress.state.subscribe();
        if Instant::now() < deadline {
            _ = timeout_at(deadline, state.wait_for(|state| *state != State::Running)).await;
        }
        (fetch.state() != State::Ended || self.waits >= WAITS_MAX).then_some(fetch)
    }
}
