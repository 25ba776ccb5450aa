//! A configuration with its working clients. Each question about a change is answered on a fresh node.

use super::{
    application::Application,
    clients::{Client, Clients, Record, every_client, routes_that_fail_the_scanner, scanner},
    effect::{Effect, effect},
};
use crate::harmless_verdicts::{
    changes::Change, configuration::Configuration, gateway::Gateway, servers::Servers,
};
use serde_json::Value;
use std::{
    thread,
    time::{Duration, Instant},
};
use troop_tests::{background::while_repeating, deadline::eventually};

/// The runs of each client before a change. The node then has three seconds of traffic to compare with.
pub const BASELINE_RUNS: usize = 15;
/// A roll-out may extend its last stage by five minutes.
const DECISION_MAX: Duration = Duration::from_secs(400);

pub struct Scene<'a> {
    configuration: &'a Configuration,
    servers: &'a Servers,
    application: &'a Application,
    /// The clients that succeed without a change. The others cannot fare worse.
    clients: Vec<Client>,
}

/// What else happens during a change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disturbance {
    None,
    /// The application begins to fail some requests of both sides.
    Incident,
    Scanner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    Committed,
    /// The roll-out asks because the preview calls the change harmful.
    AskedByPreview,
    Asked,
    Aborted,
}

impl<'a> Scene<'a> {
    /// Also returns a node without a change, and what the clients have recorded there.
    pub fn start(
        configuration: &'a Configuration,
        servers: &'a Servers,
        application: &'a Application,
    ) -> (Self, Gateway<'a>, Record) {
        let mut scene = Scene {
            configuration,
            servers,
            application,
            clients: every_client(),
        };
        let gateway = scene.gateway();
        let mut record = scene.clients(&gateway).record(4);
        record.retain(|_, runs| runs.iter().all(|run| run.failure.is_none()));
        scene.clients.retain(|client| record.contains_key(client));
        (scene, gateway, record)
    }

    pub fn gateway(&self) -> Gateway<'a> {
        Gateway::start(self.configuration, self.servers)
    }

    pub fn clients(&self, gateway: &Gateway<'_>) -> Clients<'_> {
        Clients {
            all: &self.clients,
            proxy: gateway.proxy.plain,
            application: self.application,
        }
    }

    /// Returns how the clients fare in so many runs once the change is in effect for all of them.
    pub fn effect_of(&self, change: &Change, runs: usize) -> Effect {
        let gateway = self.gateway();
        let before = self.clients(&gateway).record(BASELINE_RUNS);
        gateway.apply(change);
        effect(&before, &self.clients(&gateway).record(runs))
    }

    /// Whether the change gives the scanner server errors, as a script does that throws only for refused requests.
    pub fn fails_the_scanner(&self, change: &Change) -> bool {
        let gateway = self.gateway();
        let before = routes_that_fail_the_scanner(gateway.proxy.plain);
        gateway.apply(change);
        !routes_that_fail_the_scanner(gateway.proxy.plain).is_subset(&before)
    }

    /// Rolls a change out, and returns the first decision, its guard, and the number of runs that each client had.
    /// There is no result for the types of entities that cannot be rolled out, such as blocks.
    pub fn roll_out(&self, change: &Change, disturbance: Disturbance) -> Option<(Decision, Value, usize)> {
        self.roll_out_with("rollout=5s", change, disturbance)
    }

    /// Works like [`Scene::roll_out`], with the length of the stages in `query`.
    pub fn roll_out_with(
        &self,
        query: &str,
        change: &Change,
        disturbance: Disturbance,
    ) -> Option<(Decision, Value, usize)> {
        let gateway = self.gateway();
        let (record, guard) = self.clients(&gateway).around(BASELINE_RUNS, || {
            self.application
                .set_incident(disturbance == Disturbance::Incident);
            let scanner = (disturbance == Disturbance::Scanner).then(|| scanner(gateway.proxy.plain));
            while_repeating(scanner, || decided(&gateway, change, query))
        });
        self.application.set_incident(false);
        let guard = guard?;
        let rollout = &guard["rollout"];
        let is_by_preview = rollout["findings"][0].as_str().is_some_and(|finding| {
            rollout["objection"]
                .as_str()
                .is_some_and(|text| text.contains(finding))
        });
        let decision = match guard["state"].as_str() {
            _ if rollout["committed_revision"].is_u64() => Decision::Committed,
            Some("pending") if is_by_preview => Decision::AskedByPreview,
            Some("pending") => Decision::Asked,
            Some("undone") => Decision::Aborted,
            _ => Decision::Committed,
        };
        Some((decision, guard, record.values().map(Vec::len).max()?))
    }

    /// Makes a change with a guard, and returns the guard when it has ended.
    pub fn guard(&self, change: &Change) -> Option<Value> {
        let gateway = self.gateway();
        let clients = self.clients(&gateway);
        clients
            .around(BASELINE_RUNS, || decided(&gateway, change, "guard=5s"))
            .1
    }
}

fn decided(gateway: &Gateway<'_>, change: &Change, query: &str) -> Option<Value> {
    let admin = gateway.node.admin();
    let response = admin.send(&change.request(query));
    if response.status == 400 && response.text().contains("cannot be guarded") {
        return None;
    }
    assert!(response.status < 300, "{change}: {}", response.text());
    let path = format!("/troop/guards/{}", response.required_header("X-Troop-Guard"));
    let began = Instant::now();
    eventually(DECISION_MAX, &format!("{change} is decided"), || {
        thread::sleep(Duration::from_millis(200));
        let mut guard = admin.get(&path).json();
        guard["seconds"] = began.elapsed().as_secs().into();
        let rollout = &guard["rollout"];
        let is_decided = guard["state"] != "pending"
            || rollout["needs_confirmation"] == true
            || rollout["committed_revision"].is_u64();
        if is_decided { Ok(Some(guard)) } else { Err(guard) }
    })
}
