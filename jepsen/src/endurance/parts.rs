//! The parts of the load, and the record of how often each was seen to have its effect. A run in which a part did not
//! happen in every third, or often failed, proves nothing about that part.

use std::collections::BTreeMap;

/// A busy machine causes some timeouts, and a rate limit's window sometimes ends between two requests.
const FAILED_PERCENT_MAX: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    NewPaths,
    Unrouted,
    UnknownKeys,
    NewKeys,
    Limits,
    Cache,
    Lua,
    FailingBackends,
    LoggedRequests,
    DnsNames,
    Certificates,
    AbortedUploads,
    EventStreams,
    WebSockets,
    DeadLogSink,
    Scrapes,
    Console,
    Ledger,
    Entities,
    Rollouts,
}

/// How often the attempts of a part begin. An attempt that takes longer delays the next one.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// On each node, this many attempts for every 100 requests of the run's rate.
    Percent(u32),
    /// Each node gets one attempt per interval. The value is the interval in seconds.
    EachNode(u64),
    /// The cluster as a whole gets one attempt per interval. The value is the interval in seconds.
    Cluster(u64),
}

/// Each part with its name in the report and its pace. An attempt of `Limits` or `Cache` has two requests, so the
/// percentages add up to 100 requests.
pub const PARTS: [(Part, &str, Pace); 20] = [
    (
        Part::NewPaths,
        "new paths, hosts and addresses",
        Pace::Percent(50),
    ),
    (Part::Unrouted, "requests without a route", Pace::Percent(8)),
    (Part::UnknownKeys, "unknown keys", Pace::Percent(8)),
    (Part::NewKeys, "new keys with quotas", Pace::Percent(10)),
    (Part::Limits, "rate limits", Pace::Percent(2)),
    (Part::Cache, "cache", Pace::Percent(4)),
    (Part::Lua, "Lua", Pace::Percent(8)),
    (Part::FailingBackends, "failing backends", Pace::Percent(2)),
    (
        Part::LoggedRequests,
        "requests with a log plugin",
        Pace::Percent(2),
    ),
    (Part::DnsNames, "new DNS names", Pace::EachNode(1)),
    (Part::Certificates, "new certificates", Pace::EachNode(2)),
    (Part::AbortedUploads, "aborted uploads", Pace::EachNode(2)),
    (
        Part::EventStreams,
        "event streams during changes",
        Pace::EachNode(10),
    ),
    (Part::WebSockets, "WebSockets during changes", Pace::EachNode(10)),
    (
        Part::DeadLogSink,
        "entries lost to a dead log sink",
        Pace::EachNode(30),
    ),
    (Part::Scrapes, "scrapes", Pace::EachNode(30)),
    (Part::Console, "pages of the console", Pace::EachNode(12)),
    (Part::Ledger, "usage in the ledger", Pace::Cluster(10)),
    (Part::Entities, "entities replaced", Pace::Cluster(4)),
    (Part::Rollouts, "roll-outs", Pace::Cluster(30)),
];

#[derive(Clone, Debug, Default)]
pub struct Attempts {
    /// The attempts that had their effect, in each third of the run.
    pub succeeded: [u64; 3],
    pub failed: u64,
    pub last_failure: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct LoadRecord(BTreeMap<Part, Attempts>);

impl LoadRecord {
    /// `time` is the fraction of the run that has passed.
    pub fn add(&mut self, part: Part, time: f64, result: Result<(), String>) {
        let attempts = self.0.entry(part).or_default();
        match result {
            Ok(()) => attempts.succeeded[((time * 3.0) as usize).min(2)] += 1,
            Err(reason) => {
                attempts.failed += 1;
                attempts.last_failure = Some(reason);
            }
        }
    }

    /// The attempts of all parts, with the parts' names.
    pub fn by_name(&self) -> impl Iterator<Item = (&'static str, Attempts)> {
        PARTS
            .iter()
            .map(|(part, name, _)| (*name, self.0.get(part).cloned().unwrap_or_default()))
    }

    /// Returns a sentence for each part that did not really happen.
    pub fn missing(&self) -> Vec<String> {
        let missing = self.by_name().filter_map(|(name, attempts)| {
            let (succeeded, failed) = (attempts.succeeded, attempts.failed);
            let all = succeeded.iter().sum::<u64>() + failed;
            let failure = attempts.last_failure.as_deref().unwrap_or("none");
            (succeeded.contains(&0) || failed * 100 > all * FAILED_PERCENT_MAX).then(|| {
                format!(
                    "the load \"{name}\" succeeded {succeeded:?} times in the thirds of the run, and failed {failed} \
                     times; the last failure: {failure}"
                )
            })
        });
        missing.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every part succeeds ten times in each third, except that the cache succeeds only at the given times.
    fn record(cache_times: &[f64], cache_failures: usize) -> LoadRecord {
        let mut record = LoadRecord::default();
        for (part, ..) in PARTS {
            let times = match part {
                Part::Cache => cache_times,
                _ => &[0.1, 0.5, 1.0],
            };
            for time in times.repeat(10) {
                record.add(part, time, Ok(()));
            }
        }
        for _ in 0..cache_failures {
            record.add(Part::Cache, 0.5, Err("no hit".into()));
        }
        record
    }

    #[test]
    fn a_part_that_never_ran_stopped_early_or_often_failed_is_missing() {
        assert_eq!(record(&[0.1, 0.5, 0.9], 3).missing(), [""; 0]);
        for record in [
            record(&[], 0),
            record(&[0.1, 0.5], 0),
            record(&[0.1, 0.5, 0.9], 4),
        ] {
            let missing = record.missing();
            assert!(
                missing.len() == 1 && missing[0].contains("\"cache\""),
                "{missing:?}"
            );
        }
    }
}
