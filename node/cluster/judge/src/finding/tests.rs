//! Tables of situations, each with the verdict that it must get.

use super::{Verdict::*, *};
use crate::{
    blame::Blame::*,
    counts::{Outcomes, Phase::*, Sides},
};
use uuid::Uuid;

const ROUTE: Subject = Subject::Route(Uuid::nil());
const STAGE: Phase = Stage(100);

/// One situation. Both pairs are a number of failures and a number of requests.
#[derive(Clone, Debug)]
struct Case {
    subject: Subject,
    phase: Phase,
    age_s: u64,
    failure: Failure,
    blame: Blame,
    with: (u64, u64),
    without: (u64, u64),
}

fn case(failure: Failure, blame: Blame, with: (u64, u64), without: (u64, u64)) -> Case {
    Case {
        subject: ROUTE,
        phase: STAGE,
        age_s: 10,
        failure,
        blame,
        with,
        without,
    }
}

fn error(status: u16, cause: Cause) -> Failure {
    Failure::Error(status, cause, None, None)
}

impl Case {
    fn during(self, phase: Phase) -> Case {
        Case { phase, ..self }
    }

    fn verdict(&self) -> Option<Verdict> {
        // The route has always had 100 successes in ten seconds.
        let usual = 10 * troop_api_types::traffic::BASELINE_WINDOW_S;
        let sides = Sides::new([self.with.1 - self.with.0, 100, 100, usual].map(Outcomes::with));
        let group = Group {
            subject: self.subject,
            routes: [].into(),
            risks: [].into(),
            sides,
        };
        let counts = Counts {
            phase: self.phase,
            period_s: 10,
            age_s: self.age_s,
            moved_requests: None,
            routes: Sides::default(),
            targets: Sides::default(),
            callers: None,
        };
        let [changed, baseline] = [self.with, self.without].map(|(failures, all)| Share::of(failures, all));
        Comparison {
            groups: vec![&group],
            failure: &self.failure,
            blame: self.blame,
            changed,
            baseline,
        }
        .verdict(&counts, 1)
    }
}

#[track_caller]
fn check(rows: impl IntoIterator<Item = (Case, Option<Verdict>)>) {
    for (case, wanted) in rows {
        assert_eq!(case.verdict(), wanted, "{case:?}");
    }
}

#[test]
fn the_more_directly_a_change_causes_a_failure_the_less_evidence_is_needed() {
    let refused = |with, without| case(error(502, Cause::ConnectionRefused), Fault, with, without);
    let failed = |blame, with| case(error(500, Cause::UpstreamStatus), blame, with, (0, 1_000));
    check([
        (refused((0, 100), (0, 1_000)), None),
        (refused((2, 2), (0, 1_000)), Some(Suspicious)),
        (refused((3, 100), (0, 1_000)), Some(Harmful)),
        (refused((3, 100), (0, 10)), Some(Suspicious)),
        (refused((10, 1_000), (0, 10)), Some(Harmful)),
        (refused((3, 100), (0, 0)), Some(Harmful)),
        (refused((11, 100), (100, 1_000)), None),
        (failed(BackendError, (3, 100)), Some(Suspicious)),
        (failed(BackendError, (10, 100)), Some(Harmful)),
        (failed(SideEffect, (1, 100)), None),
        (failed(SideEffect, (30, 100)), Some(Harmful)),
    ]);
}

#[test]
fn a_refusal_is_asked_about_until_somebody_has_confirmed_it() {
    let refusal = case(error(401, Cause::PluginResponse), Refusal, (50, 100), (0, 1_000));
    let predicted = case(error(503, Cause::NoTarget), Fault, (50, 100), (0, 1_000));
    check([
        (refusal.clone(), Some(Refusing)),
        (refusal.clone().during(Committed), Some(Refusing)),
        (refusal.clone().during(Confirmed), None),
        (refusal.during(Accepted), None),
        (predicted.clone().during(Confirmed), Some(Harmful)),
        (predicted.during(Accepted), None),
    ]);
}

#[test]
fn a_rise_with_another_explanation_aborts_nothing() {
    let missing = |with| case(error(404, Cause::UpstreamStatus), SideEffect, with, (0, 1_000));
    let failing = case(
        error(500, Cause::UpstreamStatus),
        SideEffect,
        (50, 100),
        (0, 1_000),
    );
    let waiting = |with| case(Failure::Signal(Signal::Late(1)), SideEffect, with, (0, 1_000));
    let subject = Subject::NewRoute(Uuid::nil());
    check([
        (missing((100, 200)), Some(Unexplained)),
        (missing((50, 100)), Some(Harmful)),
        (
            Case {
                subject,
                ..missing((50, 100))
            },
            Some(Unexplained),
        ),
        (
            Case {
                subject,
                ..failing.clone()
            },
            Some(Harmful),
        ),
        (failing.during(Committed), Some(Unexplained)),
        (waiting((200, 1_000)), Some(Unexplained)),
        (
            Case {
                age_s: 3,
                ..waiting((80, 100))
            },
            Some(Unexplained),
        ),
        (waiting((80, 100)), Some(Harmful)),
    ]);
}

#[test]
fn slow_responses_are_asked_about_if_they_are_frequent_in_a_stage() {
    let slow = |with, without| case(Failure::Signal(Signal::Slow(4)), SideEffect, with, without);
    check([
        (slow((40, 40), (0, 1_000)), Some(Refusing)),
        (slow((20, 100), (0, 1_000)), None),
        (slow((40, 40), (950, 1_000)), None),
        (slow((40, 40), (0, 0)), None),
        (slow((40, 40), (0, 1_000)).during(Committed), None),
    ]);
}
