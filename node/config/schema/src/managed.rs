//! Identifies the entities that the Kubernetes controller manages. Their ids have a special form, so a key or a
//! reference alone shows whether an entity is managed, even in the history. Their tags name the Kubernetes resource,
//! for human readers.

use crate::{entities::MEMBERSHIPS, record::Record};
use serde_json::Value;
use uuid::{Builder, Uuid};

/// The first bytes of all managed ids, so that managed entities form one key range in the store.
pub const ID_PREFIX: [u8; 2] = *b"k8";
const ID_SUFFIX: [u8; 2] = *b"s!";
/// The UUID version of managed ids. Version 8 is reserved for custom layouts, so random UUID generators never produce
/// it.
const ID_VERSION: usize = 8;

const TAG: &str = "managed-by-kubernetes";
const OWNER_TAGS: [&str; 3] = ["k8s-kind:", "k8s-namespace:", "k8s-name:"];

/// Builds a managed id from 90 bits of `hash`. Stored entities have these ids, so the computation must never change.
pub fn id(mut hash: [u8; 16]) -> Uuid {
    hash[..2].copy_from_slice(&ID_PREFIX);
    hash[14..].copy_from_slice(&ID_SUFFIX);
    Builder::from_custom_bytes(hash).into_uuid()
}

pub fn is_id(id: Uuid) -> bool {
    let bytes = id.as_bytes();
    bytes.starts_with(&ID_PREFIX) && bytes.ends_with(&ID_SUFFIX) && id.get_version_num() == ID_VERSION
}

/// Returns whether the Kubernetes controller manages the entity. A group membership's id is derived from its group and
/// its consumer, so it counts as managed if its consumer is.
pub fn is_managed(entity: &str, record: &Record) -> bool {
    let id = match entity {
        MEMBERSHIPS => record.get("consumer").map(|consumer| &consumer["id"]),
        _ => record.get("id"),
    };
    id.and_then(Value::as_str)
        .and_then(|id| id.parse().ok())
        .is_some_and(is_id)
}

/// Returns the tags that mark an entity as generated from this Kubernetes resource. The namespace may be empty.
pub fn tags(kind: &str, namespace: &str, name: &str) -> Vec<String> {
    let parts = OWNER_TAGS.iter().zip([kind, namespace, name]);
    let parts = parts.filter(|(_, part)| !part.is_empty());
    let owner = parts.map(|(prefix, part)| format!("{prefix}{part}"));
    std::iter::once(TAG.to_owned()).chain(owner).collect()
}

/// Returns the Kubernetes resource that owns the entity, such as `HTTPRoute shop/cart`, from its tags. The tags are
/// searched from the end, because the controller's tags follow the user's.
pub fn owner(record: &Record) -> Option<String> {
    let tags = record.get("tags")?.as_array()?;
    let [kind, namespace, name] = OWNER_TAGS.map(|prefix| {
        let mut texts = tags.iter().rev().filter_map(Value::as_str);
        texts.find_map(|tag| tag.strip_prefix(prefix))
    });
    Some(match namespace {
        Some(namespace) => format!("{} {namespace}/{}", kind?, name?),
        None => format!("{} {}", kind?, name?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_form_of_ids_stays_as_it_is() {
        let own = id([0; 16]);
        assert_eq!(own.to_string(), "6b380000-0000-8000-8000-000000007321");
        assert!(is_id(own));
        assert!(!is_id(Builder::from_random_bytes(own.into_bytes()).into_uuid()));
    }

    #[test]
    fn tags_name_the_resource() {
        for (namespace, expected) in [("shop", "Kind shop/a"), ("", "Kind a")] {
            let record = json!({ "tags": tags("Kind", namespace, "a") });
            assert_eq!(owner(record.as_object().unwrap()).as_deref(), Some(expected));
        }
    }
}
