//! Request coalescing: of equal requests, one fetches the response and the others wait.
//! They get nothing from it but the signal to look into the cache again, so waiting cannot mix up callers.
//! After a response that others cannot use, equal requests do not wait until there is one that they can.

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

/// nginx's `proxy_cache_lock_timeout`. A response arrives only as fast as its client reads, and may never end.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// One to learn `Vary`, one for the variant, and one for a client that left.
const WAITS_MAX: u8 = 3;

/// About 4 MiB. A fetch that is forgotten costs one more request to the service, or one wait in vain.
const FETCHES_MAX: usize = 8_192;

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

/// The fetches that are running, and those whose response others could not use.
pub(super) struct Fetches {
    by_id: Cache<u64, Arc<Progress>>,
    hasher: RandomState,
}

pub(super) enum Turn {
    Fetch(Fetch),
    /// Another request is fetching.
    Wait(Fetch),
}

/// A request's part in a fetch. If the first request drops it without an end, one of those that wait takes over.
pub(super) struct Fetch {
    fetches: Arc<Fetches>,
    id: u64,
    progress: Arc<Progress>,
    is_first: bool,
}

/// How often and until when one request waits.
#[derive(Default)]
pub(super) struct Waiter {
    waits: u8,
    deadline: Option<Instant>,
}

impl Default for Fetches {
    fn default() -> Self {
        Fetches {
            by_id: Cache::new(FETCHES_MAX),
            hasher: RandomState::new(),
        }
    }
}

impl Fetches {
    pub fn join(self: &Arc<Self>, request: impl Hash) -> Turn {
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
            true => Turn::Fetch(fetch),
            false => Turn::Wait(fetch),
        }
    }
}

impl Fetch {
    /// `is_shared` if the cache now has a response that others can use.
    pub fn end(&self, is_shared: bool) {
        if is_shared {
            self.fetches
                .by_id
                .remove_if(&self.id, |own| Arc::ptr_eq(own, &self.progress));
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
            // What outlasted the wait may be a stream, for which the next requests would wait in vain.
            self.end(Instant::now() < self.progress.deadline);
        }
    }
}

impl Waiter {
    pub fn has_waited(&self) -> bool {
        self.waits > 0
    }

    /// Returns the fetch if the request must not wait again.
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
