//! The leader's periodic check of a change that all nodes serve, which is either a guarded change or a committed
//! rollout. A guard ends when its time is up. A committed rollout is monitored until the traffic comparison reaches a
//! result, and may then ask for a confirmation.

use super::{
    counts::Counter,
    rollout::{OVERTIME_MAX_MS, stage_deadline_ms},
    silence::{Presence, STALL_MAX_MS},
    watched_change::WatchedChange,
};
use troop_api_types::guards::{Advice, GuardState};
use troop_judge::{EXTENSION_MAX_S, Judgement, Phase, Report, Verdict, judge};
use troop_writer::guards::GuardRow;

/// How often progress is stored while error rates are being compared, so that clients that poll the guard see recent data.
pub(super) const STORED_EVERY_COMPARING_MS: u64 = 2_000;
/// The maximum number of harmed route ids stored with a guard. It is small because the store keeps a thousand ended guards.
const HARMED_ROUTES_MAX: usize = 32;

pub(super) enum Decision {
    /// The guard stays pending. The flag says whether its progress should be stored now.
    GoOn(bool),
    Keep(GuardState, String),
    Undo(String),
    /// The harm is only a side effect of this change. The change is undone, unless another change has directly harmed
    /// the same traffic.
    UndoForSideEffect(String),
}

pub(super) struct Observation {
    judgement: Judgement,
    /// Whether the harm that was found is caused only by a credential revocation in the change.
    is_by_revocation: bool,
    /// The traffic report for requests with the change. It also shows which nodes responded.
    pub(super) report: Report,
}

pub(super) async fn observe(counter: Counter<'_>) -> Observation {
    let (watched, counts) = (counter.watched, counter.of_guard(None).await);
    let (mut judgement, mut is_by_revocation) = (judge(&watched.change, &counts), false);
    if let (Some(rest), Verdict::Refusing | Verdict::Harmful) =
        (&watched.without_revocations, judgement.verdict)
    {
        match judge(rest, &counts) {
            of_rest if of_rest.verdict >= Verdict::Refusing => judgement = of_rest,
            _ => is_by_revocation = true,
        }
    }
    // If the last third of the elapsed time shows no harm although the change is still served, the errors came from a
    // temporary incident or a scanner.
    let periods = match judgement.verdict {
        Verdict::Unexplained => 1,
        Verdict::Suspicious => 4,
        _ => u64::MAX,
    };
    if counts.phase == Phase::Committed && counts.age_s / counts.period_s.max(1) >= periods {
        let last_s = counts.period_s.max(counts.age_s / 3);
        let lately = judge(&watched.change, &counter.of_guard(Some(last_s)).await);
        if lately.verdict == Verdict::Passed {
            let text = format!(
                "in the last {last_s} s, {}; earlier, {}",
                lately.text, judgement.text
            );
            judgement = Judgement { text, ..lately };
            judgement.extension_s = 0;
        }
    }
    Observation {
        judgement,
        is_by_revocation,
        report: counts.routes.changed,
    }
}

/// Turns an observation into a decision, and updates the progress in `row`. Returns `None` while the comparison
/// continues or the guard is waiting for a confirmation.
pub(super) fn conclude(
    row: &mut GuardRow,
    watched: &WatchedChange,
    seen: Observation,
    presence: Presence,
) -> Option<Decision> {
    let (verdict, advice, mut text) = (seen.judgement.verdict, seen.judgement.advice, seen.judgement.text);
    row.traffic = Some(seen.judgement.traffic);
    row.measures = seen.judgement.measures;
    let confirmation = row.confirmation().map(str::to_owned);
    let may_ask = row.committed.is_some() && confirmation.is_none() && !seen.is_by_revocation;
    let mut state = match verdict {
        _ if seen.is_by_revocation => {
            text += ", but errors never bring a revoked credential back";
            // A change that touches only consumers and credentials is meant to reject requests, so it is not reported
            // as a failed undo.
            match watched.goes_beyond_callers[0] {
                true => GuardState::UndoFailed,
                false => GuardState::Inconclusive,
            }
        }
        Verdict::Harmful | Verdict::Refusing if verdict == Verdict::Harmful || !may_ask => {
            let mut routes = Vec::from_iter(watched.change.routes().into_iter().flatten());
            if routes.len() > HARMED_ROUTES_MAX {
                routes.clear();
            }
            (row.is_harmful, row.harmed_routes) = (true, watched.is_compiled.then_some(routes));
            return Some(match seen.judgement.is_side_effect {
                true => Decision::UndoForSideEffect(text),
                false => Decision::Undo(text),
            });
        }
        // A committed rollout has already been tested in its stages, so a lack of requests does not count against it.
        _ if verdict == Verdict::Passed || row.committed.is_some() => GuardState::Passed,
        _ => GuardState::Inconclusive,
    };
    let extension_s = match verdict {
        _ if row.committed.is_none() => 0,
        // A change that was confirmed manually because it had too little traffic is tested only now, so monitor it for
        // as long as possible.
        Verdict::Untested if confirmation.is_some() => EXTENSION_MAX_S,
        _ => seen.judgement.extension_s,
    };
    let mut ends_ms = row.watch_ms.unwrap_or(0) + 1_000 * extension_s;
    if let Some(progress) = row.committed.as_mut().map(|rollout| &mut rollout.progress) {
        let is_due = row.elapsed_ms >= ends_ms || verdict == Verdict::Refusing || progress.needs_confirmation;
        progress.stop_asking();
        if may_ask && advice == Advice::Undo && is_due {
            progress.ask(advice);
            row.is_harmful = row.elapsed_ms >= deadline_ms(row);
            row.reason = format!("waits for a confirmation; {text}");
            return row
                .is_harmful
                .then(|| Decision::Undo(format!("not confirmed; {text}")));
        }
    }
    if matches!(presence, Presence::Stalled(_)) && state == GuardState::Passed {
        ends_ms += STALL_MAX_MS;
    }
    if let Presence::Stalled(absence) | Presence::Lost(absence) = presence
        && state != GuardState::UndoFailed
    {
        (state, text) = (GuardState::Inconclusive, format!("{absence}; {text}"));
    }
    if let Some(confirmation) = confirmation.filter(|_| state != GuardState::UndoFailed) {
        (state, text) = (GuardState::Confirmed, format!("{confirmation}; {text}"));
    }
    // If the change has other parts besides the revocation, keep comparing. Those parts may still prove harmful and can
    // then be undone.
    let has_nothing_to_undo = state == GuardState::UndoFailed && !watched.goes_beyond_callers[1];
    row.is_comparing = !has_nothing_to_undo && row.elapsed_ms < ends_ms;
    row.reason = match (row.is_comparing, row.confirm_ms) {
        (true, _) => text,
        (false, Some(_)) => format!("waits for a confirmation; {text}"),
        (false, None) => return Some(Decision::Keep(state, text)),
    };
    None
}

/// Returns the elapsed time at which a guard or rollout stage ends, or at which its wait for a confirmation expires.
pub(crate) fn deadline_ms(row: &GuardRow) -> u64 {
    let watch_ms = row.watch_ms.unwrap_or(0);
    match (&row.rollout, &row.committed) {
        (Some(rollout), _) => stage_deadline_ms(row, rollout),
        (_, Some(committed)) if committed.progress.needs_confirmation => watch_ms + OVERTIME_MAX_MS,
        _ => row.confirm_ms.unwrap_or(watch_ms),
    }
}
