//! The operations of a [`Registry`] on records.
//!
//! A write calls them in this order: [`Registry::infer`] (web forms only), [`Registry::new_record`] or
//! [`Registry::new_change`], for a change [`Registry::merged`], then the catalog resolves references, then
//! [`Registry::validated`]. Records that are read pass [`Registry::presented`].

use crate::{
    defaults::{self, Defaults, InputKind},
    document,
    entity::Entity,
    field::{Field, Kind},
    field_errors::{FieldError, FieldErrors},
    infer,
    layers::Layers,
    masking::masked_errors,
    newer_fields::Owner,
    record::{Record, tidy, value_at},
    registry::Registry,
    transform::Sent,
    validate::Validator,
    validation_error::ValidationError,
    websocket,
    write_context::WriteContext,
};
use serde_json::Value;
use std::borrow::Cow;

impl Registry {
    /// Converts the text values of a web form to the types of the entity's fields. The form of a plugin must
    /// contain its name.
    pub fn infer(&self, entity: &Entity, form: Record) -> Record {
        let mut record = infer::record(self, entity.layers(&form), form);
        // `ttl` is not one of the fields.
        if let Some(ttl) = record.get_mut("ttl").filter(|_| entity.has_ttl()) {
            infer::infer(self, &Field::integer(), ttl);
        }
        record
    }

    /// Parses a number in a form or a query.
    pub fn infer_number(text: &str) -> Option<serde_json::Number> {
        infer::number(text)
    }

    /// Creates a new record from the sent fields: expands shorthands, normalizes and fills in defaults.
    ///
    /// # Errors
    /// An invalid shorthand or a value that cannot be normalized.
    pub fn new_record(
        &self,
        entity: &Entity,
        input: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, ValidationError> {
        let mut record = tidied(input);
        entity.prepared(&mut record)?;
        self.fill_defaults(entity, &mut record, context, InputKind::New)?;
        Ok(record)
    }

    /// Creates a change from the sent fields. Fields that were not sent stay absent.
    ///
    /// # Errors
    /// As [`Registry::new_record`].
    pub fn new_change(
        &self,
        entity: &Entity,
        input: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, ValidationError> {
        let mut change = tidied(input);
        entity.prepared(&mut change)?;
        self.fill_defaults(entity, &mut change, context, InputKind::Partial)?;
        Ok(change)
    }

    /// Merges a change into the stored record and fills in defaults.
    ///
    /// # Errors
    /// As [`Registry::new_record`].
    pub fn merged(
        &self,
        entity: &Entity,
        mut change: Record,
        stored: &Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, ValidationError> {
        // The subschema is chosen by the stored record. Deprecated names in the change must be replaced
        // before the stored values are merged.
        let layers = entity.layers_after(&change, stored);
        if let Some(owner) = Owner::of(entity.name(), &[&change, stored]) {
            owner.drop_defaults(layers, &mut change);
        }
        let input_kind = InputKind::Partial;
        Defaults {
            registry: self,
            context: &mut *context,
            input_kind,
        }
        .shape(layers, &mut change)
        .map_err(|errors| masked_errors(layers, &change, errors))?;
        let layers = entity.layers_after(&change, stored);
        let mut record = merge(layers, change, &as_read(layers, stored));
        self.fill_defaults(entity, &mut record, context, InputKind::Merged)?;
        Ok(record)
    }

    /// Validates a complete record and converts it into its stored form. `updating` changes the wording of
    /// some checks.
    ///
    /// # Errors
    /// All validation errors.
    pub fn validated(
        &self,
        entity: &Entity,
        mut record: Record,
        updating: bool,
    ) -> Result<Record, ValidationError> {
        self.validate(entity, &record, updating)?;
        store(entity, &mut record);
        Ok(record)
    }

    /// As [`Registry::validated`], for a record that is about to be stored. The sent fields decide which
    /// fields are transformed, such as passwords.
    ///
    /// # Errors
    /// All validation errors.
    pub fn validated_as_sent(
        &self,
        entity: &Entity,
        mut record: Record,
        sent: &Sent<'_>,
        updating: bool,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, ValidationError> {
        let mut errors = match self.validate(entity, &record, updating) {
            Ok(()) => FieldErrors::new(),
            Err(validation_error) => validation_error.into_errors(),
        };
        if !errors.is_empty()
            && sent
                .stored
                .is_some_and(|stored| self.are_inherited(&errors, entity, &record, stored))
        {
            errors = FieldErrors::new();
        }
        if let Some(transform) = entity.transformation() {
            transform.validate(&record, sent, &mut errors);
        }
        if let Some(stored) = sent.stored {
            refuse_changes(entity, &record, stored, &mut errors);
        }
        errors.into_result()?;
        self.transform(entity, &mut record, sent, context);
        // Without sent fields, the record has its stored form already.
        if !sent.fields.is_empty() {
            self.convert(entity, &mut record, sent)?;
        }
        if let Some(id) = entity.id_of_key(&record) {
            record.insert("id".to_owned(), id.to_string().into());
        }
        store(entity, &mut record);
        Ok(record)
    }

    /// Whether a change leaves the `config` of a plugin alone and adds no error. The config was valid for an earlier
    /// schema, and the instance runs, so it must be possible to switch it off.
    fn are_inherited(&self, errors: &FieldErrors, entity: &Entity, record: &Record, stored: &Record) -> bool {
        let is_same = |name| record.get(name) == stored.get(name);
        entity.name() == "plugins"
            && is_same("name")
            && is_same("config")
            && entity.subschema_error(record).is_ok()
            && self
                .validate(entity, stored, true)
                .is_err_and(|own| own.into_errors() == *errors)
    }

    fn transform(
        &self,
        entity: &Entity,
        record: &mut Record,
        sent: &Sent<'_>,
        context: &mut WriteContext<'_>,
    ) {
        if let Some(transform) = entity.transformation() {
            transform.write(record, sent, context);
        }
    }

    /// Converts a valid record into its stored form, by the [conversions](crate::Conversion) of a plugin.
    ///
    /// # Errors
    /// A conversion failed, or lacks a field.
    pub fn convert(&self, entity: &Entity, record: &mut Record, sent: &Sent<'_>) -> Result<(), FieldErrors> {
        let mut errors = FieldErrors::new();
        let mut conversions = entity.layers(record).conversions();
        let written =
            conversions.try_for_each(|one| one.write(record, sent.fields, sent.stored, sent.before));
        if let Err(error) = written {
            errors.add_entity_error(error);
        }
        errors
            .into_result()
            .map_err(|errors| masked_errors(entity.layers(record), record, errors))
    }

    /// Computes a field of a complete record that is derived from others. Idempotent.
    pub fn derive(&self, entity: &Entity, record: &mut Record, context: &mut WriteContext<'_>) {
        if entity.derived().is_some() {
            let sent = record.clone();
            self.transform(entity, record, &Sent::whole(&sent), context);
        }
    }

    /// Replaces the secret of a complete record by its hash, or by the hash in `stored` if that is of the
    /// same secret.
    ///
    /// Must be called only once: a hash of the hash matches no client's secret.
    pub fn hash_secret(
        &self,
        entity: &Entity,
        record: &mut Record,
        stored: Option<&Record>,
        context: &mut WriteContext<'_>,
    ) {
        if entity.hashes() && !stored.is_some_and(|stored| entity.keep_hash(record, stored)) {
            let sent = record.clone();
            self.transform(entity, record, &Sent::whole(&sent), context);
        }
    }

    fn validate(&self, entity: &Entity, record: &Record, updating: bool) -> Result<(), ValidationError> {
        let record = &*websocket::as_http(entity.name(), record);
        self.validate_unmasked(entity, record, updating)
            .map_err(|errors| masked_errors(entity.layers(record), record, errors).into())
    }

    fn validate_unmasked(&self, entity: &Entity, record: &Record, updating: bool) -> Result<(), FieldErrors> {
        entity.subschema_error(record)?;
        let validated = Validator::new(self, updating).shape(entity.layers(record), record);
        validated.map_err(|errors| match Owner::of(entity.name(), &[record]) {
            Some(owner) => owner.explained(&errors),
            None => errors,
        })?;
        let name = value_at(record, "name")
            .as_str()
            .filter(|_| entity.name() == "plugins");
        if let Some(check) = name.and_then(|name| self.plugin(name)?.last_check.as_ref()) {
            let mut stored = record.clone();
            store(entity, &mut stored);
            check.call(&Value::Object(stored))?;
        }
        Ok(())
    }

    /// Validates sent fields without a stored record.
    ///
    /// # Errors
    /// All validation errors.
    pub fn check_only(
        &self,
        entity: &Entity,
        input: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<(), ValidationError> {
        let mut record = tidied(input);
        self.fill_defaults(entity, &mut record, context, InputKind::New)?;
        self.validate(entity, &record, false)
    }

    /// Validates a single value.
    ///
    /// # Errors
    /// The validation error.
    pub fn validate_value(&self, field: &Field, value: &Value) -> Result<(), FieldError> {
        Validator::new(self, false).field(field, value)
    }

    /// Adds deprecated names and runs conversions, as for responses.
    pub fn presented(&self, entity: &Entity, mut record: Record) -> Record {
        let layers = entity.layers(&record);
        // A record that cannot be converted is shown as it is stored, so that it can be found and corrected.
        _ = layers
            .conversions()
            .try_for_each(|conversion| conversion.read(&mut record));
        add_old_names(layers, &mut record);
        record
    }

    /// `/schemas/<entity>`.
    pub fn document(&self, entity: &Entity) -> Value {
        document::of(Layers::plain(entity.shape()))
    }

    /// `/schemas/<entity>/<subschema>`: the subschema alone.
    pub fn subschema_document(&self, entity: &str, subschema: &str) -> Option<Value> {
        let shape = self.entity(entity)?.subschema_shape(subschema)?;
        Some(document::of(Layers::plain(shape)))
    }

    /// The schema that records of an entity are checked against, with the fields that the other documents leave out.
    /// `subschema` selects one of those that the member `subschemas` names. `None` if there is no such one.
    pub fn document_with_unlisted(&self, entity: &Entity, subschema: Option<&str>) -> Option<Value> {
        let subschema = match subschema {
            Some(name) => Some(entity.subschema_shape(name)?),
            None => None,
        };
        let base = entity.shape();
        let ttl = entity.has_ttl().then(crate::typedef::ttl);
        let mut document = document::with_unlisted(Layers { base, subschema }, ttl.as_ref());
        let names: Vec<&str> = entity.subschemas_by_name().map(|one| one.value).collect();
        if let Some(first) = entity.subschemas_by_name().next() {
            document["subschemas"] = serde_json::json!({ "key": first.key, "names": names });
        }
        if entity.name() == "plugins" {
            document["descriptors"] = document::descriptors(names, self.descriptors());
        }
        Some(document)
    }

    fn fill_defaults(
        &self,
        entity: &Entity,
        record: &mut Record,
        context: &mut WriteContext<'_>,
        input_kind: InputKind,
    ) -> Result<(), FieldErrors> {
        if let Some(owner) = Owner::of(entity.name(), &[record]) {
            owner.drop_defaults(entity.layers(record), record);
        }
        Defaults {
            registry: self,
            context,
            input_kind,
        }
        .shape(entity.layers(record), record)
        .map_err(|errors| masked_errors(entity.layers(record), record, errors))
    }
}

/// The last step before a record is stored: synchronizes paired fields and removes names, which are records
/// of their own.
fn store(entity: &Entity, record: &mut Record) {
    defaults::sync_paired_fields(entity.layers(record), record);
    if let Some(names) = entity.names() {
        record.remove(names.field);
    }
}

/// Conversions without `input` run at every write, so they must get back what they were given.
fn as_read<'a>(layers: Layers<'_>, stored: &'a Record) -> Cow<'a, Record> {
    let mut record = Cow::Borrowed(stored);
    for conversion in layers.conversions().filter(|one| one.input.is_empty()) {
        // As in `presented`.
        _ = conversion.read(record.to_mut());
    }
    record
}

fn refuse_changes(entity: &Entity, record: &Record, stored: &Record, errors: &mut FieldErrors) {
    for (name, field) in entity.layers(record).fields() {
        let old = value_at(stored, name);
        if field.immutable && !old.is_null() && old != value_at(record, name) {
            errors.set(name, "immutable field cannot be updated");
        }
    }
}

fn tidied(record: Record) -> Record {
    let mut value = Value::Object(record);
    tidy(&mut value);
    match value {
        Value::Object(record) => record,
        _ => Record::new(),
    }
}

/// Merges a change into the stored record. Objects are merged member by member; arrays, sets and maps are
/// replaced; null is a value.
fn merge(layers: Layers<'_>, mut change: Record, stored: &Record) -> Record {
    for (name, old) in stored {
        let merged = match (change.remove(name), old, layers.field(name).map(|f| &f.kind)) {
            (None, old, _) => old.clone(),
            (Some(Value::Object(new)), Value::Object(old), Some(Kind::Record(shape))) => {
                Value::Object(merge(Layers::plain(shape), new, old))
            }
            (Some(new), ..) => new,
        };
        change.insert(name.clone(), merged);
    }
    change
}

/// Adds deprecated field names, with the values of the new ones, at every depth.
fn add_old_names(layers: Layers<'_>, record: &mut Record) {
    for (name, field) in layers.fields() {
        if let (Kind::Record(shape), Some(Value::Object(inner))) = (&field.kind, record.get_mut(name)) {
            add_old_names(Layers::plain(shape), inner);
        }
    }
    for shorthand in layers.shorthands() {
        if let Some(path) = shorthand.new_path() {
            let value = value_at(record, path).clone();
            record.insert(shorthand.name.to_owned(), value);
        }
    }
}
