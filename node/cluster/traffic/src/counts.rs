//! The statistics of a group of requests: their number, their latencies, and their errors by kind.

use crate::{
    cause::{Cause, ErrorKind},
    latency::Latencies,
    measures::Measures,
};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use troop_api_types::{
    signals::{SLOW_MS, Signal, Signals},
    traffic::{TrafficError, TrafficStats},
};

/// How many kinds of 4xx errors are counted separately, and likewise of 5xx errors. Further kinds count as
/// [`Cause::Other`].
const KINDS_MAX: usize = 12;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Counts {
    pub requests: u64,
    pub latencies: Latencies,
    pub errors: Errors,
    /// The failures that no status shows.
    #[serde(skip_serializing_if = "Errors::is_empty")]
    pub late: Errors,
    #[serde(skip_serializing_if = "Signals::is_empty")]
    pub signals: Signals,
    /// Only the rows of routes have measures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measures: Option<Box<Measures>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Errors(Vec<(ErrorKind, u64)>);

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.requests += other.requests;
        self.latencies.add(&other.latencies);
        self.errors.add_all(&other.errors);
        self.late.add_all(&other.late);
        self.signals.add_all(&other.signals);
        if let Some(measures) = &other.measures {
            self.measures.get_or_insert_default().add(measures);
        }
    }

    /// Returns the sort key of a row: most failures first, then most requests. Rows are listed in this order, and the
    /// last ones are dropped at a limit.
    pub fn rank(&self) -> Reverse<(u64, u64)> {
        Reverse((
            self.errors.server_errors() + self.late.server_errors(),
            self.requests,
        ))
    }

    pub fn heap_bytes(&self) -> usize {
        self.latencies.heap_bytes()
            + self.errors.heap_bytes()
            + self.late.heap_bytes()
            + self.signals.heap_bytes()
            + self.measures.as_deref().map_or(0, Measures::bytes)
    }

    pub fn sessions(&self) -> u64 {
        self.signals.get(Signal::Session)
    }

    pub fn shown(&self) -> TrafficStats {
        let (status_5xx, mut signals) = (self.errors.server_errors(), self.signals.clone());
        for (step, ms) in (0..).zip(SLOW_MS) {
            let slow = self.latencies.at_least(u64::from(ms) * 1_000);
            signals.add(Signal::Slow(step), slow);
            signals.add(Signal::Long(step), slow);
        }
        TrafficStats {
            requests: self.requests,
            status_4xx: self.errors.total() - status_5xx,
            status_5xx,
            sessions: self.sessions(),
            failed_late: self.late.server_errors(),
            refused: None,
            p50_ms: self.latencies.quantile_ms(0.5),
            p99_ms: self.latencies.quantile_ms(0.99),
            errors: self.errors.shown(),
            late_errors: self.late.shown(),
            signals,
        }
    }
}

impl Errors {
    pub fn add(&mut self, kind: &ErrorKind, count: u64) {
        if let Some((existing, known)) = self.0.iter_mut().find(|(existing, _)| existing.counts_with(kind)) {
            // Keep the entity only if all these errors share it. A separate kind for each entity would soon fill the
            // list of a row that sums up many routes.
            existing.entity = existing.entity.filter(|id| kind.entity == Some(*id));
            *known += count;
            return;
        }
        let alike = self.0.iter().map(|(existing, _)| existing.is_server_error());
        let is_full = alike
            .filter(|existing| *existing == kind.is_server_error())
            .count()
            >= KINDS_MAX;
        let other = ErrorKind::new(if kind.is_server_error() { 500 } else { 400 }, Cause::Other);
        if is_full && *kind != other {
            return self.add(&other, count);
        }
        // Reserve exactly one slot, because most rows have one kind of error, and `push` would allocate four.
        self.0.reserve_exact(1);
        self.0.push((kind.clone(), count));
    }

    pub fn add_all(&mut self, other: &Errors) {
        for (kind, count) in &other.0 {
            self.add(kind, *count);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn kinds(&self) -> impl Iterator<Item = &(ErrorKind, u64)> + Clone {
        self.0.iter()
    }

    fn heap_bytes(&self) -> usize {
        let texts: usize = self.0.iter().map(|(kind, _)| kind.text_bytes()).sum();
        self.0.capacity() * size_of::<(ErrorKind, u64)>() + texts
    }

    fn shown(&self) -> Vec<TrafficError> {
        let mut errors: Vec<_> = self.0.iter().map(|(kind, count)| kind.shown(*count)).collect();
        errors.sort_by_key(|error| Reverse((error.status >= 500, error.count)));
        errors
    }

    pub fn total(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    pub fn server_errors(&self) -> u64 {
        self.of_servers().map(|(_, count)| count).sum()
    }

    /// The most frequent kind of 5xx.
    pub fn worst(&self) -> Option<&ErrorKind> {
        let worst = self.of_servers().max_by_key(|(_, count)| *count);
        worst.map(|(kind, _)| kind)
    }

    /// Returns the status of the 5xx errors, if they all have the same status.
    pub fn only_server_status(&self) -> Option<u16> {
        let mut statuses = self.of_servers().map(|(kind, _)| kind.status);
        let first = statuses.next()?;
        statuses.all(|status| status == first).then_some(first)
    }

    pub fn has(&self, kind: &ErrorKind) -> bool {
        self.0.iter().any(|(existing, _)| existing.counts_with(kind))
    }

    fn of_servers(&self) -> impl Iterator<Item = &(ErrorKind, u64)> {
        self.0.iter().filter(|(kind, _)| kind.is_server_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_kinds_of_4xx_are_all_counted_and_leave_room_for_5xx() {
        let mut counts = Counts::default();
        for status in 400..500 {
            counts
                .errors
                .add(&ErrorKind::new(status, Cause::UpstreamStatus), 1);
        }
        counts
            .errors
            .add(&ErrorKind::new(502, Cause::ConnectionRefused), 2);
        let shown = counts.shown();
        assert_eq!((shown.status_4xx, shown.status_5xx), (100, 2));
        let causes: Vec<_> = shown.errors.iter().map(|error| &*error.cause).collect();
        assert_eq!(causes[..2], ["connection_refused", "other"]);
        assert_eq!(causes.len(), KINDS_MAX + 2);
    }
}
