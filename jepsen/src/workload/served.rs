//! Serving: after a complete `wait=all` every named node serves the change, no proxy returns to an older
//! configuration, and a node that is up answers every request.
//!
//! Each group has one route that answers by itself (`request-termination`) with a number. A writer increments
//! it and then reads it from all nodes that the response names. Readers request it from all proxies all the
//! time.

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{OperationOutcome, OperationSample, Task, Workload, WorkloadResult},
};
use crate::{
    check::Findings,
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Connection, NoResponse, Reply},
    history::{Counts, End, Nanos},
};
use http::Method;
use serde_json::json;
use std::{
    collections::HashMap,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::timeout;

const NAME: &str = "served";
const GROUPS: u64 = 2;
/// Interval between two requests of a reader to one node in a small cluster.
const READ_INTERVAL: Duration = Duration::from_millis(25);
/// A request that terminates at the gateway takes microseconds. A longer one means that something is broken.
const PROXY_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Served {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    findings: Findings,
    counts: Counts,
    samples: Vec<OperationSample>,
    /// Proxied requests.
    proxied: u64,
    /// Those to nodes that were up during the whole request.
    required: u64,
    complete: u64,
    partial: u64,
    /// The highest number that each node served since its last power failure, by group.
    served: HashMap<(usize, u32, u64), (u64, Nanos)>,
    /// The slowest response of a node that was up.
    slowest: Nanos,
}

impl Served {
    pub fn new(context: &RunContext) -> Self {
        Served {
            shared: Arc::new(Shared {
                context: context.clone(),
                results: Mutex::default(),
            }),
        }
    }
}

impl Workload for Served {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let task = |group: u64| -> Task {
            let client = Client::new(context, NAME, group, GROUPS);
            let shared = Arc::clone(&self.shared);
            Box::pin(async move { shared.write(client, group).await })
        };
        (0..GROUPS).map(task).collect()
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async {})
    }

    fn evaluate(&self) -> WorkloadResult {
        let results = self.shared.lock();
        let mut findings = results.findings.clone();
        findings.checked = results.required + results.complete;
        WorkloadResult {
            findings,
            counts: results.counts,
            samples: results.samples.clone(),
            remarks: vec![
                format!(
                    "{} proxied requests, {} of them to nodes that were up; slowest of those {:.1} ms",
                    results.proxied,
                    results.required,
                    results.slowest as f64 / 1e6
                ),
                format!(
                    "wait=all: {} complete, {} partial",
                    results.complete, results.partial
                ),
            ],
            ..WorkloadResult::default()
        }
    }
}

impl Results {
    /// Whether the node has served the route of the group, also before a power failure.
    fn has_served(&self, (node, _, group): (usize, u32, u64)) -> bool {
        let mut served = self.served.keys();
        served.any(|(other, _, of)| (*other, *of) == (node, group))
    }
}

/// The route and plugin of a group.
struct TestRoute {
    number: u64,
    plugin: String,
    path: String,
}

/// A writer's connections to one node.
struct Probe {
    proxy: Connection,
    admin: Connection,
    id: Option<u64>,
}

impl Probe {
    fn of(node_entry: &NodeEntry) -> Self {
        Probe {
            proxy: Connection::to(node_entry.host.proxy),
            admin: Connection::to(node_entry.host.admin),
            id: None,
        }
    }

    /// The node's id, requested once.
    async fn id(&mut self) -> Option<u64> {
        if self.id.is_none() {
            let request = AdminRequest::new(Method::GET, "/troop/status");
            let reply = self.admin.send(request, PROXY_TIMEOUT).await.ok()?;
            self.id = reply.json()["id"].as_u64();
        }
        self.id
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write(self: Arc<Self>, mut client: Client, number: u64) {
        let test_route = loop {
            if !client.pause().await {
                return;
            }
            if let Some(test_route) = self.set_up(&mut client, number).await {
                break Arc::new(test_route);
            }
        };
        // Readers start when every node serves the route, and end with the run.
        let readers = Arc::clone(&self).read(Arc::clone(&test_route));
        let readers = tokio::spawn(readers);
        let mut probes = HashMap::new();
        let mut value = 1;
        while client.pause().await {
            let Some(node_entry) = client.node_entry().await else {
                continue;
            };
            value += 1;
            self.increment(&mut client, &node_entry, &test_route, value, &mut probes)
                .await;
        }
        // It ends by the same signal. If it panicked, there is nothing more to learn from it.
        let _ = readers.await;
    }

    /// Creates a route without a service that answers `v1`, served by all nodes.
    async fn set_up(&self, client: &mut Client, number: u64) -> Option<TestRoute> {
        let node_entry = client.node_entry().await?;
        let name = format!("served-{number}-{}", self.context.number());
        let path = format!("/{name}");
        let route = json!({"name": name, "paths": [path]});
        let created = client
            .send(
                &node_entry,
                AdminRequest::new(Method::POST, "/routes?wait=all").json(route),
            )
            .await
            .ok()?;
        self.expect_created("route", &created)?;
        let plugin = json!({"name": "request-termination", "config": {"status_code": 200, "message": "v1"}});
        let request = AdminRequest::new(
            Method::POST,
            format!("/routes/{name}/plugins?wait=all&strict=1&timeout=5s"),
        )
        .json(plugin);
        let created = client.send(&node_entry, request).await.ok()?;
        self.expect_created("plugin", &created)?;
        Some(TestRoute {
            number,
            plugin: created.json()["id"].as_str()?.to_owned(),
            path,
        })
    }

    /// Without a quorum nothing is created, or it is unknown. Then the next attempt uses another name.
    fn expect_created(&self, what: &str, reply: &Reply) -> Option<()> {
        if !matches!(reply.status, 201 | 503 | 504) {
            self.context
                .unexpected_responses
                .record(format!("creating a {what}: {}", reply.summary()));
        }
        (reply.status == 201).then_some(())
    }

    /// Writes the next number. If all nodes are reported to serve it, reads it from them.
    async fn increment(
        &self,
        client: &mut Client,
        node_entry: &NodeEntry,
        test_route: &TestRoute,
        value: u64,
        probes: &mut HashMap<usize, Probe>,
    ) {
        let body = json!({"config": {"message": format!("v{value}")}});
        let target = format!("/plugins/{}?wait=all&timeout=3s", test_route.plugin);
        let began = self.context.clock.now();
        let result = client
            .send(node_entry, AdminRequest::new(Method::PATCH, target).json(body))
            .await;
        let end = client.outcome("increment", Effect::Write, result, |reply| {
            (reply.status == 200).then(|| reply.clone())
        });
        self.count(began, &end);
        let End::Ok(reply) = end else { return };
        if reply.header("x-troop-wait") != Some("complete") {
            self.lock().partial += 1;
            return;
        }
        self.lock().complete += 1;
        let named = served_by(&reply);
        for other in self.context.node_table.node_entries() {
            let Some(up) = self.context.node_table.up_since(other.number) else {
                continue;
            };
            let probe = probes.entry(other.number).or_insert_with(|| Probe::of(&other));
            if !probe.id().await.is_some_and(|id| named.contains(&id)) {
                continue;
            }
            let seen = request_proxy(&mut probe.proxy, test_route).await.ok();
            // Without the route there is no number.
            let seen = seen.map(|reply| number_in(&reply).unwrap_or_default());
            let was_up = self.context.node_table.up_since(other.number) == Some(up);
            if let Some(seen) = seen.filter(|seen| *seen < value && was_up) {
                let text = format!(
                    "node {} serves v{seen} after wait=all of v{value} at node {} named it as serving",
                    other.number, node_entry.number,
                );
                self.violated(test_route, text);
            }
        }
    }

    fn count(&self, began: Nanos, end: &End<Reply>) {
        let mut results = self.lock();
        let (count, outcome) = match end {
            End::Ok(_) => (&mut results.counts.ok, OperationOutcome::Ok),
            End::Fail(_) => (&mut results.counts.fail, OperationOutcome::Fail),
            End::Info(_) => (&mut results.counts.info, OperationOutcome::Info),
        };
        *count += 1;
        let took = self.context.clock.now() - began;
        results.samples.push(OperationSample {
            at: began,
            took,
            is_write: true,
            outcome,
        });
    }

    /// Requests the route from every node in turn, over kept-alive connections.
    async fn read(self: Arc<Self>, test_route: Arc<TestRoute>) {
        let mut connections: HashMap<usize, Connection> = HashMap::new();
        let mut stop = self.context.stop.clone();
        while !self.context.is_over() {
            for node_entry in self.context.node_table.node_entries() {
                // A paused node would delay the requests to the others.
                let Some(up) = self.context.node_table.up_since(node_entry.number) else {
                    continue;
                };
                let connection = connections
                    .entry(node_entry.number)
                    .or_insert_with(|| Connection::to(node_entry.host.proxy));
                let began = self.context.clock.now();
                let result = request_proxy(connection, &test_route).await;
                let was_up = self.context.node_table.up_since(node_entry.number) == Some(up);
                self.record_response(&test_route, &node_entry, began, result, was_up);
            }
            let interval = self.context.node_table.interval(READ_INTERVAL);
            let _ = timeout(interval, stop.wait_for(|stop| *stop)).await;
        }
    }

    fn record_response(
        &self,
        test_route: &TestRoute,
        node_entry: &NodeEntry,
        began: Nanos,
        result: Result<Reply, NoResponse>,
        was_up: bool,
    ) {
        let now = self.context.clock.now();
        let mut errors = Vec::new();
        let key = (
            node_entry.number,
            self.context.node_table.power_failures(node_entry.number),
            test_route.number,
        );
        let mut results = self.lock();
        results.proxied += 1;
        if was_up {
            results.required += 1;
            results.slowest = results.slowest.max(now - began);
        }
        match result {
            Ok(reply) => match number_in(&reply) {
                // After a power failure a process may still respond for a moment. Such responses are ignored.
                Some(_) if !was_up => {}
                Some(seen) => {
                    let (highest, at) = *results.served.entry(key).or_insert((seen, now));
                    if seen < highest && began > at {
                        errors.push(format!(
                            "node {} serves v{seen} after it served v{highest}",
                            node_entry.number
                        ));
                    }
                    if seen > highest {
                        results.served.insert(key, (seen, now));
                    }
                }
                // A node that was away when the route was created gets it a moment after it is healthy.
                None if was_up && results.has_served(key) => errors.push(format!(
                    "node {} is up and responds {}",
                    node_entry.number,
                    reply.summary()
                )),
                None => {}
            },
            Err(no_response) if was_up && self.context.stall_watch.stalls().within(began..now) == 0 => {
                errors.push(format!("node {} is up and {no_response}", node_entry.number))
            }
            Err(_) => {}
        }
        drop(results);
        errors
            .into_iter()
            .for_each(|error| self.violated(test_route, error));
    }

    fn violated(&self, test_route: &TestRoute, text: String) {
        let now = self.context.clock.now();
        self.lock()
            .findings
            .violated(NAME, test_route.path.clone(), now, text);
    }
}

async fn request_proxy(connection: &mut Connection, test_route: &TestRoute) -> Result<Reply, NoResponse> {
    connection
        .send(
            AdminRequest::new(Method::GET, test_route.path.clone()),
            PROXY_TIMEOUT,
        )
        .await
}

/// Ids of the nodes that serve the change, from the response header.
fn served_by(reply: &Reply) -> Vec<u64> {
    let named = reply.header("x-troop-served-by").unwrap_or_default();
    named.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}

/// The number in the response of the route.
fn number_in(reply: &Reply) -> Option<u64> {
    if reply.status != 200 {
        return None;
    }
    reply.json()["message"].as_str()?.strip_prefix('v')?.parse().ok()
}
