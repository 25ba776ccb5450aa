//! Recovers the last valid version of a KongPlugin or KongClusterPlugin from its plugin instances in the store. That
//! version therefore survives restarts and leader changes, and its secrets need not be stored anywhere else. It is lost
//! when its last instance is deleted.

use super::{instance::Source, privileges, validation};
use crate::model::{IndexKeys, Kind, Object, Parsed, Resource, View, entity_id};
use serde::Deserialize;
use serde_json::{Value, json};
use troop_schema::{Record, managed};
use uuid::Uuid;

/// This text comes first in a status message, because long messages are truncated.
pub(super) const STILL_SERVED: &str = "the last valid version is still served";
const BY_OWNER: &str = "owner";
const FIELDS: [&str; 6] = ["name", "config", "protocols", "instance_name", "ordering", "tags"];

/// A plugin instance from the store, wrapped so that translations can read it like a Kubernetes object. Its name is the
/// instance's id.
#[derive(PartialEq, Deserialize)]
pub struct StoredPlugin {
    owner: String,
    /// The plugin record without its scope. It is held as JSON text, which takes a fraction of the memory of a parsed
    /// value.
    record: String,
}

impl Resource for StoredPlugin {
    const KIND: &'static Kind = &Kind::new("", &[], "StoredPlugin", "").cluster_scoped();

    fn index(stored: &Object<Self>, keys: &mut IndexKeys) {
        keys.add(BY_OWNER, &stored.owner);
    }
}

impl StoredPlugin {
    /// Wraps a stored plugin record. Returns `None` unless the record was generated from one of Kong's resources.
    pub fn parse(id: Uuid, mut record: Record) -> Option<Parsed> {
        let owner =
            managed::owner(&record).filter(|owner| managed::is_id(id) && owner.starts_with("Kong"))?;
        record.retain(|field, value| FIELDS.contains(&field.as_str()) && !value.is_null());
        if id != global_id(record.get("name")?.as_str()?)
            && let Some(Value::String(name)) = record.get_mut("instance_name")
            && let Some(suffix) = name.rfind('-')
        {
            name.truncate(suffix);
        }
        let record = Value::Object(record).to_string();
        Some(Parsed::of::<Self>(
            &json!({ "metadata": { "name": id }, "owner": owner, "record": record }),
        ))
    }
}

/// Returns the last valid record of a plugin whose current version is invalid. Returns `None` if the resource has
/// changed to a different plugin, if one of its Secrets is missing, or if the record needs a trust that the namespace
/// has lost.
pub(super) fn record(view: &View<'_>, source: &Source<'_>) -> Option<Value> {
    let stored = view.first_indexed::<StoredPlugin>(BY_OWNER, &source.owner.to_string())?;
    let mut record: Value = serde_json::from_str(&stored.record).ok()?;
    if record["name"] != source.spec.plugin || source.lacks_secret(view) {
        return None;
    }
    let namespace = &source.meta.namespace;
    let is_trusted = privileges::is_trusted(view, namespace);
    record["external_only"] = (!is_trusted).into();
    if !is_trusted {
        // The check runs on a copy, because `confine` would add the namespace prefix to the counter names a second
        // time.
        privileges::confine(namespace, &mut record.clone(), view.registry().descriptors()).ok()?;
    }
    // Generated fields, such as a session secret, are removed so that each instance keeps its own stored value.
    for field in validation::generated_fields(view, &source.spec.plugin) {
        record["config"].as_object_mut()?.remove(&field);
    }
    source.check(view, &record).is_ok().then_some(record)
}

/// Returns whether a last valid version of this plugin is running as a global plugin.
pub(super) fn runs_globally(view: &View<'_>, source: &Source<'_>) -> bool {
    let stored = view.get::<StoredPlugin>("", &global_id(&source.spec.plugin).to_string());
    stored.is_some_and(|stored| stored.owner == source.owner.to_string()) && record(view, source).is_some()
}

fn global_id(plugin: &str) -> Uuid {
    entity_id("plugins", &format!("{plugin} global"))
}
