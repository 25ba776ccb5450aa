//! The report of a run: a page (`report.md`), a document for programs (`report.json`), a timeline
//! (`timeline.svg`) and the histories (`.edn`).

pub mod document;
pub mod page;
pub mod timeline;

use crate::{
    args::{RoundTrips, RunArgs},
    check::{Findings, Unknown, Violation, health::evidence::Tally},
    fault::{Kind, log::FaultRecord},
    history::{Counts, Nanos},
    workload::{OperationOutcome, OperationSample, WorkloadResult},
};
use std::{path::PathBuf, time::Duration};

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct RunSettings {
    pub nodes: u8,
    pub edges: u8,
    pub minutes: f64,
    pub seed: u64,
    /// Requested faults.
    pub kinds: Vec<Kind>,
    /// Most faults that overlap.
    pub at_once: u8,
    /// Share of the faults that last, in per cent.
    pub lasting: u8,
    pub round_trips: Option<RoundTrips>,
    pub workloads: Vec<&'static str>,
    /// Whether nodes had network namespaces.
    pub with_network: bool,
    pub pace_ms: u64,
    pub snapshot_every: u64,
    pub log_keep: u64,
    /// The version of the program under test.
    pub version: String,
    pub out: PathBuf,
}

impl RunSettings {
    pub fn of(
        args: &RunArgs,
        seed: u64,
        kinds: &[Kind],
        workloads: &[&'static str],
        version: String,
    ) -> Self {
        RunSettings {
            nodes: args.nodes,
            edges: args.edges,
            minutes: args.minutes,
            seed,
            kinds: kinds.to_vec(),
            at_once: args.at_once,
            lasting: args.lasting,
            round_trips: args.round_trips,
            workloads: workloads.to_vec(),
            with_network: args.inside.is_some(),
            pace_ms: args.pace_ms,
            snapshot_every: args.snapshot_every,
            log_keep: args.log_keep,
            version,
            out: args.directory(seed),
        }
    }

    pub fn nodes_directory(&self) -> PathBuf {
        self.out.join("nodes")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Valid, no violation, nothing undecided.
    Clean,
    Violated,
    /// The run proves nothing.
    Invalid,
}

impl Outcome {
    pub fn exit_code(self) -> u8 {
        match self {
            Outcome::Clean => 0,
            Outcome::Violated => 1,
            Outcome::Invalid => 2,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Outcome::Clean => "clean",
            Outcome::Violated => "violated",
            Outcome::Invalid => "invalid",
        }
    }
}

#[derive(Debug)]
pub struct Report {
    pub setting: RunSettings,
    pub elapsed: Duration,
    pub fault_records: Vec<FaultRecord>,
    pub workload_results: Vec<(&'static str, WorkloadResult)>,
    /// Findings outside the workloads: processes that ended, nodes that did not recover, unexpected
    /// responses.
    pub findings: Findings,
    /// Why the run is invalid; empty if it is valid.
    pub invalid: Vec<String>,
    /// Errors and panics from the nodes' logs.
    pub log_lines: Vec<String>,
}

impl Report {
    pub fn violations(&self) -> Vec<&Violation> {
        let workloads = self
            .workload_results
            .iter()
            .flat_map(|(_, workload_result)| &workload_result.findings.violations);
        self.findings.violations.iter().chain(workloads).collect()
    }

    pub fn unknowns(&self) -> Vec<&Unknown> {
        let workloads = self
            .workload_results
            .iter()
            .flat_map(|(_, workload_result)| &workload_result.findings.unknowns);
        self.findings.unknowns.iter().chain(workloads).collect()
    }

    pub fn tallies(&self) -> impl Iterator<Item = &Tally> {
        self.workload_results
            .iter()
            .flat_map(|(_, workload_result)| &workload_result.tallies)
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        self.workload_results
            .iter()
            .for_each(|(_, workload_result)| counts.add(workload_result.counts));
        counts
    }

    /// A violation counts even if the run is otherwise invalid.
    pub fn outcome(&self) -> Outcome {
        if !self.violations().is_empty() {
            Outcome::Violated
        } else if !self.invalid.is_empty() || !self.unknowns().is_empty() {
            Outcome::Invalid
        } else {
            Outcome::Clean
        }
    }

    pub fn is_clean(&self) -> bool {
        self.outcome() == Outcome::Clean
    }

    /// The last line of the output, for scripts.
    pub fn last_line(&self) -> String {
        let counts = self.counts();
        let faults = self
            .fault_records
            .iter()
            .filter(|fault_record| fault_record.happened())
            .count();
        format!(
            "{}: {} operations ({} ok, {} failed, {} unknown fate), {faults} faults, {} violations, {} unknown, seed {}",
            self.outcome().word(),
            counts.total(),
            counts.ok,
            counts.fail,
            counts.info,
            self.violations().len(),
            self.unknowns().len(),
            self.setting.seed
        )
    }

    /// The faults, each with the longest time without an acknowledged write that overlaps it.
    pub fn silences(&self) -> Vec<(&FaultRecord, Option<Duration>)> {
        let mut acknowledged: Vec<Nanos> = self
            .samples()
            .filter(|sample| sample.is_write && sample.outcome == OperationOutcome::Ok)
            .map(end)
            .collect();
        acknowledged.sort_unstable();
        let silence = |fault_record: &FaultRecord| {
            let first = acknowledged.partition_point(|end| *end <= fault_record.began);
            let touching = acknowledged[first.saturating_sub(1)..]
                .windows(2)
                .take_while(|pair| pair[0] < fault_record.recovered);
            touching.map(|pair| Duration::from_nanos(pair[1] - pair[0])).max()
        };
        self.fault_records
            .iter()
            .map(|fault_record| (fault_record, silence(fault_record)))
            .collect()
    }

    fn samples(&self) -> impl Iterator<Item = &OperationSample> {
        self.workload_results
            .iter()
            .flat_map(|(_, workload_result)| &workload_result.samples)
    }
}

fn end(sample: &OperationSample) -> Nanos {
    sample.at + sample.took
}

/// A percentile of the latency of acknowledged operations, in milliseconds.
fn percentile_ms<'s>(samples: impl Iterator<Item = &'s OperationSample>, percent: usize) -> f64 {
    let mut took: Vec<Nanos> = samples
        .filter(|sample| sample.outcome == OperationOutcome::Ok)
        .map(|sample| sample.took)
        .collect();
    took.sort_unstable();
    let at = (took.len() * percent / 100).min(took.len().saturating_sub(1));
    took.get(at).map_or(0.0, |took| *took as f64 / 1e6)
}
