//! Corrects the wall clock of this process while that of its machine differs from the time of the cluster. Otherwise the
//! node would hide entities that have not expired, and stamp new ones so that others hide them or keep them too long.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use troop_health::clocks::DIFFERENCE_MAX_MS;
use troop_stdx::clock::{Origin, correct, corrected, now_ms, system_ms};
use troop_topics::{Reach, Topic};

/// The time of the source: milliseconds since 1970 in eight bytes, and whether voters agree on it in one.
pub(crate) const TIME: Topic = Topic::new("time")
    .reaching(Reach::Source)
    .with_extra_time(ROUND_TRIP_MAX);
/// A smaller change of the correction is an error of measurement, and would make the clock step back and forth.
const STEP_MIN_MS: u64 = 500;
/// A reply that took longer, as after a pause of the process, says too little about the clock in it.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct ClusterTime(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// The clock on which a majority of at least three voters has agreed at the last comparison.
    agreed: Option<Origin>,
    source: Option<SourceTime>,
}

/// The result of comparing clocks: the time of the others minus that of this machine, in milliseconds.
#[derive(Clone, Copy)]
pub(crate) enum Comparison {
    /// With a majority of at least three voters.
    Agreed(i64),
    /// With all of fewer voters, or with a source that knows no agreed time. Such a clock is no better than any other,
    /// and a fault of it must not spread to all nodes. So it can end a correction, but not begin one.
    Unconfirmed(i64),
    Undecided,
}

/// What an edge has measured at its source.
#[derive(Clone, Copy)]
pub(crate) struct SourceTime {
    /// The source's time minus that of this machine.
    pub(crate) ahead_ms: i64,
    pub(crate) round_trip: Duration,
}

impl ClusterTime {
    /// `compared_with`: the clock of this machine when the comparison began.
    pub(crate) fn record(&self, comparison: Comparison, compared_with: Origin) {
        let machine = Origin::of_machine();
        // Nobody knows which replies came before the jump.
        if machine.distance_ms(compared_with) >= STEP_MIN_MS {
            return self.adjust();
        }
        let mut known = self.known();
        known.agreed = match comparison {
            Comparison::Agreed(ahead_ms) => Some(machine.plus_ms(ahead_ms)),
            Comparison::Unconfirmed(_) | Comparison::Undecided => None,
        };
        let right = match comparison {
            Comparison::Unconfirmed(ahead_ms) if ahead_ms.unsigned_abs() <= DIFFERENCE_MAX_MS => None,
            _ => known.agreed.or(corrected()),
        };
        follow(right, machine);
    }

    /// Also without a comparison, the correction must end when somebody sets the clock of the machine.
    pub(crate) fn adjust(&self) {
        let _turn = self.known();
        follow(corrected(), Origin::of_machine());
    }

    /// Empty if the clock of this node has jumped since the last comparison: edges would follow it.
    pub(crate) fn to_reply(&self) -> Vec<u8> {
        let (agreed, time_ms) = (self.known().agreed, now_ms());
        let own = corrected().unwrap_or_else(Origin::of_machine);
        if agreed.is_some_and(|agreed| agreed.distance_ms(own) > DIFFERENCE_MAX_MS) {
            return Vec::new();
        }
        let mut reply = time_ms.to_le_bytes().to_vec();
        reply.push(agreed.is_some().into());
        reply
    }

    /// Takes the reply of the source of this edge.
    pub(crate) fn record_source(&self, reply: &[u8], round_trip: Duration) {
        let Some((time, flags)) = reply.split_first_chunk() else {
            return;
        };
        let machine = Origin::of_machine();
        let Some(ahead_ms) = ahead_ms(u64::from_le_bytes(*time), round_trip) else {
            return;
        };
        self.known().source = Some(SourceTime { ahead_ms, round_trip });
        let comparison = match flags.first() {
            Some(1) => Comparison::Agreed(ahead_ms),
            _ => Comparison::Unconfirmed(ahead_ms),
        };
        self.record(comparison, machine);
    }

    pub(crate) fn source(&self) -> Option<SourceTime> {
        self.known().source
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How far a clock is ahead of this machine's, by a reply that has just arrived.
pub(crate) fn ahead_ms(clock_ms: u64, round_trip: Duration) -> Option<i64> {
    let own_ms = system_ms().saturating_sub(round_trip.as_millis() as u64 / 2);
    clock_ms
        .checked_signed_diff(own_ms)
        .filter(|_| round_trip <= ROUND_TRIP_MAX)
}

/// Uses the clock `right` if that of the machine differs from it.
fn follow(right: Option<Origin>, machine: Origin) {
    let before = corrected();
    let after = right.and_then(|right| next_correction(before, right, machine));
    correct(after);
    match (before, after) {
        (None, Some(_)) => tracing::warn!(
            correction_ms = now_ms().checked_signed_diff(system_ms()),
            "the clock of this machine is wrong; using the time of the cluster"
        ),
        (Some(_), None) => tracing::info!("the clock of this machine is right again"),
        _ => {}
    }
}

/// A correction ends at half the difference at which it begins, so that a clock near the limit does not jump. It does
/// end, because the monotonic clock stands still while a machine is suspended.
fn next_correction(current: Option<Origin>, right: Origin, machine: Origin) -> Option<Origin> {
    let limit_ms = match current {
        None => DIFFERENCE_MAX_MS,
        Some(_) => DIFFERENCE_MAX_MS / 2,
    };
    let steady = current.filter(|current| current.distance_ms(right) < STEP_MIN_MS);
    (right.distance_ms(machine) > limit_ms).then(|| steady.unwrap_or(right))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wrong_clock_is_corrected_and_the_correction_is_steady() {
        let (machine, mut current) = (Origin::of_machine(), None);
        for (ahead, expected) in [
            (40, None),
            (-4_900, None),
            (-5_100, Some(-5_100)),
            (-4_900, Some(-5_100)),
            (-3_000, Some(-3_000)),
            (90_000, Some(90_000)),
            (2_000, None),
        ] {
            current = next_correction(current, machine.plus_ms(ahead), machine);
            assert_eq!(current, expected.map(|ms| machine.plus_ms(ms)), "{ahead}");
        }
    }

    #[test]
    fn a_comparison_during_which_the_clock_was_set_is_ignored() {
        const DAY_MS: i64 = 86_400_000;
        let time = ClusterTime::default();
        time.record(Comparison::Agreed(-DAY_MS), Origin::of_machine().plus_ms(DAY_MS));
        assert_eq!((time.known().agreed, corrected()), (None, None));
    }
}
