//! The keys under which scripts keep records in `kong.cache`, as `kong.db.ENTITY:cache_key` makes them: the
//! entity, up to five values, and the workspace.

use serde_json::Value;
use troop_schema::{Entity, Record};

/// Kong: the fields of a cache key.
const VALUES: usize = 5;

/// The workspace of all records.
pub(crate) const WORKSPACE: &str = "00000000-0000-0000-0000-000000000000";

/// All keys under which a record may be kept.
pub(super) fn of(entity: &Entity, record: &Record) -> Vec<String> {
    let fields = match entity.cache_key() {
        [] => &["id"],
        fields => fields,
    };
    let values: Vec<_> = fields.iter().map(|field| text(record.get(*field))).collect();
    let mut keys = vec![key(entity, &values)];
    if let [first, _, ..] = &values[..] {
        // Lists are kept by the first value alone, such as the groups of a consumer.
        keys.push(key(entity, std::slice::from_ref(first)));
    }
    if entity.name() == "consumers" {
        // Kong: plugins also look for them by name.
        keys.push(key(entity, &[text(record.get("username"))]));
    }
    keys
}

fn key(entity: &Entity, values: &[String]) -> String {
    let mut key = entity.name().to_owned();
    for at in 0..VALUES {
        key.push(':');
        key.push_str(values.get(at).map_or("", String::as_str));
    }
    key.push(':');
    if entity.has_workspaces() {
        key.push_str(WORKSPACE);
    }
    key
}

fn text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => match other.get("id").and_then(Value::as_str) {
            Some(id) => id.to_owned(),
            None => other.to_string(),
        },
    }
}
