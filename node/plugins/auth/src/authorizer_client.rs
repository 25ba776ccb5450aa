//! The connection to an external authorizer: its fields, and the client that they make.

use std::sync::Arc;
use troop_client::{HttpClient, Trust};
use troop_plugin_api::{Misconfigured, Setup};
use troop_plugins_shared::{
    client_certificate::ClientCertificate,
    config::{Config, flag, wrong},
};
use troop_schema::{Field, typedef};

/// A decision is small, but a refusal may be a whole login page.
const RESPONSE_MAX_BYTES: usize = 1 << 20;

/// Every request makes a call, so there are as many connections as requests that wait for one.
const IDLE_MAX: usize = 256;

const TIMEOUT_MS: u32 = 10_000;

pub(crate) fn fields() -> [(&'static str, Field); 4] {
    [
        (
            "timeout",
            typedef::timeout_above_zero()
                .required()
                .default(TIMEOUT_MS)
                .describe("Time for the whole call, in milliseconds."),
        ),
        (
            "ssl_verify",
            flag(true).describe("Whether the certificate of the server is verified."),
        ),
        (
            "ssl_trusted_certificate",
            typedef::certificate()
                .describe("CAs of the server, in PEM; null for those that the node trusts."),
        ),
        (
            "client_certificate_id",
            typedef::uuid().describe("Id of the certificate that the server gets if it asks for one."),
        ),
    ]
}

pub(crate) fn configure(setup: &Setup<'_>) -> Result<HttpClient, Misconfigured> {
    let config = Config(setup.config);
    let trust = match (config.flag("ssl_verify")?, config.text("ssl_trusted_certificate")) {
        (false, _) => Trust::Nothing,
        (true, Some(pem)) => Trust::Own(pem),
        (true, None) => Trust::System,
    };
    let timeout = config.milliseconds("timeout", TIMEOUT_MS.into())?;
    let client = HttpClient::new(trust, timeout, RESPONSE_MAX_BYTES);
    let client = client.map_err(|reason| wrong("ssl_trusted_certificate", reason))?;
    let client = client.keeping_idle_up_to(IDLE_MAX);
    Ok(match config.text("client_certificate_id") {
        None => client,
        Some(id) => client.identified_by(ClientCertificate {
            id: id
                .parse()
                .map_err(|_| wrong("client_certificate_id", "not an id"))?,
            tasks: Arc::clone(setup.background_tasks),
        }),
    })
}
