//! Validates the items of a document and turns them into entities. Each item gets its id, parent, references and
//! defaults, and is then validated. Validation continues after an error, up to a limit, so that all errors are reported
//! at once. Secrets are not hashed here, because a hash depends on the consumer's id, which is final only after
//! [`crate::match_ids`]. Kong: values are validated as written, so a malformed target gets the schema's error rather
//! than the Admin API's normalization error.
//!
//! An entity that equals the stored one is not validated, because the cluster has accepted it.

use crate::{
    flatten::is_id,
    item::{Collections, Id, Item, Unpacker},
    limits::INVALID_RECORDS_MAX,
    load_errors::LoadErrors,
    packed::PackedRecord,
    path::Path,
    records::{Records, id_of},
    reference::{self, Dangling, Index, PLACEHOLDER_ID},
    ttl,
};
use serde_json::{Value, json};
use troop_schema::{
    Auto, Entity, FieldError, FieldErrors, Record, Registry, Sent, ValidationError, WriteContext,
};
use uuid::Uuid;

/// An entity that has passed schema validation. Constraints between entities have not been checked yet.
pub(crate) struct Validated<'r> {
    pub(crate) entity: &'r Entity,
    pub(crate) path: Path,
    pub(crate) id: Uuid,
    /// The entity's name, for use in error messages. It is `None` if the name is a secret.
    pub(crate) name: Option<String>,
    pub(crate) record: PackedRecord,
    /// Whether `record` is the cluster's entity with this id, which the document leaves unchanged.
    pub(crate) is_stored: bool,
    /// The entity as it was written in the document.
    pub(crate) given: PackedRecord,
    /// Whether the id is derived from the entity's name.
    pub(crate) has_stable_id: bool,
    /// The fields that the document did not give, and that got a generated value.
    pub(crate) auto_filled: Vec<&'static str>,
    /// The same for nested fields, by their paths.
    pub(crate) generated: Box<[String]>,
    pub(crate) is_converted: bool,
    pub(crate) dangling: Vec<Dangling>,
}

pub(crate) struct Validator<'r, 'd, 's> {
    pub(crate) registry: &'r Registry,
    pub(crate) index: &'d Index,
    pub(crate) cluster: Option<&'d Records>,
    /// Whether the entities still have to be converted into their stored form.
    pub(crate) transform: bool,
    pub(crate) context: &'d mut WriteContext<'s>,
    pub(crate) load_errors: &'d mut LoadErrors,
    pub(crate) validated: Vec<Validated<'r>>,
    pub(crate) invalid: usize,
}

impl<'r> Validator<'r, '_, '_> {
    pub(crate) fn document(
        mut self,
        collections: Collections<'r>,
        unpacker: &mut Unpacker<'r, '_>,
    ) -> Vec<Validated<'r>> {
        for (entity, list) in collections {
            let mut elements = list.iter().enumerate();
            let next_item = |context: &mut WriteContext<'_>| {
                let (at, element) = elements.next()?;
                Some(unpacker.at_top(entity, at, element, context))
            };
            if let Some(error) = self.list(next_item) {
                self.load_errors.add_collection(entity.name(), error);
            }
        }
        if self.invalid >= INVALID_RECORDS_MAX {
            let text = format!("validation ended after {INVALID_RECORDS_MAX} invalid entities");
            self.load_errors.add_document(FieldErrors::of("error", text));
        }
        self.validated
    }

    fn list(
        &mut self,
        mut next_item: impl FnMut(&mut WriteContext<'_>) -> Option<Item<'r>>,
    ) -> Option<FieldError> {
        let mut errors = Vec::new();
        for at in 0.. {
            let Some(item) = next_item(self.context).filter(|_| self.invalid < INVALID_RECORDS_MAX) else {
                break;
            };
            let error = self.item(item);
            if !error.is_empty() {
                errors.resize(at, None);
                errors.push(Some(FieldError::Fields(error)));
            }
        }
        (!errors.is_empty()).then_some(FieldError::List(errors))
    }

    /// Validates an item and its nested items, and returns their errors.
    fn item(&mut self, mut item: Item<'r>) -> FieldErrors {
        let children = std::mem::take(&mut item.children);
        let mut errors = self.validate_one(item);
        for (name, list) in children {
            let mut list = list.into_iter();
            if let Some(error) = self.list(|_| list.next()) {
                errors.set(name, error);
            }
        }
        errors
    }

    fn validate_one(&mut self, item: Item<'r>) -> FieldErrors {
        let mut errors = item.errors.clone();
        match self.record(&item, &mut errors) {
            Some(validated) if errors.is_empty() => self.validated.push(validated),
            _ => {
                self.invalid += 1;
                let given = as_sent(&item);
                self.load_errors
                    .add_record(item.entity, &item.path, given, &errors);
            }
        }
        errors
    }

    fn record(&mut self, item: &Item<'r>, errors: &mut FieldErrors) -> Option<Validated<'r>> {
        let entity = item.entity;
        let auto_filled = auto_filled(entity, &item.given);
        let mut body = item.given.clone();
        let end = ttl::take(entity, &mut body, errors);
        let dangling = self.link(item, &mut body);
        let mut prepared = self.registry.new_record(entity, body, self.context);
        let stored = match &mut prepared {
            Ok(record) if end.is_none() => self.equal_stored(entity, record, &auto_filled),
            _ => None,
        };
        let is_stored = stored.is_some();
        let (record, packed) = match (prepared, stored) {
            (Ok(record), Some(stored)) => (record, stored),
            (prepared, _) => {
                let mut record = self.validated(item, prepared, errors)?;
                record.extend(end);
                let packed = PackedRecord::new(&record);
                (record, packed)
            }
        };
        Some(Validated {
            entity,
            path: item.path.clone(),
            id: id_of(&record)?,
            name: quotable_name(entity, &record),
            record: packed,
            is_stored,
            given: PackedRecord::new(&item.given),
            has_stable_id: matches!(item.id, Id::Stable(_)),
            auto_filled,
            generated: entity.generated_paths(&record, &item.given).into(),
            is_converted: entity.converts(&record),
            dangling,
        })
    }

    /// Puts the item's id, its parent and the ids of what it refers to into `body`. Returns the references that lead nowhere.
    fn link(&self, item: &Item<'r>, body: &mut Record) -> Vec<Dangling> {
        if !matches!(item.id, Id::Given(_)) {
            body.insert("id".to_owned(), item.id.text().into());
        }
        let dangling = self.index.resolve(item.entity, body);
        if let Some(parent) = &item.parent {
            let id = Value::from(parent.id.text());
            let id = if is_id(&id) { id } else { PLACEHOLDER_ID.into() };
            body.insert(
                parent.field.to_owned(),
                Record::from_iter([("id".to_owned(), id)]).into(),
            );
        }
        dangling
    }

    /// Returns the cluster's entity if it differs from `record` only in the timestamps that the document did not give. A secret
    /// that is stored in another form than it is written in cannot be compared here.
    fn equal_stored(
        &self,
        entity: &Entity,
        record: &mut Record,
        auto_filled: &[&'static str],
    ) -> Option<PackedRecord> {
        let stored = self.cluster?.packed(entity.name(), &id_of(record)?)?;
        let times = entity.self_filled_fields().filter_map(|(field, auto)| {
            (matches!(auto, Auto::CreatedAt | Auto::UpdatedAt) && auto_filled.contains(&field))
                .then_some(field)
        });
        let is_same = !entity.hashes() && !entity.converts(record) && stored.is_text_of(record, times);
        is_same.then(|| stored.clone())
    }

    fn validated(
        &mut self,
        item: &Item<'r>,
        prepared: Result<Record, ValidationError>,
        errors: &mut FieldErrors,
    ) -> Option<Record> {
        let entity = item.entity;
        let result = match prepared {
            Ok(record) => self.registry.validated(entity, record, false).and_then(|record| {
                self.registry.check_input(entity, &record, None)?;
                // The conversion runs here only to find errors. Its result is discarded, because ids are not final yet.
                if self.transform && entity.converts(&record) {
                    self.registry
                        .convert(entity, &mut record.clone(), &Sent::whole(&record))?;
                }
                Ok(record)
            }),
            Err(spelling) => {
                let mut body = item.given.clone();
                ttl::take(entity, &mut body, &mut FieldErrors::new());
                self.link(item, &mut body);
                let validated = self.registry.check_only(entity, body, self.context);
                Err(validated.err().unwrap_or(spelling))
            }
        };
        match result {
            Ok(mut record) => {
                self.registry.derive(entity, &mut record, self.context);
                Some(record)
            }
            Err(validation_error) => {
                for (name, error) in validation_error.errors().iter() {
                    errors.set(name, error.clone());
                }
                None
            }
        }
    }
}

fn quotable_name(entity: &Entity, record: &Record) -> Option<String> {
    let (field, name) = (entity.endpoint_key()?, reference::name(entity, record)?);
    (entity.quoted_key(field, &record[field]) == name).then(|| name.to_owned())
}

fn auto_filled(entity: &Entity, body: &Record) -> Vec<&'static str> {
    entity
        .self_filled_fields()
        .filter(|(name, auto)| *auto == Auto::UpdatedAt || body.get(*name).is_none_or(Value::is_null))
        .map(|(name, _)| name)
        .collect()
}

/// Returns the entity as an error about a schema violation shows it. Kong: it includes a reference to its parent if the
/// parent has an explicit id.
fn as_sent(item: &Item<'_>) -> Record {
    let mut given = item.given.clone();
    if let Some(parent) = &item.parent
        && let Id::Given(id) = &parent.id
        && is_id(&Value::from(id.as_str()))
    {
        given.insert(parent.field.to_owned(), json!({ "id": id }));
    }
    given
}
