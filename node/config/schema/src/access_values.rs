//! Reads from a plugin instance its credentials, and its lists of allowed and denied clients. An automatic undo uses them
//! to leave a revocation in place.

use crate::{
    access::Access,
    field::{Field, Kind, Shape},
    record::{Record, value_at},
    registry::Registry,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The values in a plugin instance that decide which clients are admitted. It has no `Debug`, because it holds secrets.
#[derive(Default)]
pub struct AccessValues {
    /// The credentials and the vault references to credentials. Each line counts as one, so that adding a user to a
    /// password file removes none.
    pub credentials: BTreeSet<String>,
    /// The entries of each allow list, by the path of its field.
    pub allowed: BTreeMap<String, BTreeSet<String>>,
    /// The entries of each deny list, by the path of its field.
    pub denied: BTreeMap<String, BTreeSet<String>>,
}

impl Registry {
    /// Returns the values in a plugin instance that decide which clients are admitted. If this registry lacks the plugin,
    /// every text in the configuration may be a credential.
    pub fn access_values(&self, instance: &Record) -> AccessValues {
        let (mut found, config) = (AccessValues::default(), value_at(instance, "config"));
        let name = value_at(instance, "name").as_str().unwrap_or_default();
        match (self.plugin(name), config) {
            (Some(plugin), Value::Object(config)) => found.add_record(plugin.config(), config, "config"),
            _ => found.add_credentials(config),
        }
        found
    }
}

impl AccessValues {
    fn add_record(&mut self, shape: &Shape, record: &Record, path: &str) {
        for (name, field) in shape.fields() {
            let (value, path) = (value_at(record, name), format!("{path}.{name}"));
            let entries = || value.as_array().into_iter().flatten().map(Value::to_string);
            match field.access {
                Some(Access::Credential(condition)) if condition(record) => self.add_credentials(value),
                Some(Access::AllowList(_) | Access::TrustList(_)) => {
                    self.allowed.entry(path).or_default().extend(entries())
                }
                Some(Access::DenyList(_)) => self.denied.entry(path).or_default().extend(entries()),
                _ => self.add_nested(field, value, &path),
            }
        }
    }

    fn add_nested(&mut self, field: &Field, value: &Value, path: &str) {
        match (&field.kind, value) {
            (Kind::Record(shape), Value::Object(record)) => self.add_record(shape, record, path),
            (Kind::Array(element) | Kind::Set(element), Value::Array(list)) => {
                list.iter().for_each(|one| self.add_nested(element, one, path));
            }
            (Kind::Map(_, values), Value::Object(map)) => {
                map.values().for_each(|one| self.add_nested(values, one, path));
            }
            _ => {}
        }
    }

    fn add_credentials(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.credentials.extend(text.lines().map(str::to_owned)),
            Value::Array(list) => list.iter().for_each(|one| self.add_credentials(one)),
            Value::Object(members) => members.values().for_each(|one| self.add_credentials(one)),
            _ => {}
        }
    }
}
