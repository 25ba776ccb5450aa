//! `htpasswd-auth`: authentication with the users of an htpasswd file, as nginx's `auth_basic`. It needs no consumers.

mod crypt;
mod handler;
mod users;

use crate::hidden_credentials;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    config::{anonymous, realm, refuse_foreign},
    secret_cache::{SecretCache, SecretTable},
};
use troop_schema::{Category, Descriptor, Effect, Field, Message, PluginSchema, TrafficEffect};
use users::Users;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Passwords are in an htpasswd file.")
    .replaceable();

/// The verified passwords of all instances of the plugin. An entry takes about 60 bytes.
static VERIFIED: SecretTable<()> = SecretTable::new(16 * 1024);

#[derive(Default)]
pub struct HtpasswdAuth {
    /// The cache of verified passwords. It is created when the first instance of the plugin is configured.
    verified: OnceLock<Arc<SecretCache<()>>>,
}

impl Plugin for HtpasswdAuth {
    fn name(&self) -> &'static str {
        "htpasswd-auth"
    }

    /// Runs directly after `basic-auth`.
    fn priority(&self) -> i32 {
        1099
    }

    fn schema(&self) -> PluginSchema {
        let file = Field::string()
            .required()
            .referenceable()
            .credential()
            .custom(|text| {
                Ok(Users::parse(text.as_str().unwrap_or_default())
                    .map(drop)
                    .map_err(Message::own)?)
            })
            .describe("Contents of an htpasswd file, with one line `NAME:HASH` for each user.");
        let fields = vec![
            ("htpasswd", file),
            ("realm", realm().required().default("service")),
            ("hide_credentials", hidden_credentials::field()),
            ("anonymous", anonymous()),
        ];
        PluginSchema::new(self.name(), fields)
            .without_consumer()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
            .on_traffic(TrafficEffect::None, "realm")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let verified = self.verified.get_or_init(|| Arc::new(VERIFIED.cache()));
        Ok(Arc::new(handler::FileCheck::configure(
            setup.read(self)?,
            verified,
        )?))
    }
}
