//! A case is a scenario with a seed. Its name is all that is needed to run it again.

use crate::{
    host::{
        clock,
        machine::{MACHINES_MAX, Machine},
        network, system_calls, trace,
    },
    operator::Operator,
    scenario::{
        counting,
        crash_points::{self, CrashPoint, Operation},
        fan_out, long_life, random_faults,
        transfers::{self, Transfer},
        wrong_clocks,
    },
};
use anyhow::{Context as _, Error, Result, anyhow, ensure};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use std::{
    fmt, fs,
    panic::{AssertUnwindSafe, catch_unwind},
    str::FromStr,
};
use tracing::Level;

#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub scenario: Scenario,
    pub seed: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Scenario {
    RandomFaults,
    Transfer(Transfer),
    FanOut,
    Counting,
    LongLife,
    WrongClocks,
    /// Without a crash point, the case only counts the durable steps of the operation.
    Operation(Operation, Option<CrashPoint>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub violation: Option<String>,
    pub trace_digest: u64,
    pub simulated_seconds: f64,
    pub crashes: u32,
    /// Whether a machine has crashed at a durable step.
    pub crashed_at_step: bool,
    pub writes: usize,
    /// The durable steps of each machine in an operation.
    pub steps: Vec<u32>,
    pub figures: Option<String>,
}

impl Case {
    /// Runs the case in the working directory. A process can do this only once.
    pub fn run(self, level: Level) -> Report {
        system_calls::take_over(self.seed);
        trace::start(level);
        network::start();
        troop_runtime::blocking::simulate();
        // An error means that the same provider is installed already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let (mut operator, mut report) = (Operator::new(), Report::default());
        let outcome = catch_unwind(AssertUnwindSafe(|| match self.scenario {
            Scenario::RandomFaults => random_faults::run(&mut operator),
            Scenario::Transfer(transfer) => transfers::run(&mut operator, transfer, self.seed)
                .map(|figures| report.figures = Some(figures)),
            Scenario::Counting => {
                counting::run(&mut operator, self.seed).map(|figures| report.figures = Some(figures))
            }
            Scenario::LongLife => long_life::run(&mut operator).map(|figures| report.figures = Some(figures)),
            Scenario::WrongClocks => {
                wrong_clocks::run(&mut operator).map(|figures| report.figures = Some(figures))
            }
            Scenario::FanOut => {
                fan_out::run(&mut operator, 1_000).map(|figures| report.figures = Some(figures))
            }
            Scenario::Operation(operation, point) => {
                crash_points::run(&mut operator, operation, point).map(|steps| report.steps = steps)
            }
        }));
        let error = outcome
            .unwrap_or_else(|_| Err(anyhow!("the scenario has panicked")))
            .err();
        report.violation = trace::first_violation().or(error.map(|error| format!("{error:#}")));
        if matches!(self.scenario, Scenario::Operation(_, Some(_))) && !operator.world.has_crashed_at_step {
            report
                .violation
                .get_or_insert("the case has not reached its crash point".to_owned());
        }
        if has_runtime_threads() {
            let text = "a node has started a thread; its code has to use troop_runtime::blocking";
            report.violation.get_or_insert(text.to_owned());
        }
        report.trace_digest = trace::digest();
        report.simulated_seconds = clock::elapsed().as_secs_f64();
        report.crashes = operator.world.crashes;
        report.crashed_at_step = operator.world.has_crashed_at_step;
        report.writes = operator.world.history.borrow().writes();
        // The process ends next, and the nodes must not stop one by one before that.
        std::mem::forget(operator);
        report
    }
}

/// Whether tokio has run work on another thread, which makes the order of events depend on the machine.
fn has_runtime_threads() -> bool {
    let mut threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    threads.any(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("tokio"))
    })
}

/// `SCENARIO/SEED`, and for an operation also `OPERATION/SEED/MACHINE/STEP`.
impl FromStr for Case {
    type Err = Error;

    fn from_str(name: &str) -> Result<Case> {
        let mut parts = name.split('/');
        let scenario = parts.next().unwrap_or_default();
        let numbers: Vec<u64> = parts.map(str::parse).collect::<Result<_, _>>()?;
        let (&seed, point) = numbers.split_first().context("the name has no seed")?;
        let scenario = match (scenario, point) {
            ("random", []) => Scenario::RandomFaults,
            ("counting", []) => Scenario::Counting,
            ("long-life", []) => Scenario::LongLife,
            ("wrong-clocks", []) => Scenario::WrongClocks,
            ("fan-out", []) => Scenario::FanOut,
            (name, []) if let Ok(transfer) = Transfer::from_str(name, false) => Scenario::Transfer(transfer),
            (operation, _) => {
                let operation = Operation::from_str(operation, false)
                    .map_err(|_| anyhow!("there is no such scenario"))?;
                ensure!(
                    matches!(point, [] | [_, _]),
                    "a crash point is a machine and a step"
                );
                let point = point
                    .first_chunk()
                    .map(|&[machine, step]| (Machine(machine as usize), step as u32));
                ensure!(
                    point.is_none_or(|(machine, _)| machine.0 < MACHINES_MAX),
                    "there is no such machine"
                );
                Scenario::Operation(operation, point)
            }
        };
        Ok(Case { scenario, seed })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.seed;
        match self.scenario {
            Scenario::RandomFaults => write!(formatter, "random/{seed}"),
            Scenario::Transfer(transfer) => write!(
                formatter,
                "{}/{seed}",
                transfer.to_possible_value().ok_or(fmt::Error)?.get_name()
            ),
            Scenario::Counting => write!(formatter, "counting/{seed}"),
            Scenario::LongLife => write!(formatter, "long-life/{seed}"),
            Scenario::WrongClocks => write!(formatter, "wrong-clocks/{seed}"),
            Scenario::FanOut => write!(formatter, "fan-out/{seed}"),
            Scenario::Operation(operation, point) => {
                let name = operation.to_possible_value().ok_or(fmt::Error)?;
                write!(formatter, "{}/{seed}", name.get_name())?;
                point.map_or(Ok(()), |(machine, step)| {
                    write!(formatter, "/{}/{step}", machine.0)
                })
            }
        }
    }
}
