//! `key-auth`: authentication with an API key.

mod handler;

use crate::{credential_check::CredentialCheck as _, hidden_credentials};
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, flag, realm, run_on_preflight};
use troop_schema::{Access, Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Clients send an API key.")
    .credentials("keyauth_credentials");

pub struct KeyAuth;

impl Plugin for KeyAuth {
    fn name(&self) -> &'static str {
        "key-auth"
    }

    fn priority(&self) -> i32 {
        1250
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
        setup.read::<handler::KeyCheck>(self)?.into_handler(setup)
    }
}

/// The schema has the same fields as Kong's plugin, plus `key_in_bearer`.
fn schema() -> PluginSchema {
    PluginSchema::new(
        "key-auth",
        vec![
            (
                "key_names",
                Field::array(typedef::header_name())
                    .required()
                    .default(json!(["apikey"]))
                    .access(Access::Accepts).describe("Names of the header, query argument or body field that holds the key."),
            ),
            ("hide_credentials", hidden_credentials::field()),
            ("anonymous", anonymous()),
            (
                "key_in_header",
                flag(true).access(Access::Accepts).describe("Whether a header may hold the key."),
            ),
            (
                "key_in_query",
                flag(true).access(Access::Accepts).describe("Whether a query argument may hold the key."),
            ),
            (
                "key_in_body",
                flag(false).access(Access::Accepts).describe("Whether the key may be sent in a field of a form or JSON body."),
            ),
            (
                "key_in_bearer",
                Field::boolean().default(false).unlisted().access(Access::Accepts).describe(
                    "Whether the key may be sent as `Authorization: Bearer KEY`. If the request also has a \
                     key under a name listed in `key_names`, that key is used instead.",
                ),
            ),
            ("run_on_preflight", run_on_preflight()),
            ("realm", realm()),
        ],
    )
    .without_consumer()
}
