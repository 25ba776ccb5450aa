//! Warnings for operators about the configuration that this node serves.

use crate::gateway::GatewayStatus;
use troop_api_types::cluster::ClosedListener;
use troop_store::Revision;
use troop_vault::SecretCounts;

impl GatewayStatus {
    /// Returns a warning with the reason for each plugin instance, certificate, key or listener that this node cannot
    /// use, and for each failing vault. The warnings contain no secrets.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.config_watcher.config.load().unusable.warnings();
        warnings.extend(self.open_ports.warnings(Revision::ZERO));
        warnings.extend(
            self.config_watcher
                .secrets()
                .iter()
                .flat_map(|secrets| secrets.warnings()),
        );
        warnings
    }

    /// Returns warnings about the entities that the recent change with this revision has made unusable.
    pub fn warnings_of(&self, revision: Revision) -> Vec<String> {
        let mut warnings = self.config_watcher.problems_of(revision);
        warnings.extend(self.open_ports.warnings(revision));
        warnings
    }

    /// Returns why each vault reference, which comes with the name of its field, has no value on this node.
    pub async fn missing_secrets(&self, references: &[(String, String)]) -> Vec<String> {
        self.config_watcher.missing_secrets(references).await
    }

    /// The listeners that are enabled and that this node does not serve.
    pub fn closed_listeners(&self) -> Vec<ClosedListener> {
        self.open_ports.closed_listeners()
    }

    /// Returns the counters for secrets from external vaults.
    pub fn secret_counts(&self) -> SecretCounts {
        let secrets = self.config_watcher.secrets();
        secrets.map(|secrets| secrets.counts()).unwrap_or_default()
    }
}
