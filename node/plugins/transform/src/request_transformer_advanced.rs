//! `request-transformer-advanced`: `request-transformer` with paths into JSON, typed values, a list of allowed body
//! fields, and entries from vaults.

use super::{
    json_path, json_types,
    request_transformer::{Edition, config_fields, handler::Transformer},
};
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, Scripts, Setup};
use troop_plugins_shared::config::refuse_foreign;
use troop_schema::{Field, PluginSchema, names_a_secret};

pub struct RequestTransformerAdvanced {
    /// Runs expressions in templates.
    scripts: Arc<dyn Scripts>,
}

impl RequestTransformerAdvanced {
    pub fn with(scripts: &Arc<dyn Scripts>) -> Self {
        let scripts = Arc::clone(scripts);
        RequestTransformerAdvanced { scripts }
    }
}

impl Plugin for RequestTransformerAdvanced {
    fn name(&self) -> &'static str {
        "request-transformer-advanced"
    }

    fn priority(&self) -> i32 {
        802
    }

    fn schema(&self) -> PluginSchema {
        let allowed =
            Field::set(Field::string()).describe("Names of the only body fields to keep; null for all.");
        let mut fields = config_fields(&self.scripts, Edition::Advanced);
        fields.extend([
            (
                "allow",
                Field::record(vec![("body", allowed)]).describe("What the client may send."),
            ),
            ("dots_in_keys", json_path::field()),
        ]);
        PluginSchema::new(self.name(), fields).config_rule(|config| {
            json_path::check(config, "body")?;
            Ok(json_types::check_numbers(config, "body")?)
        })
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let transformer = Transformer::configure_advanced(self.name(), setup, &*self.scripts)?;
        let hidden = transformer.names().filter(|name| names_a_secret(name));
        Ok(Arc::new(HidingTransformer {
            hidden: hidden.map(str::to_owned).collect(),
            transformer,
        }))
    }
}

struct HidingTransformer {
    transformer: Transformer,
    /// Headers and arguments that are named like secrets. Their values may come from a vault, so no log has them.
    hidden: Vec<String>,
}

impl Handler for HidingTransformer {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.hidden.iter().for_each(|name| exchange.shared.hide(name));
        self.transformer.access(exchange)
    }
}
