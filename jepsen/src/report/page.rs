//! The report as a Markdown page.

use super::{Report, percentile_ms};
use crate::{
    check::health::evidence::seconds,
    fault::log::{FaultRecord, fault_counts},
};
use std::{fmt::Write as _, time::Duration};

/// One bug often causes thousands of violations.
const VIOLATIONS_MAX: usize = 50;

pub fn write(report: &Report) -> String {
    let mut page = String::new();
    head(report, &mut page);
    violations(report, &mut page);
    workloads(report, &mut page);
    checks(report, &mut page);
    faults(report, &mut page);
    logs(report, &mut page);
    // Last, so that scripts can find it.
    let _ = writeln!(page, "\n{}", report.last_line());
    page
}

// Writing to a string does not fail, so its result is ignored below.

fn head(report: &Report, page: &mut String) {
    let setting = &report.setting;
    let _ = writeln!(
        page,
        "# {} nodes, {} minutes, seed {}: {}\n",
        setting.nodes,
        setting.minutes,
        setting.seed,
        report.outcome().word()
    );
    let _ = writeln!(
        page,
        "![Latency of operations with faults marked](timeline.svg)\n"
    );
    let network = match setting.round_trips {
        Some(range) => format!("network namespaces with round trips of {range} ms"),
        None if setting.with_network => "network namespaces".to_owned(),
        None => "one loopback".to_owned(),
    };
    let _ = writeln!(
        page,
        "Program: {}. Nodes have {network}; a snapshot every {} entries, {} entries kept behind it; clients pause {} ms on average. \
         The run took {:.0} s.\n",
        setting.version,
        setting.snapshot_every,
        setting.log_keep,
        setting.pace_ms,
        report.elapsed.as_secs_f64()
    );
    for reason in &report.invalid {
        let _ = writeln!(page, "* **Invalid**: {reason}");
    }
    for unknown in report.unknowns() {
        let _ = writeln!(
            page,
            "* **Undecided** ({}): {}: {}",
            unknown.checker, unknown.subject, unknown.text
        );
    }
}

fn violations(report: &Report, page: &mut String) {
    let violations = report.violations();
    let _ = writeln!(page, "\n## Violations: {}\n", violations.len());
    for violation in violations.iter().take(VIOLATIONS_MAX) {
        let at = violation.at as f64 / 1e9;
        let _ = writeln!(
            page,
            "* {at:.3} s, {}, {}: {}",
            violation.checker, violation.subject, violation.text
        );
    }
    if violations.len() > VIOLATIONS_MAX {
        let _ = writeln!(
            page,
            "* and {} more in `report.json`",
            violations.len() - VIOLATIONS_MAX
        );
    }
}

fn workloads(report: &Report, page: &mut String) {
    let _ = writeln!(page, "\n## Workloads\n");
    let _ = writeln!(
        page,
        "| workload | ok | failed | unknown | checked | write p50, p99 ms | read p50, p99 ms | |"
    );
    let _ = writeln!(page, "|---|--:|--:|--:|--:|--:|--:|---|");
    for (name, workload_result) in &report.workload_results {
        let of = |writes: bool, percent| {
            percentile_ms(
                workload_result
                    .samples
                    .iter()
                    .filter(|sample| sample.is_write == writes),
                percent,
            )
        };
        let _ = writeln!(
            page,
            "| {name} | {} | {} | {} | {} | {:.1}, {:.1} | {:.1}, {:.1} | {} |",
            workload_result.counts.ok,
            workload_result.counts.fail,
            workload_result.counts.info,
            workload_result.findings.checked,
            of(true, 50),
            of(true, 99),
            of(false, 50),
            of(false, 99),
            workload_result.remarks.join("; ")
        );
    }
}

fn checks(report: &Report, page: &mut String) {
    if report.tallies().next().is_none() {
        return;
    }
    let _ = writeln!(page, "\n## Checks of health and isolation\n");
    let _ = writeln!(
        page,
        "| check | kept | of them under a fault | worst | violated | undecided | undecided time |"
    );
    let _ = writeln!(page, "|---|--:|--:|--:|--:|--:|--:|");
    for tally in report.tallies() {
        let _ = writeln!(
            page,
            "| {} | {} | {} | {} | {} | {} | {} |",
            tally.check,
            tally.kept,
            tally.kept_under_fault,
            seconds(tally.worst),
            tally.violated,
            tally.undecided,
            seconds(tally.undecided_time),
        );
    }
}

fn faults(report: &Report, page: &mut String) {
    let _ = writeln!(page, "\n## Faults\n\nEach kind and how often it happened:\n");
    for (kind, times) in fault_counts(&report.fault_records) {
        let _ = writeln!(page, "* {}: {times}", kind.name());
    }
    let _ = writeln!(
        page,
        "\n*Silence* is the longest time without an acknowledged write that touches the fault.\n"
    );
    let _ = writeln!(
        page,
        "| began | lasted | recovered after | fault | nodes | leader (term) | silence | proof |"
    );
    let _ = writeln!(page, "|--:|--:|--:|---|---|---|--:|---|");
    for (fault_record, silence) in report.silences() {
        let _ = writeln!(page, "{}", row(fault_record, silence));
    }
}

fn row(fault_record: &FaultRecord, silence: Option<Duration>) -> String {
    let seconds = |nanos: u64| nanos as f64 / 1e9;
    let leader = fault_record
        .leader
        .map(|(number, term)| format!("{number} ({term})"))
        .unwrap_or_default();
    let nodes: Vec<String> = fault_record.nodes.iter().map(usize::to_string).collect();
    let proof = match &fault_record.proof {
        Ok(proof) => proof.clone(),
        Err(reason) => format!("**did not happen**: {reason}"),
    };
    let silence = silence
        .map(|silence| format!("{:.2} s", silence.as_secs_f64()))
        .unwrap_or_default();
    format!(
        "| {:.1} s | {:.1} s | {:.1} s | {} | {} | {leader} | {silence} | {proof} |",
        seconds(fault_record.began),
        seconds(fault_record.ended - fault_record.began),
        seconds(fault_record.recovered - fault_record.ended),
        fault_record.kind.name(),
        nodes.join(" "),
    )
}

fn logs(report: &Report, page: &mut String) {
    if report.log_lines.is_empty() {
        return;
    }
    let _ = writeln!(page, "\n## From the nodes' logs\n\n```");
    for line in &report.log_lines {
        let _ = writeln!(page, "{line}");
    }
    let _ = writeln!(page, "```");
}
