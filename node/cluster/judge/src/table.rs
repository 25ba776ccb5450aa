//! The table of measures that a result shows. Its rows come from the comparisons that decided the verdict, so the sentence of
//! a result and its figures agree.

use crate::{
    change::Change,
    comparison::{CONTROL_LEVEL, Comparison},
    counts::{Counts, Sides},
    finding::Verdict,
    groups::{Group, Subject},
    measure::{Kind, Measure, SLOW_STEP_MIN},
    outcomes::Outcomes,
    statistics::{Share, rise_max},
    wording::{label, subject},
};
use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::{
    guards::{GuardMeasure, MeasureResult},
    signals::Signal,
};

/// The most rows of a table. It is stored with each of a thousand guards, and those that are worse come first.
const ROWS_MAX: usize = 16;

/// One measure, added up over the affected routes.
#[derive(Default)]
pub(crate) struct Sum {
    pub changed: Share,
    /// The count that the rates without the change predict, among the requests that have such a rate.
    expected: Share,
    left_out: f64,
    is_accepted: bool,
}

/// Returns the sum of all failures of the affected traffic, and the highest rise of their rate that is not ruled out.
pub(crate) fn failures(
    counts: &Counts,
    groups: &[Group],
    all: &[Comparison<'_>],
    successes: u64,
) -> (Sum, f64) {
    // Count only routes and TLS handshakes, because the other groups contain the same requests as the routes.
    let is_counted = |group: &Group| group.is_affected_route() || group.subject == Subject::ServerName;
    let is_failure = |one: &&Comparison<'_>| {
        one.measure.kind() == Kind::Failure && one.only_group().is_some_and(is_counted)
    };
    let mut sum = Sum::default();
    for one in all.iter().filter(is_failure) {
        sum.changed.failures += one.changed.failures;
        sum.left_out += one.left_out;
    }
    sum.changed.trials = sum.changed.failures + successes as f64;
    for group in groups.iter().filter(|group| is_counted(group)) {
        let shares = group.sides.map(Outcomes::failed_share);
        let (changed, without) = (shares.changed, seen_without(counts, shares));
        if without.trials > 0.0 {
            sum.expected = sum.expected.plus(changed.with_value(without.value()));
        }
    }
    let seen = all
        .iter()
        .filter(is_failure)
        .filter(|one| one.changed.failures > 0.0);
    (
        sum,
        rise_max(seen.map(|one| (one.changed, one.baseline)), successes),
    )
}

/// Builds the table. `findings` are the comparisons that show signs of harm, the worst first.
pub(crate) fn table(
    (change, counts): (&Change, &Counts),
    findings: &[(Verdict, &Comparison<'_>)],
    all: &[Comparison<'_>],
    failures: &Sum,
) -> Vec<GuardMeasure> {
    let (mut rows, mut shown) = (Vec::new(), BTreeSet::new());
    for (verdict, one) in findings {
        if shown.insert(one.measure.first_step()) {
            let sum = Sum {
                changed: one.changed,
                expected: one.baseline,
                left_out: one.left_out,
                is_accepted: false,
            };
            rows.push(GuardMeasure {
                requests: Some(subject(change, one)),
                result: match verdict {
                    Verdict::Suspicious => MeasureResult::Uncertain,
                    _ => MeasureResult::Worse,
                },
                ..sum.row(label(change, counts, one, true))
            });
        }
    }
    if failures.changed.trials > 0.0 {
        let mut row = failures.row("failed in any way".to_owned());
        if findings.iter().any(|(_, one)| !one.groups[0].is_affected_route()) {
            row.requests = Some("requests of the routes that depend on the change".to_owned());
        }
        let has_failures = |verdict| {
            let mut of_routes = findings
                .iter()
                .filter(|(_, one)| one.groups[0].is_affected_route());
            of_routes.any(|(own, one)| *own >= verdict && one.measure.kind() == Kind::Failure)
        };
        // One kind of failure can rise while the sum falls, as when a lifted limit overloads the backend.
        let has_risen = failures.changed.value() > failures.share_without().unwrap_or(0.0);
        if has_risen && has_failures(Verdict::Suspicious) {
            row.result = match has_failures(Verdict::Unexplained) {
                true => MeasureResult::Worse,
                false => MeasureResult::Uncertain,
            };
        }
        rows.push(row);
    }
    for (measure, (sum, example)) in sums(counts, all) {
        let is_constant = |value: f64| sum.changed.value() == value && sum.expected.value() == value;
        let is_dull = match measure {
            Measure::Signal(Signal::Slow(SLOW_STEP_MIN) | Signal::Long(SLOW_STEP_MIN)) => false,
            Measure::Signal(Signal::WithoutCookie | Signal::FromBackend | Signal::Whole) => is_constant(1.0),
            _ => is_constant(0.0),
        };
        if !is_dull && !shown.contains(measure) {
            rows.push(sum.row(label(change, counts, example, false)));
        }
    }
    rows.truncate(ROWS_MAX);
    rows
}

/// Adds up each measure over the affected routes, and keeps the comparison with the highest count as its example.
fn sums<'c, 'g>(
    counts: &Counts,
    all: &'c [Comparison<'g>],
) -> BTreeMap<&'g Measure, (Sum, &'c Comparison<'g>)> {
    let mut sums = BTreeMap::<&Measure, (Sum, &Comparison<'_>)>::new();
    for one in all.iter().filter(|one| one.measure.first_step() == *one.measure) {
        let Some(group) = one.only_group().filter(|group| group.is_affected_route()) else {
            continue;
        };
        let (sum, example) = sums.entry(one.measure).or_insert((Sum::default(), one));
        // The baseline of the test allows for incidents and shorter times, but a row shows what was seen.
        let without = seen_without(
            counts,
            group
                .sides
                .map(|side| side.share(one.measure, one.measure.row().among)),
        );
        sum.changed = sum.changed.plus(one.changed);
        if without.trials > 0.0 {
            sum.expected = sum.expected.plus(one.changed.with_value(without.value()));
        }
        sum.left_out += one.left_out;
        sum.is_accepted |= one.is_accepted(counts.phase);
        if one.changed.failures > example.changed.failures {
            *example = one;
        }
    }
    sums
}

/// Returns the rate of the same moment during a stage. Otherwise it is the rate before the change, or that of its last seconds
/// if an incident had begun by then.
fn seen_without(counts: &Counts, shares: Sides<Share>) -> Share {
    let has_incident =
        shares.latest.difference(shares.past) > CONTROL_LEVEL && shares.latest.value() > shares.past.value();
    match (counts.is_stage() || has_incident) && shares.latest.trials > 0.0 {
        true => shares.latest,
        false => shares.past,
    }
}

impl Sum {
    pub fn share_without(&self) -> Option<f64> {
        (self.expected.trials > 0.0).then(|| self.expected.value())
    }

    fn row(&self, measure: String) -> GuardMeasure {
        GuardMeasure {
            measure,
            requests: None,
            count: self.changed.failures.round() as u64,
            total: self.changed.trials.round() as u64,
            share_without: self.share_without(),
            left_out: self.left_out.round() as u64,
            result: match self.is_accepted {
                true => MeasureResult::Accepted,
                false => MeasureResult::NotWorse,
            },
        }
    }
}
