//! Gives the Admin API access to this node: identity, settings, plugins, metrics, log level, upstream health.

use crate::{observe::metrics::Metrics, options::kong_configuration};
use futures_util::future::BoxFuture;
use serde_json::{Map, Value};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;
use troop_admin::{
    AddressHealth, CompiledPlugin, Connections, ControlError, HealthOverrideError, HostHealth, Identity,
    LogLevel, NodeInfo, PluginInfo, Traffic, UpstreamHealth, Weights,
};
use troop_api_types::routing::TriedRequest;
use troop_gateway::{AddressStatus, TargetStatus, TestRequestError, UpstreamStatus};
use troop_impact::{Change, Routing, SeenBackend, UpstreamQuestions};
use troop_plugin_api::Plugin;
use troop_router::{ExplainRequest, ExplainResult};
use troop_settings::Loaded;
use uuid::Uuid;

pub struct AdminNode {
    identity: Identity,
    in_effect: watch::Receiver<Loaded>,
    listeners: Map<String, Value>,
    metrics: Metrics,
    log_level: Arc<LogLevel>,
}

impl AdminNode {
    pub fn new(
        in_effect: watch::Receiver<Loaded>,
        listeners: Map<String, Value>,
        node_id: Uuid,
        hostname: String,
        metrics: Metrics,
        log_level: Arc<LogLevel>,
    ) -> Arc<Self> {
        Arc::new(AdminNode {
            identity: Identity {
                node_id,
                hostname,
                pid: std::process::id(),
                worker_pids: vec![std::process::id()],
            },
            in_effect,
            listeners,
            metrics,
            log_level,
        })
    }

    pub fn closed_listeners(&self) -> Vec<troop_api_types::cluster::ClosedListener> {
        self.metrics.gateway.closed_listeners()
    }

    pub fn config_warnings(&self) -> Vec<String> {
        self.metrics.gateway.warnings()
    }
}

/// The effective value of a setting, as text.
pub fn effective(loaded: &Loaded, name: &str) -> String {
    let found = loaded.effective.iter().find(|effective| effective.name == name);
    found.map(|effective| effective.value.clone()).unwrap_or_default()
}

fn plugin_info(plugin: &dyn Plugin) -> PluginInfo {
    PluginInfo {
        name: plugin.name().to_owned(),
        version: plugin.version().to_owned(),
        priority: i64::from(plugin.priority()),
    }
}

impl NodeInfo for AdminNode {
    fn identity(&self) -> Identity {
        self.identity.clone()
    }

    fn configuration(&self) -> Map<String, Value> {
        let mut configuration = kong_configuration::all(&self.in_effect.borrow());
        configuration.extend(self.listeners.clone());
        configuration
    }

    fn plugins(&self) -> Vec<PluginInfo> {
        let available = self.metrics.gateway.plugins().available();
        available.iter().map(|plugin| plugin_info(&**plugin)).collect()
    }

    fn compile_plugin(&self, name: &str, files: &BTreeMap<String, String>) -> Result<CompiledPlugin, String> {
        let plugin = self.metrics.gateway.plugins().compile(name, files)?;
        Ok(CompiledPlugin {
            schema: plugin.schema(),
            missing: plugin.missing().to_vec(),
            version: plugin.version().to_owned(),
            priority: i64::from(plugin.priority()),
        })
    }

    fn installed_plugins(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        self.metrics.gateway.plugins().installed()
    }

    fn plugin_errors(&self) -> BTreeMap<String, String> {
        self.metrics.gateway.plugins().errors()
    }

    fn warnings_of(&self, revision: troop_store::Revision) -> Vec<String> {
        self.metrics.gateway.warnings_of(revision)
    }

    fn forget_cached(&self, key: Option<&str>) {
        troop_lua::forget_cached(key);
    }

    fn dictionary_sizes(&self) -> Vec<(String, usize, usize)> {
        troop_lua::dictionary_sizes()
    }

    fn missing_for_plugins(&self) -> BTreeMap<String, Vec<String>> {
        let available = self.metrics.gateway.plugins().available();
        let lacking = available.iter().filter(|plugin| !plugin.missing().is_empty());
        lacking
            .map(|plugin| (plugin.name().to_owned(), plugin.missing().to_vec()))
            .collect()
    }

    fn connections(&self) -> Connections {
        let now = self.metrics.gateway.counters();
        Connections {
            active: now.connections_active,
            reading: now.connections_reading,
            writing: now.connections_writing,
            waiting: now.connections_waiting,
            accepted: now.connections_accepted,
            handled: now.connections_accepted,
            total_requests: now.requests_total,
        }
    }

    fn traffic(&self) -> Traffic {
        let now = self.metrics.gateway.counters();
        Traffic {
            requests: now.requests_total,
            errors: now.server_errors_total,
            connections: now.connections_active,
            response_times_us: self.metrics.gateway.response_times().classes,
        }
    }

    fn metrics(&self) -> troop_telemetry::Exposition {
        self.metrics.read()
    }

    fn upstream_health(&self, upstream: Uuid) -> Option<UpstreamHealth> {
        self.metrics.gateway.upstream_status(upstream).map(health_of)
    }

    fn explain_route(&self, request: &ExplainRequest) -> Result<Vec<ExplainResult>, String> {
        let explained = self.metrics.gateway.explain(request);
        explained.map_err(|error| error.to_string())
    }

    fn snapshot(&self) -> Option<troop_model::Snapshot> {
        self.metrics.gateway.snapshot()
    }

    fn routers(&self, changes: &[Change]) -> Result<[Box<dyn Routing>; 2], String> {
        self.metrics.gateway.routers(changes)
    }

    fn previewed_backends(
        &self,
        questions: UpstreamQuestions,
    ) -> BoxFuture<'_, BTreeMap<Uuid, Vec<SeenBackend>>> {
        Box::pin(self.metrics.gateway.previewed_backends(questions))
    }

    fn missing_secrets(&self, references: Vec<(String, String)>) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move { self.metrics.gateway.missing_secrets(&references).await })
    }

    fn try_request(
        &self,
        request: ExplainRequest,
        body: String,
    ) -> BoxFuture<'_, Result<TriedRequest, ControlError>> {
        Box::pin(async move {
            let tried = self.metrics.gateway.try_request(&request, body).await;
            tried.map_err(|error| match error {
                TestRequestError::Busy | TestRequestError::GivenUp => {
                    ControlError::Unavailable(error.to_string())
                }
                _ => ControlError::Invalid(error.to_string()),
            })
        })
    }

    fn can_override_health(&self, upstream: Uuid) -> Result<(), HealthOverrideError> {
        match self.metrics.gateway.upstream_status(upstream) {
            Some(status) if status.checks_on => Ok(()),
            Some(_) => Err(HealthOverrideError::NoChecker),
            None => Err(HealthOverrideError::NoBalancer),
        }
    }

    fn log_level(&self) -> String {
        self.log_level.now()
    }

    fn set_log_level(&self, level: &str, span: Duration) -> Result<(), String> {
        self.log_level.set(level, span)
    }
}

fn health_of(status: UpstreamStatus) -> UpstreamHealth {
    let capacity = status.capacity;
    UpstreamHealth {
        checks_on: status.checks_on,
        healthy: status.serves,
        weight: Weights {
            total: capacity.total(),
            unavailable: capacity.total() - capacity.available(),
        },
        hosts: status.targets.into_iter().map(host_of).collect(),
    }
}

fn host_of(target: TargetStatus) -> HostHealth {
    let address = |address: &AddressStatus| AddressHealth {
        ip: address.ip,
        port: address.port,
        weight: u64::from(address.weight),
        healthy: address.up,
    };
    let addresses: Vec<AddressHealth> = target.addresses.iter().map(address).collect();
    let total = addresses.iter().map(|address| address.weight).sum();
    let down = addresses.iter().filter(|address| !address.healthy);
    let unavailable = down.map(|address| address.weight).sum();
    HostHealth {
        host: target.host,
        port: target.port,
        dns: target.dns.map(str::to_owned),
        node_weight: u64::from(target.weight),
        weight: Weights { total, unavailable },
        addresses,
        condition: target.condition,
    }
}
