//! `ldap-auth`: authentication with the user name and password of an LDAP directory.

mod bind;
mod handler;
mod result_cache;

use crate::{credential_check::CredentialCheck as _, hidden_credentials};
use result_cache::ResultCache;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{anonymous, flag, realm};
use troop_schema::{
    Access, Bound, Category, Check, Code, Descriptor, Effect, Field, InstanceLint, Match, PluginSchema,
    Shape, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Passwords are checked by an LDAP server.")
    .essential("ldap_host ldap_port base_dn attribute ldaps start_tls")
    .lint(lint);

/// The `ldap-auth` plugin. It holds the bind results that all its instances share, so that the cache survives
/// configuration changes.
pub struct LdapAuth {
    results: Arc<ResultCache>,
}

impl Default for LdapAuth {
    fn default() -> Self {
        let results = ResultCache::in_budget();
        LdapAuth { results }
    }
}

impl Plugin for LdapAuth {
    fn name(&self) -> &'static str {
        "ldap-auth"
    }

    fn priority(&self) -> i32 {
        1200
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
            .on_traffic(TrafficEffect::None, "realm")
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
            .neutral_to_access("timeout keepalive")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        handler::PasswordCheck::configure(setup.read(self)?, &self.results)?.into_handler(setup)
    }
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    let shape = Shape::new(vec![
        (
            "ldap_host",
            typedef::host()
                .required()
                .access(Access::Selects)
                .describe("Host name or IP address of the LDAP server."),
        ),
        (
            "ldap_port",
            typedef::port()
                .required()
                .default(389)
                .access(Access::Selects)
                .describe("Port of the LDAP server. Most servers use port 636 for LDAPS."),
        ),
        (
            "ldaps",
            flag(false)
                .access(Access::Selects)
                .describe("Whether connections to the LDAP server use TLS from the start (LDAPS).")
                .protects_when(true),
        ),
        (
            "start_tls",
            flag(false)
                .access(Access::Selects)
                .describe("Whether StartTLS is negotiated before the password is sent.")
                .protects_when(true),
        ),
        (
            "verify_ldap_host",
            flag(true).access(Access::CHECKS).describe(
                "Whether the certificate of the LDAP server is verified against the CAs in the node setting \
                 `trusted_certificates`.",
            ),
        ),
        (
            "base_dn",
            Field::string()
                .required()
                .access(Access::Selects)
                .describe("Base distinguished name (DN) of the users' entries."),
        ),
        (
            "attribute",
            Field::string().required().access(Access::Selects).describe(
                "LDAP attribute that holds the user name, such as `uid` or `cn`. It is the first part \
                     of the user's distinguished name.",
            ),
        ),
        (
            "cache_ttl",
            Field::number()
                .required()
                .default(60)
                .access(Access::MAXIMUM)
                .describe("How long the LDAP server's response is cached, in seconds."),
        ),
        ("hide_credentials", hidden_credentials::field()),
        (
            "timeout",
            Field::number()
                .default(10_000)
                .describe("Timeout for connecting to the LDAP server and receiving its response, in ms."),
        ),
        (
            "keepalive",
            Field::number()
                .default(60_000)
                .describe("Time for which an idle connection to the LDAP server is kept, in ms."),
        ),
        ("anonymous", anonymous()),
        (
            "header_type",
            Field::string().default("ldap").access(Access::Selects).describe(
                "Authentication scheme that is expected in the header `Authorization`, such as \
                           `basic`.",
            ),
        ),
        ("realm", realm()),
    ]);
    let exclusive = Check::conditional("ldaps", Match::eq(true), "start_tls", Match::eq(false))
        .with_error("'ldaps' and 'start_tls' cannot be enabled simultaneously");
    PluginSchema::with_config("ldap-auth", shape.check(exclusive)).without_consumer()
}

fn lint(instance: &Value) -> InstanceLint {
    let config = &instance["config"];
    let host = config["ldap_host"].as_str().unwrap_or("localhost");
    let is_local = host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_clear = !is_local && config["ldaps"] != true && config["start_tls"] != true;
    let message = "sends the passwords of clients to the LDAP server without TLS";
    InstanceLint::warning_if(is_clear, Code::ClearPassword, "config", message)
}
