//! Fields of Kong Enterprise and of Kong 3.10 to 3.15 whose feature troop lacks.
//!
//! Dumps contain them with their defaults, although nobody chose them. Such values are dropped. Any other value is an
//! error that says what to use instead. A field that a schema has is never looked up here.

mod table;

use crate::{
    field::{Field, Kind},
    field_errors::{FieldError, FieldErrors},
    layers::Layers,
    record::{Record, is_blank},
    validation_error::text,
};
use serde_json::Value;
use table::{Accepts, FIELDS, NewerField};

/// The entities that the table has fields of.
const ENTITIES: [&str; 3] = ["consumers", "keys", "plugins"];

/// An entity, or the plugin of an instance.
#[derive(Clone, Debug)]
pub(crate) struct Owner(String);

impl Owner {
    /// `None` if there are no newer fields. `records` are searched for the name of a plugin.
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

    /// The newer fields of the record whose paths begin with `prefix`. A name may have a `*`.
    pub(crate) fn names_after(&self, prefix: &str) -> Vec<&'static str> {
        let own = FIELDS.iter().filter(|newer| any_fits(newer.owners, &self.0));
        let paths = own.flat_map(|newer| newer.paths.split_whitespace());
        let names = paths.filter_map(|path| {
            let name = path.rsplit('.').next()?;
            any_fits(path, &format!("{prefix}{name}")).then_some(name)
        });
        names.collect()
    }

    /// Removes the newer fields that have their default.
    pub(crate) fn drop_defaults(&self, layers: Layers<'_>, record: &mut Record) {
        self.drop_below(layers, record, "");
    }

    /// The same errors, with what to use instead of each newer field.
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
            FieldError::Text(own) => match self.find(path).filter(|_| own.starts_with(text::UNKNOWN)) {
                Some(newer) => format!("{}; {}", text::UNKNOWN, newer.instead).into(),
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

/// Whether a value says nothing that the default does not.
fn is_within(value: &Value, default: &Value) -> bool {
    match (value, default) {
        _ if is_blank(value) => true,
        (Value::Object(members), _) => members.iter().all(|(name, own)| is_within(own, &default[name])),
        (Value::Array(list), Value::Array(defaults)) => list
            .iter()
            .all(|own| defaults.iter().any(|default| is_within(own, default))),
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
