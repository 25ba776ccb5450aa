//! The report of an endurance run: a page (`report.md`), its charts (`samples.svg`), and all samples for programs
//! (`report.json`).

use super::{
    charts,
    parts::LoadRecord,
    samples::{Measure, Sample},
    verdict::{Expectations, NodeSamples, tolerance},
};
use crate::{check::Findings, report::Outcome};
use anyhow::{Context as _, Result};
use serde_json::{Map, Value, json};
use std::{fs, path::Path};

pub struct Summary {
    /// The version of the program under test.
    pub version: String,
    pub expected: Expectations,
    pub nodes: Vec<NodeSamples>,
    pub load: LoadRecord,
    pub findings: Findings,
    /// Errors and panics from the nodes' logs.
    pub log_lines: Vec<String>,
}

impl Summary {
    /// A violation counts even if something else is undecided.
    pub fn outcome(&self) -> Outcome {
        match (
            self.findings.violations.is_empty(),
            self.findings.unknowns.is_empty(),
        ) {
            (false, _) => Outcome::Violated,
            (true, false) => Outcome::Invalid,
            (true, true) => Outcome::Clean,
        }
    }

    /// One line for each violation, and for each reason why the run proves nothing.
    pub fn problems(&self) -> Vec<String> {
        let violations = self.findings.violations.iter();
        let violations = violations.map(|found| format!("violation: {}: {}", found.subject, found.text));
        let unknowns = self.findings.unknowns.iter();
        let unknowns = unknowns.map(|found| format!("invalid: {}: {}", found.subject, found.text));
        violations.chain(unknowns).collect()
    }

    pub fn write(&self, directory: &Path) -> Result<()> {
        for (name, text) in [
            ("report.md", self.page()),
            ("report.json", format!("{}\n", self.document())),
            ("samples.svg", charts::draw(&self.nodes, self.expected.span)),
        ] {
            let path = directory.join(name);
            fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }

    fn page(&self) -> String {
        let Expectations {
            span,
            rate,
            memory_limit_mib,
            has_full_histories,
        } = self.expected;
        let mut lines = vec![
            format!("# Endurance run: {}\n", self.outcome().word()),
            format!(
                "{} ran for {:.1} minutes, with {rate} requests a second for each node, `memory_limit = \
                 {memory_limit_mib}m` and {} histories.\n",
                self.version,
                span.as_secs_f64() / 60.0,
                if has_full_histories { "full" } else { "short" }
            ),
        ];
        lines.extend(self.problems().iter().map(|problem| format!("* {problem}")));
        lines.push(
            "\n## Growth\n\nEach cell has the last value, and the rise of the floor in the last third.\n"
                .into(),
        );
        lines.extend(self.growth_table());
        lines.push("\n![The samples](samples.svg)\n\n## Load\n".into());
        lines.push("| part | succeeded in each third | failed | last failure |\n|---|---|--:|---|".into());
        lines.extend(self.load.by_name().map(|(name, attempts)| {
            let failure = attempts.last_failure.unwrap_or_default().replace('|', "\\|");
            format!(
                "| {name} | {:?} | {} | {failure} |",
                attempts.succeeded, attempts.failed
            )
        }));
        if !self.log_lines.is_empty() {
            lines.push(format!(
                "\n## Errors in the logs\n\n```text\n{}\n```",
                self.log_lines.join("\n")
            ));
        }
        lines.join("\n") + "\n"
    }

    fn growth_table(&self) -> Vec<String> {
        let row = |title: &str, tolerance: &str, cell: &dyn Fn(&NodeSamples) -> String| {
            let cells = Vec::from_iter(self.nodes.iter().map(cell));
            format!("| {title} | {tolerance} | {} |", cells.join(" | "))
        };
        let mut rows = vec![
            row("measure", "tolerance", &|node| node.name.clone()),
            row("---", "--:", &|_| "--:".to_owned()),
        ];
        for measure in Measure::ALL {
            let tolerance = tolerance(measure)
                .map(|rise| rise.to_string())
                .unwrap_or_default();
            rows.push(row(measure.name(), &tolerance, &|node| match (
                node.points_of(measure).last(),
                node.trend(measure),
            ) {
                (Some((_, last)), Some(trend)) => format!("{last:.1} ({:+.1})", trend.rise),
                _ => "too few samples".to_owned(),
            }));
        }
        rows.push(row("peak of memory (MiB)", "", &|node| {
            format!("{:.1}", node.memory_peak())
        }));
        rows.push(row("requests a second in the last third", "", &|node| {
            format!("{:.0}", node.rate(self.expected.span))
        }));
        rows
    }

    fn document(&self) -> Value {
        let sample = |sample: &Sample| {
            let values = sample.values.iter();
            let values =
                Map::from_iter(values.map(|(measure, value)| (measure.name().to_owned(), json!(value))));
            json!({
                "seconds": sample.time * self.expected.span.as_secs_f64(),
                "values": values,
                "memory_parts_mib": sample.memory_parts,
                "requests": sample.requests,
            })
        };
        let samples = |node: &NodeSamples| Value::from_iter(node.samples.iter().map(sample));
        let nodes = Map::from_iter(self.nodes.iter().map(|node| (node.name.clone(), samples(node))));
        json!({"outcome": self.outcome().word(), "problems": self.problems(), "samples": nodes})
    }
}
