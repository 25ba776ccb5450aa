//! What an endurance run measures of a node. Memory, descriptors, threads and disk space come from the kernel, so that
//! a fault in the node's own accounting cannot hide a leak. The rest comes from the node's metrics.

use super::client::{fetch, get};
use crate::{cluster::node::Node, host::Host};
use anyhow::{Context as _, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

pub const MIB: f64 = 1_048_576.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Measure {
    /// The resident memory without the pages of files, which is what `memory_limit` limits.
    Memory,
    Descriptors,
    Threads,
    Tasks,
    /// The files in the data directory, except the write-ahead logs.
    Disk,
    /// RocksDB's write-ahead logs, which grow for longer than a run lasts and are then deleted.
    WriteAheadLogs,
    MetricSeries,
}

impl Measure {
    pub const ALL: [Measure; 7] = [
        Measure::Memory,
        Measure::Descriptors,
        Measure::Threads,
        Measure::Tasks,
        Measure::Disk,
        Measure::WriteAheadLogs,
        Measure::MetricSeries,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Measure::Memory => "memory (MiB)",
            Measure::Descriptors => "descriptors",
            Measure::Threads => "threads",
            Measure::Tasks => "tasks",
            Measure::Disk => "disk (MiB)",
            Measure::WriteAheadLogs => "write-ahead logs (MiB)",
            Measure::MetricSeries => "metric series",
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The fraction of the run that has passed.
    pub time: f64,
    /// A measure is missing if it could not be read.
    pub values: BTreeMap<Measure, f64>,
    /// The most memory that the node was seen to use up to this sample, in MiB. It is read more often than the rest.
    pub memory_peak: f64,
    /// What each cache, history and buffer holds by the node's own estimate, in MiB.
    pub memory_parts: BTreeMap<String, f64>,
    /// The requests that the node has received since its start.
    pub requests: Option<f64>,
}

impl Sample {
    pub async fn take(node: &Node, host: &Host, time: f64, memory_peak: f64) -> Sample {
        let mut sample = Sample {
            time,
            memory_peak,
            ..Sample::default()
        };
        // What cannot be read is left out, and a run with too few samples is undecided.
        let _ = sample.read_process(node);
        if let Ok(scrape) = Scrape::of(host).await {
            sample.read_metrics(&scrape);
        }
        sample
    }

    fn read_process(&mut self, node: &Node) -> Result<()> {
        let memory = memory_of(node)?;
        self.memory_peak = self.memory_peak.max(memory);
        let descriptors = fs::read_dir(process_file(node, "fd")?)?.count();
        let mut files = FileSizes::default();
        files.add(&node.data_dir());
        self.values.extend([
            (Measure::Memory, memory),
            (Measure::Descriptors, descriptors as f64),
            (Measure::Threads, status_field(node, "Threads:")?),
            (Measure::Disk, files.other_bytes as f64 / MIB),
            (Measure::WriteAheadLogs, files.write_ahead_bytes as f64 / MIB),
        ]);
        Ok(())
    }

    fn read_metrics(&mut self, scrape: &Scrape) {
        self.values
            .insert(Measure::MetricSeries, scrape.series().count() as f64);
        self.values
            .extend(scrape.sum("troop_tasks").map(|tasks| (Measure::Tasks, tasks)));
        self.requests = scrape.sum("troop_requests_total");
        let parts = scrape.series().filter_map(|(series, bytes)| {
            let part = series
                .strip_prefix("troop_memory_part_bytes{part=\"")?
                .strip_suffix("\"}")?;
            Some((part.to_owned(), bytes / MIB))
        });
        self.memory_parts = parts.collect();
    }
}

/// Returns [`Measure::Memory`] in MiB. The kernel's own record of the peak is of no use, because it includes the pages
/// of files.
pub fn memory_of(node: &Node) -> Result<f64> {
    Ok(status_field(node, "RssAnon:")? / 1_024.0)
}

fn status_field(node: &Node, name: &str) -> Result<f64> {
    let status = fs::read_to_string(process_file(node, "status")?)?;
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let number = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("the process has no {name}"))
}

fn process_file(node: &Node, name: &str) -> Result<String> {
    Ok(format!(
        "/proc/{}/{name}",
        node.pid().context("the node does not run")?
    ))
}

#[derive(Default)]
struct FileSizes {
    write_ahead_bytes: u64,
    other_bytes: u64,
    /// A snapshot consists of hard links, which must not be counted twice.
    inodes: BTreeSet<u64>,
}

impl FileSizes {
    /// Files that the node deletes meanwhile are left out.
    fn add(&mut self, directory: &Path) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(file) = entry.metadata() else { continue };
            if file.is_dir() {
                self.add(&entry.path());
            } else if self.inodes.insert(file.ino()) {
                let name = entry.file_name();
                let number = name.to_str().and_then(|name| name.strip_suffix(".log"));
                match number.is_some_and(|number| number.parse::<u64>().is_ok()) {
                    true => self.write_ahead_bytes += file.len(),
                    false => self.other_bytes += file.len(),
                }
            }
        }
    }
}

/// The metrics of a node, in Prometheus's text format.
pub struct Scrape(String);

impl Scrape {
    pub async fn of(host: &Host) -> Result<Scrape> {
        let reply = fetch(host.status, get("/metrics"), 200).await?;
        Ok(Scrape(String::from_utf8_lossy(&reply.body).into_owned()))
    }

    /// Returns the sum of all series of a metric, or `None` if it has none.
    pub fn sum(&self, metric: &str) -> Option<f64> {
        let own = self
            .series()
            .filter(|(series, _)| series.split('{').next() == Some(metric));
        own.map(|(_, value)| value).reduce(|sum, value| sum + value)
    }

    /// Whether the node has made its caches and histories smaller than usual. The ledger's cache and its write buffers
    /// have the same usual size, and only the cache shrinks.
    pub fn has_short_histories(&self) -> bool {
        let max_bytes = |part: &str| {
            let name = format!("troop_memory_part_max_bytes{{part=\"{part}\"}}");
            self.series()
                .find_map(|(series, bytes)| (series == name).then_some(bytes))
        };
        max_bytes("ledger_cache")
            .zip(max_bytes("ledger_buffers"))
            .is_some_and(|(cache, buffers)| cache < buffers)
    }

    /// The name of each series, with its labels, and its value.
    fn series(&self) -> impl Iterator<Item = (&str, f64)> {
        let lines = self.0.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series, value.parse().ok()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_tasks_and_parts_are_read_from_a_scrape() {
        let text = "# TYPE troop_tasks gauge\ntroop_tasks 40\ntroop_tasks_other 7\n\
                    troop_memory_part_bytes{part=\"lookups\"} 524288\nother{name=\"a b\"} 1\n";
        let mut sample = Sample::default();
        sample.read_metrics(&Scrape(text.to_owned()));
        assert_eq!(
            sample.values,
            [(Measure::Tasks, 40.0), (Measure::MetricSeries, 4.0)].into()
        );
        assert_eq!(sample.memory_parts, [("lookups".to_owned(), 0.5)].into());
        assert_eq!(sample.requests, None);
    }

    #[test]
    fn histories_count_as_short_only_if_the_metrics_show_a_smaller_cache() {
        let scrape = |cache_bytes: u32| {
            Scrape(format!(
                "troop_memory_part_max_bytes{{part=\"ledger_cache\"}} {cache_bytes}\n\
                 troop_memory_part_max_bytes{{part=\"ledger_buffers\"}} 4000\n"
            ))
        };
        assert!(scrape(500).has_short_histories());
        assert!(!scrape(4_000).has_short_histories());
        assert!(!Scrape(String::new()).has_short_histories());
    }

    #[test]
    fn write_ahead_logs_are_counted_apart_and_hard_links_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::create_dir(path("state")).unwrap();
        for (name, bytes) in [
            ("state/000004.log", 1),
            ("state/000007.sst", 10),
            ("audit.log", 100),
        ] {
            fs::write(path(name), vec![0; bytes]).unwrap();
        }
        fs::hard_link(path("state/000007.sst"), path("000007.sst")).unwrap();
        let mut files = FileSizes::default();
        files.add(directory.path());
        assert_eq!((files.write_ahead_bytes, files.other_bytes), (1, 110));
    }
}
