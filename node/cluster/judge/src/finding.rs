//! Turns one comparison of failure rates into a verdict on a change. The more directly the change can cause the
//! failure, the less evidence is needed.

use crate::{
    blame::{Blame, HANG_MS},
    callers::Callers,
    comparison::Comparison,
    counts::{Counts, Failure, Phase},
    groups::{Group, Subject, usual_count},
    statistics::Share,
};
use troop_api_types::signals::{LATE_MS, Signal};
use troop_traffic::Cause;

/// The minimum number of new failures of a changed entity that counts as proof of harm. With fewer failures, the stage continues.
pub(crate) const FAILURES_MIN: f64 = 3.0;
/// This many new failures of a changed entity count as proof of harm, even if there were hardly any requests before the change.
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
/// Short delays and slow responses prove harm only if their rate exceeds the baseline by at least this fraction of all requests.
const SLOW_SHARE: f64 = 0.25;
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
    /// Failures have risen, but an incident or a scanner would look the same.
    Unexplained,
    /// The change rejects requests that were served before it, or slows them down. Either may be intended.
    Refusing,
    Harmful,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    Nothing,
    Suspicion,
    Proof,
}

/// A reason other than the change for which a failure may have become more frequent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Explanation {
    /// A scanner adds failing requests, whereas a change turns successes into failures.
    Scanner,
    /// The delays are too rare, or have begun too recently, to tell them from a busy machine.
    BusyMachine,
    /// The service did not fail during the stages, so its errors after the commit may come from an unrelated outage.
    Outage,
    /// A new route is compared with the other routes of its service, and may differ from them in everything but 5xx errors.
    NewRoute,
}

impl Comparison<'_> {
    /// Returns whether this failure is a 4xx error, for which per-caller counts can give more information.
    pub fn is_about_callers(&self) -> bool {
        (400..499).contains(&self.failure.status())
    }

    /// Returns this comparison without the callers that fail regardless of the change. A scanner then raises no
    /// suspicion, and a client with an expired key cannot hide that a changed rule rejects other clients. `tests` is
    /// the number of groups being compared.
    pub fn without_failing_callers(self, counts: &Counts, tests: usize) -> Self {
        let Some([clients, consumers]) = counts.callers.as_ref().filter(|_| self.is_about_callers()) else {
            return self;
        };
        let is_refusal = !self.failure.has_cause(Cause::UpstreamStatus);
        let of_served = |reports| {
            let ([baseline, served], mut comparison) =
                (Callers::of(reports)?.shares_of_served(is_refusal)?, self.clone());
            let excused = (comparison.changed.failures - served.failures).max(0.0);
            comparison.changed.failures -= excused;
            (comparison.changed.trials, comparison.baseline) =
                (comparison.changed.trials - excused, baseline);
            Some(comparison)
        };
        let verdict = |comparison: &Self| comparison.verdict(counts, tests);
        let is_by_rule = self.blame == Blame::Refusal;
        let by_client =
            of_served(clients).filter(|comparison| is_by_rule || verdict(comparison) <= verdict(&self));
        let best = by_client.unwrap_or_else(|| self.clone());
        // Also try per consumer, because callers that share one address can be told apart only by consumer.
        let by_consumer =
            of_served(consumers).filter(|comparison| is_by_rule && verdict(comparison) > verdict(&best));
        by_consumer.unwrap_or(best)
    }

    /// Returns the verdict for this comparison, or `None` if it shows no sign of harm. `tests` is the number of groups
    /// being compared. The thresholds grow with its logarithm, so that a change to many routes is not blamed by chance
    /// more often than a change to one route.
    pub fn verdict(&self, counts: &Counts, tests: usize) -> Option<Verdict> {
        if self.is_exempt(counts.phase) {
            return None;
        }
        match (self.evidence(tests), self.other_explanation(counts)) {
            (Evidence::Nothing, _) => None,
            (Evidence::Suspicion, _) => Some(Verdict::Suspicious),
            (Evidence::Proof, Some(_)) => Some(Verdict::Unexplained),
            (Evidence::Proof, None) if self.may_be_intended() => Some(Verdict::Refusing),
            (Evidence::Proof, None) => Some(Verdict::Harmful),
        }
    }

    fn may_be_intended(&self) -> bool {
        matches!(self.blame, Blame::Refusal | Blame::SideRefusal) || self.failure.is_slowness()
    }

    /// Returns whether the failure is not held against the change at all.
    fn is_exempt(&self, phase: Phase) -> bool {
        let is_predictable =
            self.failure.has_cause(Cause::NoTarget) || self.failure.has_cause(Cause::PluginResponse);
        match phase {
            Phase::Stage(_) => {
                self.failure.is_slowness() && (self.baseline.trials == 0.0 || !self.is_frequent())
            }
            // Response times follow the load, so they are only compared with those of the same moment.
            Phase::Guard | Phase::Committed => self.failure.is_slowness(),
            Phase::Confirmed => self.may_be_intended(),
            Phase::Accepted => self.may_be_intended() || is_predictable,
        }
    }

    /// Returns the thresholds of the test statistic, and the fraction of requests that the failure must affect.
    fn thresholds(&self) -> ([f64; 2], f64) {
        match self.blame {
            _ if self.failure.is_slowness() => (INDIRECT_LEVELS, SLOW_SHARE),
            _ if self.may_be_stall() => (INDIRECT_LEVELS, STALL_FLOOR),
            Blame::SideEffect | Blame::SideRefusal => (INDIRECT_LEVELS, INDIRECT_FLOOR),
            Blame::Fault | Blame::Refusal | Blame::BackendError => (DIRECT_LEVELS, 0.0),
        }
    }

    fn evidence(&self, tests: usize) -> Evidence {
        let ((levels, floor), has_baseline) = (self.thresholds(), self.baseline.trials > 0.0);
        let baseline = match self.failure.status() {
            500.. if !has_baseline && self.blame == Blame::BackendError => Share::of(UNKNOWN_BASELINE, 100),
            _ => self.baseline,
        };
        let rises = GROWTHS.map(|growth| self.changed.rise_over(baseline, growth, floor));
        let exceeds = |step: usize| rises[step] > levels[step] + (tests as f64).ln();
        // A changed entity fails in a way in which nothing failed before.
        let is_new = self.baseline.failures == 0.0 && self.changed.failures > 0.0;
        let evidence = match self.blame {
            _ if exceeds(1) => Evidence::Proof,
            Blame::Fault if is_new && (!has_baseline || self.changed.failures >= FAULTS_MAX) => {
                Evidence::Proof
            }
            // A short baseline may lack a failure by chance, so a new failure is proof only if it is beyond that chance.
            Blame::Fault | Blame::Refusal if is_new && has_baseline => match rises[0] > levels[0] {
                true => Evidence::Proof,
                false => Evidence::Suspicion,
            },
            _ if exceeds(0) => Evidence::Suspicion,
            _ => Evidence::Nothing,
        };
        let is_rare =
            self.changed.failures < FAILURES_MIN && *self.failure != Failure::Signal(Signal::BusyWorker);
        match evidence {
            Evidence::Proof if is_rare => Evidence::Suspicion,
            evidence => evidence,
        }
    }

    fn is_frequent(&self) -> bool {
        self.changed.value() >= self.baseline.value() + SLOW_SHARE
    }

    fn may_be_stall(&self) -> bool {
        match self.failure {
            Failure::Signal(Signal::Late(step)) => LATE_MS[usize::from(*step)] < HANG_MS,
            failure => failure.has_cause(Cause::ClientClosed) || failure.is_slowness(),
        }
    }

    fn other_explanation(&self, counts: &Counts) -> Option<Explanation> {
        let has_usual_successes = |group: &&Group| {
            let successes = group.sides.map(|outcomes| outcomes.successes);
            successes.changed > 0 && successes.changed as f64 >= USUAL_MIN * usual_count(counts, &successes)
        };
        let adds_requests = self.groups.iter().all(has_usual_successes);
        let is_lasting = self.is_frequent() && counts.age_s * 1_000 >= u64::from(HANG_MS);
        match (self.groups[0].subject, self.blame, self.failure.status()) {
            (Subject::ServerName, ..) if adds_requests => Some(Explanation::Scanner),
            (_, Blame::SideEffect | Blame::SideRefusal, 401 | 403 | 404) if adds_requests => {
                Some(Explanation::Scanner)
            }
            _ if self.may_be_stall() && !is_lasting => Some(Explanation::BusyMachine),
            (_, Blame::SideEffect, _) if counts.phase == Phase::Committed && !self.is_about_callers() => {
                Some(Explanation::Outage)
            }
            (Subject::NewRoute(_), blame, ..500) if blame != Blame::Fault => Some(Explanation::NewRoute),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
