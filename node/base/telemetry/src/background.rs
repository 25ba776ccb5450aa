//! Tracks background work that keeps failing, so that the node's health status can report it. The caller is responsible
//! for logging the failure.
//!
//! `what` identifies a failure, and is a clause such as `the audit log cannot be written`. Neither `what` nor the cause
//! may contain a secret. Beyond [`FAILURES_MAX`], further failures appear only in the log.

use crate::{
    attempts,
    failure::{REPORT_DELAY, shortened},
    incident::HOLD,
};
use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

/// The maximum number of tracked failures. It is enough for a large site on which the certificate of every host name
/// fails.
const FAILURES_MAX: usize = 1_024;
/// The maximum number of failures that the health status describes; the rest are only counted. Nodes send their status
/// to each other every second, so it must stay small.
const NAMED_MAX: usize = 8;

static FAILURES: Mutex<Failures> = Mutex::new(Failures(BTreeMap::new()));

/// Records a failed attempt of work that is retried within [`HOLD`]. The failure is reported once attempts have failed
/// for [`REPORT_DELAY`], and until [`HOLD`] after the last attempt. This function never blocks, so a worker may call it.
#[cold]
pub fn retrying(what: &str, cause: &dyn Display) {
    if let Ok(mut failures) = FAILURES.try_lock() {
        failures.add(what, cause, None, Instant::now());
    }
}

/// Records a failure of work that is not retried soon. It is reported immediately, and until [`succeeded`] is called.
pub fn failed(what: &str, cause: &dyn Display) {
    failed_while(what, cause, || true);
}

/// Like `failed`, but the failure also ends when `lasts` returns false. `lasts` must not call into this module.
pub fn failed_while(what: &str, cause: &dyn Display, lasts: impl Fn() -> bool + Send + 'static) {
    failures().add(what, cause, Some(Box::new(lasts)), Instant::now());
}

pub fn succeeded(what: &str) {
    failures().0.remove(what);
}

/// Returns a line of text for each current failure. Those of [`Attempts`](crate::Attempts) come first, and then the others,
/// newest first.
pub fn current() -> Vec<String> {
    let mut lasting = attempts::lasting_failures();
    lasting.extend(failures().lasting(Instant::now()));
    described(&lasting)
}

fn described(lasting: &[(String, String)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (what, cause) in lasting.iter().take(NAMED_MAX) {
        lines.push(troop_stdx::escaped(&format!("{what}: {cause}")).into_owned());
    }
    if lasting.len() > NAMED_MAX {
        lines.push(format!("{} more, which the log names", lasting.len() - NAMED_MAX));
    }
    lines
}

fn failures() -> MutexGuard<'static, Failures> {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner)
}

type Condition = Box<dyn Fn() -> bool + Send>;

struct Failures(BTreeMap<String, Failure>);

struct Failure {
    cause: String,
    first_at: Instant,
    last_at: Instant,
    /// Tells whether the failure still lasts. It is `None` for retried work, whose failures expire after `HOLD`.
    lasts: Option<Condition>,
}

impl Failure {
    fn is_current(&self, now: Instant) -> bool {
        self.lasts
            .as_ref()
            .map_or(now < self.last_at + HOLD, |lasts| lasts())
    }
}

impl Failures {
    fn add(&mut self, what: &str, cause: &dyn Display, lasts: Option<Condition>, now: Instant) {
        let known = self.0.remove(what).filter(|known| known.is_current(now));
        if self.0.len() >= FAILURES_MAX {
            return;
        }
        let failure = Failure {
            cause: shortened(cause),
            first_at: known.map_or(now, |known| known.first_at),
            last_at: now,
            lasts,
        };
        self.0.insert(what.to_owned(), failure);
    }

    fn lasting(&mut self, now: Instant) -> Vec<(String, String)> {
        self.0.retain(|_, failure| failure.is_current(now));
        let mut lasting: Vec<_> = self.0.iter().collect();
        lasting.retain(|(_, entry)| entry.lasts.is_some() || entry.last_at >= entry.first_at + REPORT_DELAY);
        lasting.sort_by_key(|(_, entry)| now.duration_since(entry.first_at));
        let named = lasting.into_iter();
        named
            .map(|(what, failure)| (what.clone(), failure.cause.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Failures {
        fn current(&mut self, now: Instant) -> Vec<String> {
            described(&self.lasting(now))
        }
    }

    #[test]
    fn retried_work_is_named_only_while_it_keeps_failing() {
        let (mut failures, start) = (Failures(BTreeMap::new()), Instant::now());
        failures.add("a", &"once", None, start);
        assert!(failures.current(start + REPORT_DELAY).is_empty());
        failures.add("a", &"once\n  more", None, start + REPORT_DELAY);
        assert_eq!(failures.current(start + HOLD), ["a: once more"]);
        failures.add("a", &"much later", None, start + 2 * HOLD);
        assert!(failures.current(start + 2 * HOLD).is_empty());
    }

    #[test]
    fn other_work_is_named_or_counted_for_as_long_as_its_condition_holds() {
        let (mut failures, start) = (Failures(BTreeMap::new()), Instant::now());
        for n in 0..NAMED_MAX + 3 {
            failures.add(&n.to_string(), &"x", Some(Box::new(move || n > 0)), start);
        }
        let lines = failures.current(start + 100 * HOLD);
        assert_eq!(lines[0], "1: x");
        assert_eq!(lines[NAMED_MAX], "2 more, which the log names");
    }
}
