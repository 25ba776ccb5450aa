//! The operations of a [`Registry`] on records.
//!
//! A write calls them in this order: [`Registry::infer`] (web forms only), then [`Registry::new_record`], or for an
//! update [`Registry::new_change`] and [`Registry::merged`]. The catalog then resolves references, and
//! [`Registry::validated`] comes last. Records that are read go through [`Registry::presented`].

use crate::{
    defaults::{self, Defaults, InputKind},
    document,
    entity::Entity,
    field::{Field, Kind},
    field_errors::{FieldError, FieldErrors},
    infer,
    layers::Layers,
    masking::{keep_secrets, masked_errors},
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
        // `ttl` is converted separately, because it is not a field of the schema.
        if let Some(ttl) = record.get_mut("ttl").filter(|_| entity.has_ttl()) {
            infer::infer(self, &Field::integer(), ttl);
        }
        record
    }

    /// Parses a number from a web form or a query string.
    pub fn infer_number(text: &str) -> Option<serde_json::Number> {
        infer::number(text)
    }

    /// Creates a new record from the fields that the client sent: expands shorthands, normalizes values and fills in
    /// defaults.
    ///
    /// # Errors
    /// Fails if a shorthand is invalid or a value cannot be normalized.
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

    /// Creates a partial update from the fields that the client sent. Fields that were not sent stay absent.
    ///
    /// # Errors
    /// Fails in the same cases as [`Registry::new_record`].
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

    /// Merges a partial update into the stored record and fills in defaults. The masked entries of an edited list or
    /// map keep their stored secrets.
    ///
    /// # Errors
    /// Fails in the same cases as [`Registry::new_record`].
    pub fn merged(
        &self,
        entity: &Entity,
        mut change: Record,
        stored: &Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, ValidationError> {
        // The stored record selects the subschema if the update does not. Deprecated names in the update must be
        // replaced before the stored values are merged in.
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
        let stored = as_read(layers, stored);
        let mut record = merge(layers, change, &stored);
        self.fill_defaults(entity, &mut record, context, InputKind::Merged)?;
        keep_secrets(layers, &mut record, &stored);
        Ok(record)
    }

    /// Validates a complete record and converts it into its stored form. `updating` selects the wording that some error
    /// messages have for updates.
    ///
    /// # Errors
    /// Returns all validation errors of the record.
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

    /// Like [`Registry::validated`], for a record that is about to be stored. `sent` holds the fields that the client
    /// sent, and only those are transformed, for example by hashing a password.
    ///
    /// # Errors
    /// Returns all validation errors of the record.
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
        self.check_input(entity, &record, sent.before)?;
        self.transform(entity, &mut record, sent, context);
        // If no fields were sent, the record is already in its stored form.
        if !sent.fields.is_empty() {
            self.convert(entity, &mut record, sent)?;
        }
        if let Some(id) = entity.id_of_key(&record) {
            record.insert("id".to_owned(), id.to_string().into());
        }
        store(entity, &mut record);
        Ok(record)
    }

    /// Returns whether an update leaves a plugin's `config` unchanged and has only errors that the stored record has
    /// too. That config was valid under an earlier schema and the instance is running, so it must remain possible to
    /// disable it.
    fn are_inherited(&self, errors: &FieldErrors, entity: &Entity, record: &Record, stored: &Record) -> bool {
        let is_same = |name| record.get(name) == stored.get(name);
        entity.name() == "plugins"
            && is_same("name")
            && is_same("config")
            && entity.subschema_error(record).is_ok()
            && self
                .validate(entity, stored, true)
                .is_err_and(|of_stored| of_stored.into_errors() == *errors)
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

    /// Converts a valid record into its stored form by running the plugin's [conversions](crate::Conversion).
    ///
    /// # Errors
    /// Fails if a conversion fails or a field that it needs is missing.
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

    /// Computes the entity's derived field, such as a digest, from the other fields of a complete record. This is
    /// idempotent.
    pub fn derive(&self, entity: &Entity, record: &mut Record, context: &mut WriteContext<'_>) {
        if entity.derived().is_some() {
            let sent = record.clone();
            self.transform(entity, record, &Sent::whole(&sent), context);
        }
    }

    /// Replaces the secret of a complete record with its hash. The hash in `stored` is reused if it is a hash of the
    /// same secret.
    ///
    /// Call this only once per record, because a hash of the hash would match no client's secret.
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

    /// Validates the fields that a client sent as if they were a new record, without storing anything.
    ///
    /// # Errors
    /// Returns all validation errors of the record.
    pub fn check_only(
        &self,
        entity: &Entity,
        input: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<(), ValidationError> {
        let mut record = tidied(input);
        self.fill_defaults(entity, &mut record, context, InputKind::New)?;
        self.validate(entity, &record, false)?;
        self.check_input(entity, &record, None)
    }

    /// Runs the [input check](crate::PluginSchema::input_check) on a valid record that a user has written.
    ///
    /// # Errors
    /// Returns the errors of that check, unless `stored`, the version that the record replaces, has the same errors.
    pub fn check_input(
        &self,
        entity: &Entity,
        record: &Record,
        stored: Option<&Record>,
    ) -> Result<(), ValidationError> {
        match self.input_errors(entity, record) {
            Some(errors)
                if stored
                    .and_then(|stored| self.input_errors(entity, stored))
                    .as_ref()
                    != Some(&errors) =>
            {
                Err(errors.into())
            }
            _ => Ok(()),
        }
    }

    fn input_errors(&self, entity: &Entity, record: &Record) -> Option<FieldErrors> {
        let name = value_at(record, "name")
            .as_str()
            .filter(|_| entity.name() == "plugins")?;
        let check = self.plugin(name)?.input_check?;
        check(value_at(record, "config")).err()
    }

    /// Validates a record that is already in its stored form. If a plugin converts it for storage, that form need not fit
    /// the schema, and is accepted.
    ///
    /// # Errors
    /// Returns all validation errors of the record.
    pub fn check_stored(&self, entity: &Entity, record: &Record) -> Result<(), ValidationError> {
        if entity.layers(record).conversions().next().is_some() {
            return Ok(());
        }
        self.validate(entity, record, false)
    }

    /// Validates a single value against a field definition.
    ///
    /// # Errors
    /// Returns the error of the first rule that the value violates.
    pub fn validate_value(&self, field: &Field, value: &Value) -> Result<(), FieldError> {
        Validator::new(self, false).field(field, value)
    }

    /// Converts a stored record into the form that responses show: runs the read conversions and adds deprecated field
    /// names.
    pub fn presented(&self, entity: &Entity, mut record: Record) -> Record {
        let layers = entity.layers(&record);
        // A record that cannot be converted is shown as it is stored, so that it can be found and corrected.
        _ = layers
            .conversions()
            .try_for_each(|conversion| conversion.read(&mut record));
        add_old_names(layers, &mut record);
        if entity.hashes() {
            record.remove(crate::fingerprint::KEPT);
        }
        record
    }

    /// Returns the JSON that `/schemas/<entity>` serves.
    pub fn document(&self, entity: &Entity) -> Value {
        document::of(Layers::plain(entity.shape()))
    }

    /// Returns the JSON that `/schemas/<entity>/<subschema>` serves, which is the subschema without the base schema.
    pub fn subschema_document(&self, entity: &str, subschema: &str) -> Option<Value> {
        let shape = self.entity(entity)?.subschema_shape(subschema)?;
        Some(document::of(Layers::plain(shape)))
    }

    /// Returns the full schema of an entity as JSON, including the fields that `/schemas` hides. `subschema` selects
    /// one of the subschemas that the result lists under `subschemas`. Returns `None` if that subschema does not exist.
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

/// Prepares a validated record for storage: makes paired fields consistent, and removes the list of child names (a
/// certificate's `snis`), because those are stored as separate entities.
fn store(entity: &Entity, record: &mut Record) {
    defaults::sync_paired_fields(entity.layers(record), record);
    if let Some(names) = entity.names() {
        record.remove(names.field);
    }
}

/// Applies the read side of the conversions that have no `input` to a stored record. These conversions run on every
/// write, so they must receive the unconverted value again.
fn as_read<'a>(layers: Layers<'_>, stored: &'a Record) -> Cow<'a, Record> {
    let mut record = Cow::Borrowed(stored);
    for conversion in layers.conversions().filter(|one| one.input.is_empty()) {
        // Errors are ignored as in `presented`, so that a record that cannot be converted can still be corrected.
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

/// Merges a partial update into the stored record. Nested records are merged field by field. Arrays, sets and maps are
/// replaced whole, and null overwrites the stored value.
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
        if let Kind::Record(shape) = &field.kind
            && let Some(Value::Object(inner)) = record.get_mut(name)
        {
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
