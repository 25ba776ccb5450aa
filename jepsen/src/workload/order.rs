//! One order: reads the digests of all nodes, and follows the event stream.

use super::{
    context::RunContext,
    event_log::{CATCH_UP_TIMEOUT, Until, listen, read_to_end},
    interface::{Task, Workload, WorkloadResult},
};
use crate::{
    check::{
        events::{self, ChangeEvent, NodeHistory},
        order::{self, StateSample},
    },
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Connection, send_once},
    history::Counts,
};
use http::Method;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use std::{
    collections::HashMap,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const NAME: &str = "order";
/// Interval between two samples of all digests in a small cluster.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(150);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the roaming listener stays at one node, in milliseconds.
const STAY_MS: std::ops::Range<u64> = 500..4_000;
/// The number of the roaming listener among the histories of nodes, which start at 1.
const ROAMING_LISTENER: usize = 0;

pub struct EventOrder {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Results {
    samples: Vec<StateSample>,
    histories: Vec<NodeHistory>,
    roaming: Vec<ChangeEvent>,
    /// Why something could not be checked.
    gaps: Vec<String>,
    violations: Vec<String>,
}

struct Shared {
    context: RunContext,
    results: Mutex<Results>,
}

impl EventOrder {
    pub fn new(context: &RunContext) -> Self {
        EventOrder {
            shared: Arc::new(Shared {
                context: context.clone(),
                results: Mutex::default(),
            }),
        }
    }
}

impl Workload for EventOrder {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, _: &RunContext) -> Vec<Task> {
        let (sampler, listener) = (Arc::clone(&self.shared), Arc::clone(&self.shared));
        vec![
            Box::pin(async move { sampler.sample_states().await }),
            Box::pin(async move { listener.roam().await }),
        ]
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.shared.check_final_state())
    }

    fn evaluate(&self) -> WorkloadResult {
        let results = self.shared.lock();
        let mut findings = order::check(&results.samples);
        let mut histories = results.histories.clone();
        histories.push(NodeHistory {
            node: ROAMING_LISTENER,
            events: results.roaming.clone(),
        });
        findings.add(events::check(&histories));
        results
            .violations
            .iter()
            .for_each(|text| findings.violated("order", "end of the run", 0, text));
        results
            .gaps
            .iter()
            .for_each(|text| findings.undecided("order", "end of the run", text));
        let sample_count = results.samples.len() as u64;
        let events = results
            .histories
            .first()
            .map_or(0, |history| history.events.len());
        WorkloadResult {
            findings,
            counts: Counts {
                ok: sample_count,
                ..Counts::default()
            },
            remarks: vec![format!(
                "{sample_count} digests, {events} events per node, {} events read from changing nodes",
                results.roaming.len()
            )],
            ..WorkloadResult::default()
        }
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn sample_states(&self) {
        let mut connections: HashMap<usize, Connection> = HashMap::new();
        let mut stop = self.context.stop.clone();
        while !self.context.is_over() {
            for node_entry in self.context.node_table.node_entries() {
                // A paused node would delay the samples of the others.
                if self.context.node_table.up_since(node_entry.number).is_none() {
                    continue;
                }
                let connection = connections
                    .entry(node_entry.number)
                    .or_insert_with(|| Connection::to(node_entry.host.admin));
                if let Some(sample) = self.sample_state(&node_entry, connection).await {
                    self.lock().samples.push(sample);
                }
            }
            let interval = self.context.node_table.interval(SAMPLE_INTERVAL);
            let _ = timeout(interval, stop.wait_for(|stop| *stop)).await;
        }
    }

    /// Revision and digests of a node. Dropped if the node went down meanwhile: after a power failure a
    /// process still responds for a moment with data that its disk no longer stores.
    async fn sample_state(&self, node_entry: &NodeEntry, connection: &mut Connection) -> Option<StateSample> {
        let node_table = &self.context.node_table;
        let (up_since, power_failures) = (
            node_table.up_since(node_entry.number)?,
            node_table.power_failures(node_entry.number),
        );
        let reply = connection
            .send(AdminRequest::new(Method::GET, "/troop/digest"), STATUS_TIMEOUT)
            .await
            .ok()?;
        let same = (
            node_table.up_since(node_entry.number),
            node_table.power_failures(node_entry.number),
        ) == (Some(up_since), power_failures);
        let document = reply.json();
        same.then_some(StateSample {
            at: self.context.clock.now(),
            node: node_entry.number,
            start: u32::try_from(up_since).unwrap_or(u32::MAX),
            power_failures,
            revision: document["revision"].as_u64()?,
            digest: document["digest"].as_str()?.to_owned(),
            chain: document["chain"].as_str()?.to_owned(),
        })
    }

    /// Follows the events from node to node, each time from the last revision on. The result must have no gap
    /// and no repetition.
    async fn roam(&self) {
        let mut random = StdRng::seed_from_u64(self.context.seed);
        let mut since = 0;
        while !self.context.is_over() {
            let node_entries = self.context.node_table.node_entries();
            if let Some(node_entry) = node_entries.get(random.random_range(0..node_entries.len().max(1))) {
                let stay = Duration::from_millis(random.random_range(STAY_MS));
                let received = listen(node_entry, since, Until::Time(Instant::now() + stay)).await;
                since = received.reached;
                self.lock().roaming.extend(received.events);
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Writes a last event. All nodes must reach it with equal digests and send all events up to it.
    async fn check_final_state(&self) {
        let Some(last) = self.last_event().await else {
            self.lock().gaps.push("no last event could be written".into());
            return;
        };
        for node_entry in self.context.node_table.node_entries() {
            let received = read_to_end(&node_entry, last).await;
            let mut results = self.lock();
            if received.reached < last {
                results.violations.push(format!(
                    "node {} sent events up to {} instead of {last}",
                    node_entry.number, received.reached
                ));
            }
            results.histories.push(NodeHistory {
                node: node_entry.number,
                events: received.events,
            });
        }
        self.wait_same_revision(Instant::now() + CATCH_UP_TIMEOUT).await;
    }

    async fn last_event(&self) -> Option<u64> {
        let until = Instant::now() + CATCH_UP_TIMEOUT;
        while Instant::now() < until {
            for node_entry in self.context.node_table.node_entries() {
                let body = json!({"name": format!("last-{}", self.context.number()), "host": "origin.test"});
                let request = AdminRequest::new(Method::POST, "/services?wait=all").json(body);
                if let Ok(reply) = send_once(node_entry.host.admin, request, STATUS_TIMEOUT * 3).await
                    && let Some(revision) = reply.revision().filter(|_| reply.status == 201)
                {
                    return Some(revision);
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        None
    }

    async fn wait_same_revision(&self, until: Instant) {
        loop {
            let mut round = Vec::new();
            for node_entry in self.context.node_table.node_entries() {
                round.extend(
                    self.sample_state(&node_entry, &mut Connection::to(node_entry.host.admin))
                        .await,
                );
            }
            self.lock().samples.extend(round.iter().cloned());
            let first = round.first().map(|sample| sample.revision);
            let complete = round.len() == self.context.node_table.node_entries().len();
            if complete && round.iter().all(|sample| Some(sample.revision) == first) {
                return;
            }
            if Instant::now() > until {
                self.lock()
                    .violations
                    .push(format!("the nodes did not reach the same revision: {round:?}"));
                return;
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}
