//! A fresh node with a generated configuration: it serves the callers, previews changes and applies them.

use super::{
    callers::{Call, Outcome, Proxy, send_round},
    changes::Change,
    configuration::Configuration,
    destinations::reaches_only_own_servers,
    schemas::items,
    servers::Servers,
};
use serde_json::{Value, json};
use std::time::Duration;
use troop_tests::{
    deadline::{DEADLINE, eventually, try_within},
    listener::Listener,
    node::Node,
    ports,
};

/// Three rounds have at most 120 requests, and a worker samples 127 in ten seconds without leaving any out.
const RECENT_ROUNDS: usize = 3;
/// A health check or an expiry that has not acted after this long is not waited for. That can hide harm, but not invent it.
const EFFECT_WAIT: Duration = Duration::from_secs(3);

pub struct Gateway<'a> {
    pub node: Node,
    pub proxy: Proxy,
    servers: &'a Servers,
    configuration: &'a Configuration,
}

pub struct Preview {
    pub impact: Value,
    /// Whether the change leaves the configuration as it is.
    pub is_empty: bool,
    /// Whether the gateway would reach only the servers and files of the test.
    pub may_be_applied: bool,
}

impl<'a> Gateway<'a> {
    pub fn start(configuration: &'a Configuration, servers: &'a Servers) -> Self {
        let proxy = Proxy {
            plain: ports::free(),
            tls: ports::free(),
        };
        let node = Node::single(&[
            ("proxy_listen", &format!("{}, {} ssl", proxy.plain, proxy.tls)),
            ("dns_resolver", &servers.name_server.to_string()),
            ("proxy_access_log", "off"),
        ]);
        for plugin in configuration.all("plugins") {
            assert!(
                reaches_only_own_servers("plugins", plugin, servers),
                "{plugin} could reach another server"
            );
        }
        configuration.load(&node);
        Gateway {
            node,
            proxy,
            servers,
            configuration,
        }
    }

    /// Sends the traffic by which previews are to judge.
    pub fn send_recent_traffic(&self, calls: &[Call]) -> Vec<Outcome> {
        self.send_rounds(calls, RECENT_ROUNDS)
    }

    pub fn send_rounds(&self, calls: &[Call], rounds: usize) -> Vec<Outcome> {
        (0..rounds).flat_map(|_| send_round(calls, self.proxy)).collect()
    }

    /// Waits until the sample and the counters have these requests.
    pub fn wait_until_counted(&self, outcomes: &[Outcome]) {
        let answered = outcomes.iter().filter(|outcome| outcome.response.is_ok()).count() as u64;
        let change = Change::new("PATCH", "/routes/public", json!({"paths": ["/moved"]}), "routes");
        eventually(DEADLINE, "the node has counted all requests", || {
            let impact = self.preview(&change).expect("a route can be moved").impact;
            let traffic = self.node.admin().get("/troop/traffic").json();
            let counts = [
                &impact["sample"]["requests"],
                &traffic["nodes"][0]["traffic"]["requests"],
            ];
            let is_complete = counts.iter().all(|count| count.as_u64() >= Some(answered));
            is_complete
                .then_some(())
                .ok_or(format!("{counts:?} of {answered}"))
        });
    }

    /// The error is the node's reason for refusing the change.
    pub fn preview(&self, change: &Change) -> Result<Preview, String> {
        eventually(DEADLINE, "the node's sample arrives in time", || {
            let response = self.node.admin().send(&change.request("dry_run=1&impact=1"));
            assert!(response.status < 500, "{change}: {}", response.text());
            if response.status != 200 {
                return Ok(Err(response.text()));
            }
            let result = response.json();
            if items(&result["impact"]["sample"]["nodes_missing"])
                .next()
                .is_some()
            {
                return Err(result["impact"].to_string());
            }
            assert!(result["impact"]["verdict"].is_string(), "{change}: {result}");
            Ok(Ok(Preview {
                impact: result["impact"].clone(),
                // The list of changes is empty for every deletion.
                is_empty: change.method != "DELETE" && result["changes"] == json!([]),
                may_be_applied: change.method == "DELETE"
                    || reaches_only_own_servers(&change.owner, &result["body"], self.servers),
            }))
        })
    }

    /// Applies a change whose preview allows that, and waits for its delayed effects. Returns the written entity.
    pub fn apply(&self, change: &Change) -> Value {
        let response = self.node.admin().send(&change.request("timeout=60s"));
        assert!(response.status < 300, "{change}: {}", response.text());
        let entity = serde_json::from_slice(&response.body).unwrap_or(Value::Null);
        if change.body["ttl"] == 1 {
            let path = written_path(change, &entity);
            let _ = try_within(EFFECT_WAIT, || {
                (self.node.admin().get(&path).status == 404)
                    .then_some(())
                    .ok_or(())
            });
        }
        if ["upstreams", "targets"].contains(&change.owner.as_str()) {
            self.wait_for_probes();
        }
        entity
    }

    pub fn undo(&self, change: &Change, entity: &Value) {
        // A declarative file does not replace all types of entities. Blocks and sessions stay, for example.
        if change.method == "POST" {
            self.node.admin().delete(&written_path(change, entity));
        }
        self.configuration.load(&self.node);
    }

    /// Waits until active health checks have probed the targets often enough to eject them, or have ejected them all.
    fn wait_for_probes(&self) {
        let upstream = self.node.admin().get("/upstreams/pool").json();
        let interval = upstream["healthchecks"]["active"]["healthy"]["interval"].as_f64();
        if !interval.is_some_and(|seconds| seconds > 0.0 && seconds < 1.0) {
            return;
        }
        let probes = || {
            self.servers
                .pool
                .iter()
                .map(Listener::connections)
                .max()
                .unwrap_or_default()
        };
        let enough = probes() + 3;
        let _ = try_within(EFFECT_WAIT, || {
            let health = self.node.admin().get("/upstreams/pool/health").json();
            let are_ejected = items(&health["data"]).all(|target| target["health"] != "HEALTHY");
            (are_ejected || probes() >= enough).then_some(()).ok_or(())
        });
    }
}

fn written_path(change: &Change, entity: &Value) -> String {
    match entity["id"].as_str().filter(|_| change.method == "POST") {
        Some(id) => format!("{}/{id}", change.path),
        None => change.path.clone(),
    }
}
