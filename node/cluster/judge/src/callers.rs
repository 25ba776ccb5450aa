//! Separates callers that were being served from callers that fail regardless of the change, such as scanners and
//! clients with an expired key. A change can harm only the first kind.

use crate::{counts::Report, statistics::Share};
use std::collections::BTreeMap;
use troop_api_types::traffic::{TrafficRow, TrafficStats};

/// The minimum number of errors for a caller to count as failing regardless of the change. A caller with fewer errors
/// may be a new client that the change rejects.
const ERRORS_MIN: u64 = 3;
/// The maximum number of new callers with only errors that can be dismissed as scanners. If there are more, they are
/// treated as real visitors.
const NEW_CALLERS_MAX: usize = 3;
/// A caller counts as failing regardless of the change if it has at least this many errors per success. Some successes
/// are allowed, because even a scanner finds a few pages.
const ERRORS_PER_SUCCESS: u64 = 9;

/// The request counts per consumer, or per client address, on a set of routes.
pub(crate) struct Callers<'r> {
    /// The total counts of all callers: first without the change, then with it.
    totals: [&'r TrafficStats; 2],
    /// One item per caller, with that caller's counts without the change and with it.
    rows: Vec<(&'r TrafficRow, [TrafficStats; 2])>,
}

impl<'r> Callers<'r> {
    /// Combines the per-caller reports without the change and with it. Returns `None` if any node is missing from the
    /// report with the change.
    pub fn of(reports: &'r [Report; 2]) -> Option<Self> {
        let mut rows = BTreeMap::new();
        for (side, report) in reports.iter().enumerate() {
            for row in &report.rows {
                let key = (row.client, row.consumer.as_ref().map(|consumer| consumer.id));
                let entry = rows.entry(key).or_insert((row, <[TrafficStats; 2]>::default()));
                (entry.0, entry.1[side]) = (row, row.stats.clone());
            }
        }
        reports[1].missing.is_empty().then(|| Callers {
            totals: reports.each_ref().map(|report| &report.total),
            rows: rows.into_values().collect(),
        })
    }

    /// Whether all requests have the same caller.
    pub fn are_one(&self) -> bool {
        self.rows.len() == 1
    }

    /// Returns the error rates without and with the change, excluding callers that fail regardless of the change. The
    /// errors counted are rejections by the gateway if `is_refusal` is set, and otherwise 4xx responses from the
    /// service. Returns `None` if no caller is excluded.
    pub fn shares_of_served(&self, is_refusal: bool) -> Option<[Share; 2]> {
        let errors = |stats: &TrafficStats| match is_refusal {
            true => refused(stats),
            false => stats.status_4xx.saturating_sub(refused(stats)),
        };
        let fails = |sides: &&[TrafficStats; 2]| {
            errors(&sides[0]) + errors(&sides[1]) >= ERRORS_MIN
                && sides
                    .iter()
                    .all(|stats| successes(stats) * ERRORS_PER_SUCCESS <= stats.status_4xx)
        };
        let failing = self.rows.iter().map(|(_, sides)| sides).filter(fails);
        let (mut left_out, new): (Vec<_>, Vec<_>) = failing.partition(|sides| sides[0].requests > 0);
        left_out.extend(new.iter().filter(|_| new.len() <= NEW_CALLERS_MAX));
        let share = |side: usize| {
            let of_failing: u64 = left_out.iter().map(|sides| errors(&sides[side])).sum();
            let rest = errors(self.totals[side]).saturating_sub(of_failing);
            Share::of(rest, rest + successes(self.totals[side]))
        };
        (!left_out.is_empty()).then(|| [share(0), share(1)])
    }

    /// Returns the callers that were served without the change, and are refused more often with it. The one with the most
    /// new refusals comes first.
    pub fn newly_refused(&self) -> Vec<&'r TrafficRow> {
        let excess = |[before, after]: &[TrafficStats; 2]| {
            refused(after) as f64
                - Share::of(refused(before), before.requests).value() * after.requests as f64
        };
        let served = self
            .rows
            .iter()
            .filter(|(_, [before, _])| successes(before) * ERRORS_PER_SUCCESS > before.status_4xx);
        let mut found: Vec<_> = served
            .filter(|(_, sides)| 2.0 * excess(sides) > refused(&sides[1]) as f64)
            .collect();
        found.sort_by(|one, other| excess(&other.1).total_cmp(&excess(&one.1)));
        found.into_iter().map(|(row, _)| *row).collect()
    }
}

pub(crate) fn successes(stats: &TrafficStats) -> u64 {
    stats.requests.saturating_sub(stats.status_4xx + stats.status_5xx)
}

fn refused(stats: &TrafficStats) -> u64 {
    stats.refused.unwrap_or(0)
}
