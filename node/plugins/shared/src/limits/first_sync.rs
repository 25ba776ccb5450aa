//! Delays requests after startup until a majority of the members have replied to a counter update. This happens once,
//! for at most one second.
//! The replies to an edge node carry the other nodes' counts, without which each new edge node would admit a whole
//! limit again. A member also waits for what the other members know of processes that have ended.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The longest wait. It is enough for a connection and a few round trips, and is bounded because a node must serve
/// requests even if no member responds.
const WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct FirstSync(AtomicBool);

impl FirstSync {
    #[inline]
    pub fn is_pending(&self) -> bool {
        self.0.load(SeqCst)
    }

    pub async fn wait(&self) {
        if !self.is_pending() {
            return;
        }
        let since = Instant::now();
        while self.is_pending() && since.elapsed() < WAIT_MAX {
            sleep(POLL_INTERVAL).await;
        }
        self.set_pending(false);
    }

    pub(super) fn set_pending(&self, is_pending: bool) {
        self.0.store(is_pending, SeqCst);
    }
}
