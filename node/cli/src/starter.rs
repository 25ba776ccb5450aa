//! The command that waits for a node, and how it learns that the node is ready.

use std::path::PathBuf;

use serde_json::{Map, Value};
use troop_settings::Settings;

use crate::command::report_ready;
use crate::kong::announce;

#[derive(Debug, Clone, Default, PartialEq)]
pub enum Starter {
    /// The node runs in the foreground.
    #[default]
    Nobody,
    /// `troop start --detach`.
    Detach,
    /// The binary was called as `kong`, with this prefix. Its commands find the running node there.
    Kong(PathBuf),
}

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
