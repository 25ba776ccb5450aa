//! Prepares create, update and upsert operations. Each reads one view of the store and returns a [`PreparedWrite`] or a
//! [`CatalogError`]. Kong: errors are checked in this order: options, shorthand fields, whether the record exists,
//! references by name, the schema, ids, unique values, references by id.

use crate::{
    catalog::{Catalog, Parent, Selector, Stored},
    error::{CatalogError, id_key, one},
    expiry::{self, RequestedTtl},
    layout,
    prepared_write::PreparedWrite,
    read::is_unique_below,
    replacement::Unnamed,
    unique::refuse_nulls,
};
use serde_json::{Value, json};
use troop_schema::{Entity, Field, FieldErrors, Kind, Record, Sent, WriteContext};
use troop_store::ReadView;
use uuid::Uuid;

struct Candidate<'a> {
    entity: &'a Entity,
    record: Record,
    /// The fields that the client sent.
    sent: Record,
    /// For a plugin, the protocols that must be compatible with its route or service.
    protocols: Option<Value>,
    ttl: RequestedTtl,
    /// The child names to set, such as a certificate's `snis`, or `None` to leave them unchanged.
    names: Option<Vec<String>>,
    before: Option<Stored>,
    /// Whether this is an update rather than a create or upsert. Some error messages differ for updates.
    updating: bool,
    /// The id of a parent record that the same write creates, if any.
    new_parent: Option<Uuid>,
}

impl Catalog {
    pub fn insert(
        &self,
        view: &dyn ReadView,
        entity: &str,
        mut body: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let entity = self.entity(entity)?;
        self.check_code_of(entity, view)?;
        let ttl = expiry::take(entity, &mut body)?;
        let names = self.take_names(view, entity, &mut body, None, context.now_ms())?;
        let protocols = body.get("protocols").cloned();
        let record = self.registry().new_record(entity, body.clone(), context)?;
        let candidate = Candidate {
            entity,
            record,
            sent: body,
            protocols,
            ttl,
            names: Some(names.unwrap_or_default()),
            before: None,
            updating: false,
            new_parent: None,
        };
        self.prepare(view, candidate, context)
    }

    /// Prepares the creation of a record whose `parent` is created by the same write.
    pub(crate) fn insert_below_new(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        body: Record,
        parent: Uuid,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let candidate = Candidate {
            entity,
            record: self.registry().new_record(entity, body.clone(), context)?,
            sent: body,
            protocols: None,
            ttl: RequestedTtl::Unset,
            names: None,
            before: None,
            updating: false,
            new_parent: Some(parent),
        };
        self.prepare(view, candidate, context)
    }

    pub fn update(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        body: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        self.change(view, self.entity(entity)?, selector, body, None, context)
    }

    /// Replaces the selected record, or creates it.
    pub fn upsert(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        mut body: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let entity = self.entity(entity)?;
        self.check_code_of(entity, view)?;
        let mut ttl = expiry::take(entity, &mut body)?;
        let found = self.found_by_name(view, selector, &mut body, context)?;
        let selector = found.as_ref().unwrap_or(selector);
        let before = self.load_named(view, entity, selector, context.now_ms())?;
        let owner = before.as_ref().map(|stored| stored.id);
        let names = self.take_names(view, entity, &mut body, owner, context.now_ms())?;
        let protocols = body.get("protocols").cloned();
        set_key_fields(entity, &mut body, selector, before.as_ref());
        let unnamed = before.as_ref().map_or(Unnamed::None, |stored| {
            self.carry_over(entity, &stored.record, &mut body, &mut ttl, context.now_ms())
        });
        let record = self.registry().new_record(entity, body.clone(), context)?;
        let candidate = Candidate {
            entity,
            record,
            sent: body,
            protocols,
            ttl,
            names: Some(names.unwrap_or_default()),
            before,
            updating: false,
            new_parent: None,
        };
        let prepared = self.prepare(view, candidate, context)?;
        Ok(PreparedWrite { unnamed, ..prepared })
    }

    /// Works like [`Catalog::upsert`], for a record nested under `parent`. The selector may use a name that is unique
    /// only within that parent.
    pub fn upsert_below(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        parent: Parent,
        mut body: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let Selector::Unique { field, value } = selector else {
            return self.upsert(view, entity, selector, body, context);
        };
        if !is_unique_below(self.entity(entity)?, parent.field, field) {
            return self.upsert(view, entity, selector, body, context);
        }
        let found = self.find_child(view, entity, selector, parent, context.now_ms())?;
        let id = found.map_or_else(|| context.uuid(), |found| found.id);
        body.insert((*field).into(), value.as_str().into());
        self.upsert(view, entity, &Selector::Id(id), body, context)
    }

    /// Replaces the record that the foreign key `field` of the selected record refers to. If the foreign key is unset,
    /// creates that record and sets the key. Returns `None` if the selected record does not exist.
    pub fn upsert_parent(
        &self,
        view: &dyn ReadView,
        entity: &str,
        selector: &Selector,
        field: &str,
        body: Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Option<PreparedWrite>, CatalogError> {
        let child = self.entity(entity)?;
        let Some(stored) = self.load_named(view, child, selector, context.now_ms())? else {
            return Ok(None);
        };
        let foreign = child
            .foreigns()
            .find(|foreign| foreign.field == field)
            .ok_or_else(|| CatalogError::NoEntity(field.to_owned()))?;
        let parent = stored.record.get(field).and_then(layout::reference);
        let id = parent.unwrap_or_else(|| context.uuid());
        let prepared = self.upsert(view, foreign.reference, &Selector::Id(id), body, context)?;
        if parent.is_some() {
            return Ok(Some(prepared));
        }
        let link = one(field, id_key(&id));
        let prepared_child = self.change(view, child, &Selector::Id(stored.id), link, Some(id), context)?;
        Ok(Some(prepared.and(prepared_child)))
    }

    fn change(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        selector: &Selector,
        mut body: Record,
        new_parent: Option<Uuid>,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        self.check_code_of(entity, view)?;
        let ttl = expiry::take(entity, &mut body)?;
        let stored = self.load_named(view, entity, selector, context.now_ms())?;
        let owner = stored.as_ref().map(|stored| stored.id);
        let names = self.take_names(view, entity, &mut body, owner, context.now_ms())?;
        let mut patch = self.registry().new_change(entity, body, context)?;
        let before = stored.ok_or_else(|| selector.not_found())?;
        ignore_valid_id(&mut patch);
        let stored = expiry::strip(&before.record);
        let record = self.registry().merged(entity, patch.clone(), &stored, context)?;
        let candidate = Candidate {
            entity,
            protocols: record.get("protocols").cloned(),
            record,
            sent: patch,
            ttl,
            names,
            before: Some(before),
            updating: true,
            new_parent,
        };
        self.prepare(view, candidate, context)
    }

    fn prepare(
        &self,
        view: &dyn ReadView,
        mut candidate: Candidate<'_>,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let (entity, now_ms) = (candidate.entity, context.now_ms());
        self.resolve(view, entity, &mut candidate.record, now_ms)?;
        if entity.name() == "plugins" {
            self.compare_protocols(view, candidate.protocols.as_ref(), &candidate.record, now_ms)?;
        }
        let before = candidate.before.as_ref();
        let old = before.map(|stored| &stored.record);
        if self.stores_as_sent() {
            // Transformations such as hashing apply only to the fields in `sent`, so clearing it stores all values
            // unchanged.
            candidate.sent.clear();
        }
        resolve_sent(entity, &mut candidate.sent, &candidate.record);
        let sent = Sent {
            fields: &candidate.sent,
            before: old,
            stored: old.filter(|_| candidate.updating && !self.stores_as_sent()),
        };
        let mut record = self.registry().validated_as_sent(
            entity,
            candidate.record,
            &sent,
            candidate.updating,
            context,
        )?;
        if let Some(old) = old {
            entity.keep_grants_of_same_secret(&candidate.sent, &mut record, old);
        }
        refuse_nulls(entity, &record)?;
        let id = layout::id_of(&record).ok_or_else(|| CatalogError::PrimaryKey(one("id", Value::Null)))?;
        if !entity.natural_key().is_empty() && before.is_some_and(|stored| stored.id != id) {
            let errors = FieldErrors::of(entity.natural_key()[0], "the primary key cannot be changed");
            return Err(CatalogError::InvalidPrimaryKey(errors));
        }
        expiry::write(entity, &mut record, candidate.ttl, old, now_ms);

        let mut prepared = PreparedWrite::new(id);
        match before {
            Some(stored) => {
                prepared.guard_revision(layout::record(entity.name(), stored.id), stored.revision)
            }
            None => self.reserve_id(view, entity, id, now_ms, &mut prepared)?,
        }
        let index = layout::index_changes(entity, old, &record);
        self.reserve_unique_keys(view, entity, &index.1, now_ms, &mut prepared)?;
        self.guard_parents(view, entity, old, &record, candidate.new_parent, &mut prepared)?;
        if self.depends_on_code(entity) {
            self.guard_code(&mut prepared);
        }
        prepared.put_indexed(entity, id, (old, &record), index);
        prepared.validated.note(&prepared.ops);
        prepared.record = self.show(entity, record, now_ms);
        self.put_names(view, entity, candidate.names.as_deref(), &mut prepared, context)?;
        Ok(prepared)
    }
}

/// Replaces the foreign keys in `sent`, which may be given by name, with the resolved ids from `record`.
fn resolve_sent(entity: &Entity, sent: &mut Record, record: &Record) {
    for foreign in entity.foreigns() {
        if let (Some(given), Some(found)) = (sent.get_mut(foreign.field), record.get(foreign.field)) {
            given.clone_from(found);
        }
    }
}

/// Copies the id or unique value from the request path into `body`. Kong: the path overrides the body, and a replaced
/// record keeps its id.
fn set_key_fields(entity: &Entity, body: &mut Record, selector: &Selector, before: Option<&Stored>) {
    match selector {
        Selector::Id(id) => {
            body.insert("id".into(), id.to_string().into());
        }
        Selector::Unique { field, value } => {
            let value = match entity.field(field).map(Field::kind) {
                Some(Kind::Foreign(_)) => json!({ "id": value }),
                Some(Kind::String) | None => value.as_str().into(),
                Some(_) => serde_json::from_str(value).unwrap_or_default(),
            };
            body.insert((*field).into(), value);
            if let Some(stored) = before {
                body.insert("id".into(), stored.id.to_string().into());
            }
        }
        Selector::Named { .. } => {} // The caller has already resolved this selector to an id.
    }
}

/// Kong: a well-formed `id` in an update is ignored. A malformed `id` is kept, so that validation rejects it.
fn ignore_valid_id(patch: &mut Record) {
    let good = |value: &Value| {
        value.is_null()
            || value
                .as_str()
                .is_some_and(|id| id.len() == 36 && id.parse::<Uuid>().is_ok())
    };
    if patch.get("id").is_some_and(good) {
        patch.remove("id");
    }
}
