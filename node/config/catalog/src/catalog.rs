//! The `Catalog` type, and the ways to select a record: by id, by a unique field, or by the name of a child record that
//! refers to it.

use crate::{
    error::{CatalogError, one},
    expiry, layout,
};
use serde_json::Value;
use std::sync::Arc;
use troop_schema::{Entity, FieldError, FieldErrors, KnownFields, NamedChildren, Record, Registry};
use troop_store::{ReadView, Revision};
use uuid::Uuid;

#[derive(Clone, Debug)]
pub struct Catalog {
    registry: Arc<Registry>,
    /// If set, values that are normally hashed, such as passwords, are assumed to be hashed already and are stored
    /// unchanged.
    as_sent: bool,
    /// The extra fields that the client knows, if the client is one of Kong's tools, such as decK.
    pub(crate) tool: Option<KnownFields>,
    /// The revision of the latest plugin code change that the registry's schemas reflect.
    pub(crate) code_at: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    Id(Uuid),
    Unique {
        field: &'static str,
        value: String,
    },
    /// Selects a record by the name of a child that refers to it, such as a certificate by one of its SNIs.
    Named {
        names: NamedChildren,
        value: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    pub field: &'static str,
    pub id: Uuid,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    pub id: Uuid,
    pub record: Record,
    pub revision: Revision,
}

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) id: Uuid,
    pub(crate) record: Record,
    pub(crate) revision: Revision,
    /// The size of the record's stored encoding.
    pub(crate) bytes: usize,
}

impl Catalog {
    pub fn new(registry: Arc<Registry>) -> Self {
        Catalog {
            registry,
            as_sent: false,
            tool: None,
            code_at: Revision::ZERO,
        }
    }

    /// Returns a copy of this catalog for importing records, which does not hash already hashed values again.
    ///
    /// Kong: this corresponds to `_transform: false` in a declarative configuration.
    #[must_use]
    pub fn storing_as_sent(&self) -> Self {
        Catalog {
            as_sent: true,
            ..self.clone()
        }
    }

    /// Returns a copy of this catalog for writes by one of Kong's tools. Replacing a record then preserves the
    /// troop-specific fields that the tool does not know. It also preserves the expiry time, unless the request has a
    /// new `ttl`.
    #[must_use]
    pub fn for_tool(&self, known: KnownFields) -> Self {
        Catalog {
            tool: Some(known),
            ..self.clone()
        }
    }

    /// Records that this catalog's schemas reflect the plugin code as of `revision`.
    #[must_use]
    pub fn with_code_of(self, revision: Revision) -> Self {
        Catalog {
            code_at: revision,
            ..self
        }
    }

    pub(crate) fn stores_as_sent(&self) -> bool {
        self.as_sent
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Converts `key`, a decoded path segment, into a selector for a record of type `entity`. A valid UUID is always
    /// treated as an id.
    pub fn selector(&self, entity: &str, key: &str) -> Result<Selector, CatalogError> {
        let entity = self.entity(entity)?;
        self.select(entity, entity.endpoint_key(), key)
    }

    /// Works like [`Catalog::selector`], for a path in which the record is nested under its parent.
    pub fn selector_below(&self, entity: &str, key: &str) -> Result<Selector, CatalogError> {
        let entity = self.entity(entity)?;
        self.select(entity, entity.nested_key(), key)
    }

    fn select(
        &self,
        entity: &Entity,
        field: Option<&'static str>,
        key: &str,
    ) -> Result<Selector, CatalogError> {
        if let Some(id) = Some(key)
            .filter(|key| key.len() == 36)
            .and_then(|key| key.parse().ok())
        {
            return Ok(Selector::Id(id));
        }
        let value = key.to_owned();
        if let Some(field) = field {
            self.validate_key(entity, field, key)?;
            return Ok(Selector::Unique { field, value });
        }
        let Some(names) = entity.names().copied() else {
            return Err(CatalogError::InvalidPrimaryKey(FieldErrors::of(
                "id",
                "expected a valid UUID",
            )));
        };
        self.validate_key(self.entity(names.entity)?, names.key, key)?;
        Ok(Selector::Named { names, value })
    }

    /// Selects a record of `entity` by the value of a unique field.
    pub fn unique_selector(
        &self,
        entity: &str,
        field: &str,
        value: &Value,
    ) -> Result<Selector, CatalogError> {
        let entity = self.entity(entity)?;
        let field = entity.unique_fields().find(|unique| *unique == field);
        let field =
            field.ok_or_else(|| CatalogError::NoEntity(format!("{} with this key", entity.name())))?;
        self.validate_value(entity, field, value)?;
        Ok(Selector::Unique {
            field,
            value: layout::unique_text(value).unwrap_or_default(),
        })
    }

    pub(crate) fn validate_key(
        &self,
        entity: &Entity,
        field: &'static str,
        key: &str,
    ) -> Result<(), CatalogError> {
        self.validate_value(entity, field, &Value::from(key))
    }

    fn validate_value(
        &self,
        entity: &Entity,
        field: &'static str,
        value: &Value,
    ) -> Result<(), CatalogError> {
        let validated = entity
            .field(field)
            .map_or(Ok(()), |f| self.registry.validate_value(f, value));
        match validated {
            Ok(()) => Ok(()),
            Err(FieldError::Text(text)) => Err(CatalogError::UniqueKey {
                field,
                text: text.to_string(),
            }),
            Err(other) => Err(CatalogError::UniqueKey {
                field,
                text: other.to_json().to_string(),
            }),
        }
    }

    pub fn entity(&self, name: &str) -> Result<&Entity, CatalogError> {
        self.registry
            .entity(name)
            .ok_or_else(|| CatalogError::NoEntity(name.to_owned()))
    }

    pub(crate) fn load(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        id: Uuid,
        now_ms: u64,
    ) -> Result<Option<Stored>, CatalogError> {
        let stored = load_any(view, entity, id)?;
        Ok(stored.filter(|stored| !expiry::is_expired(&stored.record, now_ms)))
    }

    /// The selected record, unless it has expired.
    pub(crate) fn load_named(
        &self,
        view: &dyn ReadView,
        entity: &Entity,
        selector: &Selector,
        now_ms: u64,
    ) -> Result<Option<Stored>, CatalogError> {
        match selector {
            Selector::Id(id) => self.load(view, entity, *id, now_ms),
            Selector::Unique { field, value } => {
                let index_row = view.get(&layout::unique(entity.name(), field, value))?;
                match index_row.and_then(|index_row| Uuid::from_slice(&index_row.value).ok()) {
                    Some(id) => self.load(view, entity, id, now_ms),
                    None => Ok(None),
                }
            }
            Selector::Named { names, value } => match self.owner(view, names, value, now_ms)? {
                Some(id) => self.load(view, entity, id, now_ms),
                None => Err(CatalogError::NoName(names.missing)),
            },
        }
    }

    pub(crate) fn show(&self, entity: &Entity, record: Record, now_ms: u64) -> Record {
        let mut record = self.registry.presented(entity, record);
        if let Some(names) = entity.names() {
            record.insert(names.field.to_owned(), Value::Null);
        }
        expiry::show(entity, &mut record, now_ms);
        record
    }
}

impl Selector {
    pub(crate) fn not_found(&self) -> CatalogError {
        match self {
            Selector::Id(id) => CatalogError::NotFound(*id),
            Selector::Unique { field, value } => CatalogError::NotFoundBy(one(field, value.as_str())),
            Selector::Named { names, .. } => CatalogError::NoName(names.missing),
        }
    }
}

/// Loads the stored record with this id, even if it has expired.
pub(crate) fn load_any(
    view: &dyn ReadView,
    entity: &Entity,
    id: Uuid,
) -> Result<Option<Stored>, CatalogError> {
    let Some(row) = view.get(&layout::record(entity.name(), id))? else {
        return Ok(None);
    };
    Ok(Some(Stored {
        id,
        record: decode(entity.name(), &row.value)?,
        revision: row.modified,
        bytes: row.value.len(),
    }))
}

/// Decodes a record of the type `entity` from its stored bytes, which is also the form in which history events carry it.
pub fn decode(entity: &str, bytes: &[u8]) -> Result<Record, CatalogError> {
    Ok(serde_json::from_slice(&troop_schema::former_tags::migrated(
        entity, bytes,
    ))?)
}
