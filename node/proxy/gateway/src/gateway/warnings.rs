//! What operators must know about the configuration that this node serves.

use crate::gateway::GatewayStatus;

impl GatewayStatus {
    /// Names plugin instances, certificates and keys that cannot be used here, and says why. Without secrets.
    pub fn warnings(&self) -> Vec<String> {
        self.config_watcher.config.load().unusable.warnings()
    }
}
