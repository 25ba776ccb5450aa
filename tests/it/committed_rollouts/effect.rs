//! The oracle, which compares the clients' own records without and with a change.

use super::clients::{DAMAGED_BODY, Record, Run};
use std::time::Duration;

/// A job is clearly slower if it usually takes this many times as long as before, and at least [`NOTICEABLE`] longer.
const SLOWER_FACTOR: u32 = 6;
const NOTICEABLE: Duration = Duration::from_millis(120);

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    None,
    /// Some runs failed or were slow, but too few to demand that a short roll-out sees them. Or only bodies are damaged.
    Slight,
    /// A client fails in half of its runs or is clearly slower, or a fifth of the runs on a route fail.
    Clear(String),
}

/// `before` has only clients whose runs have all succeeded.
pub fn effect(before: &Record, after: &Record) -> Effect {
    let mut is_slight = false;
    for (client, runs) in after {
        let of_route = after.iter().filter(|(other, _)| other.route == client.route);
        let failed_on_route = failed_share(&Vec::from_iter(of_route.flat_map(|(_, runs)| runs.clone())));
        if let Some(failure) = runs.iter().find_map(|run| run.failure.as_ref()) {
            if failure != DAMAGED_BODY && (failed_share(runs) >= 0.5 || failed_on_route >= 0.2) {
                return Effect::Clear(format!("{client:?}: {failure}"));
            }
            is_slight = true;
        }
        for kind in [0, 1] {
            let [old, new] = [&before[client], runs].map(|runs| sorted_times(runs, kind));
            // The earlier time is that of a slow run, because a route may have had a slow target all along.
            let (earlier, usual) = (old[old.len() * 9 / 10], new[new.len() / 2]);
            if usual > (earlier * SLOWER_FACTOR).max(earlier + NOTICEABLE) {
                return Effect::Clear(format!("{client:?}: took {usual:?} instead of {earlier:?}"));
            }
            is_slight |= new[new.len() - 1] > old[old.len() - 1] + NOTICEABLE;
        }
    }
    if is_slight { Effect::Slight } else { Effect::None }
}

fn failed_share(runs: &[Run]) -> f64 {
    runs.iter().filter(|run| run.failure.is_some()).count() as f64 / runs.len() as f64
}

fn sorted_times(runs: &[Run], kind: usize) -> Vec<Duration> {
    let mut times = Vec::from_iter(runs.iter().map(|run| run.times[kind]));
    times.sort();
    times
}
