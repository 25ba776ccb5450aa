//! Estimates how much of the recent traffic a new block would have refused. Nodes track only the clients and consumers
//! with the most requests, so the estimate is a range.

use serde::Serialize;
use troop_api_types::traffic::TrafficReport;
use troop_stdx::Network;
use troop_stdx::escaped;

use crate::args::Target;
use crate::error::CommandError;

const WINDOW_S: u64 = 300;

#[derive(Debug, Serialize)]
pub(super) struct Recent {
    requests_min: u64,
    requests_max: u64,
    /// The total number of recent requests, from all clients.
    all_requests: u64,
    /// The names of the nodes whose requests are missing from the counts.
    missing: Vec<String>,
}

impl Recent {
    pub(super) fn of_network(target: &Target, network: Network) -> Result<Self, CommandError> {
        let caller_report = fetch_report(target, "clients", &format!("size=1&client={network}"))?;
        let all = fetch_report(target, "clients", "size=1000")?;
        let (first, last) = network.bounds();
        // A network may contain any number of addresses that each have too few requests to be listed, so all unlisted
        // requests could come from it.
        let listed: u64 = all.rows.iter().map(|row| row.stats.requests).sum();
        let unknown = match caller_report.undercount_max {
            Some(1..) if first != last => all.total.requests.saturating_sub(listed),
            undercount => undercount.unwrap_or(0),
        };
        Ok(Recent::new(&caller_report, unknown, all.total.requests))
    }

    pub(super) fn of_consumer(target: &Target, id: &str) -> Result<Self, CommandError> {
        let caller_report = fetch_report(target, "consumers", &format!("consumer={id}"))?;
        let all = fetch_report(target, "routes", "size=1")?;
        Ok(Recent::new(
            &caller_report,
            caller_report.undercount_max.unwrap_or(0),
            all.total.requests + all.unrouted.requests,
        ))
    }

    fn new(caller_report: &TrafficReport, unknown: u64, all_requests: u64) -> Self {
        // The two reports may be a second apart.
        let all_requests = all_requests.max(caller_report.total.requests);
        Recent {
            requests_min: caller_report.total.requests,
            requests_max: (caller_report.total.requests + unknown).min(all_requests),
            all_requests,
            missing: caller_report
                .missing
                .iter()
                .map(|node| node.name.clone())
                .collect(),
        }
    }

    /// Returns whether the block certainly covers more than half of the recent requests. The address of a load balancer does.
    pub(super) fn is_majority(&self) -> bool {
        self.requests_min > self.all_requests / 2
    }

    pub(super) fn sentence(&self) -> String {
        let percent = |requests: u64| 100.0 * requests as f64 / self.all_requests.max(1) as f64;
        let (min, max) = (self.requests_min, self.requests_max);
        let (count, share) = match min == max {
            true => (min.to_string(), format!("{:.1}", percent(min))),
            false => (
                format!("{min} to {max}"),
                format!("{:.1} to {:.1}", percent(min), percent(max)),
            ),
        };
        let gaps = match self.missing.is_empty() {
            true => String::new(),
            false => format!(
                "; the requests of {} are not counted",
                escaped(&self.missing.join(", "))
            ),
        };
        let (all, minutes) = (troop_stdx::counted(self.all_requests, "request"), WINDOW_S / 60);
        format!("the block covers {count} of the {all} of the last {minutes} minutes ({share} %){gaps}")
    }
}

fn fetch_report(target: &Target, group: &str, query: &str) -> Result<TrafficReport, CommandError> {
    target.parse(&target.get(&format!("/troop/traffic/{group}?window={WINDOW_S}&{query}"))?)
}
