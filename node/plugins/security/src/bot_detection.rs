//! `bot-detection`: refuses known bots by their `User-Agent`.

mod handler;
mod known;

use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Access, Category, Descriptor, Effect, Entries, Field, Meaning, PluginSchema};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .summary("Known bots are refused.")
    .fields(&[("allow", Meaning::Pattern), ("deny", Meaning::Pattern)]);

pub struct BotDetection;

impl Plugin for BotDetection {
    fn name(&self) -> &'static str {
        "bot-detection"
    }

    fn priority(&self) -> i32 {
        2500
    }

    fn schema(&self) -> PluginSchema {
        schema().described(DESCRIPTOR)
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::BotCheck::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    let patterns = || Field::array(Field::string().is_regex()).default(json!([]));
    PluginSchema::new(
        "bot-detection",
        vec![
            (
                "allow",
                patterns().access(Access::TrustList(Entries::Patterns)).describe(
                    "A client is allowed if its `User-Agent` matches one of these regular expressions. This \
                     list takes precedence over `deny` and the built-in list of known bots.",
                ),
            ),
            (
                "deny",
                patterns().access(Access::DenyList(Entries::Patterns)).describe(
                    "A client is rejected if its `User-Agent` matches one of these regular expressions, or \
                     belongs to a known bot.",
                ),
            ),
        ],
    )
    .without_consumer()
}
