//! Vault references such as `{vault://env/NAME}`. Only the reference is stored and shown, and its value is read when it
//! is used. Only `referenceable` fields are resolved, and elsewhere the same text is taken literally. Kong: the syntax
//! is `{vault://<vault>/<resource>[/<member>][?<option>=<value>&…]}`. The vault is a vault type or the prefix of a
//! vault entity. The member selects a field of a resource that is a JSON object. The options override the vault's
//! configuration.

use crate::{
    entity::Entity,
    field::{Field, Kind},
    layers::Layers,
    plugin::PluginSchema,
    record::Record,
};
use serde_json::Value;

const OPEN: &str = "{vault://";
const CLOSE: char = '}';

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultReference<'t> {
    /// The type of a vault, or the prefix of a vault entity.
    pub vault: &'t str,
    pub resource: &'t str,
    /// The member to extract if the resource is a JSON object.
    pub member: Option<&'t str>,
    pub options: Vec<(&'t str, &'t str)>,
}

impl<'t> VaultReference<'t> {
    /// Parses a vault reference. Returns `None` if the text is not one.
    pub fn parse(text: &'t str) -> Option<Self> {
        let inner = text.strip_prefix(OPEN)?.strip_suffix(CLOSE)?;
        let (path, options) = inner.split_once('?').unwrap_or((inner, ""));
        let mut parts = path.splitn(3, '/');
        let vault = parts.next().filter(|part| !part.is_empty())?;
        let resource = parts.next().filter(|part| !part.is_empty())?;
        let member = parts.next().filter(|part| !part.is_empty());
        let options = options.split('&').filter_map(|option| option.split_once('='));
        Some(VaultReference {
            vault,
            resource,
            member,
            options: options.collect(),
        })
    }

    /// Resolves the reference from environment variables. `prefix` is the prefix configured on the vault, and a
    /// `prefix` option in the reference overrides it.
    ///
    /// Kong: the variable's name is the prefix followed by the resource, in capitals and with `_` for `-`. If the
    /// reference names a member, the variable's value is parsed as JSON.
    pub fn in_environment(
        &self,
        prefix: Option<&str>,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Option<String> {
        let option = self.options.iter().find(|(name, _)| *name == "prefix");
        let prefix = option.map(|(_, prefix)| *prefix).or(prefix).unwrap_or_default();
        let name = format!("{prefix}{}", self.resource)
            .replace('-', "_")
            .to_uppercase();
        let value = environment(&name)?;
        match self.member {
            None => Some(value),
            Some(member) => member_of(&value, member),
        }
    }
}

fn member_of(value: &str, member: &str) -> Option<String> {
    let value: Value = serde_json::from_str(value).ok()?;
    match value.get(member)? {
        Value::String(text) => Some(text.clone()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
        other => Some(other.to_string()),
    }
}

pub fn is_vault_reference(value: &Value) -> bool {
    let text = value.as_str();
    text.is_some_and(|text| text.starts_with(OPEN) && text.ends_with(CLOSE))
}

impl Entity {
    /// Returns the paths of values in a complete record that look like vault references but will not be resolved,
    /// because the field is not referenceable or the reference is only part of a longer string.
    pub fn literal_references(&self, record: &Record) -> Vec<String> {
        let mut found = Vec::new();
        literal_in(self.layers(record), record, "", &mut found);
        found
    }
}

/// Returns whether the JSON of an entity has a vault reference, or a text that looks like one, in any field.
pub fn mentions_vault(json: &[u8]) -> bool {
    std::str::from_utf8(json).is_ok_and(|text| text.contains(OPEN))
}

fn literal_in(layers: Layers<'_>, record: &Record, parent_path: &str, found: &mut Vec<String>) {
    for (name, value) in record {
        let may_have_one = value
            .as_str()
            .map_or(value.is_array() || value.is_object(), |text| text.contains(OPEN));
        if may_have_one && let Some(field) = layers.field(name) {
            literal(field, value, &format!("{parent_path}{name}"), found);
        }
    }
}

fn literal(field: &Field, value: &Value, path: &str, found: &mut Vec<String>) {
    match (&field.kind, value) {
        (_, Value::String(text)) => {
            let is_looked_up = field.referenceable && is_vault_reference(value);
            // A script that calls `kong.vault` resolves its references itself.
            if text.contains(OPEN) && !text.contains("kong.vault") && !is_looked_up {
                found.push(path.to_owned());
            }
        }
        (Kind::Array(elements) | Kind::Set(elements), Value::Array(list)) => {
            for (at, inner) in list.iter().enumerate() {
                literal(elements, inner, &format!("{path}.{at}"), found);
            }
        }
        (Kind::Map(_, values), Value::Object(map)) => {
            for (name, inner) in map {
                literal(values, inner, &format!("{path}.{name}"), found);
            }
        }
        (Kind::Record(shape), Value::Object(inner)) => {
            literal_in(Layers::plain(shape), inner, &format!("{path}."), found);
        }
        _ => {}
    }
}

/// A callback that resolves a vault reference. It receives the field's path and the reference, and returns the value.
type Fetch<'f, E> = dyn FnMut(&str, &str) -> Result<String, E> + 'f;

impl PluginSchema {
    /// Replaces every vault reference in a plugin's configuration with its value. The paths passed to `fetch` begin
    /// with `config.`.
    ///
    /// # Errors
    /// Returns the errors of `fetch` for all references that could not be resolved. The configuration must not be used
    /// then.
    pub fn dereference<E>(&self, config: &mut Record, fetch: &mut Fetch<'_, E>) -> Result<(), Vec<E>> {
        dereference(Layers::plain(self.config()), config, "config.", fetch)
    }
}

impl Entity {
    /// Like [`PluginSchema::dereference`], for a record of this entity.
    ///
    /// # Errors
    /// Returns the errors of `fetch` for all references that could not be resolved.
    pub fn dereference<E>(&self, record: &mut Record, fetch: &mut Fetch<'_, E>) -> Result<(), Vec<E>> {
        dereference(Layers::plain(self.shape()), record, "", fetch)
    }
}

fn dereference<E>(
    layers: Layers<'_>,
    values: &mut Record,
    parent_path: &str,
    fetch: &mut Fetch<'_, E>,
) -> Result<(), Vec<E>> {
    let mut errors = Vec::new();
    record(layers, values, parent_path, &mut |path, value| match fetch(
        path,
        value.as_str().unwrap_or_default(),
    ) {
        Ok(found) => *value = found.into(),
        Err(error) => errors.push(error),
    });
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// A callback that receives the path and the value of each vault reference.
type Visit<'v> = dyn FnMut(&str, &mut Value) + 'v;

fn record(layers: Layers<'_>, values: &mut Record, parent_path: &str, visit: &mut Visit<'_>) {
    for (name, value) in values.iter_mut() {
        if let Some(field) = layers.field(name).filter(|_| holds_reference(value)) {
            walk(field, value, &format!("{parent_path}{name}"), visit);
        }
    }
}

/// Returns whether the value contains a vault reference at any depth. This quick test avoids building the paths of all
/// other fields.
fn holds_reference(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.iter().any(holds_reference),
        Value::Object(map) => map.values().any(holds_reference),
        other => is_vault_reference(other),
    }
}

fn walk(field: &Field, value: &mut Value, path: &str, visit: &mut Visit<'_>) {
    if field.referenceable && is_vault_reference(value) {
        return visit(path, value);
    }
    match (&field.kind, value) {
        (Kind::Array(elements) | Kind::Set(elements), Value::Array(list)) => {
            for (at, inner) in list.iter_mut().enumerate() {
                walk(elements, inner, &format!("{path}.{at}"), visit);
            }
        }
        (Kind::Map(_, values), Value::Object(map)) => {
            for (name, inner) in map.iter_mut() {
                walk(values, inner, &format!("{path}.{name}"), visit);
            }
        }
        (Kind::Record(shape), Value::Object(inner)) => {
            record(Layers::plain(shape), inner, &format!("{path}."), visit);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The expected parts of a reference: vault, resource, member and options.
    type Parts<'t> = (&'t str, &'t str, Option<&'t str>, &'t [(&'t str, &'t str)]);

    #[track_caller]
    fn check(text: &str, wanted: Option<Parts<'_>>) {
        let wanted = wanted.map(|(vault, resource, member, options)| VaultReference {
            vault,
            resource,
            member,
            options: options.to_vec(),
        });
        assert_eq!(VaultReference::parse(text), wanted, "{text}");
    }

    #[test]
    fn references_are_parsed() {
        check("{vault://env/a-b}", Some(("env", "a-b", None, &[])));
        check("{vault://v1/a/b/c}", Some(("v1", "a", Some("b/c"), &[])));
        check(
            "{vault://env/a?prefix=x_&y=1}",
            Some(("env", "a", None, &[("prefix", "x_"), ("y", "1")])),
        );
        for none in [
            "",
            "x",
            "{vault://env}",
            "{vault://env/}",
            "{vault:///a}",
            "{vault://env/a",
            " {vault://env/a}",
        ] {
            check(none, None);
        }
    }

    #[test]
    fn only_referenceable_fields_are_resolved() {
        let plugin = PluginSchema::new(
            "p",
            vec![
                ("key", Field::string().referenceable()),
                ("text", Field::string()),
                ("list", Field::array(Field::string().referenceable())),
                (
                    "map",
                    Field::map(Field::string(), Field::string().referenceable()),
                ),
                (
                    "inner",
                    Field::record(vec![("key", Field::string().referenceable())]),
                ),
            ],
        );
        let reference = "{vault://env/x}";
        let config = json!({
            "key": reference, "text": reference, "list": ["a", reference], "map": {"m": reference}, "inner": {"key": reference},
        });
        let mut config = config.as_object().cloned().unwrap();
        let missing = plugin.dereference(&mut config, &mut |path, _| Err(path.to_owned()));
        let mut paths = missing.unwrap_err();
        paths.sort();
        assert_eq!(
            paths,
            ["config.inner.key", "config.key", "config.list.1", "config.map.m"]
        );
        let found = plugin.dereference::<()>(&mut config, &mut |_, text| {
            assert_eq!(text, reference);
            Ok("found".to_owned())
        });
        assert_eq!(found, Ok(()));
        let wanted = json!({
            "key": "found", "text": reference, "list": ["a", "found"], "map": {"m": "found"}, "inner": {"key": "found"},
        });
        assert_eq!(Value::Object(config), wanted);
    }
}
