//! Decides from the samples of an endurance run whether a node leaks or has exceeded its memory limit. A node with too
//! few samples or too few requests is undecided, which never counts as clean.

use super::samples::{Measure, Sample};
use crate::check::{
    Findings,
    growth::{self, Point, Trend},
};
use std::time::Duration;

/// The sum of the limits of the write-ahead logs of the Raft log, the state and the ledger, rounded up.
const WRITE_AHEAD_LOGS_MAX_MIB: f64 = 128.0;
/// A node must receive at least this share of the run's rate in the last third. At the default rate and length, a leak
/// of 100 bytes a request is then still above the tolerance for memory.
const RATE_SHARE_MIN: f64 = 0.75;

#[derive(Clone, Copy, Debug)]
pub struct Expectations {
    pub span: Duration,
    /// The requests per second for each node.
    pub rate: u32,
    pub memory_limit_mib: u32,
    pub has_full_histories: bool,
}

#[derive(Clone, Debug)]
pub struct NodeSamples {
    pub name: String,
    pub samples: Vec<Sample>,
}

/// Returns by how much the floor of a measure may rise in the last third, or `None` if the measure has only a ceiling.
/// The tolerance does not depend on the length of the run, so a longer run finds slower leaks.
pub fn tolerance(measure: Measure) -> Option<f64> {
    match measure {
        // A node still grows by up to 3 MiB in the last third of ten minutes, partly because the Raft log's write
        // buffer and the cache of DNS names are not shortened. That growth does not go on: in the last third of two
        // hours, it is no larger.
        Measure::Memory => Some(4.0),
        // On a busy machine, more requests overlap, and the pools of connections and threads become larger.
        Measure::Descriptors | Measure::Tasks => Some(20.0),
        Measure::Threads => Some(4.0),
        // The ledger keeps the usage of deleted consumers, so the disk always grows a little.
        Measure::Disk => Some(4.0),
        Measure::WriteAheadLogs => None,
        // The series of deleted entities are removed once a minute, and a sample may come seconds after that.
        Measure::MetricSeries => Some(300.0),
    }
}

impl NodeSamples {
    pub fn points(&self, value: impl Fn(&Sample) -> Option<f64>) -> Vec<Point> {
        let points = self
            .samples
            .iter()
            .filter_map(|sample| Some((sample.time, value(sample)?)));
        points.collect()
    }

    pub fn points_of(&self, measure: Measure) -> Vec<Point> {
        self.points(|sample| sample.values.get(&measure).copied())
    }

    pub fn trend(&self, measure: Measure) -> Option<Trend> {
        growth::trend(
            &self.points_of(measure),
            tolerance(measure).unwrap_or(f64::INFINITY),
        )
    }

    pub fn memory_peak(&self) -> f64 {
        self.samples
            .iter()
            .map(|sample| sample.memory_peak)
            .fold(0.0, f64::max)
    }

    /// The requests per second that the node has received in the last third of a run.
    pub fn rate(&self, span: Duration) -> f64 {
        let mut points = self.points(|sample| sample.requests);
        points.retain(|(time, _)| *time >= 2.0 / 3.0);
        match points[..] {
            [first, .., last] => (last.1 - first.1) / (last.0 - first.0) / span.as_secs_f64(),
            _ => 0.0,
        }
    }

    pub fn check(&self, expected: Expectations) -> Findings {
        let (mut findings, name) = (Findings::default(), self.name.as_str());
        for measure in Measure::ALL {
            findings.checked += 1;
            match self.trend(measure) {
                None => findings.undecided("growth", name, format!("{} has too few samples", measure.name())),
                Some(Trend {
                    rise,
                    is_growing: true,
                }) => {
                    let text = format!("{} still grows, by {rise:.1} in the last third", measure.name());
                    findings.violated("growth", name, 0, text);
                }
                Some(_) => {}
            }
        }
        let (peak, limit) = (self.memory_peak(), expected.memory_limit_mib);
        if peak > f64::from(limit) {
            findings.violated(
                "limit",
                name,
                0,
                format!("it used {peak:.0} MiB, and memory_limit is {limit} MiB"),
            );
        }
        let logs = self.points_of(Measure::WriteAheadLogs);
        if let Some((_, size)) = logs.iter().find(|(_, size)| *size > WRITE_AHEAD_LOGS_MAX_MIB) {
            findings.violated(
                "limit",
                name,
                0,
                format!("its write-ahead logs took {size:.0} MiB"),
            );
        }
        let rate = self.rate(expected.span);
        if rate < f64::from(expected.rate) * RATE_SHARE_MIN {
            let text = format!(
                "it received {rate:.0} of {} requests a second in the last third",
                expected.rate
            );
            findings.undecided("load", name, text);
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endurance::samples::MIB;

    const EXPECTED: Expectations = Expectations {
        span: Duration::from_secs(600),
        rate: 300,
        memory_limit_mib: 128,
        has_full_histories: false,
    };

    /// Checks a node whose samples are constant at the expected rate, except for what `change` does to each sample.
    fn findings(change: impl Fn(&mut Sample)) -> Findings {
        let sample = |index: u32| {
            let time = f64::from(index) / 180.0;
            let mut sample = Sample {
                time,
                values: Measure::ALL.map(|measure| (measure, 50.0)).into(),
                memory_peak: 60.0,
                requests: Some(time * 600.0 * 300.0),
                ..Sample::default()
            };
            change(&mut sample);
            sample
        };
        let node = NodeSamples {
            name: "node-1".into(),
            samples: (0..180).map(sample).collect(),
        };
        node.check(EXPECTED)
    }

    #[track_caller]
    fn assert_violated(findings: &Findings, text: &str) {
        let is_found = matches!(&findings.violations[..], [only] if only.text.contains(text));
        assert!(is_found && findings.unknowns.is_empty(), "{findings:?}");
    }

    #[test]
    fn a_leak_of_100_bytes_a_request_is_found_in_ten_minutes_at_the_lowest_valid_rate() {
        assert!(findings(|_| {}).is_clean());
        let leaking = findings(|sample| {
            let requests = sample.time * 600.0 * 300.0 * (RATE_SHARE_MIN + 0.01);
            sample.requests = Some(requests);
            sample
                .values
                .insert(Measure::Memory, 50.0 + requests * 100.0 / MIB);
        });
        assert_violated(&leaking, "memory (MiB) still grows");
    }

    #[test]
    fn a_leak_with_each_of_the_150_replaced_tenants_is_found() {
        for (measure, per_tenant) in [
            (Measure::Descriptors, 1.0),
            (Measure::Threads, 1.0),
            (Measure::Tasks, 1.0),
            (Measure::Disk, 0.1),
            (Measure::MetricSeries, 7.0),
        ] {
            let leaking =
                findings(|sample| _ = sample.values.insert(measure, sample.time * 150.0 * per_tenant));
            assert_violated(&leaking, measure.name());
        }
    }

    #[test]
    fn one_moment_above_a_limit_is_a_violation() {
        let at_half_time = |change: fn(&mut Sample)| {
            findings(|sample| {
                if sample.time == 0.5 {
                    change(sample);
                }
            })
        };
        assert_violated(&at_half_time(|sample| sample.memory_peak = 129.0), "memory_limit");
        let large_logs = at_half_time(|sample| _ = sample.values.insert(Measure::WriteAheadLogs, 129.0));
        assert_violated(&large_logs, "write-ahead logs");
    }

    #[test]
    fn a_node_without_a_measure_or_with_too_few_requests_is_undecided() {
        let without_tasks = findings(|sample| _ = sample.values.remove(&Measure::Tasks));
        let idle = findings(|sample| sample.requests = Some(sample.time.min(0.8) * 600.0 * 300.0));
        for findings in [without_tasks, idle] {
            assert!(
                findings.violations.is_empty() && findings.unknowns.len() == 1,
                "{findings:?}"
            );
        }
    }
}
