//! `kong drain`: the node reports that it is not ready, so load balancers send it no new clients. It keeps serving.

use std::io::Write;
use std::path::Path;

use clap::Parser;
use serde_json::json;

use super::error::KongError;
use super::running::find;
use crate::args::Target;

/// The certificate authority of a status API with TLS comes from `TROOP_ADMIN_CA`. If the API does not listen on
/// loopback, the Admin token comes from `TROOP_ADMIN_TOKEN` or `TROOP_ADMIN_TOKEN_FILE`.
#[derive(Debug, Parser)]
struct StatusApi {
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(prefix: &Path, output: &mut dyn Write, errors: &mut dyn Write) -> Result<(), KongError> {
    let node = find(prefix).ok_or_else(|| KongError::NotRunning(prefix.to_owned()))?;
    let address = node.status.ok_or(KongError::NoStatusApi)?;
    // The timeout is short, because a pre-stop hook has only seconds before the container is killed.
    let arguments = ["kong", "--timeout", "5s", "--admin", &address];
    let StatusApi { target } =
        StatusApi::try_parse_from(arguments).map_err(|error| KongError::Usage(error.to_string()))?;
    match target.post("/status/ready", &json!({"status": "draining"})) {
        Ok(_) => writeln!(output, "Kong's status successfully changed to 'draining'")?,
        // Kong: a failure is not an error, so that the calling hook continues and stops the node.
        Err(error) => writeln!(errors, "Failed to send request: {error}")?,
    }
    Ok(())
}
