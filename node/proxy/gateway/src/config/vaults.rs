//! Resolves vault references (`{vault://env/KEY}`) on this node, when a configuration is compiled.
//!
//! The resolved values are never stored. When a vault entity changes, the plugins that use references are
//! recompiled. A variable that is not set, or is blank, is an error: Kong's empty value would be a key that
//! everybody knows.

use imbl::HashMap;
use serde::Deserialize;
use std::{cell::RefCell, env, sync::Arc};
use thiserror::Error;
use troop_schema::VaultReference;
use uuid::Uuid;

/// The only vault type; also usable without a vault entity.
const ENV: &str = "env";

#[derive(Debug, Deserialize)]
pub(crate) struct VaultRecord {
    pub id: Uuid,
    pub name: String,
    pub prefix: String,
    pub config: Option<VaultConfig>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct VaultConfig {
    pub prefix: Option<String>,
}

/// What the settings of the node say about vaults.
#[derive(Clone, Default)]
pub(crate) struct VaultSettings {
    /// Of the vault type itself. Vault entities have their own.
    pub env_prefix: Option<Arc<str>>,
    pub is_off: bool,
}

/// A reference without a value on this node.
#[derive(Debug, Error)]
#[error("{field} = {reference}: {reason}")]
pub(crate) struct Unresolved {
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
}

#[derive(Clone, Default)]
pub(crate) struct Vaults {
    pub settings: VaultSettings,
    by_id: HashMap<Uuid, Arc<VaultRecord>>,
}

impl Vaults {
    pub fn put(&mut self, vault: VaultRecord) {
        self.by_id.insert(vault.id, Arc::new(vault));
    }

    pub fn remove(&mut self, id: Uuid) {
        self.by_id.remove(&id);
    }

    /// The value of the reference in `field`.
    pub fn resolve(&self, field: &str, reference: &str) -> Result<String, Unresolved> {
        let found = self.find(reference, &|name| env::var(name).ok());
        found.map_err(|reason| Unresolved {
            field: field.to_owned(),
            reference: reference.to_owned(),
            reason,
        })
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

    /// The prefix of a vault; `None` if there is no such vault.
    fn config(&self, vault: &str) -> Option<Option<&str>> {
        if vault == ENV {
            return Some(self.settings.env_prefix.as_deref());
        }
        let record = self
            .by_id
            .values()
            .find(|record| record.prefix == vault && record.name == ENV)?;
        Some(record.config.as_ref().and_then(|config| config.prefix.as_deref()))
    }
}

/// Also one that is malformed: the schema lets it pass for a reference.
pub(super) fn is_reference(text: &str) -> bool {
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
                config: looks.map(|prefix: &str| VaultConfig {
                    prefix: Some(prefix.to_owned()),
                }),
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
