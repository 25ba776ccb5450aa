//! decK's two ways to put a consumer into a consumer group: `groups` of the consumer, and `consumers` of the group.
//! The second is rewritten as the first, whose entries become records of their own.

use crate::packed_document::PackedDocument;
use serde_json::{Value, json};
use std::collections::HashMap;
use troop_schema::Record;

/// The member of a consumer that lists its groups.
pub(crate) const GROUPS: &str = "groups";

const CONSUMERS: &str = "consumers";

/// The fields by which a group names a consumer.
const KEYS: [&str; 3] = ["id", "username", "custom_id"];

/// Unpacks the collections that [`list_in_consumers`] would change.
pub(crate) fn unpack_if_listed(document: &mut PackedDocument) {
    let groups = document.lists.get("consumer_groups");
    let is_packed_with_members = groups.is_some_and(|groups| groups.iter().any(|group| has_members(&group)));
    let groups = document.members.get("consumer_groups").and_then(Value::as_array);
    if is_packed_with_members || groups.is_some_and(|groups| groups.iter().any(has_members)) {
        document.unpack("consumer_groups");
        document.unpack(CONSUMERS);
    }
}

fn has_members(group: &Value) -> bool {
    group.get(CONSUMERS).is_some()
}

/// Moves the `consumers` of all groups into the `groups` of these consumers. What has another form stays, and is
/// reported by validation.
///
/// decK: a consumer that the document has nowhere else is declared by the group.
pub(crate) fn list_in_consumers(document: &mut Record) {
    let is_list = |value: &Value| value.is_null() || value.is_array();
    if !document.get(CONSUMERS).is_none_or(is_list) {
        return;
    }
    let members = take_members(document);
    if members.is_empty() {
        return;
    }
    let Some(consumers) = list(document, CONSUMERS) else {
        return;
    };
    let mut known = HashMap::new();
    for (at, consumer) in consumers.iter().enumerate() {
        known.extend(keys(consumer).map(|key| (key, at)));
    }
    for (member, group) in members {
        let found = keys(&member).find_map(|key| known.get(&key).copied());
        let at = found.unwrap_or_else(|| {
            known.extend(keys(&member).map(|key| (key, consumers.len())));
            consumers.push(member);
            consumers.len() - 1
        });
        if let Some(groups) = consumers[at].as_object_mut().and_then(|own| list(own, GROUPS)) {
            groups.push(group);
        }
    }
}

/// An entry of `groups` as a membership below its consumer. Dumps repeat more fields of the group there.
pub(crate) fn of_entry(mut entry: Record) -> Record {
    let mut keys = ["name", "id"].into_iter().filter_map(|key| entry.remove(key));
    let group = keys.find(|value| !value.is_null());
    group
        .map(|group| ("consumer_group".to_owned(), group))
        .into_iter()
        .collect()
}

/// Each consumer that a group lists, with an entry of `groups` for that group.
fn take_members(document: &mut Record) -> Vec<(Value, Value)> {
    let groups = document.get_mut("consumer_groups").and_then(Value::as_array_mut);
    let mut members = Vec::new();
    for group in groups.into_iter().flatten().filter_map(Value::as_object_mut) {
        let entry = json!({ "name": group.get("name") });
        match group.get_mut(CONSUMERS) {
            Some(Value::Array(listed)) if listed.iter().all(Value::is_object) => {
                members.extend(listed.drain(..).map(|member| (member, entry.clone())));
            }
            Some(Value::Null) => {}
            _ => continue,
        }
        group.remove(CONSUMERS);
    }
    members
}

fn keys(consumer: &Value) -> impl Iterator<Item = (&'static str, String)> {
    let value = |key: &'static str| Some((key, consumer.get(key)?.as_str()?.to_owned()));
    KEYS.into_iter().filter_map(value)
}

/// The list of this name, which is created if there is none.
fn list<'r>(holder: &'r mut Record, name: &str) -> Option<&'r mut Vec<Value>> {
    let value = holder.entry(name).or_insert(Value::Null);
    if value.is_null() {
        *value = Value::Array(Vec::new());
    }
    value.as_array_mut()
}
