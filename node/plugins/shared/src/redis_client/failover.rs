//! Commands wait for a failover, and are then sent again.
//! They wait only during the first timeout of an outage, so a failover that does not come holds up few requests.

use super::failure::{Cause, RedisFailure};
use redis::Value;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Short beside the time that a failover takes.
const RETRY_DELAY: Duration = Duration::from_millis(20);

const WORKING: u64 = u64::MAX;

/// Since when a primary has executed no command.
pub(super) struct Outage {
    origin: Instant,
    /// After `origin`, or [`WORKING`].
    since_ms: AtomicU64,
}

impl Default for Outage {
    fn default() -> Self {
        Outage {
            origin: Instant::now(),
            since_ms: AtomicU64::new(WORKING),
        }
    }
}

impl Outage {
    fn end(&self) {
        // All workers get here with each command, so they do not write without need.
        if self.since_ms.load(Relaxed) != WORKING {
            self.since_ms.store(WORKING, Relaxed);
        }
    }

    /// Notes that a command failed which began at this time. Returns when the outage began.
    fn include(&self, began: Instant) -> Instant {
        let began_ms = began.saturating_duration_since(self.origin).as_millis() as u64;
        let since_ms = self.since_ms.fetch_min(began_ms, Relaxed).min(began_ms);
        self.origin + Duration::from_millis(since_ms)
    }
}

/// The attempts to send one command.
pub(super) struct Attempts {
    began: Instant,
    timeout: Duration,
    was_lost: bool,
}

impl Attempts {
    pub fn within(timeout: Duration) -> Self {
        Attempts {
            began: Instant::now(),
            timeout,
            was_lost: false,
        }
    }

    /// Whether the command is to be sent again after this result. If so, it returns when it is time for that.
    pub async fn go_on(&mut self, result: &Result<Value, RedisFailure>, outage: &Outage) -> bool {
        let Err(failure) = result else {
            outage.end();
            return false;
        };
        let is_repeatable = match failure.cause() {
            None | Some(Cause::ReadOnly | Cause::NotReady) => true,
            // It may count twice, which is better than not at all.
            Some(Cause::Lost) => !std::mem::replace(&mut self.was_lost, true),
            Some(_) => return false,
        };
        let waited = outage.include(self.began).min(self.began).elapsed();
        if !is_repeatable || waited >= self.timeout {
            return false;
        }
        sleep(RETRY_DELAY).await;
        true
    }
}
