//! Validates records in three steps: each present field (reporting its first violated rule), then missing fields, then
//! the multi-field checks.
//!
//! The catalog has already replaced references by name with `{"id": …}`. A reference without an id is checked against
//! the referenced schema. The error is an unknown field if it has one, and otherwise a missing primary key.

use crate::{
    check::{Branch, Check, Match},
    field::{Field, Kind, Shape},
    field_errors::{FieldError, FieldErrors},
    layers::Layers,
    message::Message,
    record::{Record, is_empty, value_at},
    registry::Registry,
    rule::Rule,
    validation_error::text,
    vault_reference::is_vault_reference,
};
use serde_json::Value;
use std::{
    borrow::{Borrow, Cow},
    cell::Cell,
};

/// Kong: the error message for an abstract field that no subschema defines.
const ABSTRACT_FIELD: &str = "error in schema definition: abstract field was not specialized";

/// How many invalid list elements and unknown fields are reported for one record. Their number is up to the client, and
/// each error takes far more memory than its cause.
const REPEATED_ERRORS_MAX: usize = 100;

pub(crate) struct Validator<'r> {
    registry: &'r Registry,
    updating: bool,
    repeated_errors: Cell<usize>,
}

impl<'r> Validator<'r> {
    pub(crate) fn new(registry: &'r Registry, updating: bool) -> Self {
        Validator {
            registry,
            updating,
            repeated_errors: Cell::new(0),
        }
    }

    /// Counts an invalid element or an unknown field, and returns whether further ones of its list or record are
    /// reported. The first one always is, so the limit never makes an invalid value pass.
    fn count_repeated_error(&self) -> bool {
        self.repeated_errors.update(|count| count + 1);
        self.repeated_errors.get() < REPEATED_ERRORS_MAX
    }

    /// Validates a complete record: the fields that are present, the required fields that are missing, and the
    /// multi-field checks.
    pub(crate) fn shape(&self, layers: Layers<'_>, record: &Record) -> Result<(), FieldErrors> {
        let mut errors = self.given(layers, record);
        for (name, field) in layers.fields() {
            if field.required && !record.contains_key(name) {
                errors.set(name, text::REQUIRED);
            }
        }
        let checks = Checks {
            validator: self,
            layers,
            record,
        };
        checks.run(&mut errors);
        errors.into_result()
    }

    /// Validates only the fields that are present in the record.
    fn given(&self, layers: Layers<'_>, record: &Record) -> FieldErrors {
        let mut errors = FieldErrors::new();
        let mut reports_unknown = true;
        for (name, value) in record {
            match layers.field(name) {
                None if layers.base.left_out.iter().any(|(known, _)| known == name) => {
                    errors.set(
                        name,
                        Message::own(text::UNKNOWN).words("; only its default is supported, so leave it out"),
                    );
                }
                None if reports_unknown => {
                    errors.set(name, text::UNKNOWN);
                    reports_unknown = self.count_repeated_error();
                }
                None => {}
                Some(field) => {
                    if let Err(error) = self.field(field, value) {
                        errors.set(name, error);
                    }
                }
            }
        }
        errors
    }

    pub(crate) fn field(&self, field: &Field, value: &Value) -> Result<(), FieldError> {
        self.by_rules(
            field,
            (&field.rules, &field.unlisted_values, field.required),
            value,
        )
    }

    /// Validates a value against the given rules, extra allowed values and `required` flag, instead of those in the
    /// field's definition.
    fn by_rules(
        &self,
        field: &Field,
        (rules, unlisted_values, required): (&[impl Borrow<Rule>], &[Value], bool),
        value: &Value,
    ) -> Result<(), FieldError> {
        let rules = rules.iter().map(Borrow::borrow);
        if value.is_null() {
            return null(field, rules, required);
        }
        if field.referenceable && is_vault_reference(value) {
            return Ok(()); // the referenced value is not known yet
        }
        if *value == crate::masking_rule::MASK && field.accepts_mask() {
            return Ok(());
        }
        if let Some(Rule::Eq(Value::Null)) = rules.clone().next() {
            return Err(with_field_message(
                field,
                Message::own(text::eq(&Value::Null)).into(),
            ));
        }
        if field.is_abstract {
            return Err(ABSTRACT_FIELD.into());
        }
        self.kind(&field.kind, value)?;
        let applies = |rule: &&Rule| !matches!(rule, Rule::OneOf(_)) || !unlisted_values.contains(value);
        rules.filter(applies).try_for_each(|rule| {
            rule.validate(value)
                .map_err(|error| with_field_message(field, error))
        })
    }

    fn kind(&self, kind: &Kind, value: &Value) -> Result<(), FieldError> {
        match (kind, value) {
            (Kind::String, Value::String(_))
            | (Kind::Boolean, Value::Bool(_))
            | (Kind::Json, Value::Object(_))
            | (Kind::Number, Value::Number(_)) => Ok(()),
            (Kind::Integer, Value::Number(n)) if n.as_f64().is_some_and(|n| n.fract() == 0.0) => Ok(()),
            (Kind::Array(elements) | Kind::Set(elements), Value::Array(list)) => {
                self.elements(elements, list)
            }
            (Kind::Map(keys, values), Value::Object(map)) => self.map(keys, values, map),
            (Kind::Map(keys, _), Value::Array(list)) if !list.is_empty() => {
                self.field(keys, &Value::from(1)) // Kong: in Lua, an array is a map whose keys are numbers
            }
            (Kind::Record(shape), Value::Object(map)) => Ok(self.shape(Layers::plain(shape), map)?),
            (Kind::Record(_), Value::Array(list)) if !list.is_empty() => {
                // Kong: each array index counts as an unknown field.
                let further = list[1..]
                    .iter()
                    .take_while(|_| self.count_repeated_error())
                    .count();
                Err(FieldError::List(vec![Some(text::UNKNOWN.into()); 1 + further]))
            }
            (Kind::Map(..) | Kind::Record(_), Value::Array(_)) => Ok(()),
            (Kind::Foreign(schema), _) => self.foreign(schema, value),
            (kind, _) => Err(expected(kind).into()),
        }
    }

    fn elements(&self, elements: &Field, list: &[Value]) -> Result<(), FieldError> {
        let mut errors = Vec::new();
        for (at, value) in list.iter().enumerate() {
            if let Err(error) = self.field(elements, value) {
                errors.resize(at, None);
                errors.push(Some(error));
                if !self.count_repeated_error() {
                    break;
                }
            }
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(FieldError::List(errors))
        }
    }

    /// Validates the keys and values of a map. Only the first invalid key or value is reported.
    fn map(&self, keys: &Field, values: &Field, map: &Record) -> Result<(), FieldError> {
        map.iter().try_for_each(|(key, value)| {
            self.field(keys, &Value::from(key.as_str()))?;
            self.field(values, value)
        })
    }

    fn foreign(&self, schema: &str, value: &Value) -> Result<(), FieldError> {
        let shape = self.registry.referenced(schema);
        let Some(given) = value.as_object() else {
            return Err(FieldErrors::of("id", text::MISSING_PRIMARY_KEY).into());
        };
        let Err(error) = self.primary_key(shape, given) else {
            return Ok(());
        };
        self.given(Layers::plain(shape), given).into_result()?;
        Err(error.into())
    }

    fn primary_key(&self, shape: &Shape, given: &Record) -> Result<(), FieldErrors> {
        let Some(id) = given.get("id") else {
            return Err(FieldErrors::of("id", text::MISSING_PRIMARY_KEY));
        };
        let field = shape.field("id").cloned().map(Field::required);
        let field_result = field.map_or(Ok(()), |field| self.field(&field, id));
        field_result.map_err(|error| FieldErrors::of("id", error))
    }
}

fn null<'r>(
    field: &Field,
    mut rules: impl Iterator<Item = &'r Rule>,
    required: bool,
) -> Result<(), FieldError> {
    match rules.find(|r| matches!(r, Rule::Eq(_) | Rule::Ne(Value::Null))) {
        Some(Rule::Eq(wanted)) if !wanted.is_null() => {
            Err(with_field_message(field, Message::own(text::eq(wanted)).into()))
        }
        Some(Rule::Ne(refused)) => Err(with_field_message(field, Message::own(text::ne(refused)).into())),
        _ if required => Err(text::REQUIRED.into()),
        _ => Ok(()),
    }
}

fn with_field_message(field: &Field, error: FieldError) -> FieldError {
    field.err.map_or(error, FieldError::from)
}

fn expected(kind: &Kind) -> &'static str {
    match kind {
        Kind::String => text::STRING,
        Kind::Number => text::NUMBER,
        Kind::Integer => text::INTEGER,
        Kind::Boolean => text::BOOLEAN,
        Kind::Array(_) => text::ARRAY,
        Kind::Set(_) => text::SET,
        Kind::Map(..) => text::MAP,
        Kind::Json => "expected a JSON object",
        Kind::Record(_) | Kind::Foreign(_) => text::RECORD,
    }
}

/// Evaluates the checks of one record.
struct Checks<'a> {
    validator: &'a Validator<'a>,
    layers: Layers<'a>,
    record: &'a Record,
}

impl Checks<'_> {
    fn run(&self, errors: &mut FieldErrors) {
        let has_references = self.record.values().any(holds_vault_reference);
        for check in self.layers.checks() {
            let unknown_yet = has_references
                && check
                    .paths()
                    .iter()
                    .any(|path| is_vault_reference(self.value(path)));
            if !unknown_yet && let Err(error) = self.validate(check, errors) {
                errors.add_entity_error(error);
            }
        }
    }

    fn validate(&self, check: &Check, errors: &mut FieldErrors) -> Result<(), Message> {
        match check {
            Check::AtLeastOneOf(fields) => ensure(self.filled(fields) > 0, || {
                text::at_least_one_of(&self.layers.listed(fields), self.validator.updating)
            }),
            Check::OnlyOneOf(fields) => ensure(self.filled(fields) == 1, || text::only_one_of(fields)),
            Check::MutuallyRequired(fields) => {
                let filled = self.filled(fields);
                ensure(filled == 0 || filled == fields.len(), || {
                    text::mutually_required(fields)
                })
            }
            Check::MutuallyExclusive(fields) => {
                ensure(self.filled(fields) < 2, || text::mutually_exclusive(fields))
            }
            Check::MutuallyExclusiveSets(a, b) => ensure(self.filled(a) == 0 || self.filled(b) == 0, || {
                text::exclusive_sets(&[a, b])
            }),
            Check::Distinct(fields) => ensure(self.are_distinct(fields), || text::distinct(fields)),
            // Most conditional checks forbid a field that is not set, so their conditions do not matter.
            Check::Conditional {
                then_field,
                then_match,
                ..
            } if errors.is_empty() && self.is_unset_as_required(then_field, then_match) => Ok(()),
            Check::Conditional { then_field, .. } if self.is_replaced(then_field) => Ok(()),
            Check::Conditional {
                if_field,
                if_match,
                then_field,
                then_match,
                then_err,
            } => {
                if self.field_result(if_field, if_match).is_err() {
                    let required = FieldError::from(text::REQUIRED);
                    let is_missing = |field| errors.at(field) == Some(&required);
                    // Kong: if `if_field` is missing but `then_field` is not, the check replaces the usual "required"
                    // error with its own message.
                    if is_missing(if_field) && !is_missing(then_field) {
                        errors.set_path(if_field, text::required_for_check(self.validator.updating));
                    }
                    return Ok(());
                }
                self.field_result(then_field, then_match).map_err(|error| {
                    errors.set_path(then_field, error);
                    Message::own(then_err.map_or_else(|| text::conditional(if_field), str::to_owned))
                })
            }
            Check::ConditionalAtLeastOneOf(branches) => self.branches(branches),
            Check::Custom { sources, validate } => {
                if sources.iter().any(|path| errors.at(path).is_some()) {
                    return Ok(());
                }
                validate.call(self.record)
            }
        }
    }

    /// Returns whether `conditions` ask only that the field at `path` is null, and it is.
    fn is_unset_as_required(&self, path: &str, conditions: &Match) -> bool {
        matches!(conditions.rules[..], [Rule::Eq(Value::Null)])
            && !conditions.required
            && self.value(path).is_null()
            && self.layers.field_at(path).is_none_or(|field| !field.required)
    }

    /// Returns whether a sibling field that has a value is declared to stand [instead of](Field::instead_of) the field
    /// at `path`.
    fn is_replaced(&self, path: &str) -> bool {
        let Some((parent, name)) = path.rsplit_once('.') else {
            return false;
        };
        let Some(Kind::Record(shape)) = self.layers.field_at(parent).map(Field::kind) else {
            return false;
        };
        let mut fields = shape.fields();
        fields
            .any(|(sibling, field)| field.instead_of == Some(name) && !is_empty(&self.value(parent)[sibling]))
    }

    fn branches(&self, branches: &[Branch]) -> Result<(), Message> {
        let taken = branches
            .iter()
            .find(|branch| self.field_result(branch.if_field, &branch.if_match).is_ok());
        match taken {
            Some(branch) => {
                let filled = self.filled(&branch.then_at_least_one_of);
                ensure(filled > 0, || branch.then_err.to_owned())
            }
            None => Ok(()),
        }
    }

    /// Validates the value at `path` against the field's rules combined with the additional `conditions`.
    fn field_result(&self, path: &str, conditions: &Match) -> Result<(), FieldError> {
        let Some(mut field) = self.layers.field_at(path).map(Cow::Borrowed) else {
            return Ok(());
        };
        if !conditions.elements.is_empty() {
            let rules = conditions.elements.iter().cloned();
            let elements = rules.fold(Field::string(), Field::rule);
            field.to_mut().kind = Kind::Set(Box::new(elements.required()));
        }
        // As in `Field::rule`, a later rule replaces an earlier rule of the same type. The rules are merged by
        // reference, because cloning the field would dominate the cost of the check.
        let mut rules = Vec::from_iter(field.rules.iter().chain(&conditions.rules).rev());
        rules.sort_by_key(|rule| rule.rank());
        rules.dedup_by_key(|rule| rule.rank());
        let lists_values = conditions.rules.iter().any(|rule| matches!(rule, Rule::OneOf(_)));
        let unlisted_values = if lists_values {
            &[][..]
        } else {
            &field.unlisted_values
        };
        let requirements = (&rules[..], unlisted_values, field.required || conditions.required);
        self.validator.by_rules(&field, requirements, self.value(path))
    }

    fn value(&self, path: &str) -> &Value {
        value_at(self.record, path)
    }

    fn filled(&self, paths: &[&'static str]) -> usize {
        paths.iter().filter(|path| !is_empty(self.value(path))).count()
    }

    fn are_distinct(&self, paths: &[&'static str]) -> bool {
        let values: Vec<_> = paths
            .iter()
            .map(|path| self.value(path))
            .filter(|value| !is_empty(value))
            .collect();
        values
            .iter()
            .enumerate()
            .all(|(at, value)| !values[..at].contains(value))
    }
}

/// Returns whether a value that a check can name is a vault reference. Checks do not look into lists.
fn holds_vault_reference(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().any(holds_vault_reference),
        value => is_vault_reference(value),
    }
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Message> {
    if holds {
        Ok(())
    } else {
        Err(Message::own(otherwise()))
    }
}
