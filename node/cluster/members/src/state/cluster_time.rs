//! Corrects the wall clock of this process while the machine's clock differs from the cluster's time. Otherwise the
//! node would hide entities that have not expired, and would give new entities timestamps that make them expire too
//! early or too late on other nodes. The same holds if all clocks jump back, which only the trusted clock can tell.

use crate::state::trusted_clock::{Jump, StoredClock, TrustedClock};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use troop_health::clocks::DIFFERENCE_MAX_MS;
use troop_stdx::clock::{Origin, TrustedTime, correct, corrected, now_ms, system_ms};
use troop_topics::{Reach, Topic};

/// The topic with which an edge asks its source for the time. The reply is eight bytes of milliseconds since 1970, and
/// one byte that says whether the voters agree on that time.
pub(crate) const TIME: Topic = Topic::new("time")
    .reaching(Reach::Source)
    .with_extra_time(ROUND_TRIP_MAX);
/// The smallest change to the clock correction that is applied. A smaller change is measurement noise, and would make
/// the clock step back and forth.
const STEP_MIN_MS: u64 = 500;
/// The longest round trip of a usable time reply. A slower reply, as after a pause of the process, is too imprecise.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(3);

pub(crate) struct ClusterTime(Mutex<Known>);

struct Known {
    trusted: TrustedClock,
    /// The clock that the other nodes have made this one use instead of its machine's.
    correction: Option<Origin>,
    /// The clock that a majority of the voters agreed on at the last comparison. It is set only if there are at least
    /// three voters.
    agreed: Option<Origin>,
    source: Option<SourceTime>,
}

/// The result of comparing clocks. The number is the other nodes' time minus this machine's, in milliseconds.
#[derive(Clone, Copy)]
pub(crate) enum Comparison {
    /// A majority of the voters agrees on this offset, and there are at least three voters.
    Agreed(i64),
    /// The offset comes from fewer than three voters, or from a source that knows no agreed time. Such a clock is no
    /// more trustworthy than the local one, and its errors must not spread to all nodes. So this result can end a
    /// correction, but cannot start one.
    Unconfirmed(i64),
    Undecided,
}

/// An edge's measurement of its source's clock.
#[derive(Clone, Copy)]
pub(crate) struct SourceTime {
    /// The source's time minus that of this machine.
    pub(crate) ahead_ms: i64,
    pub(crate) round_trip: Duration,
}

impl ClusterTime {
    pub(crate) fn new(stored: Option<StoredClock>) -> Self {
        let time = ClusterTime(Mutex::new(Known {
            trusted: TrustedClock::new(stored, system_ms(), Instant::now()),
            correction: None,
            agreed: None,
            source: None,
        }));
        time.adjust();
        time
    }

    pub(crate) fn trusted(&self) -> TrustedTime {
        TrustedTime::vouched_for(self.known().trusted.time_ms(Instant::now()))
    }

    pub(crate) fn jump(&self) -> Option<Jump> {
        self.known().trusted.jump(Instant::now())
    }

    pub(crate) fn stored(&self) -> StoredClock {
        self.known().trusted.stored(Instant::now())
    }

    /// Updates the clock correction from a comparison. `compared_with` is this machine's clock at the start of the
    /// comparison.
    pub(crate) fn record(&self, comparison: Comparison, compared_with: Origin) {
        let machine = Origin::of_machine();
        // The machine's clock jumped during the comparison. Discard the result, because it is unknown which replies
        // came before the jump.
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
            _ => known.agreed.or(known.correction),
        };
        known.follow(right, machine);
    }

    /// Re-evaluates the correction without a new comparison, so that it ends when an operator fixes the machine's
    /// clock.
    pub(crate) fn adjust(&self) {
        let known = &mut *self.known();
        known.follow(known.correction, Origin::of_machine());
    }

    /// Encodes the reply to an edge's time query. The reply is empty if this node's clock has jumped since the last
    /// comparison, so that edges do not adopt the wrong time.
    pub(crate) fn to_reply(&self) -> Vec<u8> {
        let (agreed, time_ms) = (self.known().agreed, now_ms());
        let local = corrected().unwrap_or_else(Origin::of_machine);
        if agreed.is_some_and(|agreed| agreed.distance_ms(local) > DIFFERENCE_MAX_MS) {
            return Vec::new();
        }
        let mut reply = time_ms.to_le_bytes().to_vec();
        reply.push(agreed.is_some().into());
        reply
    }

    /// Processes the reply of this edge's source to a time query.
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

/// Returns how far another node's clock is ahead of this machine's, given the `clock_ms` in a reply that has just
/// arrived. Returns `None` if the round trip took too long.
pub(crate) fn ahead_ms(clock_ms: u64, round_trip: Duration) -> Option<i64> {
    let local_ms = system_ms().saturating_sub(round_trip.as_millis() as u64 / 2);
    clock_ms
        .checked_signed_diff(local_ms)
        .filter(|_| round_trip <= ROUND_TRIP_MAX)
}

impl Known {
    /// Makes this process use the clock `right` if the machine's clock is too far from it, and the machine's clock
    /// otherwise. If that clock has jumped back, the process uses the trusted clock.
    fn follow(&mut self, right: Option<Origin>, machine: Origin) {
        let before = self.correction;
        self.correction = right.and_then(|right| next_correction(before, right, machine));
        let (wall, now) = (self.correction.unwrap_or(machine), Instant::now());
        match (before, self.correction) {
            (None, Some(_)) => tracing::warn!(
                correction_ms = wall.now_ms().checked_signed_diff(system_ms()),
                "the clock of this machine is wrong; using the time of the cluster"
            ),
            (Some(_), None) => tracing::info!("the clock of this machine is right again"),
            _ => {}
        }
        let (wall_ms, known_jump) = (wall.now_ms(), self.trusted.jump(now));
        self.trusted.observe(wall_ms, now);
        if let Some(Jump {
            ahead_ms,
            is_over: false,
        }) = self.trusted.jump(now).filter(|jump| Some(*jump) != known_jump)
        {
            tracing::warn!(
                ahead_ms,
                "the clock has jumped; nothing is deleted by the new time yet"
            );
        }
        let behind_ms = self.trusted.time_ms(now).saturating_sub(wall_ms);
        let trusted = self
            .trusted
            .is_behind()
            .then(|| wall.plus_ms(behind_ms.cast_signed()));
        correct(trusted.or(self.correction));
    }
}

/// Returns the corrected clock to use, or `None` for the machine's clock. A correction ends at half the offset at which
/// it starts, so that a clock near the limit does not flip back and forth. It is not kept forever, because it is based
/// on the monotonic clock, which stops while a machine is suspended.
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
        let time = ClusterTime::new(None);
        time.record(Comparison::Agreed(-DAY_MS), Origin::of_machine().plus_ms(DAY_MS));
        assert_eq!((time.known().agreed, corrected()), (None, None));
    }
}
