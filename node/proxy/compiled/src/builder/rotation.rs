//! Recompiles the entities that use a secret whose value has changed. All other entities keep their state.

use super::ConfigBuilder;
use std::sync::Arc;
use troop_entities::CertificateRecord;

impl ConfigBuilder {
    /// Recompiles the entities whose secrets have changed, and returns whether there were any.
    pub fn rotate_secrets(&mut self) -> bool {
        let outdated = self.config.vaults.outdated();
        for (schema, id) in &outdated {
            let config = &self.config;
            match *schema {
                "certificates" => config
                    .certificates
                    .vault_dependents
                    .get(id)
                    .cloned()
                    .iter()
                    .for_each(|record| self.rotate_certificate(record)),
                "keys" => config
                    .keys
                    .get(id)
                    .cloned()
                    .iter()
                    .for_each(|record| self.put_key(record)),
                _ => self.rebuild([("plugins", *id)]),
            }
        }
        !outdated.is_empty()
    }

    /// Recompiles a certificate after a secret has changed. The certificate and its key are often separate secrets that
    /// do not change at the same moment, so if the new values do not work together, the previous pair stays in use. If
    /// a secret has no value at all, the certificate becomes unusable.
    fn rotate_certificate(&mut self, record: &Arc<CertificateRecord>) {
        let (config, id) = (&mut self.config, record.id);
        let tried = config
            .certificates
            .clone()
            .put(record, &config.vaults, self.plugin_registry.provider());
        let has_values = config.vaults.assign("certificates", id);
        match tried {
            Err(reason) if has_values && config.certificates.certified_keys(id).is_usable() => {
                let problem = format!(
                    "certificate {id} keeps its previous secrets until a restart or a change: {reason}"
                );
                config.unusable.set("certificates", id, Some(&problem));
            }
            // `put_certificate` records and logs any error.
            _ => _ = self.put_certificate(record),
        }
    }
}
