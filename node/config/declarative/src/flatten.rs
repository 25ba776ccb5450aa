//! Errors grouped by entity (`flattened_errors`), for programs that manage entities rather than documents. Nested
//! fields are named by path (`config.minute`), and list elements are counted from one (`paths.1`). Kong: an entity is
//! shown as it was sent, without its children, and with a reference to its parent if that has an explicit id. Errors
//! inside a reference that is written as an object are listed under the referenced entity.

use crate::deck::singular;
use serde_json::{Value, json};
use troop_schema::{ENTITY, Entity, FieldError, FieldErrors, MASK, Record, Registry};
use uuid::Uuid;

/// One entity of a document, with its validation errors.
#[derive(Clone, Debug, PartialEq)]
pub struct FlatError {
    entity: &'static str,
    given: Record,
    errors: Vec<Value>,
}

impl FlatError {
    /// Converts the field errors of one entity into flattened errors. `given` is the entity as it was sent. The result
    /// is empty if there are no errors.
    pub(crate) fn all_of(
        entity: &Entity,
        mut given: Record,
        mut field_errors: FieldErrors,
    ) -> Vec<FlatError> {
        let mut flat = Vec::new();
        for foreign in entity.foreigns() {
            let Some(Value::Object(referred)) = given.get(foreign.field).cloned() else {
                continue;
            };
            let Some(FieldError::Fields(inner)) = field_errors.at(foreign.field).cloned() else {
                continue;
            };
            match referred.get("id").filter(|id| is_id(id)) {
                Some(id) => given.insert(foreign.field.to_owned(), json!({ "id": id })),
                None => given.remove(foreign.field),
            };
            field_errors = without(&field_errors, foreign.field);
            flat.extend(Self::one(foreign.reference, referred, &inner));
        }
        flat.extend(Self::one(entity.name(), given, &field_errors));
        flat
    }

    fn one(entity: &'static str, given: Record, field_errors: &FieldErrors) -> Option<FlatError> {
        let mut errors = Vec::new();
        categorise(&mut errors, field_errors, "");
        (!errors.is_empty()).then_some(FlatError {
            entity,
            given,
            errors,
        })
    }

    /// Masks the entity's secrets. The values of unknown fields are masked too, because they may be secrets under a
    /// misspelled name.
    pub(crate) fn mask_secrets(&mut self, registry: &Registry) {
        let Some(entity) = registry.entity(self.entity) else {
            return;
        };
        self.given = registry.redacted(entity, std::mem::take(&mut self.given));
        for field in self.errors.iter().filter_map(|error| error["field"].as_str()) {
            if let Some(value) = self
                .given
                .get_mut(field)
                .filter(|_| entity.field(field).is_none())
            {
                *value = MASK.into();
            }
        }
    }

    /// Renders this error as an element of `flattened_errors`.
    pub fn to_json(&self) -> Value {
        let mut out = json!({
            "entity_type": singular(self.entity),
            "entity": self.given,
            "errors": self.errors,
        });
        let known = [
            ("entity_name", "name", is_name as fn(&Value) -> bool),
            ("entity_id", "id", is_id),
            ("entity_tags", "tags", is_tags),
        ];
        for (member, field, is_valid) in known {
            if let Some(value) = self.given.get(field).filter(|value| is_valid(value)) {
                out[member] = value.clone();
            }
        }
        out
    }
}

fn without(field_errors: &FieldErrors, field: &str) -> FieldErrors {
    let mut rest = FieldErrors::new();
    for (name, error) in field_errors.iter().filter(|(name, _)| *name != field) {
        rest.set(name, error.clone());
    }
    rest
}

fn categorise(errors: &mut Vec<Value>, field_errors: &FieldErrors, parent_path: &str) {
    for (name, error) in field_errors.iter() {
        if name == ENTITY {
            whole(errors, error);
        } else {
            one(errors, error, &joined(parent_path, name));
        }
    }
}

fn one(errors: &mut Vec<Value>, error: &FieldError, field: &str) {
    match error {
        FieldError::Text(text) => {
            errors.push(json!({ "type": "field", "field": field, "message": text.as_str() }))
        }
        FieldError::Fields(inner) => categorise(errors, inner, field),
        FieldError::List(list) => {
            for (at, inner) in list.iter().enumerate() {
                if let Some(inner) = inner {
                    one(errors, inner, &joined(field, &(at + 1).to_string()));
                }
            }
        }
    }
}

fn whole(errors: &mut Vec<Value>, error: &FieldError) {
    match error {
        FieldError::Text(text) => errors.push(json!({ "type": "entity", "message": text.as_str() })),
        FieldError::List(list) => list.iter().flatten().for_each(|inner| whole(errors, inner)),
        FieldError::Fields(inner) => inner.iter().for_each(|(_, inner)| whole(errors, inner)),
    }
}

fn joined(parent_path: &str, name: &str) -> String {
    if parent_path.is_empty() {
        name.to_owned()
    } else {
        format!("{parent_path}.{name}")
    }
}

fn is_name(value: &Value) -> bool {
    value.as_str().is_some_and(|name| !name.is_empty())
}

/// Returns whether a value is a UUID in the hyphenated form that the schema requires.
pub(crate) fn is_id(value: &Value) -> bool {
    const HYPHENATED_LEN: usize = 36;
    value
        .as_str()
        .is_some_and(|id| id.len() == HYPHENATED_LEN && Uuid::try_parse(id).is_ok())
}

fn is_tags(value: &Value) -> bool {
    value
        .as_array()
        .is_some_and(|tags| tags.iter().all(Value::is_string))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(entity: &str, given: Value, field_errors: FieldErrors, wanted: Value) {
        let registry = Registry::new(Vec::new()).unwrap();
        let given = given.as_object().cloned().unwrap();
        let flat = FlatError::all_of(registry.entity(entity).unwrap(), given, field_errors);
        assert_eq!(flat.iter().map(FlatError::to_json).collect::<Value>(), wanted);
    }

    #[test]
    fn nested_errors_are_listed_by_path() {
        let mut field_errors = FieldErrors::new();
        field_errors.set_path("config.redis.host", "a");
        field_errors.set("paths", FieldError::List(vec![None, Some("b".into())]));
        field_errors.add_entity_error("c");
        check(
            "routes",
            json!({"name": "r", "id": 5, "tags": ["t", 1]}),
            field_errors,
            json!([{
                "entity_type": "route", "entity_name": "r", "entity": {"name": "r", "id": 5, "tags": ["t", 1]},
                "errors": [
                    {"type": "entity", "message": "c"},
                    {"type": "field", "field": "config.redis.host", "message": "a"},
                    {"type": "field", "field": "paths.2", "message": "b"},
                ],
            }]),
        );
    }

    #[test]
    fn errors_inside_a_reference_belong_to_the_referenced_entity() {
        let field_errors = FieldErrors::of("service", FieldErrors::of("id", "missing primary key"));
        check(
            "routes",
            json!({"paths": ["/"], "service": {"name": "s"}}),
            field_errors,
            json!([{
                "entity_type": "service", "entity_name": "s", "entity": {"name": "s"},
                "errors": [{"type": "field", "field": "id", "message": "missing primary key"}],
            }]),
        );
    }
}
