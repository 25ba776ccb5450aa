//! Pairs each failure rate that a traffic group shows with the change with a baseline, which is the rate expected
//! without the change.

use crate::{
    blame::Blame,
    counts::{Counts, Failure},
    groups::{Group, Subject},
    statistics::Share,
};
use std::collections::BTreeSet;
use troop_api_types::signals::Signal;
use troop_traffic::Cause;

/// The test statistic above which two control samples count as different. That happens by chance once in 20 times, and
/// a false positive only costs precision.
const CONTROL_LEVEL: f64 = 2.0;
/// The factor by which an unrelated incident may hit the traffic with the change harder than the control traffic. It
/// allows for the incident reaching them at different times.
const INCIDENT_FACTOR: f64 = 1.5;

/// The number of doublings by which a response must be slower than those without the change.
pub(crate) const SLOW_STEPS: u8 = 2;

/// The rate of one kind of failure with the change and its baseline, for one traffic group or for several routes combined.
#[derive(Clone)]
pub(crate) struct Comparison<'g> {
    /// The groups that have the failure.
    pub groups: Vec<&'g Group>,
    pub failure: &'g Failure,
    pub blame: Blame,
    pub changed: Share,
    pub baseline: Share,
}

/// Builds a comparison for each kind of failure that each group shows with the change. Failures that the change cannot
/// have caused are skipped.
pub(crate) fn comparisons<'g>(counts: &Counts, groups: &'g [Group]) -> Vec<Comparison<'g>> {
    let failures = groups
        .iter()
        .flat_map(|group| group.sides.changed.failures.keys());
    let mut all = Vec::new();
    for failure in BTreeSet::from_iter(failures) {
        let of_groups = Vec::from_iter(groups.iter().filter_map(|group| compare(counts, group, failure)));
        all.extend(of_all_routes(&of_groups));
        all.extend(
            of_groups
                .into_iter()
                .filter(|comparison| comparison.changed.failures > 0.0),
        );
    }
    all
}

fn compare<'g>(counts: &Counts, group: &'g Group, failure: &'g Failure) -> Option<Comparison<'g>> {
    let blame = match (group.subject, Blame::of(failure, &group.risks)?) {
        (Subject::Target(_), _) if !counts.has_causes() => return None,
        // A new route may simply do more work than the other routes of its service.
        (Subject::NewRoute(_), _) if failure.is_slowness() => return None,
        (Subject::MovedRequests, _) if !failure.has_cause(Cause::NoRoute) => Blame::SideRefusal,
        (_, blame) if !counts.has_causes() => blame.indirect(),
        (_, blame) => blame,
    };
    let [changed, past, latest, _] = group.sides.all();
    let was_broken = past.successes + latest.successes == 0 && past.requests(|status| status >= 500) > 0;
    let is_repair = was_broken && changed.successes > 0;
    let (changed, baseline) = (changed.share(failure), baseline(counts, group, failure));
    (changed.trials > 0.0 && !is_repair).then(|| Comparison {
        groups: vec![group],
        failure,
        blame,
        changed,
        baseline,
    })
}

/// Computes the baseline rate of `failure` from the control samples, which are pooled unless they differ significantly.
/// `latest` differs if an incident has begun or ended. `node_baseline` differs if the nodes in the stage have different
/// clients from the other nodes.
fn baseline(counts: &Counts, group: &Group, failure: &Failure) -> Share {
    // Times are compared with a lower threshold, so that only a clear slowdown counts: one step for open requests, and a
    // quarter of the time for responses.
    let shorter = match failure {
        Failure::Signal(Signal::Late(step)) => Some(Signal::Late(step.saturating_sub(1))),
        Failure::Signal(Signal::Slow(step)) => Some(Signal::Slow(step.saturating_sub(SLOW_STEPS))),
        _ => None,
    };
    if let Some(shorter) = shorter.map(Failure::Signal) {
        // Use the highest control rate, because the rate of long polls depends on when they started.
        let [_, past, latest, node_baseline] = group.sides.all().map(|control| control.share(&shorter));
        return past
            .plus(latest)
            .with_value(past.value().max(latest.value()).max(node_baseline.value()));
    }
    let [_, past, latest, node_baseline] = group.sides.all().map(|control| control.share(failure));
    let has_trend = latest.difference(past) > CONTROL_LEVEL;
    let rise = (latest.value() - past.value()).max(0.0) * INCIDENT_FACTOR * f64::from(has_trend);
    let control = Some(node_baseline).filter(|control| control.difference(past) > CONTROL_LEVEL);
    match control {
        _ if rise > 0.0 => latest.with_value(control.unwrap_or(past).value() + rise),
        Some(control) => control,
        None if counts.is_stage() && has_trend => latest,
        None if counts.is_stage() => past.plus(latest),
        None => past,
    }
}

/// Combines the per-route comparisons of one failure, because harm spread over many low-traffic routes shows only in
/// their sum. Each baseline is weighted by the route's requests with the change. Otherwise the sum would rise whenever
/// an error-prone route got more traffic.
fn of_all_routes<'g>(of_groups: &[Comparison<'g>]) -> Option<Comparison<'g>> {
    let is_comparable =
        |comparison: &&Comparison<'_>| comparison.groups[0].is_route() && comparison.baseline.trials > 0.0;
    let routes = of_groups.iter().filter(is_comparable);
    let mut sum = routes
        .clone()
        .find(|comparison| comparison.changed.failures > 0.0)?
        .clone();
    let (mut changed, mut expected, mut variance, mut groups) = (Share::default(), 0.0, 0.0, Vec::new());
    for comparison in routes.filter(|comparison| comparison.blame == sum.blame) {
        changed = changed.plus(comparison.changed);
        expected += comparison.changed.trials * comparison.baseline.value();
        variance += comparison.changed.trials.powi(2) / comparison.baseline.trials;
        groups.extend(
            comparison
                .groups
                .iter()
                .filter(|_| comparison.changed.failures > 0.0),
        );
    }
    sum.baseline.trials = changed.trials.powi(2) / variance;
    sum.baseline = sum.baseline.with_value(expected / changed.trials);
    (sum.changed, sum.groups) = (changed, groups);
    (sum.groups.len() > 1).then_some(sum)
}
