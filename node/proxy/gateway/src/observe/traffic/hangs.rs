//! Reports the services whose targets hang. [`Silences`] decides that from the samples and tallies of all workers.

use std::{
    collections::{BTreeSet, HashMap},
    thread::ThreadId,
};
use troop_telemetry::incident::{self, IncidentKind};
use troop_traffic::{Silences, SilentTarget, Tally, WaitingRequests};
use uuid::Uuid;

#[derive(Default)]
pub(super) struct Hangs {
    silences: Silences,
    /// The latest sample of each worker in the current second.
    samples: HashMap<ThreadId, WaitingRequests>,
    reported: BTreeSet<Uuid>,
}

impl Hangs {
    pub fn add_tallies(&mut self, tallies: &[Tally]) {
        self.silences.add(tallies);
    }

    pub fn add_sample(&mut self, worker: ThreadId, waiting: WaitingRequests) {
        self.samples.insert(worker, waiting);
    }

    /// Reports the hangs, and ends the reports of those that are over. `label` returns the name of a service that exists.
    pub fn each_second(&mut self, label: impl Fn(Uuid) -> Option<String>) {
        let mut waiting = WaitingRequests::default();
        for (_, sample) in self.samples.drain() {
            waiting.add_all(&sample);
        }
        let mut earlier = std::mem::take(&mut self.reported);
        let hanging = self.silences.judge(&waiting);
        for targets in hanging.chunk_by(|one, other| one.service == other.service) {
            let service = targets[0].service;
            if let Some(name) = label(service) {
                incident::report(IncidentKind::ServiceStuck, service, || describe(&name, targets));
                earlier.remove(&service);
                self.reported.insert(service);
            }
        }
        for service in earlier {
            incident::resolve(IncidentKind::ServiceStuck, service);
        }
    }
}

fn describe(service: &str, targets: &[SilentTarget]) -> String {
    let SilentTarget { address, for_s, .. } = targets[0];
    let others = match targets.len() - 1 {
        0 => String::new(),
        more => format!(", nor from {more} more"),
    };
    let waiting: u64 = targets.iter().map(|target| target.waiting).sum();
    format!(
        "service {service} has had no response from its target {address} for {for_s} s{others} (waiting requests: {waiting})"
    )
}
