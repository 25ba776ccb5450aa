//! Tables of situations, each with the verdict that it must get.

use super::{Verdict::*, *};
use crate::{
    blame::Blame::{BackendError, Fault, Refusal, SideEffect},
    counts::{Phase::*, Sides},
    outcomes::Outcomes,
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
    measure: Measure,
    blame: Blame,
    with: (u64, u64),
    without: (u64, u64),
}

fn case(measure: Measure, blame: Blame, with: (u64, u64), without: (u64, u64)) -> Case {
    Case {
        subject: ROUTE,
        phase: STAGE,
        age_s: 10,
        measure,
        blame,
        with,
        without,
    }
}

fn error(status: u16, cause: Cause) -> Measure {
    Measure::Error(status, cause, None, None)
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
            all_routes: Sides::default(),
            targets: Sides::default(),
            callers: None,
        };
        let [changed, baseline] = [self.with, self.without].map(|(failures, all)| Share::of(failures, all));
        Comparison {
            groups: vec![&group],
            measure: &self.measure,
            left_out: 0.0,
            blame: self.blame,
            changed,
            baseline,
        }
        .verdict(Context {
            counts: &counts,
            tests: [1; 2],
            missing_successes: 0.0,
        })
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
    let waiting = |with| case(Measure::Signal(Signal::Late(1)), SideEffect, with, (0, 1_000));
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
fn slow_responses_are_asked_about_and_a_guard_reports_them_if_they_are_frequent() {
    let slow = |with, without| {
        case(
            Measure::Signal(Signal::Slow(4)),
            Blame::Unexplained,
            with,
            without,
        )
    };
    check([
        (slow((40, 40), (0, 1_000)), Some(Refusing)),
        (slow((5, 100), (0, 1_000)), None),
        (slow((200, 1_000), (0, 1_000)), Some(Unexplained)),
        (slow((40, 40), (950, 1_000)), None),
        (slow((40, 40), (0, 0)), None),
        (slow((40, 40), (0, 1_000)).during(Guard), Some(Unexplained)),
        (slow((200, 1_000), (0, 1_000)).during(Guard), None),
    ]);
}

#[test]
fn a_failure_that_the_change_does_not_explain_is_asked_about_and_never_aborts() {
    let failed = |with, without| {
        case(
            error(401, Cause::UpstreamStatus),
            Blame::Unexplained,
            with,
            without,
        )
    };
    check([
        (failed((48, 132), (52, 1_002)), Some(Unexplained)),
        (failed((100, 100), (0, 1_000)).during(Guard), Some(Unexplained)),
        (failed((10, 10_000), (0, 90_000)), Some(Unexplained)),
        (failed((9, 10_000), (0, 90_000)), None),
        (failed((7, 132), (52, 1_002)), None),
    ]);
}

#[test]
fn content_counts_if_it_appears_becomes_universal_or_shifts_far() {
    let empty = |with, without| {
        case(
            Measure::Signal(Signal::EmptyBody),
            Blame::Unexplained,
            with,
            without,
        )
    };
    check([
        (empty((100, 1_000), (0, 10_000)), Some(Refusing)),
        (empty((1_000, 1_000), (9_000, 10_000)), Some(Refusing)),
        (empty((600, 1_000), (2_000, 10_000)), Some(Refusing)),
        (empty((400, 1_000), (2_000, 10_000)), None),
        (empty((100, 100), (0, 1_000)).during(Guard), Some(Unexplained)),
        (empty((100, 100), (0, 1_000)).during(Confirmed), None),
    ]);
}

#[test]
fn new_follow_up_errors_of_an_affected_route_keep_the_stage_going_until_they_are_many() {
    for (with, without, expected) in [
        ((1, 90), (0, 100), None),
        ((2, 30), (0, 100), Some(Suspicious)),
        ((5, 94), (0, 100), Some(Suspicious)),
        ((12, 200), (0, 100), Some(Unexplained)),
        ((5, 94), (3, 100), None),
    ] {
        let case = Case {
            subject: Subject::FollowUps(Uuid::nil()),
            ..case(
                error(404, Cause::UpstreamStatus),
                Blame::Unexplained,
                with,
                without,
            )
        };
        assert_eq!(case.verdict(), expected, "{case:?}");
    }
}
