//! Counts what the watchdog has found as traffic, for guards and roll-outs. A worker that is stuck counts nothing itself.

use super::Watch;
use std::time::{Duration, Instant};
use troop_api_types::signals::Signal;
use troop_traffic::{Routing, Tally};
use uuid::Uuid;

impl Watch {
    pub(super) fn count_busy(&mut self, now: Instant) {
        if now < self.next_count {
            return;
        }
        self.next_count = now + Duration::from_secs(1);
        let Some(routing) = self.config.upgrade().map(|config| config.load().routing()) else {
            return;
        };
        let stuck = self.workers.iter().filter(|worker| worker.progress.is_stuck());
        let stuck = stuck.filter_map(|worker| match worker.progress.call() {
            Some((id, _)) => self.find(id).map(|site| site.route),
            None => Some(Uuid::nil()),
        });
        let tally = |route| {
            let mut tally = Tally::new(Routing { route, ..routing }, None);
            tally.signals.count(Signal::BusyWorker);
            tally
        };
        let batch: Vec<Tally> = self
            .refused()
            .map(|shed| shed.site.route)
            .chain(stuck)
            .map(tally)
            .collect();
        if !batch.is_empty() {
            // If the queue is full, the next second says the same.
            _ = self.tallies.batches.try_send(batch);
        }
    }
}
