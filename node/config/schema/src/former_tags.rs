//! Migrates the fields that feature level 9 stores as tags. A record is converted where it is read from the store or from a
//! client, so all other code knows only the field. It is converted back only for a cluster that must stay at level 9,
//! and between nodes and commands, one of which may be of release 0.6.0.

use crate::record::Record;
use memchr::memmem;
use serde_json::Value;
use std::borrow::Cow;

/// The feature level from which these fields are stored as fields.
pub const LEVEL: u32 = 10;

/// A boolean field, and the tag that stands for its value `true`.
#[derive(Clone, Copy)]
pub struct FormerTag {
    field: &'static str,
    pub tag: &'static str,
}

impl FormerTag {
    pub fn of_entity(entity: &str) -> Option<Self> {
        let (field, tag) = match entity {
            "keyauth_credentials" => ("is_replaced", "troop-replaced"),
            "plugins" | "targets" => ("external_only", "k8s-external-only"),
            "routes" => ("ingress_nginx", "k8s-dialect:ingress-nginx"),
            _ => return None,
        };
        Some(FormerTag { field, tag })
    }

    pub fn is_set_in(self, record: &Record) -> bool {
        record.get(self.field) == Some(&Value::Bool(true))
    }

    /// Replaces the field with the tag, and returns whether the record had the field.
    pub fn replace_field(self, record: &mut Record) -> bool {
        if !self.is_set_in(record) {
            return false;
        }
        record.remove(self.field);
        match record.entry("tags").or_insert(Value::Null) {
            Value::Array(tags) => tags.push(self.tag.into()),
            none => *none = vec![self.tag].into(),
        }
        true
    }

    fn replace_tag(self, record: &mut Record) {
        let Some(Value::Array(tags)) = record.get_mut("tags") else {
            return;
        };
        if tags.extract_if(.., |tag| *tag == self.tag).count() == 0 {
            return;
        }
        if tags.is_empty() {
            record.insert("tags".to_owned(), Value::Null);
        }
        record.insert(self.field.to_owned(), true.into());
    }
}

/// Replaces the former tag in a record of the type `entity` with its field.
pub(crate) fn migrate(entity: &str, record: &mut Record) {
    if let Some(former) = FormerTag::of_entity(entity) {
        former.replace_tag(record);
    }
}

/// Returns a record with the tag in place of the field, for a command or node of release 0.6.0.
pub fn with_tag<'a>(entity: &str, record: &'a Record) -> Cow<'a, Record> {
    let Some(former) = FormerTag::of_entity(entity).filter(|former| former.is_set_in(record)) else {
        return Cow::Borrowed(record);
    };
    let mut record = record.clone();
    former.replace_field(&mut record);
    Cow::Owned(record)
}

/// Returns the stored JSON of an entity in today's form. Bytes that are no record stay as they are, for their reader to refuse.
pub fn migrated<'a>(entity: &str, json: &'a [u8]) -> Cow<'a, [u8]> {
    if let Some(former) = FormerTag::of_entity(entity)
        && memmem::find(json, former.tag.as_bytes()).is_some()
        && let Ok(mut record) = serde_json::from_slice(json)
    {
        former.replace_tag(&mut record);
        return Value::Object(record).to_string().into_bytes().into();
    }
    json.into()
}
