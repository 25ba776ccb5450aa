//! `standard-webhooks`: admits only requests that are signed according to the Standard Webhooks specification.

mod handler;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Access, Category, Code, Descriptor, Effect, Field, InstanceLint, PluginSchema, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .extra_kib(1)
    .summary("Webhooks must have a valid signature.")
    .properties(&[Property::ProtectsByBody])
    .lint(lint);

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
                        "Webhook signing secret. The plugin uses this text as the HMAC key exactly as you \
                         enter it. It neither removes a `whsec_` prefix nor decodes Base64.",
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

/// Warns about a secret that starts with `whsec_`. Kong: the secret's text is used as the key, whereas senders that
/// follow the standard sign with its decoded bytes.
fn lint(instance: &Value) -> InstanceLint {
    let secret = instance["config"]["secret_v1"].as_str();
    let is_encoded = secret.is_some_and(|secret| secret.starts_with("whsec_"));
    let message =
        "begins with whsec_ but is not decoded, so the signatures of a sender that decodes it are refused";
    InstanceLint::warning_if(is_encoded, Code::EncodedSecret, "config.secret_v1", message)
}
