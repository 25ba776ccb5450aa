//! What one run of a translation wants: entities, statuses, Events and Services. What it no longer wants is removed.

use super::object::ObjectRef;
use serde_json::{Value, json};
use uuid::Uuid;

/// The namespace of the ids. Changing it would replace every entity.
const IDS: Uuid = Uuid::from_u128(0x6b38_7374_726f_4f70_9d1c_52e0_a7f4_3b19);

/// Messages quote what users wrote. With one of more than 32,768 letters, Kubernetes refuses the whole status, and the
/// last one stays.
const MESSAGE_MAX_BYTES: usize = 4_096;

/// The id of an entity. `key` is any text that identifies it within its collection.
pub fn entity_id(collection: &str, key: &str) -> Uuid {
    let hash = Uuid::new_v5(&IDS, format!("{collection}\0{key}").as_bytes());
    troop_schema::managed::id(hash.into_bytes())
}

/// 15 hexadecimal digits that make a name unique. Not a part of an [id](entity_id): some digits are the same in all.
pub fn digest(text: &str) -> String {
    let (_, low) = Uuid::new_v5(&IDS, text.as_bytes()).as_u64_pair();
    // The first digit has the variant.
    format!("{:015x}", low & (u64::MAX >> 4))
}

/// A condition of a status. `observedGeneration` and `lastTransitionTime` are added when it is written.
pub fn condition(name: &str, holds: bool, reason: &str, message: &str) -> Value {
    let message = &message[..message.floor_char_boundary(MESSAGE_MAX_BYTES)];
    let status = if holds { "True" } else { "False" };
    json!({ "type": name, "status": status, "reason": reason, "message": message })
}

#[derive(Default)]
pub struct Output {
    pub entities: Vec<WantedEntity>,
    pub statuses: Vec<(ObjectRef, Value)>,
    pub problems: Vec<Problem>,
    pub services: Vec<WantedService>,
    pub counts: Vec<String>,
    pub refusal: Option<String>,
}

/// Has no `Debug`: records hold secrets.
pub struct WantedEntity {
    pub owner: ObjectRef,
    pub collection: &'static str,
    pub id: Uuid,
    /// The fields as the Admin API takes them, with references by id. Null: as it is stored.
    pub record: Value,
    /// The other entities of the translation are safe without it.
    pub is_optional: bool,
}

/// Becomes an Event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Problem {
    pub object: ObjectRef,
    pub is_warning: bool,
    /// In `UpperCamelCase`.
    pub reason: &'static str,
    pub message: String,
}

#[derive(Debug, Clone, PartialEq)]
pub struct WantedService {
    pub owner: ObjectRef,
    pub manifest: Value,
}

impl Output {
    /// Adds an entity and returns its [id](entity_id). Several translations may want the same one, with the same
    /// fields. If one entity of a translation is refused, its routes are closed and the others are withdrawn.
    pub fn entity(
        &mut self,
        owner: impl Into<ObjectRef>,
        collection: &'static str,
        key: &str,
        record: Value,
    ) -> Uuid {
        self.add(owner.into(), collection, key, record, false)
    }

    /// As [`Output::entity`], for one that protects nothing. If it is refused, only it is left out, with the optional
    /// entities that refer to it.
    pub fn optional_entity(
        &mut self,
        owner: impl Into<ObjectRef>,
        collection: &'static str,
        key: &str,
        record: Value,
    ) -> Uuid {
        self.add(owner.into(), collection, key, record, true)
    }

    /// Leaves an entity as it is stored, if it is.
    pub fn keep(&mut self, owner: impl Into<ObjectRef>, collection: &'static str, key: &str) {
        self.add(owner.into(), collection, key, Value::Null, false);
    }

    /// Treats the translation as if one of its entities were refused.
    pub fn refuse(&mut self, message: impl Into<String>) {
        self.refusal.get_or_insert(message.into());
    }

    /// Members of the object's `status`. Lists that several calls give are joined.
    pub fn status(&mut self, object: impl Into<ObjectRef>, status: Value) {
        self.statuses.push((object.into(), status));
    }

    pub fn warning(
        &mut self,
        object: impl Into<ObjectRef>,
        reason: &'static str,
        message: impl Into<String>,
    ) {
        self.problem(object.into(), true, reason, message.into());
    }

    pub fn notice(&mut self, object: impl Into<ObjectRef>, reason: &'static str, message: impl Into<String>) {
        self.problem(object.into(), false, reason, message.into());
    }

    /// A Service that selects the nodes, in their namespace. The manifest has `metadata.name` and `spec.ports`, and may
    /// have more; namespace, selector and owner are added, and the type if it has none.
    /// One with a `metadata.namespace` is created there as it is, and belongs to `owner`.
    pub fn service(&mut self, owner: impl Into<ObjectRef>, manifest: Value) {
        let owner = owner.into();
        self.services.push(WantedService { owner, manifest });
    }

    /// Adds one to what `View::count` returns for this name.
    pub fn count(&mut self, name: impl Into<String>) {
        self.counts.push(name.into());
    }

    fn add(
        &mut self,
        owner: ObjectRef,
        collection: &'static str,
        key: &str,
        record: Value,
        is_optional: bool,
    ) -> Uuid {
        let id = entity_id(collection, key);
        self.entities.push(WantedEntity {
            owner,
            collection,
            id,
            record,
            is_optional,
        });
        id
    }

    fn problem(&mut self, object: ObjectRef, is_warning: bool, reason: &'static str, message: String) {
        self.problems.push(Problem {
            object,
            is_warning,
            reason,
            message,
        });
    }
}
