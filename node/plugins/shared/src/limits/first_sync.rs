//! Holds requests after a start until a majority of the members have replied. It waits once, for a second at most.
//! The replies to an edge have the counts of the other nodes; otherwise each new edge would admit a whole limit again.
//! A member gets the counts only after the next heartbeat of each node, about a second later at most.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Enough for a connection and a few round trips. A node must also serve while no member responds.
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
