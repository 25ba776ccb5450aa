//! Notices writes to a log that do not return, and reports them as an incident for as long as they last.
//! One thread checks all logs. It counts its checks instead of time, so a process that was paused reports nothing.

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
/// A log is blocked when so many checks have found the same write. A busy disk takes less, and a node that stops
/// waits this long.
const CHECKS_MAX: u64 = 4;

/// Watches one log, which has one write at a time.
#[derive(Debug)]
pub struct WriteWatch {
    pub(crate) name: String,
    /// 0 between writes, otherwise one more than the checks that have found this write.
    age: AtomicU64,
}

impl WriteWatch {
    /// How often those who wait for a write ask whether it is blocked.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

    /// `name` is shown to operators, such as `access log /dev/stdout`.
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

    /// Waits for a result from the thread that writes, unless the log is blocked.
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
        if let Ok(seconds @ CHECKS_MAX..) = self.age.fetch_update(Relaxed, Relaxed, older) {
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
