//! Completes records: expands shorthands, generates ids and timestamps, fills in defaults, and removes duplicates from
//! sets. A PATCH contains only the changed fields, so its defaults are filled in after it is merged with the stored
//! record (see [`InputKind`]). A shorthand that has the name of a field, such as an upstream's `hash_on`, keeps a pair
//! of fields consistent. [`sync_paired_fields`] applies those shorthands again after validation.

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
    /// The body of a PATCH, before it is merged with the stored record.
    Partial,
    /// The body of a PATCH, after it was merged with the stored record.
    Merged,
}

pub(crate) struct Defaults<'c, 's> {
    pub(crate) registry: &'c Registry,
    pub(crate) context: &'c mut WriteContext<'s>,
    pub(crate) input_kind: InputKind,
}

impl Defaults<'_, '_> {
    /// Expands the shorthands of `record` and fills in its missing fields.
    ///
    /// # Errors
    /// Fails if a shorthand has an invalid value.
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
            record.insert(name.to_owned(), now(field, self.context));
        }
        if field.auto == Some(Auto::CreatedAt) && record.get(name).is_some_and(Value::is_null) {
            record.remove(name); // Kong: null means the current time
        }
        // An empty list that the field's rules forbid is kept, so that validation rejects it. It must not be treated
        // like null.
        let needs_elements = || field.rules.iter().any(|rule| matches!(rule, Rule::LenMin(1..)));
        let is_unused = |value: &Value| {
            (is_unset(value) && !(value.is_array() && needs_elements()))
                || field.default.as_ref() == Some(value)
        };
        let filled = match record.get_mut(name) {
            None if field.is_unlisted => return Ok(()),
            Some(value) if field.is_unlisted && is_unused(value) => {
                // In a PATCH body the empty value is kept, because it still has to overwrite the stored value.
                if self.input_kind != InputKind::Partial {
                    record.remove(name);
                }
                return Ok(());
            }
            Some(value) => self.value(field, value),
            None => {
                let has_default = field.default_if.is_none_or(|condition| condition(record));
                let Some(default) = self.missing(field) else {
                    return Ok(());
                };
                let mut value = if has_default { default } else { Value::Null };
                let filled = self.value(field, &mut value);
                record.insert(name.to_owned(), value);
                filled
            }
        };
        filled.map_err(|error| match error {
            // Kong: the error of a nested shorthand is reported without the path of its enclosing records.
            FieldError::Fields(inner) if matches!(field.kind, Kind::Record(_)) => inner,
            error => FieldErrors::of(name, error),
        })
    }

    /// Returns the value for a field that is absent from the record, or `None` for a PATCH body that is not merged yet.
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
            Auto::CreatedAt | Auto::UpdatedAt => now(field, self.context),
            Auto::Token | Auto::UnreportedToken => self.context.token().into(),
        })
    }

    /// Fills in the defaults of nested values. A value of the wrong type is left unchanged, so that validation reports
    /// it.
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
            *value = Value::Array(Vec::new()); // Kong: an empty Lua table is both an object and a list
        }
        value
            .as_array_mut()
            .into_iter()
            .flatten()
            .try_for_each(|element| self.value(elements, element))
    }
}

/// Returns the current time for a timestamp field. Kong: it includes milliseconds only if the field's type is
/// `number` rather than `integer`.
fn now(field: &Field, context: &WriteContext<'_>) -> Value {
    match field.kind {
        Kind::Number => context.seconds_with_fraction(),
        _ => context.seconds(),
    }
}

impl Entity {
    /// Sets the field that holds the time of the record's last update to the current time.
    pub fn set_update_time(&self, record: &mut Record, context: &WriteContext<'_>) {
        let names = self
            .self_filled_fields()
            .filter(|(_, auto)| *auto == Auto::UpdatedAt);
        record.extend(names.filter_map(|(name, _)| Some((name.to_owned(), now(self.field(name)?, context)))));
    }
}

impl Shape {
    /// Accepts and discards a field that only another edition of Kong has. The field must be empty or have the value
    /// `default`, and `None` allows any value. With any other value it is rejected as an unknown field.
    pub fn leaving_out(mut self, name: &'static str, default: Option<Value>) -> Self {
        self.left_out.push((name, default));
        self
    }
}

fn leave_out(layers: Layers<'_>, record: &mut Record) {
    let shapes = [Some(layers.base), layers.subschema];
    for (name, default) in shapes.into_iter().flatten().flat_map(|shape| &shape.left_out) {
        let is_default = |value: &Value| default.as_ref().is_none_or(|default| value == default);
        let value = record.get(*name);
        if value.is_some_and(|value| is_empty(value) || is_default(value)) {
            record.remove(*name);
        }
    }
}

impl Entity {
    /// Expands shorthands without overriding fields that the record already has. This is decK's behavior, whereas in
    /// Kong the shorthand wins.
    pub fn expand_shorthands_under(&self, record: &mut Record) {
        let is_no_field = |shorthand: &&Shorthand| self.field(shorthand.name).is_none();
        for shorthand in self.shape().shorthands.iter().filter(is_no_field) {
            let Meaning::Members(expand) = &shorthand.meaning else {
                continue;
            };
            // Values that are not strings are left for validation to reject.
            let text = record.get(shorthand.name).filter(|value| value.is_string());
            let Some(members) = text.map(|text| expand.call(text)) else {
                continue;
            };
            record.remove(shorthand.name);
            // Fields that the shorthand leaves null are skipped, so that they get their defaults.
            for (name, value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
                if record.get(&name).is_none_or(Value::is_null) {
                    record.insert(name, value);
                }
            }
        }
    }
}

/// Makes paired fields, such as an upstream's `algorithm` and `hash_on`, consistent. This is the last step before a
/// validated record is stored.
pub(crate) fn sync_paired_fields(layers: Layers<'_>, record: &mut Record) {
    for shorthand in layers.shorthands() {
        expand_shorthand(shorthand, record);
    }
}

/// Checks that a deprecated field and its replacement have the same value if both are sent.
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
        // The deprecated name is ignored if the new field already has a value, even if it was sent as null.
        Meaning::Field(path) if value_at(record, path).is_null() => merge_over(record, nested(path, value)),
        Meaning::Field(_) => {}
    }
}

/// Builds a nested object that has `value` at the dotted `path`.
fn nested(path: &str, value: Value) -> Record {
    let (name, value) = match path.split_once('.') {
        Some((head, rest)) => (head, Value::Object(nested(rest, value))),
        None => (path, value),
    };
    Record::from_iter([(name.to_owned(), value)])
}

/// Returns the default value of a field. A required record defaults to an empty object, which later gets the defaults
/// of its fields.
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

/// Merges `upper` into `record`. Nested objects are merged recursively, and all other values are replaced.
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
