//! The order and duration of faults, as a function of the seed.
//!
//! The requested kinds are shuffled and used up before they are shuffled again. So each happens before any
//! happens twice, and a kind that is named twice happens twice as often. In some steps further faults begin while
//! the first one lasts.

use super::{Kind, Requirement};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use std::time::Duration;

/// How long a fault lasts, in milliseconds: from shorter than an election to several of them.
const DURATION_MS: std::ops::RangeInclusive<u64> = 500..=4_500;
/// How long a process is paused, in milliseconds: up to many elections, leases and deadlines.
const PAUSE_MS: std::ops::RangeInclusive<u64> = 1_000..=20_000;
/// How long all faults of a lasting step are present together, in milliseconds: some seconds more than the cluster may
/// take to deal with them.
const LASTING_MS: std::ops::RangeInclusive<u64> = 13_000..=16_000;
/// How long a greedy fault lasts: the deadline, and as long again for the requests that count.
const GREEDY: Duration = Duration::from_secs(20);
/// Time without faults between two steps, in milliseconds. Clients need it to make progress.
const GAP_MS: std::ops::RangeInclusive<u64> = 500..=1_500;
/// Probability of each further fault that may begin in a step.
const OVERLAP_PROBABILITY: f64 = 0.4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledStep {
    pub kind: Kind,
    /// Faults that begin while the first one lasts.
    pub others: Vec<Kind>,
    /// Seed for the choice of nodes.
    pub seed: u64,
    pub duration: Duration,
    /// How long the step continues at least after its last fault has begun. Zero unless it is a lasting one.
    pub lasts: Duration,
    /// Time without faults afterwards, counted from the recovery.
    pub gap: Duration,
}

/// An endless sequence of steps.
#[derive(Debug)]
pub struct Schedule {
    random: StdRng,
    kinds: Vec<Kind>,
    remaining: Vec<Kind>,
    at_once: u8,
    lasting_percent: u8,
    /// Draws which steps last, so that the share of them changes nothing else.
    lasting_random: StdRng,
    /// Whether a fault that the verdict must name has lasted.
    has_named_one: bool,
}

impl Schedule {
    /// In one step there are up to `at_once` faults. `lasting_percent` of the steps last, if they can.
    pub fn new(seed: u64, kinds: &[Kind], at_once: u8, lasting_percent: u8) -> Self {
        let mut kinds = kinds.to_vec();
        kinds.sort_unstable();
        Schedule {
            random: StdRng::seed_from_u64(seed),
            kinds,
            remaining: Vec::new(),
            at_once,
            lasting_percent,
            lasting_random: StdRng::seed_from_u64(!seed),
            has_named_one: false,
        }
    }

    /// The first fault that the verdict must name lasts in any case, so that a short run checks that, too.
    fn lasts(&mut self, kind: Kind, others: &[Kind]) -> Duration {
        let by_chance = self.lasting_random.random_ratio(self.lasting_percent.into(), 100);
        let duration = Duration::from_millis(self.lasting_random.random_range(LASTING_MS));
        let any = |is: fn(Kind) -> bool| is(kind) || others.iter().copied().any(is);
        let is_first_named = any(Kind::must_be_named) && !std::mem::replace(&mut self.has_named_one, true);
        if kind.is_greedy() {
            GREEDY
        } else if any(Kind::always_lasts) || is_first_named || by_chance && !kind.is_exclusive() {
            duration
        } else {
            Duration::ZERO
        }
    }

    fn others(&mut self, kind: Kind) -> Vec<Kind> {
        let mut drawn = vec![kind];
        for _ in 1..self.at_once {
            // Always drawn, so that the rest of the schedule does not depend on the requested kinds.
            let (overlaps, at) = (
                self.random.random_bool(OVERLAP_PROBABILITY),
                self.random.random::<u32>() as usize,
            );
            let fits = |other: &&Kind| drawn.iter().all(|kind| can_overlap(*kind, **other));
            let possible: Vec<Kind> = self.kinds.iter().filter(fits).copied().collect();
            if overlaps && !possible.is_empty() {
                drawn.push(possible[at % possible.len()]);
            }
        }
        drawn.split_off(1)
    }
}

/// Membership changes need a quorum, only one set of network rules applies at a time, and a node has one clock.
fn can_overlap(one: Kind, other: Kind) -> bool {
    let is_exclusive = one.is_exclusive() || other.is_exclusive();
    let both_on_network = one.is_network_fault() && other.is_network_fault();
    let both_on_clock = one.is_clock_fault() && other.is_clock_fault();
    one != other && !is_exclusive && !both_on_network && !both_on_clock
}

fn duration_ms(kind: Kind) -> std::ops::RangeInclusive<u64> {
    if kind.is_pause() { PAUSE_MS } else { DURATION_MS }
}

impl Iterator for Schedule {
    type Item = ScheduledStep;

    fn next(&mut self) -> Option<ScheduledStep> {
        if self.remaining.is_empty() {
            // The copies of edges end a round, so that a seed begins with the same faults with and without them.
            let is_last = |kind: &Kind| kind.needs() == Requirement::Edges;
            let (last, mut first): (Vec<Kind>, Vec<Kind>) = self.kinds.iter().copied().partition(is_last);
            first.shuffle(&mut self.random);
            self.remaining = [last, first].concat();
        }
        let kind = self.remaining.pop()?;
        let others = self.others(kind);
        Some(ScheduledStep {
            kind,
            lasts: self.lasts(kind, &others),
            others,
            seed: self.random.random(),
            duration: Duration::from_millis(self.random.random_range(duration_ms(kind))),
            gap: Duration::from_millis(self.random.random_range(GAP_MS)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::KINDS;
    use std::collections::BTreeSet;

    fn all() -> Vec<Kind> {
        KINDS.iter().map(|entry| entry.kind).collect()
    }

    #[test]
    fn a_seed_always_gives_the_same_schedule() {
        let steps_of = |seed| Schedule::new(seed, &all(), 2, 10).take(100).collect::<Vec<_>>();
        assert_eq!(steps_of(7), steps_of(7));
        assert_ne!(steps_of(7), steps_of(8));
    }

    #[test]
    fn every_kind_happens_before_any_happens_twice() {
        let steps: Vec<ScheduledStep> = Schedule::new(3, &all(), 2, 10).take(KINDS.len() * 3).collect();
        for round in steps.chunks(KINDS.len()) {
            let kinds: BTreeSet<Kind> = round.iter().map(|step| step.kind).collect();
            assert_eq!(kinds.len(), KINDS.len());
        }
    }

    #[test]
    fn a_kind_named_twice_happens_twice_as_often() {
        let steps = Schedule::new(3, &[Kind::KillOne, Kind::PauseLeader, Kind::PauseLeader], 1, 10).take(30);
        assert_eq!(steps.filter(|step| step.kind == Kind::PauseLeader).count(), 20);
    }

    #[test]
    fn exclusive_faults_never_overlap_others() {
        let mut most = 0;
        for step in Schedule::new(1, &all(), 4, 10).take(1_000) {
            let fits = |other: &Kind| can_overlap(step.kind, *other);
            assert!(step.others.iter().all(fits), "{step:?}");
            let network = step.others.iter().filter(|kind| kind.is_network_fault());
            assert!(network.count() <= 1, "{step:?}");
            most = most.max(step.others.len());
        }
        assert_eq!(most, 3);
    }

    #[test]
    fn some_kinds_always_last_and_others_by_chance() {
        let lasting = |kind, percent| {
            let steps = Schedule::new(1, &[kind], 1, percent).take(200);
            steps.filter(|step| step.lasts > Duration::from_secs(10)).count()
        };
        assert_eq!(lasting(Kind::LostMajority, 0), 200);
        assert_eq!(lasting(Kind::FewFiles, 0), 200);
        assert_eq!(lasting(Kind::Loss, 0), 0);
        assert!((70..130).contains(&lasting(Kind::Loss, 50)));
        assert_eq!(
            lasting(Kind::KillLeader, 0),
            1,
            "the first one that must be named"
        );
        assert_eq!(lasting(Kind::Replace, 100), 0);
    }

    #[test]
    fn without_kinds_the_schedule_is_empty() {
        assert_eq!(Schedule::new(1, &[], 2, 10).next(), None);
    }
}
