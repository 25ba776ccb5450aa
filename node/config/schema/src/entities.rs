//! The built-in entities, one file each.

mod acls;
mod acme_storage;
mod basicauth_credentials;
mod ca_certificates;
mod caller_blocks;
mod certificates;
mod consumer_group_consumers;
mod consumer_groups;
mod consumers;
mod described;
mod hmacauth_credentials;
mod jwt_secrets;
mod key_sets;
mod keyauth_credentials;
mod keys;
mod listeners;
mod mtls_auth_credentials;
mod oauth2_authorization_codes;
mod oauth2_credentials;
mod oauth2_tokens;
mod plugins;
pub(crate) mod routes;
mod services;
mod sessions;
mod snis;
mod targets;
mod upstreams;
mod vaults;

pub use caller_blocks::CALLER_BLOCKS;
pub use consumer_group_consumers::MEMBERSHIPS;
pub use plugins::unknown_plugin_in;
pub use vaults::EXTERNAL_VAULTS;

pub use keyauth_credentials::{IS_REPLACED, is_replaced};

use crate::{entity::Entity, plugin::PluginSchema};
use std::collections::BTreeMap;
use troop_expression::Flavor;

/// Returns the schemas of all built-in entities. An entity comes before the entities that reference it.
pub(crate) fn all(plugins: &BTreeMap<&'static str, PluginSchema>, flavor: Flavor) -> Vec<Entity> {
    vec![
        certificates::table(),
        snis::table(),
        ca_certificates::table(),
        listeners::table(),
        services::table(),
        routes::table(flavor),
        consumers::table(),
        consumer_groups::table(),
        consumer_group_consumers::table(),
        upstreams::table(),
        targets::table(),
        plugins::table(plugins),
        vaults::table(),
        key_sets::table(),
        keys::table(),
        keyauth_credentials::table(),
        basicauth_credentials::table(),
        hmacauth_credentials::table(),
        jwt_secrets::table(),
        mtls_auth_credentials::table(),
        acls::table(),
        oauth2_credentials::table(),
        oauth2_authorization_codes::table(),
        oauth2_tokens::table(),
        sessions::table(),
        acme_storage::table(),
        caller_blocks::table(),
    ]
}

/// Returns the schemas of entities that troop does not store. They are only served under `/schemas/…`.
pub(crate) fn described_only() -> Vec<Entity> {
    described::tables()
}
