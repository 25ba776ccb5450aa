//! `route-by-header`: sends requests with certain headers to another upstream than that of the service.

mod handler;

use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{is_header_name, refuse_foreign};
use troop_schema::{Category, Descriptor, Effect, Field, Meaning, PluginSchema};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Reroutes)
    .summary("Headers select another upstream.")
    .replaceable()
    .fields(&[("rules.upstream_name", Meaning::Upstream)]);

pub struct RouteByHeader;

impl Plugin for RouteByHeader {
    fn name(&self) -> &'static str {
        "route-by-header"
    }

    fn priority(&self) -> i32 {
        850
    }

    fn schema(&self) -> PluginSchema {
        let name = Field::string().custom(|name| is_header_name(name.as_str().unwrap_or_default()));
        let rule = Field::record(vec![
            (
                "upstream_name",
                Field::string()
                    .required()
                    .describe("Name of the upstream that gets the request."),
            ),
            (
                "condition",
                Field::map(name, Field::string()).required().len_min(1).describe(
                    "Maps header names to values. The rule matches if the request has all of these headers \
                     with the given values.",
                ),
            ),
        ]);
        let rules = Field::array(rule).default(json!([])).describe(
            "Routing rules. The first matching rule is used. If no rule matches, the request goes to the \
             route's service.",
        );
        PluginSchema::new(self.name(), vec![("rules", rules)]).described(DESCRIPTOR)
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(setup.read::<handler::Rules>(self)?))
    }
}
