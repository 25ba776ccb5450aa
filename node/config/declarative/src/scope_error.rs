//! Errors for a document that conflicts with entities that are managed elsewhere. Each error names the entities and
//! says how to fix it.

use crate::{
    record_name::record_name,
    records::{Records, referred_id},
    selection::{Selection, tags_of},
};
use thiserror::Error;
use troop_schema::{Entity, Record, Registry};
use troop_stdx::escaped;
use uuid::Uuid;

/// A conflict between a document and entities outside its tag selection. Each `label` field holds a text such as
/// `services orders (ID)`.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ScopeError {
    /// The document contains an entity that already exists outside its tag selection.
    #[error(
        "{label} is managed elsewhere: {reason}. Remove it from the file{reference}, or let the file take it over with --adopt"
    )]
    Foreign {
        label: String,
        reason: String,
        /// A hint on how the file's other entities can refer to this entity. It is empty if they cannot.
        reference: String,
    },
    /// The document would delete an entity that is referenced by an entity outside its tag selection.
    #[error(
        "{label} cannot be deleted, because {child} refers to it and is managed elsewhere: {reason}. Keep it in the file until \
         its owner has moved or deleted that entity"
    )]
    InUse {
        label: String,
        child: String,
        reason: String,
    },
    /// The document would write an entity that has an ignored tag, and that it would therefore not manage afterwards.
    #[error(
        "{label} has the tag {tag}, which the file ignores. Remove the tag from the entity, or from `_info.ignore_tags`"
    )]
    Ignored { label: String, tag: String },
}

/// Builds `ScopeError`s about the entities in `records`.
#[derive(Clone, Copy)]
pub(crate) struct ScopeErrors<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) selection: &'a Selection,
    pub(crate) records: &'a Records,
}

impl ScopeErrors<'_> {
    pub(crate) fn foreign(self, entity: &Entity, id: Uuid) -> ScopeError {
        let record = self.records.get(entity.name(), &id).unwrap_or_default();
        let child = self.registry.children(entity.name()).first();
        let name = record_name(self.registry, entity, &record);
        let reference = child.zip(name).map(|(child, name)| {
            let (field, name) = (child.field, escaped(&name));
            format!(" (entities at the top of the file can refer to it with `{field}: {name}`)")
        });
        ScopeError::Foreign {
            label: self.label(entity, id),
            reason: self.reason(&record),
            reference: reference.unwrap_or_default(),
        }
    }

    pub(crate) fn in_use(self, parent: (&Entity, Uuid), (entity, id): (&Entity, Uuid)) -> ScopeError {
        let record = self.records.get(entity.name(), &id).unwrap_or_default();
        ScopeError::InUse {
            label: self.label(parent.0, parent.1),
            child: self.label(entity, id),
            reason: self.reason(&record),
        }
    }

    pub(crate) fn ignored(self, entity: &Entity, id: Uuid, tag: &str) -> ScopeError {
        ScopeError::Ignored {
            label: self.label(entity, id),
            tag: escaped(tag).into_owned(),
        }
    }

    /// Explains why the entity is outside the document's tag selection.
    fn reason(self, record: &Record) -> String {
        if let Some(tag) = self.selection.ignored_tag(record) {
            return format!("it has the tag {}, which the file ignores", escaped(tag));
        }
        if self.selection.select_tags.is_empty() {
            return "it belongs to an entity with a tag that the file ignores".to_owned();
        }
        let has = match tags_of(record).collect::<Vec<_>>().join(", ") {
            tags if tags.is_empty() => "no tags".to_owned(),
            tags => format!("the tags [{tags}]"),
        };
        let wanted = self.selection.select_tags.join(", ");
        escaped(&format!("it has {has}, and the file selects [{wanted}]")).into_owned()
    }

    /// Describes an entity for an error message. An entity without a name, such as an API key, is described by its
    /// parent.
    fn label(self, entity: &Entity, id: Uuid) -> String {
        let name_of = |entity: &Entity, id: &Uuid| {
            let name = record_name(self.registry, entity, &self.records.get(entity.name(), id)?)?;
            Some(format!("{} {}", entity.name(), escaped(&name)))
        };
        if let Some(name) = name_of(entity, &id) {
            return format!("{name} ({id})");
        }
        let record = self.records.get(entity.name(), &id).unwrap_or_default();
        let parent = entity.foreigns().find_map(|foreign| {
            let parent = record.get(foreign.field).and_then(referred_id)?;
            name_of(self.registry.entity(foreign.reference)?, &parent)
        });
        match parent {
            Some(parent) => format!("{} {id} of {parent}", entity.name()),
            None => format!("{} {id}", entity.name()),
        }
    }
}
