//! The last valid version of a KongPlugin or KongClusterPlugin: the one that its instances in the store have. So it
//! outlives restarts and leaders, and its secrets are stored nowhere else. It ends with its last instance.

use super::{instance::Source, privileges, validation};
use crate::model::{IndexKeys, Kind, Object, Parsed, Resource, View, entity_id};
use serde::Deserialize;
use serde_json::{Value, json};
use troop_schema::{Record, managed};
use uuid::Uuid;

/// Comes first in a message, because a long one is cut.
pub(super) const STILL_SERVED: &str = "the last valid version is still served";
const BY_OWNER: &str = "owner";
const FIELDS: [&str; 6] = ["name", "config", "protocols", "instance_name", "ordering", "tags"];

/// A plugin instance of the store, named by its id. Translations read it like an object of the API server.
#[derive(PartialEq, Deserialize)]
pub struct StoredPlugin {
    owner: String,
    /// Without a scope. As JSON, which takes a fraction of the memory.
    record: String,
}

impl Resource for StoredPlugin {
    const KIND: &'static Kind = &Kind::new("", &[], "StoredPlugin", "").cluster_scoped();

    fn index(stored: &Object<Self>, keys: &mut IndexKeys) {
        keys.add(BY_OWNER, &stored.owner);
    }
}

impl StoredPlugin {
    /// `None` unless it is an instance of one of Kong's resources.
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

/// What stands in for a version that is invalid. Nothing does for another plugin, nor once a Secret or the trust in the
/// namespace is withdrawn.
pub(super) fn record(view: &View<'_>, source: &Source<'_>) -> Option<Value> {
    let stored = view.first_indexed::<StoredPlugin>(BY_OWNER, &source.owner.to_string())?;
    let mut record: Value = serde_json::from_str(&stored.record).ok()?;
    if record["name"] != source.spec.plugin || source.lacks_secret(view) {
        return None;
    }
    let namespace = &source.meta.namespace;
    let is_trusted = privileges::is_trusted(view, namespace);
    privileges::set_external_only(&mut record, !is_trusted);
    if !is_trusted {
        // On a copy: its counters have their prefix already.
        privileges::confine(namespace, &mut record.clone(), view.registry().descriptors()).ok()?;
    }
    // Each instance keeps its own, such as the secret of its sessions.
    for field in validation::generated_fields(view, &source.spec.plugin) {
        record["config"].as_object_mut()?.remove(&field);
    }
    source.check(view, &record).is_ok().then_some(record)
}

/// Whether a version of it runs for all requests.
pub(super) fn runs_globally(view: &View<'_>, source: &Source<'_>) -> bool {
    let stored = view.get::<StoredPlugin>("", &global_id(&source.spec.plugin).to_string());
    stored.is_some_and(|stored| stored.owner == source.owner.to_string()) && record(view, source).is_some()
}

fn global_id(plugin: &str) -> Uuid {
    entity_id("plugins", &format!("{plugin} global"))
}
