//! `basic-auth`: authentication with user name and password.

mod handler;

use crate::{credential_check::CredentialCheck as _, hidden_credentials};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, realm};
use troop_schema::{Category, Descriptor, Effect, PluginSchema, TrafficEffect};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Clients send a user name and a password.")
    .credentials("basicauth_credentials");

pub struct BasicAuth;

impl Plugin for BasicAuth {
    fn name(&self) -> &'static str {
        "basic-auth"
    }

    fn priority(&self) -> i32 {
        1100
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
            .on_traffic(TrafficEffect::None, "realm")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        setup.read::<handler::PasswordCheck>(self)?.into_handler(setup)
    }
}

/// The schema has the same fields as Kong's plugin.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "basic-auth",
        vec![
            ("anonymous", anonymous()),
            ("hide_credentials", hidden_credentials::field()),
            ("realm", realm().required().default("service")),
        ],
    )
    .without_consumer()
}
