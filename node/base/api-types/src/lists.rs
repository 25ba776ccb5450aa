//! `/troop/counts` and `/troop/lists/{entity}`: how many entities there are, and pages of them in the order of a field.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// By the name of the schema. Tokens and sessions are not counted.
    pub counts: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedPage {
    pub data: Vec<Value>,
    /// Of all pages.
    pub total: u64,
}

/// The name of a vault is its type, so its prefix comes first.
const NAMES: [&str; 10] = [
    "prefix",
    "name",
    "username",
    "custom_id",
    "target",
    "address",
    "group",
    "kid",
    "client_id",
    "subject_name",
];
const LISTS: [&str; 4] = ["hosts", "paths", "snis", "tags"];

/// What people call an entity: its name, or the first thing that tells it from others. `sort=name` sorts by it.
pub fn label(record: &Map<String, Value>) -> Option<String> {
    let text = |name: &str| record.get(name)?.as_str().filter(|text| !text.is_empty());
    let first = |name: &str| record.get(name)?.get(0)?.as_str();
    let name = NAMES.into_iter().find_map(text);
    if let Some(name) = name.or_else(|| LISTS.into_iter().find_map(first)) {
        return Some(name.to_owned());
    }
    match text("host").zip(record.get("port")) {
        Some((host, port)) => Some(format!("{host}:{port}")),
        None => text("id").map(|id| id.chars().take(8).collect()),
    }
}
