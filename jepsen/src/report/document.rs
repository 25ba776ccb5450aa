//! The report as JSON, and reading it for a replay.

use super::{Report, RunSettings, percentile_ms};
use crate::{
    args::{NetworkMode, RunArgs},
    check::health::evidence::Tally,
    fault::log::{FaultRecord, fault_counts},
    workload::WorkloadResult,
};
use anyhow::{Context as _, Result};
use serde_json::{Map, Value, json};
use std::{fs, path::Path, time::Duration};

pub fn write(report: &Report) -> Value {
    let counts = report.counts();
    let workload_results: Map<String, Value> = report
        .workload_results
        .iter()
        .map(|(name, workload_result)| ((*name).to_owned(), workload(workload_result)))
        .collect();
    let fault_counts: Map<String, Value> = fault_counts(&report.fault_records)
        .into_iter()
        .map(|(kind, times)| (kind.name().to_owned(), json!(times)))
        .collect();
    let violations = report.violations().into_iter().map(|violation| {
        json!({"checker": violation.checker, "subject": violation.subject, "at_s": seconds(violation.at), "text": violation.text})
    });
    let unknowns = report
        .unknowns()
        .into_iter()
        .map(|unknown| json!({"checker": unknown.checker, "subject": unknown.subject, "text": unknown.text}));
    json!({
        "outcome": report.outcome().word(),
        "setting": setting(&report.setting),
        "elapsed_s": report.elapsed.as_secs_f64(),
        "operations": {"ok": counts.ok, "fail": counts.fail, "info": counts.info},
        "faults": fault_counts,
        "violations": violations.collect::<Vec<_>>(),
        "unknowns": unknowns.collect::<Vec<_>>(),
        "invalid": report.invalid,
        "workloads": workload_results,
        "checks": report.tallies().map(check).collect::<Map<_, _>>(),
        "accidents": report.silences().into_iter().map(entry).collect::<Vec<_>>(),
        "log_lines": report.log_lines,
    })
}

fn setting(setting: &RunSettings) -> Value {
    json!({
        "nodes": setting.nodes,
        "edges": setting.edges,
        "minutes": setting.minutes,
        "seed": setting.seed,
        "faults": setting.kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>(),
        "at_once": setting.at_once,
        "lasting": setting.lasting,
        "round_trips_ms": setting.round_trips.map(|range| range.to_string()),
        "workloads": setting.workloads,
        "network": setting.with_network,
        "pace_ms": setting.pace_ms,
        "snapshot_every": setting.snapshot_every,
        "log_keep": setting.log_keep,
        "version": setting.version,
    })
}

fn workload(workload_result: &WorkloadResult) -> Value {
    let (reads, writes) = (
        || workload_result.samples.iter().filter(|sample| !sample.is_write),
        || workload_result.samples.iter().filter(|sample| sample.is_write),
    );
    json!({
        "checked": workload_result.findings.checked,
        "operations": {"ok": workload_result.counts.ok, "fail": workload_result.counts.fail, "info": workload_result.counts.info},
        "write_ms": {"p50": percentile_ms(writes(), 50), "p99": percentile_ms(writes(), 99)},
        "read_ms": {"p50": percentile_ms(reads(), 50), "p99": percentile_ms(reads(), 99)},
        "remarks": workload_result.remarks,
    })
}

fn check(tally: &Tally) -> (String, Value) {
    let figures = json!({
        "kept": tally.kept,
        "kept_under_fault": tally.kept_under_fault,
        "worst_s": seconds(tally.worst),
        "violated": tally.violated,
        "undecided": tally.undecided,
        "undecided_s": seconds(tally.undecided_time),
    });
    (tally.check.to_owned(), figures)
}

fn entry((fault_record, silence): (&FaultRecord, Option<Duration>)) -> Value {
    let (happened, proof) = match &fault_record.proof {
        Ok(proof) => (true, proof),
        Err(reason) => (false, reason),
    };
    json!({
        "kind": fault_record.kind.name(),
        "nodes": fault_record.nodes,
        "began_s": seconds(fault_record.began),
        "ended_s": seconds(fault_record.ended),
        "whole_s": seconds(fault_record.recovered),
        "leader": fault_record.leader.map(|(number, _)| number),
        "term": fault_record.leader.map(|(_, term)| term),
        "happened": happened,
        "proof": proof,
        "silence_ms": silence.map(|silence| silence.as_millis()),
    })
}

fn seconds(at: u64) -> f64 {
    at as f64 / 1e9
}

/// Reads the parameters of a run from its report. `args` has the defaults.
pub fn read_setting(directory: &Path, args: RunArgs) -> Result<RunArgs> {
    let path = directory.join("report.json");
    let text = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    let document: Value =
        serde_json::from_str(&text).with_context(|| format!("{} is not JSON", path.display()))?;
    restore(&document["setting"], args)
        .with_context(|| format!("{} lacks parameters of the run", path.display()))
}

/// An empty list would mean all.
fn named_or_none(names: Vec<String>) -> Vec<String> {
    if names.is_empty() {
        vec!["none".to_owned()]
    } else {
        names
    }
}

fn restore(setting: &Value, args: RunArgs) -> Option<RunArgs> {
    let names = |field: &str| -> Option<Vec<String>> {
        setting[field]
            .as_array()?
            .iter()
            .map(|name| name.as_str().map(str::to_owned))
            .collect()
    };
    Some(RunArgs {
        nodes: u8::try_from(setting["nodes"].as_u64()?).ok()?,
        edges: u8::try_from(setting["edges"].as_u64().unwrap_or_default()).ok()?,
        minutes: setting["minutes"].as_f64()?,
        seed: setting["seed"].as_u64(),
        faults: named_or_none(names("faults")?),
        at_once: u8::try_from(setting["at_once"].as_u64().unwrap_or(args.at_once.into())).ok()?,
        lasting: u8::try_from(setting["lasting"].as_u64().unwrap_or(args.lasting.into())).ok()?,
        round_trips: setting["round_trips_ms"]
            .as_str()
            .map(str::parse)
            .transpose()
            .ok()?,
        workloads: names("workloads")?,
        network: if setting["network"].as_bool()? {
            NetworkMode::On
        } else {
            NetworkMode::Off
        },
        pace_ms: setting["pace_ms"].as_u64()?,
        snapshot_every: setting["snapshot_every"].as_u64()?,
        log_keep: setting["log_keep"].as_u64()?,
        ..args
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser as _;

    #[test]
    fn what_an_older_report_lacks_is_the_default() {
        let Command::Run(defaults) = Cli::parse_from(["troop-jepsen", "run", "--at-once", "5"]).command
        else {
            panic!("not a run");
        };
        let setting = json!({
            "nodes": 3, "minutes": 1.0, "faults": [], "workloads": ["set"], "network": false, "pace_ms": 40,
            "snapshot_every": 500, "log_keep": 100,
        });
        assert_eq!(restore(&setting, *defaults).unwrap().at_once, 5);
    }
}
