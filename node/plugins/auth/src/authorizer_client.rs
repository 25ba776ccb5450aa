//! The configuration fields for connecting to an external authorizer, and the HTTP client that is built from them.

use crate::openid::config::http_client;
use serde::Deserialize;
use std::sync::Arc;
use troop_client::{HttpClient, Remedies};
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    client_certificate::ClientCertificate,
    config::{Milliseconds, flag, wrong},
};
use troop_schema::{Access, Field, typedef};

/// The maximum number of idle connections to the authorizer. Every request calls the authorizer, so the pool needs as
/// many connections as there are concurrent calls.
const IDLE_MAX: usize = 256;

const TIMEOUT_MS: u32 = 10_000;

pub(crate) fn fields() -> [(&'static str, Field); 4] {
    [
        (
            "timeout",
            typedef::timeout_above_zero()
                .required()
                .default(TIMEOUT_MS)
                .troop_specific()
                .access(Access::Neutral)
                .describe("Timeout for the whole authorization request, in ms."),
        ),
        (
            "ssl_verify",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether the certificate of the authorization server is verified."),
        ),
        (
            "ssl_trusted_certificate",
            typedef::certificate()
                .troop_specific()
                .access(Access::Selects)
                .describe(
                    "CA certificates for verifying the authorization server, in PEM. If null, the node's \
                 trusted CAs are used.",
                ),
        ),
        (
            "client_certificate_id",
            typedef::uuid().troop_specific().access(Access::Selects).describe(
                "Id of the client certificate that the gateway presents to the authorization server.",
            ),
        ),
    ]
}

#[derive(Deserialize)]
struct Config {
    timeout: Option<Milliseconds>,
    ssl_verify: bool,
    ssl_trusted_certificate: Option<String>,
    client_certificate_id: Option<String>,
}

pub(crate) fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<HttpClient, Misconfigured> {
    let config: Config = setup.read(plugin)?;
    let authorities = config.ssl_trusted_certificate.as_deref();
    let timeout = Milliseconds::or(config.timeout, TIMEOUT_MS.into());
    let client = http_client(authorities, config.ssl_verify, timeout, "ssl_trusted_certificate")?;
    let client = client.keeping_idle_up_to(IDLE_MAX).advising(Remedies {
        authorities: Some("ssl_trusted_certificate"),
        ..Remedies::SSL_VERIFY
    });
    Ok(match &config.client_certificate_id {
        None => client,
        Some(id) => client.identified_by(ClientCertificate {
            id: id
                .parse()
                .map_err(|_| wrong("client_certificate_id", "not an id"))?,
            tasks: Arc::clone(setup.background_tasks),
        }),
    })
}
