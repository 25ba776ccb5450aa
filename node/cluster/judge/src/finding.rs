//! Turns one comparison of rates into a verdict on a change. The more directly the change explains a rise, the less evidence
//! is needed. A clear rise that it does not explain is never ignored, but only makes a roll-out ask.

use crate::{
    blame::{Blame, HANG_MS},
    callers::Callers,
    comparison::Comparison,
    counts::{Counts, Phase},
    groups::{Group, Subject, usual_count},
    lost_successes::{accounts_for, are_all_there},
    measure::{Kind, Measure},
    statistics::Share,
};
use troop_api_types::signals::{LATE_MS, Signal};
use troop_traffic::Cause;

/// The minimum number of new failures of a changed entity that counts as proof of harm. With fewer failures, the stage continues.
pub(crate) const FAILURES_MIN: f64 = 3.0;
/// This many failures of a new kind always count, however rare they are. If a changed entity has failed, they are proof of harm.
const FAULTS_MAX: f64 = 10.0;
/// The thresholds of the test statistic for suspected harm and for proven harm, when a changed entity itself fails. The test is
/// repeated every second, so the proof threshold is set so that chance reaches it in fewer than one of 1,000 rollouts.
const DIRECT_LEVELS: [f64; 2] = [2.0, 8.0];
/// The thresholds of the test statistic for suspected and for proven harm, when the failure is a side effect. They are
/// higher, because other explanations are more likely.
const INDIRECT_LEVELS: [f64; 2] = [3.0, 12.0];
/// A failure rate must be 20 % above its baseline to be suspicious, and 50 % above it to count as proof.
const GROWTHS: [f64; 2] = [0.2, 0.5];
/// The minimum fraction of requests that a side effect must affect in order to count.
const INDIRECT_FLOOR: f64 = 0.005;
/// The minimum fraction of requests for short delays and client disconnects. It is higher than for other side effects,
/// because these are common on a busy machine.
const STALL_FLOOR: f64 = 0.05;
/// A time or a property of the content varies with the load and the mix of requests. A rise of its rate by this fraction of all
/// requests is more than such variation.
const FREQUENT_SHARE: f64 = 0.25;
/// The number of successes counts as normal if it is at least this fraction of the usual number.
const USUAL_MIN: f64 = 0.85;
/// The assumed number of 5xx responses per 100 requests for a changed backend that has no baseline traffic.
const UNKNOWN_BASELINE: u64 = 20;

/// The result of evaluating a change against its traffic. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No recent request reaches any entity that the change writes.
    Unaffected,
    Passed,
    /// Too few requests were served with the change to judge it.
    Untested,
    /// Failures may have risen, and more requests are needed to be sure.
    Suspicious,
    /// A measure is clearly worse, but the change may not be the cause.
    Unexplained,
    /// The change rejects requests that were served before it, slows them down or alters their responses. That may be intended.
    Refusing,
    Harmful,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Nothing,
    Suspicion,
    /// Failures of a new kind have occurred that are too rare for a proof, and too many to be ignored.
    NewFailures,
    Proof,
}

/// A reason other than the change for which a failure may have become more frequent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Explanation {
    /// Nothing that is known of the change explains the rise.
    Unknown,
    /// A scanner adds failing requests, whereas a change turns successes into failures.
    Scanner,
    /// The delays are too rare, or have begun too recently, to tell them from a busy machine.
    BusyMachine,
    /// The service did not fail during the stages, so its errors after the commit may come from an unrelated outage.
    Outage,
    /// A new route is compared with the other routes of its service, and may differ from them in everything but 5xx errors.
    NewRoute,
}

/// What the verdict on one comparison needs to know of the others.
#[derive(Clone, Copy)]
pub(crate) struct Context<'c> {
    pub counts: &'c Counts,
    /// The number of affected groups, and the number of remote ones. The thresholds grow with its logarithm, so that a change
    /// among many routes is not blamed by chance more often than a change of the only route.
    pub tests: [usize; 2],
    /// See [`crate::lost_successes::missing_successes`].
    pub missing_successes: f64,
}

impl Comparison<'_> {
    /// Returns this comparison without the callers that fail regardless of the change. A scanner then raises no
    /// suspicion, and a client with an expired key cannot hide that a changed rule rejects other clients.
    pub fn without_failing_callers(self, context: Context<'_>) -> Self {
        let has_errors = self.measure.is_client_error() && self.changed.failures > 0.0;
        let Some([clients, consumers]) = context.counts.callers.as_ref().filter(|_| has_errors) else {
            return self;
        };
        if self.groups[0].is_remote() && self.verdict(context).is_none() {
            return self;
        }
        // Behind a load balancer that is not trusted, a scanner has the address of all other clients.
        let is_one_address = Callers::of(clients).is_some_and(|callers| callers.are_one());
        if is_one_address && self.is_new_follow_up() && self.adds_to_usual_requests(context) {
            let left_out = self.changed.failures;
            let changed = Share::of(0, (self.changed.trials - left_out) as u64);
            return Comparison {
                changed,
                left_out,
                ..self
            };
        }
        let is_refusal = !self.measure.has_cause(Cause::UpstreamStatus);
        let of_served = |reports| {
            let [baseline, served] = Callers::of(reports)?.shares_of_served(is_refusal)?;
            let mut comparison = self.clone();
            // A group that counts both sides of a stage also has the errors that served callers got without the change.
            let has_both_sides = self.groups[0].is_compared_with_past() && context.counts.is_stage();
            let is_new = self.baseline.failures == 0.0;
            let of_other_side = if has_both_sides && is_new {
                baseline.failures
            } else {
                0.0
            };
            comparison.left_out = (comparison.changed.failures - served.failures - of_other_side).max(0.0);
            comparison.changed.failures -= comparison.left_out;
            comparison.changed.trials -= comparison.left_out;
            // The callers' counts without the change include the present, which a remote group leaves out.
            if !self.groups[0].is_remote() || baseline.value() < self.baseline.value() {
                comparison.baseline = baseline;
            }
            Some(comparison)
        };
        let verdict = |comparison: &Self| comparison.verdict(context);
        let is_by_rule = self.blame == Blame::Refusal;
        let by_client =
            of_served(clients).filter(|comparison| is_by_rule || verdict(comparison) <= verdict(&self));
        let best = by_client.unwrap_or_else(|| self.clone());
        // Also try per consumer, because callers that share one address can be told apart only by consumer.
        let by_consumer =
            of_served(consumers).filter(|comparison| is_by_rule && verdict(comparison) > verdict(&best));
        by_consumer.unwrap_or(best)
    }

    /// Returns the verdict for this comparison, or `None` if it shows no sign of harm.
    pub fn verdict(&self, context: Context<'_>) -> Option<Verdict> {
        let (counts, is_remote) = (context.counts, self.groups[0].is_remote());
        if self.changed.failures == 0.0 || self.is_tolerated(counts.phase) || self.is_variation(context) {
            return None;
        }
        match (
            self.evidence(context.tests[usize::from(is_remote)]),
            self.other_explanation(context),
        ) {
            (Evidence::Nothing, _) => None,
            // Some measure of some route always looks suspicious, and waiting for each would make every roll-out long.
            (Evidence::Suspicion | Evidence::NewFailures, _) if is_remote && !self.is_new_follow_up() => None,
            (Evidence::Suspicion, _) if self.measure.kind() == Kind::Time && !self.is_frequent() => None,
            (Evidence::Suspicion, _) => Some(Verdict::Suspicious),
            (Evidence::NewFailures, _) | (Evidence::Proof, Some(_)) => Some(Verdict::Unexplained),
            (Evidence::Proof, None) if self.may_be_intended() => Some(Verdict::Refusing),
            (Evidence::Proof, None) => Some(Verdict::Harmful),
        }
    }

    /// Returns whether the measure is worse, and an operator has confirmed that.
    pub fn is_accepted(&self, phase: Phase) -> bool {
        self.is_tolerated(phase) && self.evidence(1) > Evidence::Suspicion
    }

    fn may_be_intended(&self) -> bool {
        matches!(
            self.blame,
            Blame::Refusal | Blame::SideRefusal | Blame::Unexplained
        )
    }

    /// Returns whether a confirmation of the change covers this measure.
    fn is_tolerated(&self, phase: Phase) -> bool {
        let is_predictable =
            self.measure.has_cause(Cause::NoTarget) || self.measure.has_cause(Cause::PluginResponse);
        match phase {
            Phase::Stage(_) | Phase::Guard | Phase::Committed => false,
            Phase::Confirmed => self.may_be_intended(),
            Phase::Accepted => self.may_be_intended() || is_predictable,
        }
    }

    /// Returns whether clients have begun to get what follows from a wrong link or a lost cookie: a refusal or a redirect by the
    /// backend of an affected route, or no route at all.
    fn is_new_follow_up(&self) -> bool {
        let is_typical = matches!(
            self.measure,
            Measure::Error(401 | 403 | 404, Cause::UpstreamStatus, ..) | Measure::Signal(Signal::Redirect)
        );
        let may_follow = match self.groups[0].subject {
            Subject::FollowUps(_) => is_typical,
            Subject::ClientErrors(_) => self.measure.has_cause(Cause::NoRoute),
            _ => false,
        };
        may_follow && self.baseline.failures == 0.0
    }

    /// Returns whether the errors have clearly come on top of the usual successes. Those of a wrong link replace successes.
    fn adds_to_usual_requests(&self, context: Context<'_>) -> bool {
        let (counts, sides) = (context.counts, self.groups.iter().map(|group| &group.sides));
        let past: u64 = sides.clone().map(|sides| sides.past.successes).sum();
        let now: u64 = sides.map(|sides| sides.changed.successes).sum();
        let usual = past as f64 / counts.past_s() * counts.age_s as f64;
        !self.replaces_successes(context) && are_all_there(now as f64, usual, self.changed.failures)
    }

    /// Returns whether traffic varies this much by itself, however significant the difference is.
    fn is_variation(&self, context: Context<'_>) -> bool {
        match (self.measure.kind(), self.groups[0].subject) {
            (_, Subject::ClientErrors(_) | Subject::FollowUps(_)) => {
                !self.is_new_follow_up() && !self.replaces_successes(context)
            }
            // Response times follow the load, so a rare slowdown counts only beside traffic of the same moment.
            (Kind::Time, _) => !self.is_frequent() && !context.counts.is_stage(),
            (Kind::Content, _) => {
                let is_new_or_universal = self.baseline.failures == 0.0 || self.changed.value() == 1.0;
                !self.is_frequent() && !is_new_or_universal
            }
            _ => false,
        }
    }

    /// Returns the thresholds of the test statistic, and the fraction of requests that the measure must affect.
    fn thresholds(&self) -> ([f64; 2], f64) {
        match self.blame {
            _ if self.may_be_stall() => (INDIRECT_LEVELS, STALL_FLOOR),
            blame if blame.is_indirect() => (INDIRECT_LEVELS, INDIRECT_FLOOR),
            _ => (DIRECT_LEVELS, 0.0),
        }
    }

    fn evidence(&self, tests: usize) -> Evidence {
        let ((levels, floor), has_baseline) = (self.thresholds(), self.baseline.trials > 0.0);
        let baseline = match self.measure.status() {
            500.. if !has_baseline && self.blame == Blame::BackendError => Share::of(UNKNOWN_BASELINE, 100),
            _ => self.baseline,
        };
        let rises = GROWTHS.map(|growth| self.changed.rise_over(baseline, growth, floor));
        let exceeds = |step: usize| rises[step] > levels[step] + (tests as f64).ln();
        // The traffic fails in a way in which it did not fail without the change.
        let is_new = self.baseline.failures == 0.0 && self.changed.failures > 0.0;
        let are_many_new = is_new && self.changed.failures >= FAULTS_MAX;
        let evidence = match self.blame {
            _ if exceeds(1) => Evidence::Proof,
            Blame::Fault if are_many_new || (is_new && !has_baseline) => Evidence::Proof,
            // A short baseline may lack a failure by chance, so a new failure is proof only if it is beyond that chance.
            Blame::Fault | Blame::Refusal if is_new && has_baseline => match rises[0] > levels[0] {
                true => Evidence::Proof,
                false => Evidence::Suspicion,
            },
            _ if are_many_new
                && self.is_harm_in_itself()
                && self.changed.difference(baseline) > levels[0] =>
            {
                Evidence::NewFailures
            }
            _ if exceeds(0) => Evidence::Suspicion,
            // The traffic before the change may be short, and the stage goes on until these errors are many or rare.
            _ if self.is_new_follow_up() && self.changed.difference(baseline) > DIRECT_LEVELS[0] => {
                Evidence::Suspicion
            }
            _ => Evidence::Nothing,
        };
        let is_rare =
            self.changed.failures < FAILURES_MIN && *self.measure != Measure::Signal(Signal::BusyWorker);
        // A slow client that follows a wrong link has had time for only one or two errors when a short stage ends.
        let may_go_on = matches!(self.groups[0].subject, Subject::FollowUps(_)) && self.is_new_follow_up();
        match evidence {
            _ if is_rare && self.groups[0].is_remote() && !may_go_on => Evidence::Nothing,
            Evidence::Proof if is_rare => Evidence::Suspicion,
            evidence => evidence,
        }
    }

    fn is_harm_in_itself(&self) -> bool {
        matches!(self.measure.kind(), Kind::Failure | Kind::Symptom) && !self.may_be_stall()
    }

    fn is_frequent(&self) -> bool {
        self.changed.value() >= self.baseline.value() + FREQUENT_SHARE
    }

    fn may_be_stall(&self) -> bool {
        match self.measure {
            Measure::Signal(Signal::Late(step)) => LATE_MS[usize::from(*step)] < HANG_MS,
            Measure::LateError(_) => true,
            measure => measure.has_cause(Cause::ClientClosed) || measure.kind() == Kind::Time,
        }
    }

    /// Returns whether successes are missing that can have become the additional errors of this comparison.
    fn replaces_successes(&self, context: Context<'_>) -> bool {
        let errors = self.changed.failures - self.baseline.value() * self.changed.trials;
        accounts_for(context.missing_successes, errors)
    }

    fn other_explanation(&self, context: Context<'_>) -> Option<Explanation> {
        let counts = context.counts;
        let has_usual_successes = |group: &&Group| {
            let successes = group.sides.map(|outcomes| outcomes.successes);
            successes.changed > 0 && successes.changed as f64 >= USUAL_MIN * usual_count(counts, &successes)
        };
        let adds_requests = self.groups.iter().all(has_usual_successes);
        let is_lasting = self.is_frequent() && counts.age_s * 1_000 >= u64::from(HANG_MS);
        // Beside traffic of the same moment, other times or contents on an affected route are the change's own doing.
        let is_own_doing = counts.is_stage()
            && !self.groups[0].is_remote()
            && matches!(self.measure.kind(), Kind::Time | Kind::Content);
        match (self.groups[0].subject, self.blame, self.measure.status()) {
            (Subject::ServerName, ..) if adds_requests => Some(Explanation::Scanner),
            (_, Blame::SideEffect | Blame::SideRefusal, 401 | 403 | 404)
                if adds_requests && !self.replaces_successes(context) =>
            {
                Some(Explanation::Scanner)
            }
            _ if self.may_be_stall() && !is_lasting => Some(Explanation::BusyMachine),
            (_, Blame::Unexplained, _) if !is_own_doing => Some(Explanation::Unknown),
            (_, Blame::SideEffect, _)
                if counts.phase == Phase::Committed && !self.measure.is_client_error() =>
            {
                Some(Explanation::Outage)
            }
            (Subject::NewRoute(_), blame, ..500) if blame != Blame::Fault => Some(Explanation::NewRoute),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
