//! `troop tail`: prints one line per request on standard output. Dropped lines and unreachable nodes are reported on
//! standard error.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::num::NonZeroUsize;
use std::thread;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use troop_api_types::tail::{TailReport, TailedRequest};
use troop_api_types::traffic::{MissingNode, TrafficEntity};
use troop_stdx::escaped;

use crate::args::{Output, TailArgs};
use crate::columns::print;
use crate::error::CommandError;

/// The polling interval of `troop tail`. Each poll queries every member of the cluster.
const INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(
    args: &TailArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match follow(args, output, errors) {
        // A closed pipe, as with `| head`, is a normal way to end.
        Err(CommandError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn follow(args: &TailArgs, output: &mut dyn Write, errors: &mut dyn Write) -> Result<(), CommandError> {
    let mut path = format!("/troop/tail?consistency=local&watch={:x}", rand::random::<u128>());
    for (name, value) in [
        ("route", &args.route),
        ("service", &args.service),
        ("status", &args.status),
        ("consumer", &args.consumer),
        ("client", &args.client.map(|network| network.to_string())),
        (
            "slower_than",
            &args.slower_than.map(|time| time.as_millis().to_string()),
        ),
    ] {
        if let Some(value) = value {
            path += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    let (target, mut gaps) = (&args.target, Gaps::default());
    let mut left = args.count.map_or(usize::MAX, NonZeroUsize::get);
    loop {
        let report: TailReport = target.parse(&target.get(&path)?)?;
        for note in gaps.notes(&report) {
            writeln!(errors, "{note}")?;
        }
        let mut lines: Vec<(&str, &TailedRequest)> = Vec::new();
        for node in &report.nodes {
            lines.extend(node.requests.iter().map(|request| (node.name.as_str(), request)));
        }
        lines.sort_by_key(|(_, request)| request.at_ms);
        for (node, request) in lines {
            let mut document = json!(request);
            document["node"] = json!(node);
            if target.output == Output::Yaml {
                writeln!(output, "---")?;
            }
            print(target.output, &document, |_| text(node, request), output)?;
            left -= 1;
            if left == 0 {
                return Ok(());
            }
        }
        thread::sleep(INTERVAL);
    }
}

fn text(node: &str, request: &TailedRequest) -> String {
    let TailedRequest {
        at_ms,
        status,
        method,
        host,
        duration_ms,
        ..
    } = request;
    let (hour, minute, second) = (at_ms / 3_600_000 % 24, at_ms / 60_000 % 60, at_ms / 1_000 % 60);
    // Spaces are escaped, because a client could otherwise forge the fields that follow the URL.
    let url = format!("{host}{}", request.path.as_deref().unwrap_or_default()).replace(' ', "%20");
    let mut line =
        format!("{hour:02}:{minute:02}:{second:02}Z {node} {status} {method} {url} {duration_ms}ms");
    if let Some(upstream_ms) = request.upstream_ms {
        line += &format!(" upstream={upstream_ms}ms");
    }
    if let Some(client) = request.client {
        line += &format!(" client={client}");
    }
    for (field, entity) in [("consumer", &request.consumer), ("route", &request.route)] {
        if let Some(TrafficEntity { id, name }) = entity {
            let name = name.clone().unwrap_or_else(|| id.to_string());
            line += &format!(" {field}={}", name.replace(' ', "%20"));
        }
    }
    if let Some(target) = request.target {
        line += &format!(" target={target}");
    }
    if let Some(message) = &request.message {
        line += &format!(" ({message})");
    }
    format!("{}\n", escaped(&line))
}

#[derive(Default)]
struct Gaps {
    /// The number of watched nodes and the list of missing nodes, as last printed.
    coverage: Option<(usize, Vec<MissingNode>)>,
    /// For each node id, the time when watching that node started, and the number of its requests that were received or
    /// already reported as dropped.
    accounted: BTreeMap<u64, (u64, u64)>,
}

impl Gaps {
    fn notes(&mut self, report: &TailReport) -> Vec<String> {
        let (mut notes, watched) = (Vec::new(), report.nodes.len());
        let coverage = Some((watched, report.missing.clone()));
        if self.coverage != coverage {
            self.coverage = coverage;
            notes.push(format!(
                "watching {watched} of {}",
                troop_stdx::counted((watched + report.missing.len()) as u64, "node")
            ));
            notes.extend(
                report
                    .missing
                    .iter()
                    .map(|node| format!("! {} {}", node.name, node.reason)),
            );
        }
        for node in &report.nodes {
            let (since_ms, count) = self.accounted.entry(node.id).or_insert((node.since_ms, 0));
            if *since_ms != node.since_ms {
                (*since_ms, *count) = (node.since_ms, 0);
                notes.push(format!("! {} was not watched for a while", node.name));
            }
            *count += node.requests.len() as u64;
            if node.matched > *count {
                notes.push(format!(
                    "! lines of {} dropped: {}",
                    node.name,
                    node.matched - *count
                ));
                *count = node.matched;
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_gap_is_told_once() {
        let mut gaps = Gaps::default();
        let mut notes = |since_ms: u64, matched: u64| {
            let report = json!({
                "nodes": [{"name": "a", "since_ms": since_ms, "matched": matched, "requests": [{}]}],
                "missing": [{"name": "b", "reason": "does not respond"}],
            });
            gaps.notes(&serde_json::from_value(report).unwrap())
        };
        assert_eq!(notes(1, 1), ["watching 1 of 2 nodes", "! b does not respond"]);
        assert_eq!(notes(1, 9), ["! lines of a dropped: 7"]);
        assert!(notes(1, 10).is_empty());
        assert_eq!(notes(2, 1), ["! a was not watched for a while"]);
    }

    #[test]
    fn the_text_of_a_client_stays_one_field_without_control_characters() {
        let request = TailedRequest {
            host: "a\n\u{1b}[2J route=b".to_owned(),
            consumer: serde_json::from_value(json!({"name": "c\n\u{1b}[2J route=d"})).ok(),
            ..TailedRequest::default()
        };
        let line = text("a", &request);
        assert!(
            !line.trim_end().contains(char::is_control) && !line.contains(" route="),
            "{line}"
        );
    }
}
