//! Tests that a plugin instance's tag decides which addresses the plugin's outgoing connections may reach.

use crate::{builder::tests::NoTasks, plugin_registry::PluginRegistry, vaults::Vaults};
use serde_json::json;
use std::sync::Arc;
use troop_client::Egress;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Descriptor, PluginSchema};
use uuid::Uuid;

/// A test plugin whose configuration fails with a message that shows the [`Egress`] policy of its outgoing connections.
struct ReportingPlugin {
    is_bundled: bool,
}

impl Plugin for ReportingPlugin {
    fn name(&self) -> &'static str {
        "reporting"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        let schema = PluginSchema::new(self.name(), Vec::new());
        if self.is_bundled {
            schema.described(Descriptor::default())
        } else {
            schema
        }
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Err(Misconfigured {
            field: "egress",
            reason: format!("{:?}", Egress::current()),
        })
    }
}

#[test]
fn external_only_restricts_an_instance_of_a_bundled_plugin() {
    for (is_bundled, external_only, expected) in [
        (true, true, "egress: ExternalOnly"),
        (true, false, "egress: Any"),
        (false, true, "egress: Any"),
        (false, false, "egress: Any"),
    ] {
        let registry = PluginRegistry::new(vec![Arc::new(ReportingPlugin { is_bundled })], Arc::new(NoTasks));
        let record = json!({"id": Uuid::from_u128(1), "name": "reporting", "enabled": true, "external_only": external_only});
        let instance = registry.compile(&serde_json::from_value(record).unwrap(), &Vaults::default());
        let unusable = instance.unwrap().unusable.clone().unwrap();
        assert!(unusable.problem.contains(expected), "{}", unusable.problem);
    }
}
