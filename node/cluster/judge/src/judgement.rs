//! Produces the overall verdict on a change. If any comparison shows signs of harm, the worst of them is the verdict.
//! Otherwise the change passes once it has served enough requests, and the result states the largest rise in failures
//! that could have gone unnoticed.

use crate::{
    blame::Blame,
    change::{Change, Ids, Scope},
    comparison::comparisons,
    counts::{Counts, Report},
    coverage::{Coverage, EXTENSION_MAX_S, SAMPLE_EXTENSION_S},
    finding::{
        Context,
        Verdict::{self, *},
    },
    groups::{Group, Subject, groups},
    lost_successes::missing_successes,
    probes::failing_probes,
    table::{Sum, failures, table},
    wording::{culprit, describe},
};
use std::cmp::Reverse;
use troop_api_types::{
    guards::{Advice, GuardMeasure, GuardTraffic, MeasureResult, Responses, percent},
    signals::Signal,
    traffic::TrafficRow,
};

/// Two bounds on the rise in the failure rate that the data has not ruled out. Above the first bound, a stage is
/// extended for a while. Above the second bound, a change never passes.
const RISES_MAX: [f64; 2] = [0.1, 0.25];

pub struct Judgement {
    pub verdict: Verdict,
    pub text: String,
    /// Whether the verdict is based on failures of something that the change did not touch. Another change may explain
    /// such failures better.
    pub is_side_effect: bool,
    /// How many seconds past the stage's planned duration it is worth waiting for more requests.
    pub extension_s: u64,
    /// The recommended choice, confirm or undo, if the author is asked to decide at this point.
    pub advice: Advice,
    /// The response counts of the routes that the change puts at risk, including errors of any cause.
    pub traffic: GuardTraffic,
    /// The table of the measures that were compared. The figures in `text` come from it.
    pub measures: Vec<GuardMeasure>,
}

/// Returns the routes for which [`judge`] needs per-caller counts. An empty set means none, and `None` means all
/// routes. Counting per caller is expensive, so it is done only if consumers change or 4xx errors need to be explained.
pub fn routes_needing_callers(change: &Change, counts: &Counts) -> Option<Ids> {
    let ((groups, _), mut routes) = (groups(change, counts), Ids::new());
    let context = context(counts, &groups);
    for comparison in comparisons(counts, &groups) {
        let is_notable = match comparison.groups[0].is_remote() {
            true => comparison.verdict(context).is_some(),
            false if comparison.blame == Blame::Refusal => comparison.changed.failures > 0.0,
            false => comparison.changed.value() > comparison.baseline.value(),
        };
        if comparison.measure.is_client_error() && is_notable {
            routes.extend(comparison.groups.iter().flat_map(|group| &group.routes));
            // A caller that follows wrong links gets only errors where they lead, and is known by its successes elsewhere.
            if comparison.groups[0].is_compared_with_past() {
                routes.extend(change.routes()?);
            }
        }
    }
    let mut scopes = change.entities.keys();
    match scopes.any(|scope| matches!(scope, Scope::Consumer(_))) {
        true => change.routes().map(|changed| &changed | &routes),
        false => Some(routes),
    }
}

pub fn judge(change: &Change, counts: &Counts) -> Judgement {
    let (groups, routes) = groups(change, counts);
    let context = context(counts, &groups);
    let all = comparisons(counts, &groups).into_iter();
    let all = Vec::from_iter(all.map(|comparison| comparison.without_failing_callers(context)));
    let findings = all
        .iter()
        .filter_map(|comparison| Some((comparison.verdict(context)?, comparison)));
    let mut findings = Vec::from_iter(findings);
    // Among findings with the same verdict, prefer an error response over another failure and that over any other measure, and
    // a single affected route over any other group.
    findings.sort_by_cached_key(|(verdict, comparison)| {
        let is_route = comparison.only_group().is_some_and(Group::is_affected_route);
        let measure = comparison.measure;
        let count = comparison.changed.failures as u64;
        Reverse((
            *verdict,
            measure.status() > 0,
            Reverse(measure.kind()),
            is_route,
            count,
            measure.clone(),
        ))
    });
    let coverage = Coverage::of(change, counts, &groups, &routes);
    let (failed, rise) = failures(counts, &groups, &all, coverage.successes);
    let worst = findings.first().map(|&(verdict, comparison)| {
        let mut text = describe(change, counts, comparison);
        text.extend(culprit(change, comparison).filter(|_| verdict >= Refusing));
        (verdict, text, comparison.blame.is_indirect())
    });
    let of_probes = failing_probes(counts).into_iter();
    let worst = of_probes
        .map(|(verdict, text)| (verdict, text, false))
        .chain(worst);
    let mut judgement = Judgement {
        verdict: Untested,
        text: String::new(),
        is_side_effect: false,
        extension_s: 0,
        advice: Advice::Undo,
        traffic: traffic(change, counts),
        measures: table((change, counts), &findings, &all, &failed),
    };
    let Some((verdict, text, is_side_effect)) = worst.max_by_key(|finding| finding.0) else {
        judgement.by_coverage(change, counts, &coverage, (&failed, rise));
        judgement.text += &gaps(counts, &coverage, judgement.verdict);
        return judgement;
    };
    let (remark, extension_s) = match verdict {
        Suspicious => (", but that is not proof yet", EXTENSION_MAX_S),
        Unexplained => (", but the change may not be the cause", 3 * counts.period_s),
        _ => ("", 0),
    };
    (judgement.verdict, judgement.text) = (verdict, text + remark);
    judgement.is_side_effect = is_side_effect;
    judgement.extension_s = extension_s.min(EXTENSION_MAX_S);
    judgement
}

fn context<'c>(counts: &'c Counts, groups: &[Group]) -> Context<'c> {
    let is_used =
        |group: &&Group| group.sides.changed.successes > 0 && group.subject != Subject::BeforeRouting;
    let affected = groups
        .iter()
        .filter(is_used)
        .filter(|group| !group.is_remote())
        .count();
    let remote = groups.iter().filter(|group| group.is_remote()).count();
    Context {
        counts,
        tests: [affected.max(1), remote.max(1)],
        missing_successes: missing_successes(counts),
    }
}

impl Judgement {
    /// Sets the verdict for a change that shows no sign of harm, based on whether it has served enough requests. `rise` is the
    /// highest rise of the rate of failures that is not ruled out.
    fn by_coverage(
        &mut self,
        change: &Change,
        counts: &Counts,
        coverage: &Coverage,
        (failed, rise): (&Sum, f64),
    ) {
        let (new, has_failures) = (failed.changed, failed.changed.failures > 0.0);
        let mut seen = format!(
            "{} of {} requests failed with the change",
            percent(new.value()),
            new.trials
        );
        seen.extend(
            failed
                .share_without()
                .map(|old| format!(", against {} without it", percent(old))),
        );
        let is_accepted = self
            .measures
            .iter()
            .any(|row| row.result == MeasureResult::Accepted);
        let none_worse = if is_accepted {
            "only what was confirmed is clearly worse"
        } else {
            "no measure is clearly worse"
        };
        // The test allows for an incident that grows, but the sentence must not rule out the difference that it shows.
        let shown_rise = failed.share_without().map_or(0.0, |old| new.value() - old);
        let points = (rise.max(shown_rise) * 100.0).ceil().max(2.0);
        let is_ruled_out = rise <= RISES_MAX[1];
        let is_idle = !coverage.has_traffic && !has_failures && !is_ruled_out;
        let is_complete = counts.routes.changed.missing.is_empty();
        let (verdict, text) = match &coverage.lack {
            Some(lack) => (Untested, lack.as_str()),
            None if !change.affects_requests() => (
                Passed,
                "no traffic was affected: it edits nothing that a request depends on",
            ),
            // An edit that only loosens something, such as a longer timeout, is not held up for a sample.
            None if change.all_risks.is_empty() && !is_ruled_out => (
                Passed,
                &*format!("{none_worse}: {seen}; the content of responses was not compared"),
            ),
            None if is_ruled_out => (
                Passed,
                &*format!(
                    "{none_worse}, and a rise above {points} points is ruled out for failures: {seen}; the content of responses was not compared"
                ),
            ),
            None if is_idle && !is_complete => (Untested, "the nodes that respond have no traffic for it"),
            None if is_idle && new.trials == 0.0 => (
                Unaffected,
                "no traffic was affected: it reaches no recent request",
            ),
            None if is_idle => (Unaffected, &*format!("no earlier traffic was affected: {seen}")),
            None if rise >= 1.0 => (Untested, &*format!("too little traffic to judge: {seen}")),
            None => (
                Untested,
                &*format!("too little traffic to rule out a rise of failures by {points} points: {seen}"),
            ),
        };
        (self.verdict, self.text) = (verdict, text.to_owned());
        self.extension_s = match verdict {
            Passed if rise > RISES_MAX[0] && has_failures && !change.all_risks.is_empty() => {
                coverage.extension_s.max(SAMPLE_EXTENSION_S)
            }
            Untested if coverage.is_untestable || is_idle => 0,
            Untested => EXTENSION_MAX_S,
            _ => coverage.extension_s,
        };
        let old = failed.share_without().unwrap_or(0.0);
        let is_alarming = coverage.foresees_harm || new.value() >= (old + RISES_MAX[1]).min(1.0);
        if verdict != Untested || !is_alarming {
            self.advice = Advice::Confirm;
        }
    }
}

/// Returns a text suffix that lists the traffic and nodes that the verdict does not cover.
fn gaps(counts: &Counts, coverage: &Coverage, verdict: Verdict) -> String {
    let (report, mut gaps) = (&counts.routes.changed, Vec::new());
    match &coverage.unjudged[..] {
        _ if verdict != Passed => {}
        [] => {}
        [only] => gaps.push(format!("{only} (too few requests)")),
        [first, rest @ ..] => gaps.push(format!("{first} and {} more (too few requests)", rest.len())),
    }
    let (missing, nodes) = (report.missing.len(), report.nodes.len() + report.missing.len());
    let is_overloaded = report
        .unrouted
        .errors
        .iter()
        .any(|error| error.cause == "overloaded");
    let is_trimmed = counts.routes.all().iter().any(|report| report.is_trimmed);
    let others = [
        (
            missing > 0,
            &*format!("{missing} of {nodes} nodes (their counts are missing)"),
        ),
        (is_overloaded, "requests that overloaded nodes refused"),
        (is_trimmed, "rare routes whose counts nodes have dropped"),
    ];
    gaps.extend(others.iter().filter(|gap| gap.0).map(|gap| gap.1.to_owned()));
    match gaps.is_empty() {
        true => String::new(),
        false => format!("; not judged: {}", gaps.join(", ")),
    }
}

fn traffic(change: &Change, counts: &Counts) -> GuardTraffic {
    let routes = change.routes();
    let is_at_risk = |row: &&TrafficRow| {
        routes
            .as_ref()
            .zip(row.route.as_ref())
            .is_none_or(|(all, entity)| all.contains(&entity.id))
    };
    let responses = |report: &Report| {
        let mut sum = Responses::default();
        for TrafficRow { stats, .. } in report.rows.iter().filter(is_at_risk) {
            sum.requests += stats.requests + stats.signals.get(Signal::Session);
            sum.status_4xx += stats.status_4xx;
            sum.status_5xx += stats.status_5xx;
        }
        sum
    };
    let [after, past, latest, _] = counts.routes.all().map(responses);
    let before = if counts.is_stage() { latest } else { past };
    GuardTraffic { before, after }
}
