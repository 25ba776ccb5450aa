//! Produces the overall verdict on a change. If any comparison shows signs of harm, the worst of them is the verdict.
//! Otherwise the change passes once it has served enough requests, and the result states the largest rise in failures
//! that could have gone unnoticed.

use crate::{
    blame::Blame,
    change::{Change, Ids, Scope},
    comparison::{Comparison, comparisons},
    counts::{Counts, Report},
    coverage::{Coverage, EXTENSION_MAX_S, SAMPLE_EXTENSION_S},
    finding::Verdict::{self, *},
    groups::{Group, Subject, groups},
    probes::failing_probes,
    risk::Risk,
    statistics::{Share, rise_max},
    wording::{culprit, describe, percent},
};
use troop_api_types::{
    guards::{Advice, GuardTraffic, Responses},
    signals::Signal,
    traffic::TrafficRow,
};

/// Two bounds on the rise in the failure rate that the data has not ruled out. Above the first bound, a stage is
/// extended for a while. Above the second bound, a change never passes.
const RISES_MAX: [f64; 2] = [0.1, 0.25];
/// If some nodes do not report failure causes, a change passes only if the statistical test rules out a rise in the
/// failure rate above this value.
const RISE_WITHOUT_CAUSES_MAX: f64 = 0.05;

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
}

/// Returns the routes for which [`judge`] needs per-caller counts. An empty set means none, and `None` means all
/// routes. Counting per caller is expensive, so it is done only if consumers change or 4xx errors need to be explained.
pub fn routes_needing_callers(change: &Change, counts: &Counts) -> Option<Ids> {
    let ((groups, _), mut routes) = (groups(change, counts), Ids::new());
    for comparison in comparisons(counts, &groups) {
        let has_risen = comparison.changed.value() > comparison.baseline.value();
        if comparison.is_about_callers() && (has_risen || comparison.blame == Blame::Refusal) {
            routes.extend(comparison.groups.iter().flat_map(|group| &group.routes));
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
    let is_used =
        |group: &&Group| group.sides.changed.successes > 0 && group.subject != Subject::BeforeRouting;
    let tests = groups.iter().filter(is_used).count().max(1);
    let all = comparisons(counts, &groups).into_iter();
    let all = Vec::from_iter(all.map(|comparison| comparison.without_failing_callers(counts, tests)));
    let findings = all
        .iter()
        .filter_map(|comparison| Some((comparison.verdict(counts, tests)?, comparison)));
    // Among findings with the same verdict, prefer an error response over a signal, and a single route over any other group.
    let worst = findings.max_by_key(|(verdict, comparison)| {
        let is_route = comparison.groups.len() == 1 && comparison.groups[0].is_route();
        (
            *verdict,
            comparison.failure.status() > 0,
            is_route,
            comparison.changed.failures as u64,
        )
    });
    let worst = worst.map(|(verdict, comparison)| {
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
    };
    let Some((verdict, text, is_side_effect)) = worst.max_by_key(|finding| finding.0) else {
        let coverage = Coverage::of(change, counts, &groups, &routes);
        judgement.by_coverage(change, counts, &coverage, &all);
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

impl Judgement {
    /// Sets the verdict for a change that shows no sign of harm, based on whether it has served enough requests.
    fn by_coverage(&mut self, change: &Change, counts: &Counts, coverage: &Coverage, all: &[Comparison<'_>]) {
        // Count only routes and TLS handshakes, because the other groups contain the same requests as the routes.
        let is_counted = |group: &Group| group.is_route() || group.subject == Subject::ServerName;
        let is_loss = |comparison: &&Comparison<'_>| {
            comparison.failure.is_loss() && matches!(comparison.groups[..], [only] if is_counted(only))
        };
        let losses = Vec::from_iter(
            all.iter()
                .filter(is_loss)
                .map(|comparison| (comparison.changed, comparison.baseline)),
        );
        let has_failures = losses.iter().any(|(changed, _)| changed.failures > 0.0);
        let rise = rise_max(losses.into_iter(), coverage.successes);
        let [old, new] = [self.traffic.before, self.traffic.after]
            .map(|traffic| Share::of(traffic.status_4xx + traffic.status_5xx, traffic.requests));
        let [before, after] =
            [old, new].map(|share| format!("{} of {} requests", percent(share.value()), share.trials));
        let seen = format!("{before} had errors without the change, and {after} with it");
        let points = (rise * 100.0).ceil().max(2.0);
        let is_ruled_out = rise
            <= if counts.has_causes() {
                RISES_MAX[1]
            } else {
                RISE_WITHOUT_CAUSES_MAX
            };
        let is_idle = !coverage.has_traffic && !has_failures && !is_ruled_out;
        let is_blind = change.all_risks.contains(&Risk::Silent) && !counts.has_causes();
        let is_complete = counts.routes.changed.missing.is_empty();
        let (verdict, text) = match &coverage.lack {
            Some(lack) => (Untested, lack.as_str()),
            None if change.all_risks.is_empty() => {
                (Passed, "no traffic was affected: it cannot make a request fail")
            }
            None if is_blind => (
                Untested,
                "older nodes cannot see whether health checks or CORS fail",
            ),
            None if is_ruled_out => (
                Passed,
                &*format!(
                    "a rise above {points} points is ruled out for {}, but the content of responses was not compared: {seen}",
                    compared(counts)
                ),
            ),
            None if is_idle && !is_complete => (Untested, "the nodes that respond have no traffic for it"),
            None if is_idle && new.trials == 0.0 => (
                Unaffected,
                "no traffic was affected: it reaches no recent request",
            ),
            None if is_idle => (Unaffected, &*format!("no earlier traffic was affected: {seen}")),
            None => (
                Untested,
                &*format!("too little traffic to rule out a rise of failures by {points} points: {seen}"),
            ),
        };
        (self.verdict, self.text) = (verdict, text.to_owned());
        self.extension_s = match verdict {
            Passed if rise > RISES_MAX[0] && has_failures => coverage.extension_s.max(SAMPLE_EXTENSION_S),
            Untested if coverage.is_untestable || is_blind || is_idle => 0,
            Untested => EXTENSION_MAX_S,
            _ => coverage.extension_s,
        };
        let is_alarming = coverage.foresees_harm || new.value() >= (old.value() + RISES_MAX[1]).min(1.0);
        if verdict != Untested || !is_alarming {
            self.advice = Advice::Confirm;
        }
    }
}

/// Names what has been compared between the two sides.
fn compared(counts: &Counts) -> &'static str {
    match (counts.has_causes(), counts.is_stage()) {
        (false, _) => "error statuses",
        (true, false) => "errors, broken streams and hung requests",
        (true, true) => "errors and broken streams, and response times are not clearly longer",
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
        (!counts.has_causes(), "causes (some nodes run an earlier release)"),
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
