//! Resolves vault references such as `{vault://env/KEY}` on this node, when a configuration is compiled.
//!
//! The resolved values are never stored. When a vault entity or a secret changes, the records that use it are
//! recompiled. An unset or blank variable is an error, because Kong's empty value would be a key that everybody knows.

use imbl::HashMap;
use serde::Deserialize;
use serde_json::Value;
use std::{
    cell::RefCell,
    env,
    sync::{Arc, Mutex, PoisonError},
};
use thiserror::Error;
use troop_schema::{Record, VaultReference};
use troop_vault::{SecretValue, Secrets, Vault, wait_for_first_reads};
use uuid::Uuid;

/// The vault type that reads environment variables. It can be used without a vault entity.
const ENV: &str = "env";

#[derive(Deserialize)]
pub struct VaultRecord {
    pub id: Uuid,
    pub name: String,
    pub prefix: String,
    pub config: Option<Record>,
}

/// The node's settings for vaults.
#[derive(Clone, Default)]
pub struct VaultSettings {
    /// The prefix of variable names for references that use `env` directly. Vault entities configure their own prefix.
    pub env_prefix: Option<Arc<str>>,
    pub is_off: bool,
    /// The cache of secrets from external vaults, or `None` if external vaults are not available.
    pub secrets: Option<Arc<Secrets>>,
}

/// The error for a vault reference that cannot be resolved on this node.
#[derive(Debug, Error)]
#[error("{field} = {reference}: {reason}")]
pub struct Unresolved {
    field: String,
    reference: String,
    reason: NoValue,
}

#[derive(Debug, Error, PartialEq, Eq)]
enum NoValue {
    #[error("it is not of the form {{vault://VAULT/NAME}}")]
    Malformed,
    #[error("the setting `vaults` turns the vault env off")]
    Off,
    #[error("there is no vault with this prefix")]
    NoVault,
    #[error("the environment variable {0} is not set")]
    NotSet(String),
    #[error("the environment variable {0} has no such member in JSON")]
    NoMember(String),
    #[error("the value in the environment variable {0} is empty")]
    Empty(String),
    #[error("{0}")]
    External(String),
}

#[derive(Clone, Default)]
pub struct Vaults {
    pub settings: VaultSettings,
    by_id: HashMap<Uuid, Arc<VaultEntry>>,
    /// The references of each record, except those to the `env` type. Holding them keeps their secrets refreshed.
    uses: HashMap<(&'static str, Uuid), Arc<[Use]>>,
    resolved: Resolved,
}

struct VaultEntry {
    record: VaultRecord,
    external: Option<Arc<Vault>>,
}

struct Use {
    reference: String,
    /// The secret, or `None` while the reference's prefix does not name an external vault.
    value: Option<SecretValue>,
}

/// Collects the references of the record that is being compiled. It is empty in a finished configuration.
#[derive(Default)]
struct Resolved(Mutex<Vec<Use>>);

impl Clone for Resolved {
    fn clone(&self) -> Self {
        Resolved::default()
    }
}

impl Vaults {
    pub fn put(&mut self, record: VaultRecord) {
        let secrets = self.settings.secrets.as_ref().filter(|_| record.name != ENV);
        let config = record.config.clone().unwrap_or_default();
        let external = secrets.map(|secrets| secrets.vault(&record.prefix, &record.name, &config));
        self.by_id
            .insert(record.id, Arc::new(VaultEntry { record, external }));
    }

    pub fn remove(&mut self, id: Uuid) {
        self.by_id.remove(&id);
    }

    /// Resolves the reference in `field`. After the whole record has been compiled, the caller must call
    /// [`Vaults::assign`].
    pub fn resolve(&self, field: &str, reference: &str) -> Result<String, Unresolved> {
        let value = self.look_up(reference);
        let found = match value.as_ref().map(SecretValue::get) {
            Some(Ok(text)) => Ok(text.to_owned()),
            Some(Err(reason)) => Err(NoValue::External(reason.to_string())),
            None => self.find(reference, &|name| env::var(name).ok()),
        };
        if vault_of(reference) != Some(ENV) {
            let mut resolved = self.resolved.0.lock().unwrap_or_else(PoisonError::into_inner);
            let reference = reference.to_owned();
            resolved.push(Use { reference, value });
        }
        found.map_err(|reason| Unresolved {
            field: field.to_owned(),
            reference: reference.to_owned(),
            reason,
        })
    }

    /// Records that the references resolved since the last call are the ones that this record uses. Returns `false` if
    /// a reference to an external vault had no value.
    pub fn assign(&mut self, schema: &'static str, id: Uuid) -> bool {
        let uses = std::mem::take(self.resolved.0.get_mut().unwrap_or_else(PoisonError::into_inner));
        let has_values = uses
            .iter()
            .flat_map(|one| &one.value)
            .all(|value| value.get().is_ok());
        if !uses.is_empty() {
            self.uses.insert((schema, id), uses.into());
        } else if self.uses.contains_key(&(schema, id)) {
            self.uses.remove(&(schema, id));
        }
        has_values
    }

    /// Returns the records that were compiled with a secret whose value has since changed.
    pub fn outdated(&self) -> Vec<(&'static str, Uuid)> {
        let is_outdated = |uses: &[Use]| {
            uses.iter()
                .flat_map(|one| &one.value)
                .any(SecretValue::is_outdated)
        };
        let outdated = self.uses.iter().filter(|(_, uses)| is_outdated(uses));
        outdated.map(|(record, _)| *record).collect()
    }

    /// Returns all references in use that may point to an external vault.
    pub fn references(&self) -> impl Iterator<Item = &str> {
        self.uses
            .values()
            .flat_map(|uses| uses.iter())
            .map(|one| &*one.reference)
    }

    /// Returns the secret for a reference to an external vault, and starts fetching it if it is new. Returns `None` for
    /// any other text. A vault entity takes precedence over a vault type of the same name.
    pub fn look_up(&self, reference: &str) -> Option<SecretValue> {
        let (secrets, prefix) = (self.settings.secrets.as_ref()?, vault_of(reference)?);
        let vault = match self.entry(prefix) {
            Some(entry) => entry.external.clone(),
            None => secrets.vault_of_type(prefix),
        };
        Some(secrets.look_up(&vault?, reference))
    }

    /// Returns why each reference, which comes with the name of its field, has no value on this node. It waits a few seconds
    /// for the secrets of external vaults.
    pub async fn missing(self, references: &[(String, String)]) -> Vec<String> {
        let reads = Vec::from_iter(
            references
                .iter()
                .filter_map(|(_, reference)| self.look_up(reference)),
        );
        wait_for_first_reads(&reads).await;
        let errors = references
            .iter()
            .filter_map(|(field, reference)| self.resolve(field, reference).err());
        errors.map(|error| error.to_string()).collect()
    }

    /// Makes these vaults available to scripts, if they differ from `before`.
    pub fn serve_after(&self, before: &Vaults) {
        if let Some(secrets) = self
            .settings
            .secrets
            .as_ref()
            .filter(|_| !self.by_id.ptr_eq(&before.by_id))
        {
            let entries = self.by_id.values();
            secrets.serve(
                entries
                    .map(|entry| (entry.record.prefix.clone(), entry.external.clone()))
                    .collect(),
            );
        }
    }

    fn entry(&self, prefix: &str) -> Option<&Arc<VaultEntry>> {
        self.by_id.values().find(|entry| entry.record.prefix == prefix)
    }

    fn find(&self, text: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<String, NoValue> {
        let reference = VaultReference::parse(text).ok_or(NoValue::Malformed)?;
        if self.settings.is_off {
            return Err(NoValue::Off);
        }
        let prefix = self.config(reference.vault).ok_or(NoValue::NoVault)?;
        let variable = RefCell::default();
        let value = reference.in_environment(prefix, &|name| {
            variable.replace(name.to_owned());
            environment(name)
        });
        let variable: String = variable.into_inner();
        match value {
            Some(value) if value.trim().is_empty() => Err(NoValue::Empty(variable)),
            Some(value) => Ok(value),
            None if environment(&variable).is_some() => Err(NoValue::NoMember(variable)),
            None => Err(NoValue::NotSet(variable)),
        }
    }

    /// Returns the variable name prefix of an `env` vault, or `None` if there is no such vault.
    fn config(&self, vault: &str) -> Option<Option<&str>> {
        if vault == ENV {
            return Some(self.settings.env_prefix.as_deref());
        }
        let record = &self.entry(vault).filter(|entry| entry.record.name == ENV)?.record;
        Some(
            record
                .config
                .as_ref()
                .and_then(|config| config.get("prefix"))
                .and_then(Value::as_str),
        )
    }
}

fn vault_of(reference: &str) -> Option<&str> {
    let inner = reference.strip_prefix("{vault://")?.strip_suffix('}')?;
    Some(inner.split_once('/')?.0)
}

/// Returns whether the text looks like a vault reference. Malformed references count too, because the schema accepts
/// them as references.
pub(crate) fn is_reference(text: &str) -> bool {
    text.starts_with("{vault://") && text.ends_with('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(reference: &str, wanted: Result<&str, &str>) {
        let mut vaults = Vaults::default();
        for (n, prefix, looks) in [(1, "v1", Some("my_")), (2, "v2", None)] {
            vaults.put(VaultRecord {
                id: Uuid::from_u128(n),
                name: ENV.into(),
                prefix: prefix.into(),
                config: looks.map(|prefix: &str| Record::from_iter([("prefix".to_owned(), prefix.into())])),
            });
        }
        let environment = |name: &str| match name {
            "A_B" => Some("plain".to_owned()),
            "MY_A_B" => Some("prefixed".to_owned()),
            "OBJECT" => Some(r#"{"a": "x", "n": 5, "o": {}, "e": ""}"#.to_owned()),
            "BLANK" => Some(" \n".to_owned()),
            _ => None,
        };
        let found = vaults.find(reference, &environment);
        match (found.map_err(|reason| reason.to_string()), wanted) {
            (Ok(value), Ok(wanted)) => assert_eq!(value, wanted),
            (Err(reason), Err(part)) => assert!(reason.contains(part), "{reason}"),
            (found, _) => panic!("{reference}: {found:?}"),
        }
    }

    #[test]
    fn resources_are_variables_in_capitals() {
        check("{vault://env/a-b}", Ok("plain"));
        check("{vault://env/A_B}", Ok("plain"));
        check("{vault://env/none}", Err("NONE is not set"));
    }

    #[test]
    fn a_vault_or_a_reference_can_set_a_prefix() {
        check("{vault://v1/a-b}", Ok("prefixed"));
        check("{vault://v2/a-b}", Ok("plain"));
        check("{vault://v2/a-b?prefix=my-}", Ok("prefixed"));
        check("{vault://v3/a-b}", Err("no vault"));
    }

    #[test]
    fn a_blank_value_is_no_value() {
        check("{vault://env/blank}", Err("BLANK is empty"));
        check("{vault://env/object/e}", Err("OBJECT is empty"));
        check("{vault://env}", Err("not of the form"));
    }

    #[test]
    fn no_variable_is_read_while_the_vault_is_off() {
        let mut vaults = Vaults::default();
        vaults.settings.is_off = true;
        let found = vaults.find("{vault://env/a}", &|_| Some("x".to_owned()));
        assert_eq!(found, Err(NoValue::Off));
    }

    #[test]
    fn members_are_looked_up_in_json() {
        check("{vault://env/object/a}", Ok("x"));
        check("{vault://env/object/n}", Ok("5"));
        check("{vault://env/object/o}", Err("no such member"));
        check("{vault://env/object/none}", Err("no such member"));
        check("{vault://env/a-b/a}", Err("no such member"));
    }
}
