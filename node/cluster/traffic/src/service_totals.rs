//! The responses of each service since this node started, for its metrics.

use crate::{cause::Cause, tally::Tally};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most services with response metrics, because each adds three time series to every scrape. Services that get
/// their first request after the limit is reached are left out.
const SERVICES_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub struct ServiceTotals(BTreeMap<Uuid, ResponseCounts>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponseCounts {
    pub successes: u64,
    pub status_4xx: u64,
    pub status_5xx: u64,
    /// The failures that no status shows. Only the causes that have occurred get a time series.
    pub late: BTreeMap<Cause, u64>,
}

impl ServiceTotals {
    /// Returns whether there was room for all of the services.
    pub fn add(&mut self, tallies: &[Tally]) -> bool {
        let mut had_room = true;
        for tally in tallies
            .iter()
            .filter(|tally| !tally.routing.service.is_nil() && !tally.routing.route.is_nil())
        {
            if self.0.len() < SERVICES_MAX || self.0.contains_key(&tally.routing.service) {
                let counts = self.0.entry(tally.routing.service).or_default();
                let (errors, status_5xx) = (tally.errors.total(), tally.errors.server_errors());
                counts.successes += u64::from(tally.requests()) - errors;
                counts.status_4xx += errors - status_5xx;
                counts.status_5xx += status_5xx;
                for (kind, count) in tally.late.kinds() {
                    *counts.late.entry(kind.cause).or_default() += count;
                }
            } else {
                had_room = false;
            }
        }
        had_room
    }

    /// Returns the counts with the names of their services. Services for which `name_of` returns `None` are forgotten.
    pub fn named(&mut self, name_of: impl Fn(Uuid) -> Option<String>) -> Vec<(String, ResponseCounts)> {
        let mut named = Vec::new();
        self.0.retain(|id, counts| {
            name_of(*id)
                .map(|name| named.push((name, counts.clone())))
                .is_some()
        });
        named
    }
}
