//! Handles fields of Kong Enterprise and of Kong 3.10 to 3.15 for features that troop lacks.
//!
//! Kong's dumps contain these fields with their default values, even if nobody set them, so default values are dropped.
//! Any other value is an error that says what to use instead. Fields that troop's schema has are never looked up here.

mod table;

use crate::{
    field::{Field, Kind},
    field_errors::{FieldError, FieldErrors},
    layers::Layers,
    message::Message,
    record::{Record, is_blank},
    validation_error::text,
};
use serde_json::Value;
use table::{Accepts, FIELDS, NewerField};

/// The entities that have fields in the table of unsupported Kong fields.
const ENTITIES: [&str; 3] = ["consumers", "keys", "plugins"];

/// The name under which unsupported Kong fields are looked up: an entity's name or, for a plugin instance, the plugin's
/// name.
#[derive(Clone, Debug)]
pub(crate) struct Owner(String);

impl Owner {
    /// Returns the lookup name for a record of `entity`, or `None` if that entity has no unsupported Kong fields. For a
    /// plugin, the name is taken from the first of `records` that has one.
    pub(crate) fn of(entity: &str, records: &[&Record]) -> Option<Owner> {
        let name = match entity {
            "plugins" => records.iter().find_map(|record| record.get("name"))?.as_str()?,
            _ => entity,
        };
        ENTITIES.contains(&entity).then(|| Owner(name.to_owned()))
    }

    pub(crate) fn named(name: &str) -> Owner {
        Owner(name.to_owned())
    }

    /// Returns the names of the unsupported Kong fields directly below the path `prefix`. A name may contain the
    /// wildcard `*`.
    pub(crate) fn names_after(&self, prefix: &str) -> Vec<&'static str> {
        let of_owner = FIELDS.iter().filter(|newer| any_fits(newer.owners, &self.0));
        let paths = of_owner.flat_map(|newer| newer.paths.split_whitespace());
        let names = paths.filter_map(|path| {
            let name = path.rsplit('.').next()?;
            any_fits(path, &format!("{prefix}{name}")).then_some(name)
        });
        names.collect()
    }

    /// Removes the unsupported Kong fields that have their default value from `record`.
    pub(crate) fn drop_defaults(&self, layers: Layers<'_>, record: &mut Record) {
        self.drop_below(layers, record, "");
    }

    /// Returns `errors` with a hint added to each unsupported Kong field, saying what to use instead.
    pub(crate) fn explained(&self, errors: &FieldErrors) -> FieldErrors {
        self.explained_below(errors, "")
    }

    fn drop_below(&self, layers: Layers<'_>, record: &mut Record, parent: &str) {
        record.retain(|name, value| match layers.field(name) {
            Some(field) => {
                if value.is_object() || value.is_array() {
                    self.drop_in(field, value, &joined(parent, name));
                }
                true
            }
            None => !self
                .find(&joined(parent, name))
                .is_some_and(|newer| newer.accepts.value(value)),
        });
    }

    fn drop_in(&self, field: &Field, value: &mut Value, path: &str) {
        match (field.kind(), value) {
            (Kind::Record(shape), Value::Object(record)) => {
                self.drop_below(Layers::plain(shape), record, path)
            }
            (Kind::Array(elements), Value::Array(list)) => {
                list.iter_mut()
                    .for_each(|element| self.drop_in(elements, element, path));
            }
            _ => {}
        }
    }

    fn explained_below(&self, errors: &FieldErrors, parent: &str) -> FieldErrors {
        let mut explained = FieldErrors::new();
        for (name, error) in errors.iter() {
            explained.set(name, self.explained_at(error, &joined(parent, name)));
        }
        explained
    }

    fn explained_at(&self, error: &FieldError, path: &str) -> FieldError {
        match error {
            FieldError::Fields(inner) => self.explained_below(inner, path).into(),
            FieldError::List(list) => {
                let explained = |error: &Option<FieldError>| Some(self.explained_at(error.as_ref()?, path));
                FieldError::List(list.iter().map(explained).collect())
            }
            FieldError::Text(message) => match self.find(path).filter(|_| message.starts_with(text::UNKNOWN))
            {
                Some(newer) => Message::own(format!("{}; {}", text::UNKNOWN, newer.instead)).into(),
                None => error.clone(),
            },
        }
    }

    fn find(&self, path: &str) -> Option<&'static NewerField> {
        FIELDS
            .iter()
            .find(|newer| any_fits(newer.owners, &self.0) && any_fits(newer.paths, path))
    }
}

fn any_fits(patterns: &str, text: &str) -> bool {
    let fits = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => text == pattern,
    };
    patterns.split_whitespace().any(fits)
}

impl Accepts {
    fn value(self, value: &Value) -> bool {
        let parsed = |text| serde_json::from_str(text).expect("invariant: the table has valid JSON");
        match self {
            Accepts::Any => true,
            Accepts::Blank => is_blank(value),
            Accepts::Default(default) => is_within(value, &parsed(default)),
            Accepts::SwitchedOff(switch, off) => {
                is_blank(value) || (value.is_object() && is_within(&value[switch], &parsed(off)))
            }
        }
    }
}

/// Returns whether `value` is empty or a subset of `default`, so that it configures nothing beyond the default.
fn is_within(value: &Value, default: &Value) -> bool {
    match (value, default) {
        _ if is_blank(value) => true,
        (Value::Object(members), _) => members
            .iter()
            .all(|(name, member)| is_within(member, &default[name])),
        (Value::Array(list), Value::Array(defaults)) => list
            .iter()
            .all(|member| defaults.iter().any(|default| is_within(member, default))),
        _ => value == default,
    }
}

fn joined(parent: &str, name: &str) -> String {
    match parent {
        "" => name.to_owned(),
        _ => format!("{parent}.{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_default_of_the_table_is_json() {
        for newer in FIELDS {
            let is_accepted = newer.accepts.value(&json!("something else"));
            assert_eq!(
                is_accepted,
                matches!(newer.accepts, Accepts::Any),
                "{}",
                newer.paths
            );
            assert!(newer.accepts.value(&json!({})), "{}", newer.paths);
        }
    }

    #[test]
    fn a_default_may_lack_members_and_have_empty_ones() {
        let default = json!([{"scope": "cp"}]);
        assert!(is_within(&json!([{"scope": "cp", "id": null}]), &default));
        assert!(!is_within(&json!([{"scope": "cp", "id": "a"}]), &default));
        assert!(!is_within(
            &json!([{"scope": "cp"}, {"scope": "realm"}]),
            &default
        ));
        assert!(!is_within(&json!(false), &json!(true)));
    }
}
