//! Pairs the rate of each measure that a traffic group shows with the change with a baseline, which is the rate expected
//! without the change.

use crate::{
    blame::Blame,
    counts::Counts,
    groups::{Group, Subject},
    measure::{Among, Kind, Measure, SLOW_STEP_MIN},
    statistics::Share,
};
use std::collections::BTreeSet;
use troop_api_types::signals::Signal;
use troop_traffic::Cause;

/// The test statistic above which two control samples count as different. That happens by chance once in 20 times, and
/// a false positive only costs precision.
pub(crate) const CONTROL_LEVEL: f64 = 2.0;
/// The factor by which an unrelated incident may hit the traffic with the change harder than the control traffic. It
/// allows for the incident reaching them at different times.
const INCIDENT_FACTOR: f64 = 1.5;

/// The times that are compared even if no response has taken that long, so that a result shows them.
static ALWAYS_COMPARED: [Measure; 2] = [
    Measure::Signal(Signal::Slow(SLOW_STEP_MIN)),
    Measure::Signal(Signal::Long(SLOW_STEP_MIN)),
];

/// The rate of one measure with the change and its baseline, for one traffic group or for several routes combined.
#[derive(Clone)]
pub(crate) struct Comparison<'g> {
    /// The only group, or those of several routes that have the measure.
    pub groups: Vec<&'g Group>,
    pub measure: &'g Measure,
    pub blame: Blame,
    pub changed: Share,
    pub baseline: Share,
    /// The number of errors that `changed` lacks, because their callers fail with and without the change.
    pub left_out: f64,
}

impl<'g> Comparison<'g> {
    pub fn only_group(&self) -> Option<&'g Group> {
        match self.groups[..] {
            [only] => Some(only),
            _ => None,
        }
    }
}

/// Builds a comparison for each measure that a group shows with the change. The affected routes are also compared by the
/// measures that only some of them show, or only without the change, because their sums need all of them.
pub(crate) fn comparisons<'g>(counts: &Counts, groups: &'g [Group]) -> Vec<Comparison<'g>> {
    let (routes, others): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.is_affected_route());
    let sides = routes.iter().flat_map(|group| group.sides.all());
    let measures = sides
        .flat_map(|outcomes| outcomes.measures.keys())
        .chain(&ALWAYS_COMPARED);
    let mut all = Vec::new();
    for measure in BTreeSet::from_iter(measures) {
        let of_routes = Vec::from_iter(routes.iter().filter_map(|group| compare(counts, group, measure)));
        all.extend(of_all_routes(&of_routes));
        all.extend(of_routes);
    }
    for group in others {
        let measures = group.sides.changed.measures.keys();
        all.extend(measures.filter_map(|measure| compare(counts, group, measure)));
    }
    all
}

fn compare<'g>(counts: &Counts, group: &'g Group, measure: &'g Measure) -> Option<Comparison<'g>> {
    let row = measure.row();
    let blame = match (group.subject, Blame::of(measure, &group.risks)) {
        // A new route may simply do other work than the other routes of its service. What it takes from them is compared
        // as moved requests.
        (Subject::NewRoute(_), _) if matches!(row.kind, Kind::Time | Kind::Content) => return None,
        (Subject::MovedRequests, _) if row.kind != Kind::Failure => Blame::Unexplained,
        (Subject::MovedRequests, _) if !measure.has_cause(Cause::NoRoute) => Blame::SideRefusal,
        (_, blame) => blame,
    };
    let [changed, past, latest, _] = group.sides.all();
    let was_broken = past.successes + latest.successes == 0 && past.requests(|status| status >= 500) > 0;
    let is_repair = was_broken && changed.successes > 0;
    let changed = changed.share(measure, row.among);
    (changed.trials > 0.0 && !is_repair).then(|| Comparison {
        groups: vec![group],
        measure,
        blame,
        changed,
        baseline: match measure.shorter() {
            Some(shorter) => highest_control_rate(group, shorter, row.among),
            None => control_rate(counts, group, measure),
        },
        left_out: 0.0,
    })
}

/// Returns the baseline of a time. It is the highest control rate, because the rate of long polls depends on when they started.
fn highest_control_rate(group: &Group, signal: Signal, among: Among) -> Share {
    let [_, past, latest, node_baseline] = group.sides.all().map(|side| side.share_of_signal(signal, among));
    let highest = past.value().max(latest.value()).max(node_baseline.value());
    past.plus(latest)
        .with_value(highest.max(past.value() + rise_by_incident(past, latest)))
}

/// Returns by how much an incident that shows in the `latest` control sample may have raised the rate with the change.
fn rise_by_incident(past: Share, latest: Share) -> f64 {
    let has_trend = latest.difference(past) > CONTROL_LEVEL;
    (latest.value() - past.value()).max(0.0) * INCIDENT_FACTOR * f64::from(has_trend)
}

/// Computes the baseline rate of `measure` from the control samples, which are pooled unless they differ significantly.
/// `latest` differs if an incident has begun or ended. `node_baseline` differs if the nodes in the stage have different
/// clients from the other nodes.
fn control_rate(counts: &Counts, group: &Group, measure: &Measure) -> Share {
    let among = measure.row().among;
    let [_, past, latest, node_baseline] = group.sides.all().map(|control| control.share(measure, among));
    let has_trend = latest.difference(past) > CONTROL_LEVEL;
    let rise = rise_by_incident(past, latest);
    let control = Some(node_baseline).filter(|control| control.difference(past) > CONTROL_LEVEL);
    match control {
        _ if rise > 0.0 => latest.with_value(control.unwrap_or(past).value() + rise),
        Some(control) => control,
        None if counts.is_stage() && has_trend => latest,
        None if counts.is_stage() => past.plus(latest),
        None => past,
    }
}

/// Combines the per-route comparisons of one measure, because harm spread over many low-traffic routes shows only in
/// their sum. Each baseline is weighted by the route's requests with the change. Otherwise the sum would rise whenever
/// an error-prone route got more traffic.
fn of_all_routes<'g>(of_routes: &[Comparison<'g>]) -> Option<Comparison<'g>> {
    let routes = of_routes
        .iter()
        .filter(|comparison| comparison.baseline.trials > 0.0);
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
