//! `key-self-service`: lets an authenticated consumer list and rotate its own API keys.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, Privilege, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Terminates)
    .summary("Consumers list and rotate their own API keys.")
    .replaceable()
    .properties(&[Property::NeedsCaller])
    .privilege(Privilege::Credentials);

pub struct KeySelfService;

impl Plugin for KeySelfService {
    fn name(&self) -> &'static str {
        "key-self-service"
    }

    /// It runs after every plugin that can refuse a consumer, including `request-termination`.
    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        let overlap = Field::integer()
            .required()
            .default(86_400)
            .between(0, 31_536_000)
            .describe(
                "How long the old keys stay valid after a rotation, in seconds. A consumer may ask for less.",
            );
        let keys = Field::integer()
            .required()
            .default(3)
            .between(1, 10)
            .describe("Maximum number of valid keys that a rotation may leave a consumer with.");
        let interval = Field::integer()
            .required()
            .default(60)
            .between(10, 31_536_000)
            .describe("Minimum time between two rotations by one consumer, in seconds.");
        PluginSchema::new(
            self.name(),
            vec![
                ("overlap", overlap),
                ("max_valid", keys),
                ("min_interval", interval),
            ],
        )
        .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::OwnKeys::new(
            setup.read(self)?,
            setup.background_tasks.records(),
        )))
    }
}
