//! What a worker counts in: one route, one backend, one revision, for half a second at most. Counting a response is one
//! addition.

use crate::{
    caller::{Caller, CallerCounts},
    cause::ErrorKind,
    counts::{Counts, Errors},
    latency::{CLASSES, Latencies},
};
use std::net::SocketAddr;
use troop_api_types::signals::Signals;
use uuid::Uuid;

/// Where a request was routed. An id is nil if there is no such entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    pub route: Uuid,
    pub service: Uuid,
    /// Of the configuration that the request used.
    pub revision: u64,
    /// The roll-out whose pending change that configuration has, or 0.
    pub rollout: u64,
}

#[derive(Clone, Debug)]
pub struct Tally {
    pub routing: Routing,
    /// `None` for requests that were sent nowhere, or whose attempts all failed.
    pub backend: Option<SocketAddr>,
    pub signals: Signals,
    /// The counts of each caller. The worker fills them in when it sends the tally to the collector.
    pub callers: Vec<(Caller, CallerCounts)>,
    classes: [u32; CLASSES],
    pub(crate) errors: Errors,
    /// They count for the backend only. Their requests have a response from elsewhere.
    pub(crate) failed_attempts: Errors,
}

impl Tally {
    pub fn new(routing: Routing, backend: Option<SocketAddr>) -> Self {
        Tally {
            routing,
            backend,
            signals: Signals::default(),
            callers: Vec::new(),
            classes: [0; CLASSES],
            errors: Errors::default(),
            failed_attempts: Errors::default(),
        }
    }

    /// `class` is from [`crate::latency::class`].
    #[inline]
    pub fn count_response(&mut self, class: usize) {
        self.classes[class] += 1;
    }

    pub fn count_error(&mut self, class: usize, kind: &ErrorKind) {
        self.count_response(class);
        self.errors.add(kind, 1);
    }

    pub fn count_failed_attempt(&mut self, kind: &ErrorKind) {
        self.failed_attempts.add(kind, 1);
    }

    pub(crate) fn requests(&self) -> u32 {
        self.classes.iter().sum()
    }

    pub(crate) fn responses(&self) -> Counts {
        let latencies = Latencies::of(&self.classes);
        Counts {
            requests: latencies.responses(),
            latencies,
            errors: self.errors.clone(),
            signals: self.signals.clone(),
        }
    }
}
