//! Compiles again what has a secret whose value has changed. Everything else keeps its state.

use super::ConfigBuilder;
use crate::records::CertificateRecord;
use std::sync::Arc;

impl ConfigBuilder {
    /// `false` if nothing has changed.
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

    /// A certificate and its key are often two secrets, of which one changes first. So values that do not work leave the
    /// pair in use that does. A secret without a value does not.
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
            // A problem is noted and logged there.
            _ => _ = self.put_certificate(record),
        }
    }
}
