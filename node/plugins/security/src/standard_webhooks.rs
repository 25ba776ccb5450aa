//! `standard-webhooks`: admits only requests that are signed according to the Standard Webhooks specification.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Access, Category, Descriptor, Effect, Field, PluginSchema, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .extra_kib(1)
    .summary("Webhooks must have a valid signature.")
    .properties(&[Property::ProtectsByBody]);

pub struct StandardWebhooks;

impl Plugin for StandardWebhooks {
    fn name(&self) -> &'static str {
        "standard-webhooks"
    }

    fn priority(&self) -> i32 {
        760
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        PluginSchema::new(
            "standard-webhooks",
            vec![
                (
                    "secret_v1",
                    Field::string().required().secret().referenceable().credential().describe(
                        "Webhook signing secret. The text is the HMAC key. If it is `whsec_` followed by Base64, \
                         as senders show it, the decoded bytes are accepted as the key too.",
                    ),
                ),
                (
                    "tolerance_second",
                    Field::integer().required().default(300).gt(-1).access(Access::MAXIMUM).describe(
                        "How far the time in a request's `webhook-timestamp` header may be in the past or in the \
                         future, in seconds.",
                    ),
                ),
            ],
        )
        .without_consumer()
        .described(DESCRIPTOR)
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::SignatureCheck::configure(&setup.read(self)?)?))
    }
}
