//! The recent load on routes, in the detail that a preview needs to compare it with new limits: times, sizes, the results of
//! each backend, and when each caller sent how many requests. Nodes exchange it as JSON, so fields may be added but never
//! renamed. A node that leaves something out says so, and nothing is then shown to be within a limit.

use crate::{
    caller::Caller,
    cause::{Cause, ErrorKind},
    counts::Counts,
    history::{History, width_s},
    measures::Measures,
    slice::Subject,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};
use troop_api_types::{
    cluster::NodeId,
    signals::Signal,
    traffic::{TrafficGroup, is_baseline_id},
};
use uuid::Uuid;

/// The seconds that a load covers, except for its callers.
pub const LOAD_WINDOW_S: u64 = 600;
/// The most routes, and the most backends, in the load of one node. Each takes up to a kilobyte of JSON.
const ROWS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadQuestion {
    /// The routes to report, or `None` for all routes.
    pub routes: Option<BTreeSet<Uuid>>,
    /// The services whose backends to report.
    pub services: BTreeSet<Uuid>,
    /// For how many seconds to report the callers, if that is more than [`LOAD_WINDOW_S`].
    pub callers_window_s: u64,
}

/// The load of one member and of the edges that follow it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLoad {
    /// The edges whose requests are included, with all of their measures.
    pub edges: Vec<NodeId>,
    /// The greatest number of workers on the node or on one of its edges.
    pub workers: u64,
    /// Whether some routes or backends are left out, because of a limit on memory or on this message.
    pub is_trimmed: bool,
    /// Whether the callers of some routes are left out.
    pub lacks_callers: bool,
    pub routes: BTreeMap<Uuid, RouteLoad>,
    /// The attempts at each backend of each service.
    pub backends: Vec<(Uuid, SocketAddr, Responses)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteLoad {
    pub responses: Responses,
    /// One bit for each node that may have served the route, among the member and its edges.
    pub sources: u64,
    /// The greatest mean number of requests that waited for their response in any slice of time.
    pub mean_concurrency: f64,
    pub callers: Vec<(Caller, Vec<Burst>)>,
    /// The requests that none of the listed client addresses accounts for.
    pub of_other_clients: Vec<Burst>,
    /// The most requests that can be missing from the count of any one client address, listed or not.
    pub client_undercount: Vec<Burst>,
    /// Likewise for any one consumer.
    pub consumer_undercount: Vec<Burst>,
}

/// The requests in one slice of time that the gateway has not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 4]", into = "[u64; 4]")]
pub struct Burst {
    /// How many seconds ago the slice began. The clocks of the nodes may differ, so this is no date.
    pub age_s: u64,
    pub width_s: u64,
    pub requests: u64,
    /// The most of these requests that can have come in one second.
    pub peak: u64,
}

/// How a group of requests or attempts has fared.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Responses(Counts);

/// The load of the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterLoad {
    pub nodes: Vec<NodeLoad>,
    /// The names of the nodes whose requests are not included.
    pub missing: Vec<String>,
}

impl LoadQuestion {
    pub(crate) fn has_route(&self, route: &Uuid) -> bool {
        self.routes.as_ref().is_none_or(|routes| routes.contains(route))
    }

    pub(crate) fn callers_window_s(&self) -> u64 {
        self.callers_window_s.max(LOAD_WINDOW_S)
    }
}

impl NodeLoad {
    /// Collects all but the callers. Without `has_clients`, no client address accounts for any request.
    pub(crate) fn of(question: &LoadQuestion, history: &History, has_clients: bool, now_s: u64) -> Self {
        let mut load = NodeLoad::default();
        let mut backends = BTreeMap::<_, Responses>::new();
        let mut waited_us = BTreeMap::<(Uuid, u64), u64>::new();
        for slice in history
            .slices()
            .iter()
            .filter(|slice| !is_baseline_id(slice.rollout))
        {
            let is_recent = is_within(slice.start, LOAD_WINDOW_S, now_s);
            let has_callers = !has_clients && is_within(slice.start, question.callers_window_s(), now_s);
            for (subject, counts) in slice.rows().filter(|_| is_recent || has_callers) {
                match *subject {
                    Subject::Route { route, .. } if question.has_route(&route) => {
                        let row = load.routes.entry(route).or_default();
                        if is_recent {
                            row.responses.0.add(counts);
                            *waited_us.entry((route, slice.start)).or_default() += counts.latencies.sum_us();
                        }
                        if has_callers {
                            let burst = Burst::at(slice.start, counts.requests - refused(counts), now_s);
                            row.of_other_clients.push(burst);
                            row.client_undercount.push(burst);
                        }
                    }
                    Subject::Target { service, address }
                        if is_recent && question.services.contains(&service) =>
                    {
                        backends.entry((service, address)).or_default().0.add(counts);
                    }
                    Subject::Trimmed(TrafficGroup::Routes | TrafficGroup::Targets) => load.is_trimmed = true,
                    _ => {}
                }
            }
        }
        for ((route, start), us) in waited_us {
            let row = load.routes.entry(route).or_default();
            // A request is counted when its response begins, so it may have waited since before its slice.
            let span_us = width_s(start, now_s) * 1_000_000 + row.responses.slowest_us();
            row.mean_concurrency = row.mean_concurrency.max(us as f64 / span_us as f64);
        }
        load.is_trimmed |= backends.len() > ROWS_MAX;
        let rows = backends.into_iter().take(ROWS_MAX);
        load.backends = rows
            .map(|((service, address), row)| (service, address, row))
            .collect();
        load.keep_busiest_routes();
        load
    }

    fn keep_busiest_routes(&mut self) {
        let mut ranked = Vec::from_iter(
            self.routes
                .iter()
                .map(|(id, row)| (row.responses.requests(), *id)),
        );
        ranked.sort_unstable();
        for (_, id) in ranked.iter().rev().skip(ROWS_MAX) {
            self.routes.remove(id);
            self.is_trimmed = true;
        }
    }
}

impl Burst {
    /// Returns the burst of the slice that starts at `start`, if nothing is known of its peak.
    pub(crate) fn at(start: u64, requests: u64, now_s: u64) -> Burst {
        Burst {
            age_s: now_s.saturating_sub(start),
            width_s: width_s(start, now_s),
            requests,
            peak: requests,
        }
    }
}

impl From<[u64; 4]> for Burst {
    fn from([age_s, width_s, requests, peak]: [u64; 4]) -> Self {
        Burst {
            age_s,
            width_s: width_s.max(1),
            requests,
            peak,
        }
    }
}

impl From<Burst> for [u64; 4] {
    fn from(burst: Burst) -> Self {
        [burst.age_s, burst.width_s, burst.requests, burst.peak]
    }
}

impl Responses {
    pub fn add(&mut self, other: &Responses) {
        self.0.add(&other.0);
    }

    pub fn requests(&self) -> u64 {
        self.0.requests
    }

    /// Returns the number of requests that the gateway has not refused.
    pub fn admitted(&self) -> u64 {
        self.0.requests - refused(&self.0)
    }

    /// Returns the number of errors, including late ones, whose kind passes the test. The kinds that were too many to be
    /// counted separately pass every test.
    pub fn errors(&self, test: impl Fn(&ErrorKind) -> bool) -> u64 {
        let kinds = self.0.errors.kinds().chain(self.0.late.kinds());
        let matching = kinds.filter(|(kind, _)| kind.cause == Cause::Other || test(kind));
        matching.map(|(_, count)| count).sum()
    }

    pub fn websockets(&self) -> u64 {
        self.0.signals.get(Signal::Upgraded)
    }

    /// Returns the number of responses that certainly began after more than `us`.
    pub fn slower_than(&self, us: u64) -> u64 {
        self.0.latencies.above(us)
    }

    /// Returns the number of responses that may have begun after `us` or more.
    pub fn perhaps_slower_than(&self, us: u64) -> u64 {
        self.0.latencies.at_least(us)
    }

    pub fn median_ms(&self) -> Option<f64> {
        self.0.latencies.quantile_ms(0.5)
    }

    pub fn measures(&self) -> Measures {
        self.0.measures.as_deref().cloned().unwrap_or_default()
    }

    fn slowest_us(&self) -> u64 {
        self.0
            .latencies
            .quantile_ms(1.0)
            .map_or(0, |ms| (ms * 1e3) as u64)
    }
}

/// Returns whether some of the slice that starts at `start` is within the last `window_s` seconds.
pub(crate) fn is_within(start: u64, window_s: u64, now_s: u64) -> bool {
    start + width_s(start, now_s) + window_s > now_s
}

fn refused(counts: &Counts) -> u64 {
    let refusals = counts.errors.kinds().filter(|(kind, _)| kind.is_refusal());
    refusals.map(|(_, count)| count).sum::<u64>().min(counts.requests)
}
