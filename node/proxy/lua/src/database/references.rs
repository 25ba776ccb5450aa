//! Vault references in the records that scripts read. A script that got the text of a reference would take it
//! for the secret, so it gets the value or an error.

use crate::database::DatabaseError;
use serde_json::Value;
use std::env;
use troop_catalog::Catalog;
use troop_schema::{Record, VaultReference};
use troop_store::ReadView;

/// The only type of vault.
const ENV: &str = "env";

/// What the settings of the node say about vaults.
pub(crate) struct References {
    env_prefix: Option<String>,
    is_off: bool,
}

impl References {
    pub fn new(settings: &Record) -> Self {
        let setting = |name: &str| settings.get(name);
        References {
            env_prefix: setting("vault_env_prefix")
                .and_then(Value::as_str)
                .map(str::to_owned),
            is_off: setting("vaults").is_some_and(|vaults| vaults[0] == "off"),
        }
    }

    /// Replaces the references in a record of `entity` by their values.
    pub fn resolve(
        &self,
        (catalog, view, now_ms): (&Catalog, &dyn ReadView, u64),
        entity: &str,
        record: &mut Record,
    ) -> Result<(), DatabaseError> {
        let Some(schema) = catalog.registry().entity(entity) else {
            return Ok(());
        };
        let prefix_of = |vault: &str| {
            if vault == ENV {
                return Some(self.env_prefix.clone());
            }
            let selector = catalog.unique_selector("vaults", "prefix", &vault.into()).ok()?;
            let found = catalog.find(view, "vaults", &selector, now_ms).ok()??;
            let prefix = found
                .record
                .get("config")
                .and_then(|config| config["prefix"].as_str());
            Some(prefix.map(str::to_owned))
        };
        let value_of = |text: &str| {
            let reference = VaultReference::parse(text).filter(|_| !self.is_off)?;
            let prefix = prefix_of(reference.vault)?;
            let value = reference.in_environment(prefix.as_deref(), &|name| env::var(name).ok());
            value.filter(|value| !value.trim().is_empty())
        };
        let resolved = schema.dereference(record, &mut |field, text| {
            value_of(text).ok_or_else(|| format!("{entity}: {field} = {text} has no value on this node"))
        });
        resolved.map_err(|missing| DatabaseError::Unavailable(missing.join("; ")))
    }
}
