//! Runs cases side by side until the time is over. Cases of random faults alternate with crash points, which are taken
//! in turn from all operations, so that a short search tries some of each.

use crate::{
    case::{Case, Report, Scenario},
    child,
    host::machine::{Machine, locked},
    scenario::{crash_points::Operation, transfers::Transfer},
};
use anyhow::Result;
use clap::{Args, ValueEnum};
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use std::{
    num::NonZeroUsize,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// One of this many seeds is a transfer. The number is odd, so that the low bits of those seeds vary.
const TRANSFER_SHARE: u64 = 5;

#[derive(Args, Debug)]
pub struct Search {
    /// How long new cases are begun
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// The first seed [default: a random one]
    #[arg(long)]
    seed: Option<u64>,
    /// Cases that run at once [default: one for each core]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Run only random faults, or only each crash point once
    #[arg(long, value_enum)]
    only: Option<Kind>,
    /// Run only the crash points of these operations, once
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "only")]
    operations: Vec<Operation>,
    /// Go on after a violation
    #[arg(long)]
    keep_going: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Random,
    CrashPoints,
}

/// One of so many random cases tests the ledger, and as many test wrong clocks. The number is odd, because only odd seeds of the
/// ledger's scenario have crashes.
const COUNTING_SHARE: u64 = 7;

#[derive(Default)]
struct Progress {
    next_seed: u64,
    /// Operations whose steps are not counted yet.
    uncounted: Vec<Operation>,
    crash_points: Vec<Case>,
    /// The real time that random faults and crash points have had. The kind that has had less is next.
    spent: [Duration; 2],
    seeds_run: u64,
    crash_points_run: u64,
    simulated_seconds: f64,
    crashes: u64,
    writes: usize,
    violations: u32,
    shown_at: Duration,
}

impl Search {
    /// Returns whether all cases kept the guarantees.
    pub fn run(mut self) -> Result<bool> {
        if self.operations.is_empty() {
            self.operations = Operation::value_variants().to_vec();
        } else {
            self.only = Some(Kind::CrashPoints);
        }
        let seed = self.seed.unwrap_or_else(|| rand::random::<u32>().into());
        println!("the first seed is {seed}");
        let progress = Mutex::new(Progress {
            next_seed: seed,
            uncounted: self.operations.clone(),
            ..Progress::default()
        });
        let (began, jobs) = (
            Instant::now(),
            self.jobs.map_or_else(thread::available_parallelism, Ok)?,
        );
        thread::scope(|scope| {
            let workers: Vec<_> = (0..jobs.get())
                .map(|_| scope.spawn(|| self.work(&progress, began)))
                .collect();
            let mut results = workers.into_iter().map(|worker| worker.join());
            results.try_for_each(|result| result.expect("invariant: a worker does not panic"))
        })?;
        let progress = locked(&progress);
        progress.show(began.elapsed());
        Ok(progress.violations == 0)
    }

    fn work(&self, progress: &Mutex<Progress>, began: Instant) -> Result<()> {
        while began.elapsed().as_secs_f64() < self.minutes * 60.0 {
            let Some(case) = self.next_case(&mut locked(progress)) else {
                break;
            };
            let case_began = Instant::now();
            let report = child::spawn(case, None)?;
            let mut progress = locked(progress);
            progress.record(case, &report, case_began.elapsed());
            if began.elapsed() >= progress.shown_at + PROGRESS_INTERVAL {
                progress.shown_at = began.elapsed();
                progress.show(began.elapsed());
            }
        }
        Ok(())
    }

    fn next_case(&self, progress: &mut Progress) -> Option<Case> {
        if progress.violations > 0 && !self.keep_going {
            return None;
        }
        let has_crash_points = !progress.uncounted.is_empty() || !progress.crash_points.is_empty();
        let [random, crash_points] = progress.spent;
        let is_their_turn = has_crash_points && crash_points <= random * 3;
        let kind = self.only.unwrap_or(if is_their_turn {
            Kind::CrashPoints
        } else {
            Kind::Random
        });
        let scenario = match kind {
            Kind::CrashPoints => match progress.uncounted.pop() {
                Some(operation) => Scenario::Operation(operation, None),
                None => return progress.crash_points.pop(),
            },
            Kind::Random if progress.next_seed.is_multiple_of(TRANSFER_SHARE) => {
                let all = Transfer::value_variants();
                // The four lowest bits choose the rest of the case.
                Scenario::Transfer(all[(progress.next_seed >> 4) as usize % all.len()])
            }
            Kind::Random if progress.next_seed % COUNTING_SHARE == 1 => Scenario::Counting,
            Kind::Random if progress.next_seed % COUNTING_SHARE == 2 => Scenario::WrongClocks,
            Kind::Random => Scenario::RandomFaults,
        };
        let seed = progress.next_seed;
        progress.next_seed += 1;
        Some(Case { scenario, seed })
    }
}

impl Progress {
    fn record(&mut self, case: Case, report: &Report, time: Duration) {
        self.simulated_seconds += report.simulated_seconds;
        self.crashes += u64::from(report.crashes);
        self.writes += report.writes;
        if let Some(violation) = &report.violation {
            self.violations += 1;
            println!(
                "VIOLATION in {case}: {violation}\nreplay it with: ./ci simulate replay {case} --trace info"
            );
        }
        let Scenario::Operation(operation, point) = case.scenario else {
            self.seeds_run += 1;
            self.spent[0] += time;
            return;
        };
        self.spent[1] += time;
        if point.is_some() {
            self.crash_points_run += 1;
            return;
        }
        for (machine, steps) in (1..).map(Machine).zip(&report.steps) {
            let scenarios = (1..=*steps).map(|step| Scenario::Operation(operation, Some((machine, step))));
            self.crash_points
                .extend(scenarios.map(|scenario| Case { scenario, ..case }));
        }
        self.crash_points.shuffle(&mut StdRng::seed_from_u64(case.seed));
    }

    fn show(&self, elapsed: Duration) {
        println!(
            "{:5.1} min: {} seeds, {} of {} crash points, {:.2} simulated hours, {} crashes, {} writes, {} violations",
            elapsed.as_secs_f64() / 60.0,
            self.seeds_run,
            self.crash_points_run,
            self.crash_points_run + self.crash_points.len() as u64,
            self.simulated_seconds / 3_600.0,
            self.crashes,
            self.writes,
            self.violations,
        );
    }
}
