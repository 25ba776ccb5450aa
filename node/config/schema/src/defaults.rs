//! Completes records: expands shorthands, generates ids and timestamps, fills in defaults and removes
//! duplicates from sets.
//!
//! A PATCH contains only the changed fields, so defaults are filled in after it is merged with the stored
//! record; hence the three [`InputKind`]s. Shorthands with the name of a field (an upstream's `hash_on`) keep
//! pairs of fields consistent and are applied once more after validation: [`sync_paired_fields`].

use crate::{
    entity::Entity,
    field::{Auto, Field, Kind, Meaning, Shape, Shorthand},
    field_errors::{FieldError, FieldErrors},
    layers::Layers,
    record::{Record, is_empty, is_unset, value_at},
    registry::Registry,
    rule::Rule,
    validate::Validator,
    validation_error::text,
    write_context::WriteContext,
};
use serde_json::Value;
use std::collections::HashSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputKind {
    /// A new record.
    New,
    /// A change, before it is merged.
    Partial,
    /// A change merged with the stored record.
    Merged,
}

pub(crate) struct Defaults<'c, 's> {
    pub(crate) registry: &'c Registry,
    pub(crate) context: &'c mut WriteContext<'s>,
    pub(crate) input_kind: InputKind,
}

impl Defaults<'_, '_> {
    /// # Errors
    /// An invalid shorthand.
    pub(crate) fn shape(&mut self, layers: Layers<'_>, record: &mut Record) -> Result<(), FieldErrors> {
        leave_out(layers, record);
        self.expand(layers, record)?;
        for (name, field) in layers.fields() {
            self.member(name, field, record)?;
        }
        Ok(())
    }

    fn expand(&self, layers: Layers<'_>, record: &mut Record) -> Result<(), FieldErrors> {
        let mut errors = FieldErrors::new();
        for shorthand in layers.shorthands() {
            if let Err(error) = self.expand_one(shorthand, record) {
                errors.set(shorthand.name, error);
            }
        }
        errors.into_result()
    }

    fn expand_one(&self, shorthand: &Shorthand, record: &mut Record) -> Result<(), FieldError> {
        let Some(value) = record.get(shorthand.name) else {
            return Ok(());
        };
        Validator::new(self.registry, false).field(&shorthand.field, value)?;
        if let Some(path) = shorthand.new_path() {
            check_same_value((shorthand.name, value), (path, value_at(record, path)))?;
        }
        expand_shorthand(shorthand, record);
        Ok(())
    }

    fn member(&mut self, name: &'static str, field: &Field, record: &mut Record) -> Result<(), FieldErrors> {
        if field.auto == Some(Auto::UpdatedAt) && self.input_kind != InputKind::Merged {
            record.insert(name.to_owned(), self.now(field));
        }
        if field.auto == Some(Auto::CreatedAt) && record.get(name).is_some_and(Value::is_null) {
            record.remove(name); // Kong: null asks for now
        }
        // An empty list that the field refuses stays for validation: it must not come to mean what null means.
        let needs_elements = || field.rules.iter().any(|rule| matches!(rule, Rule::LenMin(1..)));
        let is_unused = |value: &Value| {
            (is_unset(value) && !(value.is_array() && needs_elements()))
                || field.default.as_ref() == Some(value)
        };
        if field.is_unlisted && record.get(name).is_none_or(is_unused) {
            // In a change, an empty value has yet to replace the stored one.
            if self.input_kind != InputKind::Partial {
                record.remove(name);
            }
            return Ok(());
        }
        if !record.contains_key(name) {
            let has_default = field.default_if.is_none_or(|condition| condition(record));
            match self.missing(field) {
                Some(value) if has_default => record.insert(name.to_owned(), value),
                Some(_) => record.insert(name.to_owned(), Value::Null),
                None => return Ok(()),
            };
        }
        let value = record.get_mut(name).expect("invariant: inserted above if absent");
        self.value(field, value).map_err(|error| match error {
            // Kong: the error of a shorthand does not name the records that it is in.
            FieldError::Fields(inner) if matches!(field.kind, Kind::Record(_)) => inner,
            error => FieldErrors::of(name, error),
        })
    }

    /// The value of a field that is not present; `None` if the record is a change.
    fn missing(&mut self, field: &Field) -> Option<Value> {
        match self.input_kind {
            InputKind::Partial => None,
            InputKind::New => Some(self.auto(field).unwrap_or_else(|| default(field))),
            InputKind::Merged => Some(default(field)),
        }
    }

    fn auto(&mut self, field: &Field) -> Option<Value> {
        Some(match field.auto? {
            Auto::Id => self.context.uuid().to_string().into(),
            Auto::CreatedAt | Auto::UpdatedAt => self.now(field),
            Auto::Token | Auto::UnreportedToken => self.context.token().into(),
        })
    }

    /// Kong: only fields that are numbers rather than integers keep milliseconds.
    fn now(&self, field: &Field) -> Value {
        match field.kind {
            Kind::Number => self.context.seconds_with_fraction(),
            _ => self.context.seconds(),
        }
    }

    /// Completes nested values. A value of the wrong type is left for validation.
    fn value(&mut self, field: &Field, value: &mut Value) -> Result<(), FieldError> {
        if field.accepts_single && matches!(value, Value::String(_) | Value::Number(_)) {
            *value = Value::Array(vec![value.take()]);
        }
        match &field.kind {
            Kind::Array(elements) => self.list(elements, value),
            Kind::Set(elements) => {
                self.list(elements, value)?;
                drop_duplicates(value);
                Ok(())
            }
            Kind::Map(_, values) => {
                object_if_empty(value);
                let members = value.as_object_mut().into_iter().flat_map(Record::values_mut);
                members.into_iter().try_for_each(|v| self.value(values, v))
            }
            Kind::Record(shape) => {
                object_if_empty(value);
                match value.as_object_mut() {
                    Some(record) => Ok(self.shape(Layers::plain(shape), record)?),
                    None => Ok(()),
                }
            }
            Kind::Foreign(_) => {
                if let Some(Value::String(id)) = value.get_mut("id") {
                    id.make_ascii_lowercase();
                }
                Ok(())
            }
            Kind::String => {
                let is_id = field.rules.iter().any(|rule| matches!(rule, Rule::Uuid));
                if let (true, Value::String(id)) = (is_id, value) {
                    id.make_ascii_lowercase();
                }
                Ok(())
            }
            Kind::Number | Kind::Integer | Kind::Boolean | Kind::Json => Ok(()),
        }
    }

    fn list(&mut self, elements: &Field, value: &mut Value) -> Result<(), FieldError> {
        if value.as_object().is_some_and(Record::is_empty) {
            *value = Value::Array(Vec::new()); // Kong: an empty table is either
        }
        value
            .as_array_mut()
            .into_iter()
            .flatten()
            .try_for_each(|element| self.value(elements, element))
    }
}

impl Shape {
    /// Accepts a field that another edition of Kong has, with its default there or, for `None`, with any value. It
    /// is not stored. With other values it stays an unknown field.
    pub fn leaving_out(mut self, name: &'static str, default: Option<Value>) -> Self {
        self.left_out.push((name, default));
        self
    }
}

fn leave_out(layers: Layers<'_>, record: &mut Record) {
    let shapes = [Some(layers.base), layers.subschema];
    for (name, default) in shapes.into_iter().flatten().flat_map(|shape| &shape.left_out) {
        let is_default = |own: &Value| default.as_ref().is_none_or(|default| own == default);
        let own = record.get(*name);
        if own.is_some_and(|own| is_empty(own) || is_default(own)) {
            record.remove(*name);
        }
    }
}

impl Entity {
    /// Expands shorthands without overriding fields that the record has. Kong lets the shorthand win, decK
    /// does not.
    pub fn expand_shorthands_under(&self, record: &mut Record) {
        let is_no_field = |shorthand: &&Shorthand| self.field(shorthand.name).is_none();
        for shorthand in self.shape().shorthands.iter().filter(is_no_field) {
            let Meaning::Members(expand) = &shorthand.meaning else {
                continue;
            };
            // Other types than strings are refused by validation.
            let text = record.get(shorthand.name).filter(|value| value.is_string());
            let Some(members) = text.map(|text| expand.call(text)) else {
                continue;
            };
            record.remove(shorthand.name);
            // What the shorthand does not say is left to defaults.
            for (name, value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
                if record.get(&name).is_none_or(Value::is_null) {
                    record.insert(name, value);
                }
            }
        }
    }
}

/// Makes paired fields consistent: the last step before a validated record is stored.
pub(crate) fn sync_paired_fields(layers: Layers<'_>, record: &mut Record) {
    for shorthand in layers.shorthands() {
        expand_shorthand(shorthand, record);
    }
}

/// A deprecated name and the new one can both be sent if their values are equal.
fn check_same_value((old, value): (&str, &Value), (new, other): (&str, &Value)) -> Result<(), FieldError> {
    if value.is_null() || other.is_null() || value == other {
        return Ok(());
    }
    Err(text::names_disagree((old, value), (new, other)).into())
}

fn expand_shorthand(shorthand: &Shorthand, record: &mut Record) {
    let Some(value) = record.remove(shorthand.name) else {
        return;
    };
    match &shorthand.meaning {
        Meaning::Members(expand) => merge_over(record, expand.call(&value)),
        // Null is ignored if the new name has a value.
        Meaning::Field(path) if value_at(record, path).is_null() => merge_over(record, nested(path, value)),
        Meaning::Field(_) => {}
    }
}

/// An object with a value at this path.
fn nested(path: &str, value: Value) -> Record {
    let (name, value) = match path.split_once('.') {
        Some((head, rest)) => (head, Value::Object(nested(rest, value))),
        None => (path, value),
    };
    Record::from_iter([(name.to_owned(), value)])
}

/// Required records start empty and get the defaults of their fields.
pub(crate) fn default(field: &Field) -> Value {
    match (&field.default, &field.kind) {
        (Some(value), _) => value.clone(),
        (None, Kind::Record(_)) if field.required => Value::Object(Record::new()),
        (None, _) => Value::Null,
    }
}

fn object_if_empty(value: &mut Value) {
    if value.as_array().is_some_and(Vec::is_empty) {
        *value = Value::Object(Record::new());
    }
}

fn drop_duplicates(value: &mut Value) {
    if let Some(list) = value.as_array_mut() {
        let mut seen = HashSet::with_capacity(list.len());
        let first: Vec<bool> = list.iter().map(|element| seen.insert(element)).collect();
        let mut first = first.into_iter();
        list.retain(|_| first.next() == Some(true));
    }
}

/// Objects are merged recursively; other values are replaced.
fn merge_over(record: &mut Record, upper: Record) {
    for (name, value) in upper {
        match (record.get_mut(&name), value) {
            (Some(Value::Object(lower)), Value::Object(upper)) => merge_over(lower, upper),
            (_, value) => {
                record.insert(name, value);
            }
        }
    }
}
