//! A cluster under generated traffic: the real Admin API and the real judge on a paused clock, and the nodes of
//! [`Fleet`], which serve whichever document the stored roll-out gives them.

use super::{
    fleet::Fleet,
    proxy::{EJECTION_S, Proxy, World},
    traffic::Traffic,
    truth::Truth,
};
use crate::test_admin::TestAdmin;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use troop_admin::Options;
use troop_api_types::guards::{RolloutNodeState, RolloutReport};
use troop_schema::{Field, Flavor, Masking, PluginSchema};
use troop_store::{MemoryStore, read};
use troop_traffic::Routing;
use troop_writer::guards::StoredGuard;

/// The seconds of traffic before the change.
const PAST_S: i64 = 130;
/// The leader decides every second. Here it does so less often, which saves half of the time.
const ROUND_S: i64 = 2;
/// The interval of health checks.
const PROBE_S: i64 = 10;

pub struct Run {
    pub admin: TestAdmin,
    store: Arc<MemoryStore>,
    pub fleet: Arc<Fleet>,
    traffic: Traffic,
    random: SmallRng,
    pub second: i64,
    /// Each document that was written, after the revision of that write. The first one is the original.
    documents: Vec<(u64, Proxy)>,
    /// For each document, the configuration that was in effect before it was written, and the document itself.
    edits: Vec<[Value; 2]>,
    /// The configuration that all nodes serve.
    in_effect: Value,
    /// The index of the document that all nodes serve, and the revision at which they compiled it.
    served: (usize, u64),
    /// The roll-out that is staged, with the share of each node.
    staged: Option<(u64, Vec<u8>)>,
    /// The state of the requests that the original document serves or would serve, and that of all others.
    worlds: [World; 2],
    /// Whether requests served with the change also load the backend of those served without it. If so, `truth` is only
    /// approximate.
    pub shares_backend: bool,
    /// What the changes have really done to the requests that they have served.
    pub truth: Truth,
}

impl Run {
    pub async fn start(nodes: usize, document: &Value, traffic: Traffic) -> Run {
        let store = Arc::new(MemoryStore::new());
        let scripts = Field::array(Field::string().masked(Masking::Whole));
        let script = PluginSchema::new("pre-function", vec![("access", scripts)]);
        let admin =
            TestAdmin::with_plugins(Flavor::default(), vec![script], store.clone(), Options::default());
        let loaded = admin.post("/config", document.clone()).await;
        assert_eq!(loaded.status, 201, "{loaded:?}");
        let fleet = Arc::new(Fleet::new(nodes, 1_000_000 + traffic.seed % 60));
        assert!(admin.node.fleet.set(fleet.clone()).is_ok());
        let mut run = Run {
            admin,
            store,
            fleet,
            random: SmallRng::seed_from_u64(traffic.seed),
            traffic,
            second: -PAST_S,
            documents: vec![(0, Proxy::of(document))],
            edits: vec![[document.clone(), document.clone()]],
            in_effect: document.clone(),
            served: (0, 0),
            staged: None,
            worlds: Default::default(),
            shares_backend: false,
            truth: Truth::default(),
        };
        (0..PAST_S).for_each(|_| run.serve_second());
        run
    }

    /// Applies a document with `guard=…` or `rollout=…`. Returns the revision that names its guard.
    pub async fn change(&mut self, document: &Value, argument: &str) -> u64 {
        self.try_change(document, argument)
            .await
            .expect("the document changes something")
    }

    /// Returns `None` if the cluster has this document already.
    pub async fn try_change(&mut self, document: &Value, argument: &str) -> Option<u64> {
        self.fleet.nodes().previewed = Some([self.documents[self.served.0].1.clone(), Proxy::of(document)]);
        let made = self
            .admin
            .post(&format!("/config?{argument}"), document.clone())
            .await;
        assert!(made.status < 400, "{made:?}");
        let revision = made.header("x-troop-guard").parse().ok()?;
        self.documents.push((revision, Proxy::of(document)));
        self.edits.push([self.in_effect.clone(), document.clone()]);
        self.decide().await;
        Some(revision)
    }

    /// Lets time pass until the guard has ended, or `is_over` holds for it.
    pub async fn until(&mut self, revision: u64, is_over: impl Fn(&Value) -> bool) -> Value {
        loop {
            let guard = self.guard(revision).await;
            if (guard["state"] != "pending" && guard["is_comparing"] == false) || is_over(&guard) {
                return guard;
            }
            let is_slow = self.second > 100 && guard["rollout"]["needs_confirmation"] == true;
            self.pass(if is_slow { 10 * ROUND_S } else { ROUND_S }).await;
        }
    }

    pub async fn pass(&mut self, seconds: i64) {
        (0..seconds).for_each(|_| self.serve_second());
        tokio::time::advance(Duration::from_secs(seconds.unsigned_abs())).await;
        self.decide().await;
    }

    pub async fn guard(&self, revision: u64) -> Value {
        self.admin.get(&format!("/troop/guards/{revision}")).await.body
    }

    async fn decide(&mut self) {
        self.admin.admin.check_guards(true).await;
        // The nodes serve the original with the edits of all changes that are in effect.
        let (mut served, mut compiled, mut in_effect) = (0, 0, self.edits[0][1].clone());
        for (at, (revision, _)) in self.documents.iter().enumerate().skip(1) {
            let guard = self.guard(*revision).await;
            let began = match guard["rollout"].is_object() {
                true => guard["rollout"]["committed_revision"].as_u64(),
                false => Some(*revision),
            };
            match began {
                Some(_) if guard["state"] == "undone" => {
                    compiled = compiled.max(guard["ended_revision"].as_u64().unwrap())
                }
                Some(began) => {
                    (served, compiled) = (at, compiled.max(began));
                    repeat_edit(&self.edits[at][0], &self.edits[at][1], &mut in_effect);
                }
                None => {}
            }
        }
        if in_effect != self.in_effect {
            self.documents[served].1 = Proxy::of(&in_effect);
        }
        (self.served, self.in_effect) = ((served, compiled), in_effect);
        let nodes = 1..=self.traffic.clients[0].weights.len() as u64;
        let staged = read(&*self.store, StoredGuard::rollout).unwrap();
        self.staged = staged.map(|guard| {
            (
                guard.revision.get(),
                nodes.clone().map(|node| guard.percent_on(node)).collect(),
            )
        });
        let reports = self.staged.iter().flat_map(|(revision, _)| {
            nodes.clone().map(|node| RolloutReport {
                node,
                revision: *revision,
                state: RolloutNodeState::Serving,
            })
        });
        *self.admin.node.rollout_reports.lock().unwrap() = reports.collect();
    }

    fn serve_second(&mut self) {
        let mut nodes = self.fleet.nodes();
        self.worlds
            .iter_mut()
            .for_each(|world| self.traffic.set_second(world, self.second));
        let side = |rollout: u64| {
            let of_stage = self
                .documents
                .iter()
                .position(|(revision, _)| rollout != 0 && *revision == rollout);
            (
                of_stage.unwrap_or(self.served.0),
                Routing {
                    revision: self.served.1,
                    rollout,
                    ..Routing::default()
                },
            )
        };
        let percent_on = |node: usize| {
            self.staged
                .as_ref()
                .map_or((0, 0), |(revision, percents)| (*revision, percents[node]))
        };
        for request in self.traffic.requests_at(self.second) {
            let (rollout, percent) = percent_on(request.node);
            let (at, routing) = side(rollout * u64::from(self.random.random_range(0..100) < percent));
            let old = self.documents[0].1.respond(&request, &mut self.worlds[0]);
            let new = (at > 0).then(|| self.documents[at].1.respond(&request, &mut self.worlds[1]));
            if self.shares_backend && new.as_ref().is_some_and(|new| new.backend.is_some()) {
                self.worlds[0].add_load();
            }
            self.truth.add(&old, new.as_ref(), self.second);
            nodes.count(&request, new.as_ref().unwrap_or(&old), routing);
        }
        let is_probed = self.second % PROBE_S == 1 && self.second < EJECTION_S;
        for node in (0..self.traffic.clients[0].weights.len()).filter(|_| is_probed) {
            let (rollout, percent) = percent_on(node);
            let (at, routing) = side(rollout * u64::from(percent > 0));
            for target in self.documents[at].1.failing_probes() {
                nodes.count_failed_probe(node, routing, target);
            }
        }
        nodes.end_second();
        self.second += 1;
    }
}

/// Changes in `current` what differs between `before` and `after`, and nothing else.
fn repeat_edit(before: &Value, after: &Value, current: &mut Value) {
    match (before, after, current) {
        _ if before == after => {}
        (Value::Object(before), Value::Object(after), Value::Object(current)) => {
            current.retain(|name, _| after.contains_key(name) || !before.contains_key(name));
            for (name, new) in after.iter().filter(|(name, new)| before.get(*name) != Some(new)) {
                let old = before.get(name).unwrap_or(&Value::Null);
                repeat_edit(old, new, current.entry(name).or_insert(Value::Null));
            }
        }
        (Value::Array(before), Value::Array(after), Value::Array(current))
            if before.len() == after.len() && after.len() == current.len() =>
        {
            for ((old, new), element) in before.iter().zip(after).zip(current) {
                repeat_edit(old, new, element);
            }
        }
        (_, _, current) => current.clone_from(after),
    }
}
