//! The callers of the last hour, in time slices that are merged as they age, like the slices of the other traffic
//! counts. At the memory limit, the largest slice drops its lightest callers, and reports state the larger error.
//!
//! Each slice has one summary for all requests and one for each route. So a caller that spreads its requests over many
//! routes is found, and a flood on one route does not hide the callers of another.

use super::summary::{ENTRY_BYTES, Summary};
use crate::{
    caller::{Caller, CallerCounts},
    history::{is_expired, merged_start},
    question::Question,
    tally::Tally,
};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};
use troop_api_types::traffic::{
    TrafficEntity, TrafficGroup, TrafficPoint, TrafficQuery, TrafficReport, TrafficRow,
};
use troop_stdx::{CLIENT_PREFIX, Network, memory::Part};
use uuid::Uuid;

/// The most callers in the summary for all routes. A caller is then undercounted by at most 0.2 % of all requests.
pub(super) const CALLERS_MAX: usize = 500;
/// The most callers in one route's summary. A caller is then undercounted by at most 0.5 % of the route's requests.
const ROUTE_CALLERS_MAX: usize = 200;
const ROUTE_CALLERS_MIN: usize = 2;
/// The most caller entries in all route summaries of one slice together. With 72 bytes per entry and 140 slices, the
/// history takes at most about 50 MiB.
pub(super) const ROUTE_ENTRIES_MAX: usize = 4_096;
/// A summary itself takes as much memory as this many callers.
const SUMMARY_ENTRIES: usize = 2;
/// While a query adds up summaries, the running sum is compacted to this many callers. That adds little to the error.
const SUM_MAX: usize = 16_000;

/// Which requests a summary counts: the kind of caller, and the route, its service and [`crate::Routing::rollout`]. The
/// second part is `None` in the summary for all routes.
type Scope = (TrafficGroup, Option<(Uuid, Uuid, u64)>);

#[derive(Debug)]
pub(crate) struct CallerHistory {
    /// The slices, keyed by their start in seconds since 1970.
    slices: BTreeMap<u64, CallerSlice>,
    /// The memory limit. It is applied once a second, so the newest slice may exceed it in between.
    bytes_max: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SentSlice", into = "SentSlice")]
pub(crate) struct CallerSlice {
    summaries: BTreeMap<Scope, Summary>,
    /// The number of requests of routes whose summaries were dropped to stay within the memory limit.
    dropped: u64,
    /// Whether the slice may cover several seconds, so that its entries have recorded their peaks.
    has_peaks: bool,
}

/// The serialized form of a slice. It uses a list instead of a map, because JSON keys cannot be tuples.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SentSlice {
    summaries: Vec<(Scope, Summary)>,
    dropped: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CallerAnswer {
    summary: Summary,
    series: Vec<CallerCounts>,
    pub is_trimmed: bool,
}

impl Default for CallerHistory {
    fn default() -> Self {
        CallerHistory {
            slices: BTreeMap::new(),
            bytes_max: Part::CallerHistory.full_bytes(),
        }
    }
}

impl CallerHistory {
    pub fn add(&mut self, slice: &CallerSlice, now_s: u64) {
        if !slice.is_empty() {
            self.slices.entry(now_s).or_default().add_all(slice);
        }
    }

    pub fn age(&mut self, now_s: u64) {
        for (start, mut slice) in std::mem::take(&mut self.slices) {
            if is_expired(start, now_s) {
                continue;
            }
            let merged_start = merged_start(start, now_s);
            if merged_start.is_some() && !std::mem::replace(&mut slice.has_peaks, true) {
                slice.summaries.values_mut().for_each(Summary::keep_peaks);
            }
            let merged = self.slices.entry(merged_start.unwrap_or(start)).or_default();
            match merged.is_empty() {
                true => *merged = slice,
                false => merged.add_all(&slice),
            }
        }
        self.trim();
    }

    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.trim();
    }

    /// Returns the slices with their starts, the oldest first.
    pub(super) fn slices(&self) -> impl Iterator<Item = (u64, &CallerSlice)> {
        self.slices.iter().map(|(start, slice)| (*start, slice))
    }

    pub fn bytes(&self) -> usize {
        self.slices.values().map(CallerSlice::bytes).sum()
    }

    fn trim(&mut self) {
        let mut sized: Vec<_> = self
            .slices
            .values_mut()
            .map(|slice| (slice.bytes(), slice))
            .collect();
        let mut total: usize = sized.iter().map(|(bytes, _)| bytes).sum();
        // Of equally large slices, the oldest is trimmed first.
        while total > self.bytes_max
            && let Some((bytes, largest)) = sized.iter_mut().rev().max_by_key(|(bytes, _)| *bytes)
        {
            largest.trim();
            let freed = *bytes - largest.bytes();
            if freed == 0 {
                return;
            }
            (*bytes, total) = (*bytes - freed, total - freed);
        }
    }

    pub fn answer(&self, question: &Question) -> CallerAnswer {
        let query = &question.query;
        let is_of_all_routes = query.routes.is_none()
            && query.services.is_none()
            && query.with_rollout.or(query.without_rollout).is_none();
        let selects = question.route_filter();
        let mut answer = CallerAnswer {
            series: vec![CallerCounts::default(); question.points().count()],
            ..CallerAnswer::default()
        };
        for (start, slice) in self.slices.iter().filter(|(start, _)| question.has_time(**start)) {
            if !is_of_all_routes && slice.dropped > 0 {
                answer.summary.undercount_max += slice.dropped;
                answer.is_trimmed = true;
            }
            for ((group, routed), summary) in &slice.summaries {
                let is_selected = match routed {
                    None => is_of_all_routes,
                    Some((route, service, rollout)) => {
                        !is_of_all_routes && selects(route, service) && question.has_rollout(*rollout)
                    }
                };
                if *group == query.group && is_selected {
                    answer.add(summary, query, question.point_of(*start));
                }
            }
        }
        answer.summary.compact(4 * CALLERS_MAX);
        answer
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        let summaries = self.slices.values().flat_map(|slice| slice.summaries.values());
        summaries.map(|summary| summary.callers().len()).sum()
    }
}

impl CallerAnswer {
    fn add(&mut self, summary: &Summary, query: &TrafficQuery, point: Option<usize>) {
        let is_wanted = |caller| match caller {
            Caller::Client(address) => query.client.is_none_or(|wanted| {
                wanted.contains(address) || Network::of_client(address, CLIENT_PREFIX).covers(wanted)
            }),
            Caller::Consumer(id) => query.consumer.is_none_or(|wanted| wanted == id),
        };
        let part = (query.client.is_some() || query.consumer.is_some()).then(|| summary.filtered(is_wanted));
        let part = part.as_ref().unwrap_or(summary);
        self.summary.add_all(part);
        if self.summary.callers().len() > 2 * SUM_MAX {
            self.summary.compact(SUM_MAX);
        }
        if let Some(counts) = point.and_then(|point| self.series.get_mut(point)) {
            counts.add(&part.total);
        }
    }
}

impl CallerSlice {
    /// Collects every caller of the tallies. The limit on callers is applied later, when this slice is added to a stored one.
    pub fn of(tallies: &[Tally]) -> Self {
        let mut slice = CallerSlice::default();
        for tally in tallies {
            let routed = Some((tally.routing.route, tally.routing.service, tally.routing.rollout));
            for (caller, counts) in &tally.callers {
                for scope in [None, routed] {
                    let summary = slice.summaries.entry((caller.group(), scope)).or_default();
                    summary.add(*caller, counts);
                }
            }
        }
        slice
    }

    pub fn is_empty(&self) -> bool {
        self.summaries.is_empty()
    }

    pub(super) fn has_dropped_routes(&self) -> bool {
        self.dropped > 0
    }

    /// Returns the summaries of single routes, each with its kind of callers and its route.
    pub(super) fn by_route(&self) -> impl Iterator<Item = (TrafficGroup, Uuid, &Summary)> {
        let all = self.summaries.iter();
        all.filter_map(|((group, routed), summary)| Some((*group, routed.as_ref()?.0, summary)))
    }

    pub fn add_all(&mut self, later: &CallerSlice) {
        self.dropped += later.dropped;
        for (scope, summary) in &later.summaries {
            let sum = self.summaries.entry(*scope).or_default();
            sum.add_all(summary);
            sum.compact(scope.1.map_or(CALLERS_MAX, |_| ROUTE_CALLERS_MAX));
        }
        if self.route_entries() > ROUTE_ENTRIES_MAX {
            self.share_by_requests();
        }
        while self.route_entries() > ROUTE_ENTRIES_MAX {
            self.drop_quiet_routes();
        }
    }

    fn bytes(&self) -> usize {
        let entries = self
            .summaries
            .values()
            .map(|summary| summary.callers().len() + SUMMARY_ENTRIES);
        entries.sum::<usize>() * ENTRY_BYTES
    }

    /// Halves the callers of each summary, but keeps its heaviest ones. If most summaries have no others left, it drops
    /// the summaries of the quietest routes instead.
    fn trim(&mut self) {
        let lengths = self.summaries.values().map(|summary| summary.callers().len());
        let spare: usize = lengths
            .map(|length| length.saturating_sub(ROUTE_CALLERS_MIN))
            .sum();
        if spare < self.of_routes().count() {
            self.drop_quiet_routes();
            return;
        }
        for summary in self.summaries.values_mut() {
            let half = summary.callers().len() / 2;
            summary.compact(half.max(ROUTE_CALLERS_MIN));
        }
    }

    fn of_routes(&self) -> impl Iterator<Item = (&Scope, &Summary)> {
        self.summaries.iter().filter(|(scope, _)| scope.1.is_some())
    }

    fn route_entries(&self) -> usize {
        self.of_routes()
            .map(|(_, summary)| summary.callers().len() + SUMMARY_ENTRIES)
            .sum()
    }

    /// Shrinks each route's summary in proportion to the route's share of the requests, so that the busiest routes stay
    /// the most accurate.
    fn share_by_requests(&mut self) {
        let all: u64 = self.of_routes().map(|(_, summary)| summary.total.requests).sum();
        for (_, summary) in self.summaries.iter_mut().filter(|(scope, _)| scope.1.is_some()) {
            let share = summary.total.requests * (ROUTE_ENTRIES_MAX as u64 / 2) / all.max(1);
            summary.compact((share as usize).clamp(ROUTE_CALLERS_MIN, ROUTE_CALLERS_MAX));
        }
    }

    fn drop_quiet_routes(&mut self) {
        let mut ranked: Vec<_> = self
            .of_routes()
            .map(|(scope, summary)| (summary.total.requests, *scope))
            .collect();
        ranked.sort_unstable();
        for (requests, scope) in &ranked[..ranked.len().div_ceil(4)] {
            self.summaries.remove(scope);
            self.dropped += requests;
        }
    }
}

impl From<SentSlice> for CallerSlice {
    fn from(SentSlice { summaries, dropped }: SentSlice) -> Self {
        let summaries = summaries.into_iter().collect();
        CallerSlice {
            summaries,
            dropped,
            has_peaks: false,
        }
    }
}

impl From<CallerSlice> for SentSlice {
    fn from(
        CallerSlice {
            summaries, dropped, ..
        }: CallerSlice,
    ) -> Self {
        let summaries = summaries.into_iter().collect();
        SentSlice { summaries, dropped }
    }
}

/// Merges the caller counts of all nodes into a report. Consumer names and the lists of nodes are added later.
pub(crate) fn report<'a>(
    question: &Question,
    answers: impl Iterator<Item = &'a CallerAnswer>,
) -> TrafficReport {
    let mut sum = Summary::default();
    let mut series: Vec<_> = question
        .points()
        .map(|at| (at, CallerCounts::default()))
        .collect();
    for answer in answers {
        sum.add_all(&answer.summary);
        for ((_, counts), node_counts) in series.iter_mut().zip(&answer.series) {
            counts.add(node_counts);
        }
    }
    sum.compact(usize::MAX);
    let mut rows: Vec<_> = sum.callers().map(row).collect();
    rows.sort_by_key(|row| Reverse(row.stats.requests));
    let point = |(at, counts): (u64, CallerCounts)| TrafficPoint {
        at,
        stats: counts.shown(),
    };
    TrafficReport {
        total: sum.total.shown(),
        rows,
        series: series.into_iter().map(point).collect(),
        undercount_max: Some(sum.undercount_max),
        ..TrafficReport::default()
    }
}

fn row((caller, counts): (Caller, &CallerCounts)) -> TrafficRow {
    let last_refusal = counts
        .last_refusal
        .map(|(cause, reason)| reason.map_or(cause.text(), |refusal| refusal.text()));
    let mut row = TrafficRow {
        last_refusal: last_refusal.map(str::to_owned),
        stats: counts.shown(),
        ..TrafficRow::default()
    };
    match caller {
        Caller::Client(address) => {
            let network = Network::of_client(address, CLIENT_PREFIX);
            let (first, last) = network.bounds();
            row.client = Some(address);
            row.network = (first != last).then_some(network);
        }
        Caller::Consumer(id) => row.consumer = Some(TrafficEntity { id, name: None }),
    }
    row
}
