//! Derives stable ids from the names of entities that have no id, so that loading a file twice does not replace
//! everything. Kong: the id is a version 5 UUID, in a namespace per entity type, of the cache key fields or the lookup
//! name. A reference enters the key as it is written, so a plugin nested in a service and the same plugin that names
//! the service get different ids. A reference written as `{"id": …}` does not enter the key. A credential whose key may
//! be generated has no stable id, even if the key is given.

use serde_json::Value;
use std::{cell::RefCell, collections::BTreeMap};
use troop_schema::{Entity, Record};
use uuid::Uuid;

/// Kong: the root UUID namespace from which the namespace of each entity type is derived.
const NAMESPACES: Uuid = Uuid::from_u128(0xfd02801f_0957_4a15_a55a_c8d9606f30b5);

/// Kong: this takes the place of the workspace in the key, because a document names no workspace.
const ANY_WORKSPACE: &str = "*";

/// The parent of a nested entity: its id, and the child's field that refers to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parent<'p> {
    pub(crate) field: &'static str,
    pub(crate) id: &'p str,
}

/// Derives the id for an entity that has none in the document. Returns `None` if the entity has no name or key to
/// derive it from.
pub(crate) fn stable_id(entity: &Entity, record: &Record, parent: Option<Parent<'_>>) -> Option<Uuid> {
    let key = if entity.cache_key().is_empty() {
        name(entity, record)?.to_owned()
    } else {
        cache_key(entity, record, parent)?
    };
    Some(Uuid::new_v5(&namespace(entity.name()), key.as_bytes()))
}

/// Returns the namespace of the ids of an entity type. It is remembered, because it costs as much as an id.
fn namespace(entity: &'static str) -> Uuid {
    thread_local! {
        static KNOWN: RefCell<BTreeMap<&'static str, Uuid>> = const { RefCell::new(BTreeMap::new()) };
    }
    let derive = || Uuid::new_v5(&NAMESPACES, entity.as_bytes());
    KNOWN.with_borrow_mut(|known| *known.entry(entity).or_insert_with(derive))
}

/// Returns the value of the entity's lookup field, such as `name`, if that field is unique.
fn name<'r>(entity: &Entity, record: &'r Record) -> Option<&'r str> {
    let field = entity.endpoint_key()?;
    let unique = entity.unique_fields().any(|unique| unique == field);
    record.get(field)?.as_str().filter(|_| unique)
}

fn cache_key(entity: &Entity, record: &Record, parent: Option<Parent<'_>>) -> Option<String> {
    let mut key = format!("{}:{ANY_WORKSPACE}", entity.name());
    for field in entity.cache_key() {
        if entity.self_filled_fields().any(|(name, _)| name == *field) {
            return None;
        }
        match (record.get(*field), parent) {
            (Some(Value::String(text)), _) => push(&mut key, text),
            (Some(_), _) => {}
            (None, Some(parent)) if parent.field == *field => push(&mut key, parent.id),
            (None, _) if entity.field(field)?.is_required() => return None,
            (None, _) => push(&mut key, ""),
        }
    }
    if let Some(field) = entity.key_extension() {
        let written = record
            .get(field)
            .and_then(|value| value.get("id").unwrap_or(value).as_str());
        let nested_in = parent
            .filter(|parent| parent.field == field)
            .map(|parent| parent.id);
        written
            .or(nested_in)
            .into_iter()
            .for_each(|part| push(&mut key, part));
    }
    Some(key)
}

fn push(key: &mut String, part: &str) {
    key.push(':');
    key.push_str(part);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_schema::Registry;

    #[track_caller]
    fn check(entity: &str, record: Value, parent: Option<(&'static str, &str)>, wanted: Option<&str>) {
        let registry = Registry::new(Vec::new()).unwrap();
        let entity = registry.entity(entity).unwrap();
        let parent = parent.map(|(field, id)| Parent { field, id });
        let id = stable_id(entity, record.as_object().unwrap(), parent).map(|id| id.to_string());
        assert_eq!(id.as_deref(), wanted, "{record}");
    }

    const SERVICE: &str = "0855b320-0dd2-547d-891d-601e9b38647f";
    const UPSTREAM: &str = "85b92587-e1f9-522f-9495-6e2d3b1f379e";

    #[test]
    fn ids_are_derived_from_names() {
        check("services", json!({"name": "my-service"}), None, Some(SERVICE));
        check(
            "routes",
            json!({"name": "my-route"}),
            None,
            Some("481a9539-f49c-51b6-b2e2-fe99ee68866c"),
        );
        check(
            "consumers",
            json!({"username": "my-user"}),
            None,
            Some("4b1b701d-de2b-5588-9aa2-3b97061d9f52"),
        );
        check(
            "consumers",
            json!({"username": "test-consumer-1"}),
            None,
            Some("a73dc9a7-93df-584d-97c0-7f41a1bbce3d"),
        );
        check("upstreams", json!({"name": "up1"}), None, Some(UPSTREAM));
    }

    #[test]
    fn ids_of_plugins_and_targets_are_derived_from_their_scope() {
        check(
            "plugins",
            json!({"name": "key-auth"}),
            None,
            Some("6b4f38d1-e026-540b-a5ea-8634739dd2a7"),
        );
        check(
            "plugins",
            json!({"name": "key-auth"}),
            Some(("service", SERVICE)),
            Some("4a4d9361-8cf7-5304-acb5-d4e8f72ac40b"),
        );
        check(
            "plugins",
            json!({"name": "rate-limiting"}),
            Some(("service", SERVICE)),
            Some("7fb4d9fb-87d4-5084-a77b-a2dc57d7ff24"),
        );
        check(
            "plugins",
            json!({"name": "rate-limiting", "service": "my-service", "consumer": "my-user"}),
            None,
            Some("e4c293ba-c8a6-589e-845c-8fd10c0eb3bd"),
        );
        check(
            "targets",
            json!({"target": "10.0.0.1:80"}),
            Some(("upstream", UPSTREAM)),
            Some("5b87a0b8-0097-5332-95ad-aff4b440f7bf"),
        );
    }

    #[test]
    fn records_without_a_name_have_no_stable_id() {
        check("routes", json!({"paths": ["/"]}), None, None);
        check("consumers", json!({"custom_id": "x"}), None, None);
        check(
            "keyauth_credentials",
            json!({"key": "my-key"}),
            Some(("consumer", SERVICE)),
            None,
        );
        check("targets", json!({"target": "a:80"}), None, None);
    }
}
