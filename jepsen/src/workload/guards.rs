//! Guarded changes. In each round a client creates a route that answers by itself (`request-termination`), changes its
//! status with a guard, and follows the guard to its end. Meanwhile it may confirm the change, or write the same or
//! another field. In the workload `guard` it sends traffic, and half of the changes fail it. In `confirm` time decides.
//! `guard` has one more client, which makes roll-outs.

mod rollout_client;
mod settling;

use super::{
    client::{Client, Effect},
    context::RunContext,
    interface::{OperationOutcome, OperationSample, Task, Workload, WorkloadResult},
};
use crate::{
    check::{
        guards::{self, Change, Round, Write},
        rollouts::Rollout,
    },
    connection::{AdminRequest, Connection, Reply},
    history::{End, Nanos, nanos},
};
use http::Method;
use rand::RngExt as _;
use serde_json::{Value, json};
use settling::{Deadline, SETTLE_TIMEOUT};
use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const CLIENTS: u64 = 4;
const WATCH: Duration = Duration::from_secs(5);
const CONFIRM_WITHIN: Duration = Duration::from_secs(2);
/// Other writes come up to this long after the change, so that some meet the undo.
const RIVAL_DELAY_MAX: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Requests before a change, and between two polls after it.
const REQUESTS: (usize, usize) = (60, 5);
const PROXY_TIMEOUT: Duration = Duration::from_secs(1);
/// A restart of nodes loses their counts, so a harmful change may stay unjudged. But not this many, and all of them.
const UNJUDGED_MAX: u64 = 10;

const FIRST_STATUS: u64 = 200;
const RIVAL_STATUS: u64 = 202;

pub struct Guards {
    shared: Arc<Shared>,
}

struct Shared {
    name: &'static str,
    has_traffic: bool,
    context: RunContext,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    workload: WorkloadResult,
    /// How often guards have ended in each state.
    states: BTreeMap<String, u64>,
    harmful: u64,
    /// Their routes stay until the end of the run.
    rollouts: Vec<Rollout>,
}

/// The route of a round.
struct TestRoute {
    name: String,
    plugin: String,
    created: u64,
}

#[derive(Clone, Copy)]
enum Rival {
    Confirm,
    SameField,
    OtherField,
}

impl Guards {
    pub fn of_errors(context: &RunContext) -> Self {
        Self::new("guard", true, context)
    }

    pub fn of_confirmations(context: &RunContext) -> Self {
        Self::new("confirm", false, context)
    }

    fn new(name: &'static str, has_traffic: bool, context: &RunContext) -> Self {
        Guards {
            shared: Arc::new(Shared {
                name,
                has_traffic,
                context: context.clone(),
                results: Mutex::default(),
            }),
        }
    }
}

impl Workload for Guards {
    fn name(&self) -> &'static str {
        self.shared.name
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let clients = CLIENTS + u64::from(self.shared.has_traffic);
        let task = |number: u64| -> Task {
            let mut client = Client::new(context, self.shared.name, number, clients);
            let shared = Arc::clone(&self.shared);
            Box::pin(async move {
                while client.pause().await {
                    if number < CLIENTS {
                        shared.run_round(&mut client).await;
                    } else {
                        shared.run_rollout(&mut client).await;
                    }
                }
            })
        };
        (0..clients).map(task).collect()
    }

    fn settle(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.shared.wait_for_all_guards())
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.shared.check_rollouts_everywhere())
    }

    fn evaluate(&self) -> WorkloadResult {
        let results = self.shared.lock();
        let mut findings = results.workload.findings.clone();
        if results.harmful >= UNJUDGED_MAX && !results.states.contains_key("undone") {
            let text = format!("none of {} harmful changes was undone", results.harmful);
            findings.undecided("guards", "all rounds", text);
        }
        let states = results
            .states
            .iter()
            .map(|(state, count)| format!("{count} {state}"));
        WorkloadResult {
            findings,
            counts: results.workload.counts,
            samples: results.workload.samples.clone(),
            remarks: vec![format!("guards: {}", states.collect::<Vec<_>>().join(", "))],
            ..WorkloadResult::default()
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if there is nothing to check: the change was not made, or the run is over.
    async fn run_round(&self, client: &mut Client) -> Option<()> {
        let route = self.set_up(client).await?;
        let (change, status, query) = match (self.has_traffic, client.random.random_bool(0.5)) {
            (true, true) => (Change::Harmful, 503, format!("guard={}s", WATCH.as_secs())),
            (true, false) => (Change::Harmless, 201, format!("guard={}s", WATCH.as_secs())),
            (false, _) => {
                let query = format!("confirm_within={}s", CONFIRM_WITHIN.as_secs());
                (Change::Unconfirmed(nanos(CONFIRM_WITHIN)), 201, query)
            }
        };
        self.send_traffic(client, &route, REQUESTS.0).await;
        let sent = self.context.clock.now();
        let request = route.patch(&query, "change", json!({"status_code": status}));
        let made = self.send(client, request, &[200]).await;
        let writes = self.history(client, &route).await?;
        let (revision, _) = *writes.iter().find(|(_, write)| *write == Write::Change)?;
        let (end, seen, confirmation) = self.follow(client, &route, revision).await?;
        let plugin = self
            .read(client, &format!("/plugins/{}?min_revision=0", route.plugin))
            .await?;
        let (config, modified) = (plugin.json()["config"].take(), plugin.etag()?);
        let mut writes = self.history(client, &route).await?;
        writes.retain(|(revision, _)| *revision <= modified);
        let own_field = match config["status_code"].as_u64() {
            Some(FIRST_STATUS) => None,
            Some(RIVAL_STATUS) => Some(Write::SameField),
            _ => Some(Write::Change),
        };
        self.record(&Round {
            name: route.name.clone(),
            change,
            sent,
            was_refused: matches!(made, End::Fail(_)),
            confirmation,
            end,
            seen,
            writes,
            fields: [
                own_field,
                config["message"].is_string().then_some(Write::OtherField),
            ],
        });
        let delete = AdminRequest::new(Method::DELETE, format!("/routes/{}", route.name));
        self.send(client, delete, &[204]).await;
        Some(())
    }

    fn record(&self, round: &Round) {
        let mut results = self.lock();
        results.workload.findings.add(guards::check(round));
        results.harmful += u64::from(round.change == Change::Harmful);
        if let Some((state, _)) = &round.end {
            *results.states.entry(state.clone()).or_default() += 1;
        }
    }

    async fn set_up(&self, client: &mut Client) -> Option<TestRoute> {
        let name = format!("{}-{}", self.name, self.context.number());
        let plugin = json!({"name": "request-termination", "config": {"status_code": FIRST_STATUS}});
        let operations = json!({"operations": [
            {"method": "POST", "path": "/routes", "body": {"name": name, "paths": [format!("/{name}/")]}},
            {"method": "POST", "path": format!("/routes/{name}/plugins"), "body": plugin},
        ]});
        let request = AdminRequest::new(Method::POST, "/troop/batch").json(operations);
        let End::Ok(reply) = self.send(client, request, &[200]).await else {
            return None;
        };
        let made = reply.json();
        Some(TestRoute {
            name,
            plugin: made["results"][1]["body"]["id"].as_str()?.to_owned(),
            created: made["revision"].as_u64()?,
        })
    }

    /// Polls the guard until it has ended, and does one thing meanwhile. Returns the members `end`, `seen` and
    /// `confirmation` of a [`Round`].
    async fn follow(
        &self,
        client: &mut Client,
        route: &TestRoute,
        revision: u64,
    ) -> Option<(Option<(String, u64)>, Nanos, Option<bool>)> {
        let (mut rival, due) = Rival::choose(client, RIVAL_DELAY_MAX);
        let (path, mut confirmation) = (format!("/troop/guards/{revision}"), None);
        loop {
            self.send_traffic(client, route, REQUESTS.1).await;
            if let Some(rival) = rival.take_if(|_| Instant::now() >= due) {
                confirmation = self.interfere(client, route, &path, rival).await;
            }
            let reply = self.read(client, &path).await?;
            let (guard, seen) = (reply.json(), self.context.clock.now());
            if reply.status == 404 {
                return Some((None, seen, confirmation));
            }
            if let Some(ended) = guard["ended_revision"].as_u64() {
                return Some((
                    Some((guard["state"].as_str()?.to_owned(), ended)),
                    seen,
                    confirmation,
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the member `confirmation` of a [`Round`].
    async fn interfere(
        &self,
        client: &mut Client,
        route: &TestRoute,
        guard: &str,
        rival: Rival,
    ) -> Option<bool> {
        let request = match rival {
            Rival::Confirm => {
                let request = AdminRequest::new(Method::POST, format!("{guard}/confirm"));
                return match self.send(client, request, &[200, 409]).await {
                    End::Ok(reply) => (reply.status == 200).then_some(true),
                    End::Info(_) => Some(false),
                    End::Fail(_) => None,
                };
            }
            Rival::SameField => route.patch("", "same field", json!({"status_code": RIVAL_STATUS})),
            Rival::OtherField => route.patch("", "other field", json!({"message": "other"})),
        };
        self.send(client, request, &[200]).await;
        None
    }

    /// The writes of the plugin after its creation, oldest first.
    async fn history(&self, client: &mut Client, route: &TestRoute) -> Option<Vec<(u64, Write)>> {
        let mut next = Some(format!(
            "/troop/history?entity=plugins/{}&since={}",
            route.plugin, route.created
        ));
        let mut writes = Vec::new();
        while let Some(path) = next {
            let page = self.read(client, &path).await?.json();
            for entry in page["data"].as_array()? {
                let write = match entry["comment"].as_str() {
                    Some("change") => Write::Change,
                    Some("same field") => Write::SameField,
                    Some("other field") => Write::OtherField,
                    _ => Write::Undo,
                };
                writes.push((entry["revision"].as_u64()?, write));
            }
            next = page["next"].as_str().map(str::to_owned);
        }
        writes.reverse();
        Some(writes)
    }

    async fn send_traffic(&self, client: &mut Client, route: &TestRoute, requests: usize) {
        let Some(node_entry) = client.node_entry().await.filter(|_| self.has_traffic) else {
            return;
        };
        let mut proxy = Connection::to(node_entry.host.proxy);
        for _ in 0..requests {
            let request = AdminRequest::new(Method::GET, format!("/{}/", route.name));
            if proxy.send(request, PROXY_TIMEOUT).await.is_err() {
                return;
            }
        }
    }

    /// Repeats a read until it has a response. `None` when the run is over.
    async fn read(&self, client: &mut Client, path: &str) -> Option<Reply> {
        while !self.context.is_over() {
            if let End::Ok(reply) = self
                .send(client, AdminRequest::new(Method::GET, path), &[200, 404])
                .await
            {
                return Some(reply);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    async fn send(&self, client: &mut Client, request: AdminRequest, statuses: &[u16]) -> End<Reply> {
        let Some(node_entry) = client.node_entry().await else {
            return End::Fail("no node".to_owned());
        };
        let (at, is_write) = (self.context.clock.now(), request.method != Method::GET);
        let result = client.send(&node_entry, request).await;
        let effect = if is_write { Effect::Write } else { Effect::Read };
        let end = client.outcome(self.name, effect, result, |reply| {
            statuses.contains(&reply.status).then(|| reply.clone())
        });
        let mut results = self.lock();
        let counts = &mut results.workload.counts;
        let (count, outcome) = match end {
            End::Ok(_) => (&mut counts.ok, OperationOutcome::Ok),
            End::Fail(_) => (&mut counts.fail, OperationOutcome::Fail),
            End::Info(_) => (&mut counts.info, OperationOutcome::Info),
        };
        *count += 1;
        results.workload.samples.push(OperationSample {
            at,
            took: self.context.clock.now().saturating_sub(at),
            is_write,
            outcome,
        });
        end
    }

    /// Guards end also without their clients.
    async fn wait_for_all_guards(&self) {
        let mut client = Client::new(&self.context, self.name, CLIENTS - 1, CLIENTS);
        let (mut deadline, mut last) = (Deadline::new(Instant::now()), Value::Null);
        while Instant::now() < deadline.at() {
            let request = AdminRequest::new(Method::GET, "/troop/guards?state=pending");
            if let End::Ok(reply) = self.send(&mut client, request, &[200]).await {
                last = reply.json()["data"].take();
            }
            match last.as_array() {
                Some(pending) if pending.is_empty() => return,
                Some(pending) => deadline.observe(pending, Instant::now()),
                None => {}
            }
            for guard in last.as_array().cloned().unwrap_or_default() {
                self.abort_if_waiting(&mut client, &guard).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        let text = format!("guards do not end in a healthy cluster: {last}");
        self.lock()
            .workload
            .findings
            .violated("guards", "end of the run", 0, text);
    }
}

impl Rival {
    /// Perhaps one, and its time.
    fn choose(client: &mut Client, delay_max: Duration) -> (Option<Rival>, Instant) {
        let rivals = [Rival::Confirm, Rival::SameField, Rival::OtherField];
        let rival = rivals.get(client.random.random_range(0..rivals.len() + 2));
        let delay = delay_max.mul_f64(client.random.random_range(0.0..1.0));
        (rival.copied(), Instant::now() + delay)
    }
}

impl TestRoute {
    /// A write of the plugin, which the history shows with this comment.
    fn patch(&self, query: &str, comment: &str, config: Value) -> AdminRequest {
        let request = AdminRequest::new(Method::PATCH, format!("/plugins/{}?{query}", self.plugin));
        request
            .header("x-troop-comment", comment)
            .json(json!({"config": config}))
    }
}
