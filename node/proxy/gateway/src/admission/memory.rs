//! Tells the workers when the whole process is near its memory limit. Connections and requests have no fixed size, so
//! they are not counted: they get what the budgets of other things leave.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use troop_runtime::{TaskSet, used_memory_bytes};
use troop_telemetry::incident::{self, IncidentKind};

/// The rest is for what is admitted until the workers know, for the reserve of other services, and for the kernel.
const SHORT_PERCENT: u64 = 80;
/// Lower, so that a shortage does not end and begin with each reading.
const ENOUGH_PERCENT: u64 = 75;
/// Operators are told from here on even if nobody is refused.
const ALARM_PERCENT: u64 = 90;
/// Memory is read each tick from here on, and each second below.
const WATCH_PERCENT: u64 = 10;

#[derive(Clone, Default)]
pub(crate) struct MemoryWatch(Arc<AtomicBool>);

impl MemoryWatch {
    pub fn start(limit_bytes: u64, tasks: &TaskSet) -> Self {
        let watch = MemoryWatch::default();
        let own = watch.clone();
        tasks.spawn("watch memory", async move {
            while let Some(used) = used_memory_bytes() {
                let is_far = own.record(used, limit_bytes) < WATCH_PERCENT;
                tokio::time::sleep(if is_far {
                    Duration::from_secs(1)
                } else {
                    crate::timer::TICK
                })
                .await;
            }
        });
        watch
    }

    /// Returns the percentage in use.
    pub(super) fn record(&self, used: u64, limit: u64) -> u64 {
        let percent = used * 100 / limit.max(1);
        let threshold = if self.is_short() {
            ENOUGH_PERCENT
        } else {
            SHORT_PERCENT
        };
        self.0.store(percent >= threshold, Relaxed);
        if percent >= ALARM_PERCENT {
            incident::report(IncidentKind::MemoryShort, "process", || {
                format!("the process uses {} of {} MiB", used >> 20, limit >> 20)
            });
        }
        percent
    }

    pub(super) fn is_short(&self) -> bool {
        self.0.load(Relaxed)
    }
}
