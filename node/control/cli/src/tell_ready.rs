//! How the command that waits for a node learns that it is ready.

use serde_json::{Map, Value};
use troop_settings::Settings;

use crate::command::report_ready;
use crate::kong::announce;
use crate::starter::Starter;

impl Starter {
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
