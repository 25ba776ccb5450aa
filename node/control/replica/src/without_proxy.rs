//! The node information that the Admin API gets on a node without a proxy: a node that imports from Kong before it
//! serves, or a simulated node.

use serde_json::{Map, Value};
use std::time::Duration;
use troop_admin::{Connections, HealthOverrideError, Identity, NodeInfo, PluginInfo, UpstreamHealth};
use troop_router::{ExplainRequest, ExplainResult};
use uuid::Uuid;

pub struct WithoutProxy;

impl NodeInfo for WithoutProxy {
    fn identity(&self) -> Identity {
        Identity {
            node_id: Uuid::nil(),
            hostname: String::new(),
            pid: std::process::id(),
            worker_pids: Vec::new(),
        }
    }

    fn configuration(&self) -> Map<String, Value> {
        Map::new()
    }

    fn plugins(&self) -> Vec<PluginInfo> {
        Vec::new()
    }

    fn connections(&self) -> Connections {
        Connections::default()
    }

    fn metrics(&self) -> troop_telemetry::Exposition {
        Default::default()
    }

    fn upstream_health(&self, _: Uuid) -> Option<UpstreamHealth> {
        None
    }

    fn explain_route(&self, _: &ExplainRequest) -> Result<Vec<ExplainResult>, String> {
        Err("the proxy has not started".to_owned())
    }

    fn can_override_health(&self, _: Uuid) -> Result<(), HealthOverrideError> {
        Err(HealthOverrideError::NoBalancer)
    }

    fn log_level(&self) -> String {
        String::new()
    }

    fn set_log_level(&self, _: &str, _: Duration) -> Result<(), String> {
        Err("the proxy has not started".to_owned())
    }
}
