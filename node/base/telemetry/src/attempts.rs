//! Tracks the attempts to use one dependency, such as a server or a file, so that the node's status names a failure that
//! lasts. Calls that hang count too, before their timeout has passed.
//!
//! Nothing here blocks once the [`Attempts`] exist, so a worker may record attempts. Neither a clause nor a cause may contain
//! a secret.

use crate::{
    failure::{REPORT_DELAY, shortened},
    incident::HOLD,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    hash::{BuildHasher, Hash, RandomState},
    sync::{
        Arc, LazyLock, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use troop_stdx::clock::MonotonicTime;

const REPORT_DELAY_MS: u64 = REPORT_DELAY.as_millis() as u64;
const HOLD_MS: u64 = HOLD.as_millis() as u64;

/// The dependencies in use, by their clause and their identity. The configuration bounds their number.
static ALL: Mutex<BTreeMap<(String, Identity), Weak<State>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    /// A keyed hash of the connection settings, which may hold secrets.
    Settings(u64),
    /// The number of a dependency that has one owner.
    Owner(u64),
}

#[derive(Clone, Debug)]
pub struct Attempts(Arc<State>);

/// Times are those of [`MonotonicTime::as_ms`], and 0 means never.
#[derive(Debug, Default)]
struct State {
    /// When the first attempt since the last success began.
    unsuccessful_since_ms: AtomicU64,
    /// When an attempt last failed or was given up.
    ended_ms: AtomicU64,
    running: AtomicU64,
    /// When an attempt last failed, if none has succeeded since.
    failed_ms: AtomicU64,
    cause: Mutex<String>,
}

/// An attempt that is in progress.
pub struct Attempt<'a>(&'a State);

impl Attempts {
    /// Tracks a dependency that has one owner, such as a client that is itself shared by its settings. `clause` says what
    /// fails, as in `Redis at cache:6379 fails`. A failure ends when the owner is dropped.
    pub fn of(clause: String) -> Self {
        static OWNERS: AtomicU64 = AtomicU64::new(0);
        Attempts::register(clause, Identity::Owner(OWNERS.fetch_add(1, Relaxed)))
    }

    /// Like [`Attempts::of`], but all callers with equal `settings` share their attempts. The settings must hold whatever
    /// can make the calls of one caller fail while those of another succeed, credentials included.
    pub fn for_settings(settings: impl Hash, clause: String) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Attempts::register(clause, Identity::Settings(HASHER.hash_one(settings)))
    }

    fn register(clause: String, identity: Identity) -> Self {
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.entry((clause, identity)).or_default();
        let state = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&state);
        Attempts(state)
    }

    /// Runs a call and records its result.
    ///
    /// # Errors
    /// Returns the error of the call.
    pub async fn watch<T, E: Display>(&self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let _attempt = self.begin();
        let result = call.await;
        self.record(&result);
        result
    }

    /// Marks the start of a call that a working server answers within seconds. The caller records its result.
    pub fn begin(&self) -> Attempt<'_> {
        self.0.begin(MonotonicTime::now());
        Attempt(&self.0)
    }

    pub fn record<T, E: Display>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(error),
        }
    }

    pub fn succeeded(&self) {
        self.0.succeed();
    }

    #[cold]
    pub fn failed(&self, cause: &dyn Display) {
        self.0.fail(cause, MonotonicTime::now());
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.0.end(MonotonicTime::now());
    }
}

/// Returns the clause and the cause of each lasting failure.
pub(crate) fn lasting_failures() -> Vec<(String, String)> {
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|_, state| state.strong_count() > 0);
    let now = MonotonicTime::now();
    let lasting = all.iter().filter_map(|((clause, _), state)| {
        let cause = state.upgrade()?.lasting_failure(now)?;
        Some((clause.clone(), cause))
    });
    // A server that is down fails for all its users, who need only one line.
    BTreeSet::from_iter(lasting).into_iter().collect()
}

impl State {
    fn begin(&self, now: MonotonicTime) {
        let was_idle = self.running.fetch_add(1, Relaxed) == 0;
        // A call that its client gave up long ago says nothing about the server.
        let is_outdated = was_idle
            && self.failed_ms.load(Relaxed) == 0
            && now.as_ms() >= self.ended_ms.load(Relaxed) + REPORT_DELAY_MS;
        if is_outdated || self.unsuccessful_since_ms.load(Relaxed) == 0 {
            self.unsuccessful_since_ms.store(now.as_ms(), Relaxed);
        }
    }

    fn end(&self, now: MonotonicTime) {
        self.running.fetch_sub(1, Relaxed);
        self.ended_ms.store(now.as_ms(), Relaxed);
    }

    fn succeed(&self) {
        if self.unsuccessful_since_ms.load(Relaxed) != 0 {
            self.unsuccessful_since_ms.store(0, Relaxed);
            self.failed_ms.store(0, Relaxed);
        }
    }

    fn fail(&self, cause: &dyn Display, now: MonotonicTime) {
        _ = self
            .unsuccessful_since_ms
            .compare_exchange(0, now.as_ms(), Relaxed, Relaxed);
        self.ended_ms.store(now.as_ms(), Relaxed);
        // A node under load sees thousands of failures each second, and one text for each of those seconds is enough.
        let before_ms = self.failed_ms.swap(now.as_ms(), Relaxed);
        if (before_ms == 0 || before_ms / 1_000 != now.as_ms() / 1_000)
            && let Ok(mut text) = self.cause.try_lock()
        {
            *text = shortened(cause);
        }
    }

    /// A failure lasts if attempts have had no success for [`REPORT_DELAY`]. It is forgotten [`HOLD`] after the last attempt.
    fn lasting_failure(&self, now: MonotonicTime) -> Option<String> {
        let since_ms = self.unsuccessful_since_ms.load(Relaxed);
        let last_ms = match self.running.load(Relaxed) {
            0 => self.ended_ms.load(Relaxed),
            _ => now.as_ms(),
        };
        let is_lasting =
            since_ms != 0 && last_ms >= since_ms + REPORT_DELAY_MS && now.as_ms() < last_ms + HOLD_MS;
        is_lasting.then(|| match self.failed_ms.load(Relaxed) {
            0 => "it does not respond".to_owned(),
            _ => self.cause.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_successes_of_one_login_do_not_hide_the_failures_of_another() {
        let clause = || "the server fails".to_owned();
        let of_user = |user: &str| Attempts::for_settings(("server", user), clause());
        for (refused, other, is_named) in [
            (of_user("ann"), of_user("bob"), true),
            (of_user("eve"), of_user("eve"), false),
            (Attempts::of(clause()), Attempts::of(clause()), true),
        ] {
            refused.0.fail(&"wrong password", MonotonicTime::from_ms(1_000));
            other.succeeded();
            refused.0.fail(&"wrong password", MonotonicTime::from_ms(6_000));
            assert_eq!(
                refused.0.lasting_failure(MonotonicTime::from_ms(6_000)).is_some(),
                is_named
            );
        }
    }

    #[test]
    fn only_a_failure_that_lasts_is_named() {
        let silent = Some("it does not respond");
        // Each step is an event and its second: an attempt (b)egins, (e)nds, (f)ails or (s)ucceeds.
        for (steps, at_s, expected) in [
            ("f1", 9, None),
            ("f1 f5", 5, None),
            ("f1 f6", 6, Some("down")),
            ("f1 f6", 25, Some("down")),
            ("f1 f6", 26, None),
            ("f1 f600", 600, Some("down")),
            ("f1 f6 s7", 7, None),
            ("f1 s3 f6", 6, None),
            ("b1", 5, None),
            ("b1", 6, silent),
            ("b1 s8 e8", 8, None),
            ("b1 b2 s2 e2", 9, None),
            ("b1 e3 b3 e5 b5", 6, silent),
            ("b1 e3 b600", 600, None),
            ("b1 f1 e1 b600 f600 e600", 600, Some("down")),
        ] {
            let state = State::default();
            for (event, second) in steps.split(' ').map(|step| step.split_at(1)) {
                let now = MonotonicTime::from_ms(second.parse::<u64>().unwrap() * 1_000);
                match event {
                    "b" => state.begin(now),
                    "e" => state.end(now),
                    "f" => state.fail(&"down", now),
                    _ => state.succeed(),
                }
            }
            let found = state.lasting_failure(MonotonicTime::from_ms(at_s * 1_000));
            assert_eq!(found.as_deref(), expected, "{steps} at {at_s}");
        }
    }
}
