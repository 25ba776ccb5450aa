//! Detects writes to a log that hang, and reports them as an incident for as long as they last. One thread checks all
//! logs. It counts its checks instead of measuring time, so pausing the process causes no false report.

use crate::incident::{self, IncidentKind::LogBlocked};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, Once, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A log counts as blocked once this many checks have found the same write in progress. A write to a busy disk takes
/// less time, and a stopping node waits this long.
const CHECKS_MAX: u64 = 4;

/// Watches the writes to one log, which must not overlap.
#[derive(Debug)]
pub struct WriteWatch {
    pub(crate) name: String,
    /// The age of the current write: 0 if there is none, and otherwise one more than the number of checks that have
    /// seen it.
    age: AtomicU64,
}

impl WriteWatch {
    /// The interval at which callers that wait for a write check whether the log is blocked.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

    /// `name` identifies the log to operators, for example `access log /dev/stdout`.
    pub fn new(name: String) -> Arc<Self> {
        static STARTED: Once = Once::new();
        STARTED.call_once(|| {
            if let Err(error) = thread::Builder::new().name("log-watch".into()).spawn(check_all) {
                tracing::error!(%error, "blocked logs will not be noticed");
            }
        });
        let age = AtomicU64::new(0);
        let watch = Arc::new(WriteWatch { name, age });
        watches().push(Arc::downgrade(&watch));
        watch
    }

    pub fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        self.age.store(1, Relaxed);
        let result = write();
        if self.age.swap(0, Relaxed) > CHECKS_MAX {
            incident::resolve(LogBlocked, &self.name);
            tracing::warn!(log = self.name.as_str(), "a log is no longer blocked");
        }
        result
    }

    pub fn is_blocked(&self) -> bool {
        self.age.load(Relaxed) > CHECKS_MAX
    }

    /// Waits for a result from the writer thread. Returns `None` if the log is blocked or that thread has ended.
    pub fn wait_for<T>(&self, result: &Receiver<T>) -> Option<T> {
        while !self.is_blocked() {
            match result.recv_timeout(Self::POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
        None
    }

    fn check(&self) {
        let older = |age: u64| (age > 0).then_some(age + 1);
        if let Ok(seconds @ CHECKS_MAX..) = self.age.try_update(Relaxed, Relaxed, older) {
            let name = &self.name;
            incident::report(LogBlocked, name, || {
                format!("{name} has been blocked for {seconds} s")
            });
        }
    }
}

fn watches() -> MutexGuard<'static, Vec<Weak<WriteWatch>>> {
    static WATCHES: Mutex<Vec<Weak<WriteWatch>>> = Mutex::new(Vec::new());
    WATCHES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn check_all() {
    loop {
        thread::sleep(CHECK_INTERVAL);
        watches().retain(|watch| watch.upgrade().inspect(|watch| watch.check()).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line_limit::lock_logging;

    #[test]
    fn one_long_write_is_an_incident_until_it_returns_and_many_short_ones_are_none() {
        let _logging = lock_logging();
        let watch = WriteWatch {
            name: "watched log".into(),
            age: AtomicU64::new(0),
        };
        let is_named = || {
            incident::current()
                .iter()
                .any(|found| found.detail.contains("watched log"))
        };
        for _ in 0..2 * CHECKS_MAX {
            watch.check();
            watch.during(|| {
                watch.check();
                assert!(!watch.is_blocked() && !is_named());
            });
        }
        watch.during(|| {
            (0..CHECKS_MAX).for_each(|_| watch.check());
            assert!(watch.is_blocked() && is_named());
        });
        assert!(!watch.is_blocked() && !is_named());
    }
}
