//! Tells the workers when the whole process is near its memory limit. Apart from their input and their large buffers,
//! connections and requests have no memory budget. They use whatever memory the other budgets leave free. A shortage
//! begins only after caches and histories have shrunk as far as they can.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use troop_runtime::{TaskSet, used_memory_bytes};
use troop_stdx::memory::{self, Part, SHORT_PERCENT};
use troop_telemetry::incident::{self, IncidentKind};

/// The percentage of the memory limit below which a shortage ends. It is lower than `SHORT_PERCENT`, so that the state
/// does not flap.
const ENOUGH_PERCENT: u64 = 75;
/// The percentage of the memory limit at which an incident is reported, even if no request has been refused. From here
/// on, a shortage begins without waiting for the caches to shrink.
const ALARM_PERCENT: u64 = 90;
/// From this percentage of the memory limit on, usage is read at every tick. Below it, usage is read once a second.
const WATCH_PERCENT: u64 = 10;

#[derive(Clone, Default)]
pub(crate) struct MemoryWatch(Arc<Readings>);

#[derive(Default)]
struct Readings {
    /// The memory that the process uses, or 0 before the first reading.
    used_bytes: AtomicU64,
    is_short: AtomicBool,
    is_critical: AtomicBool,
    /// What all workers together hold of [`Part::ClientInput`].
    input_bytes: AtomicUsize,
    /// What all workers together hold of [`Part::TransferBuffers`].
    transfer_bytes: AtomicUsize,
}

/// What one worker holds of the parts that the workers divide.
#[derive(Clone, Copy, Default)]
pub(super) struct WorkerUsage {
    pub input_bytes: usize,
    pub transfer_bytes: usize,
}

impl MemoryWatch {
    pub fn start(limit_bytes: u64, tasks: &TaskSet) -> Self {
        let watch = MemoryWatch::default();
        memory::track(Part::ClientInput, &watch.0, |all| all.input_bytes.load(Relaxed));
        memory::track(Part::TransferBuffers, &watch.0, |all| {
            all.transfer_bytes.load(Relaxed)
        });
        tasks.spawn(
            "watch memory",
            watch.clone().follow(limit_bytes, used_memory_bytes),
        );
        watch
    }

    /// Keeps reading the memory usage. Reading it needs a file descriptor, so it can fail just when the node is under
    /// pressure.
    async fn follow(self, limit_bytes: u64, mut read: impl FnMut() -> Option<u64>) {
        let mut was_read = true;
        loop {
            // Ask before reading, so that a reading from before the caches shrank cannot begin a shortage.
            let can_shrink = memory::can_shrink();
            let percent = read().map(|used| self.record(used, limit_bytes, can_shrink));
            if was_read && percent.is_none() {
                tracing::warn!("cannot read the memory in use; a new shortage is not noticed meanwhile");
            }
            was_read = percent.is_some();
            // Report this only on Linux, because other systems never have `/proc/self/status`.
            if !was_read && cfg!(target_os = "linux") {
                let cause = "/proc/self/status cannot be read";
                troop_telemetry::background::retrying("a shortage of memory is not noticed", &cause);
            }
            let is_near = percent.is_some_and(|percent| percent >= WATCH_PERCENT);
            tokio::time::sleep(if is_near {
                troop_http::timer::TICK
            } else {
                Duration::from_secs(1)
            })
            .await;
        }
    }

    /// Updates the shortage flag from a new reading, and returns the percentage of the limit that is in use.
    pub(super) fn record(&self, used: u64, limit: u64, can_shrink: bool) -> u64 {
        let percent = used * 100 / limit.max(1);
        let threshold = if self.is_short() {
            ENOUGH_PERCENT
        } else if can_shrink {
            ALARM_PERCENT
        } else {
            SHORT_PERCENT
        };
        self.0.used_bytes.store(used, Relaxed);
        self.0.is_short.store(percent >= threshold, Relaxed);
        self.0.is_critical.store(percent >= ALARM_PERCENT, Relaxed);
        if percent >= ALARM_PERCENT {
            incident::report(IncidentKind::MemoryShort, "process", || {
                format!("the process uses {} of {} MiB", used >> 20, limit >> 20)
            });
        }
        percent
    }

    pub(super) fn is_short(&self) -> bool {
        self.0.is_short.load(Relaxed)
    }

    /// Whether the process is so close to its limit that refusing new work is not enough.
    pub(super) fn is_critical(&self) -> bool {
        self.0.is_critical.load(Relaxed)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.0.used_bytes.load(Relaxed)
    }

    /// Replaces a worker's previous report with its current one.
    pub(super) fn report_usage(&self, before: WorkerUsage, now: WorkerUsage) {
        let input_growth = now.input_bytes.wrapping_sub(before.input_bytes);
        let transfer_growth = now.transfer_bytes.wrapping_sub(before.transfer_bytes);
        self.0.input_bytes.fetch_add(input_growth, Relaxed);
        self.0.transfer_bytes.fetch_add(transfer_growth, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_test_kit::raw_client::until;

    #[test]
    fn a_shortage_waits_for_the_caches_to_shrink_unless_the_limit_is_close() {
        for (percent, can_shrink, is_short) in [(89, true, false), (80, false, true), (90, true, true)] {
            let watch = MemoryWatch::default();
            watch.record(percent, 100, can_shrink);
            assert_eq!(watch.is_short(), is_short, "{percent}");
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn readings_that_keep_failing_are_named() {
        tokio::spawn(MemoryWatch::default().follow(100, || None));
        let named = || troop_telemetry::background::current().concat();
        until("it is named", async || named().contains("shortage of memory")).await;
    }

    #[tokio::test]
    async fn a_shortage_is_noticed_after_a_failed_reading() {
        let (watch, mut readings) = (MemoryWatch::default(), [None].into_iter());
        tokio::spawn(
            watch
                .clone()
                .follow(100, move || readings.next().unwrap_or(Some(85))),
        );
        until("memory is short", async || watch.is_short()).await;
    }
}
