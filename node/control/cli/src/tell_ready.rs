//! How the command that waits for a node learns that it is ready, or has reloaded its settings.

use serde_json::{Map, Value};
use troop_settings::Settings;

use crate::command::report_ready;
use crate::kong::{announce, announce_reload};
use crate::starter::Starter;

impl Starter {
    /// `result` is a warning, which may be empty, or why nothing was reloaded.
    ///
    /// # Errors
    /// The prefix cannot be written.
    pub fn tell_reloaded(&self, result: &Result<String, String>) -> std::io::Result<()> {
        match self {
            Starter::Nobody | Starter::Detach => Ok(()),
            Starter::Kong(prefix) => announce_reload(prefix, result),
        }
    }

    /// To be called when all listeners are open. `listeners` are the lists of `GET /`.
    ///
    /// # Errors
    /// A warning for the log. The node works all the same.
    pub fn tell_ready(&self, settings: &Settings, listeners: &Map<String, Value>) -> Result<(), String> {
        match self {
            Starter::Nobody => Ok(()),
            Starter::Detach => {
                report_ready(listeners).map_err(|error| format!("`troop start --detach` has ended: {error}"))
            }
            Starter::Kong(prefix) => announce(prefix, settings).map_err(|error| {
                let prefix = prefix.display();
                format!(
                    "cannot write to the prefix {prefix} ({error}); `kong health` will not find this node"
                )
            }),
        }
    }
}
