//! Finds the entities that an automatic undo triggered by errors must leave unchanged: entities whose change revoked a
//! credential or a permission, and entities that cannot be restored without also restoring those.

use super::plugin_secrets::PluginSecrets;
use serde_json::Value;
use std::collections::HashSet;
use troop_catalog::parent_id;
use troop_judge::{Versions, changed_fields};
use troop_schema::{Admission, Entity, Record, Registry};
use uuid::Uuid;

/// Identifies an entity by its type name and its id.
pub(super) type RecordId = (&'static str, Uuid);

#[derive(Default)]
pub(super) struct Revocations {
    records: Vec<Written>,
    secrets: PluginSecrets,
}

struct Written {
    id: RecordId,
    revokes: bool,
    is_about_callers: bool,
    /// The plugin name, if this entity is a plugin instance that the change creates or deletes. It is used to detect
    /// one instance replacing another.
    plugin: Option<String>,
    /// The entities that this entity refers to, before and after the change. An element is `None` if this entity does
    /// not exist in that version.
    parents: [Option<Vec<RecordId>>; 2],
}

impl Revocations {
    pub(super) fn add(&mut self, registry: &Registry, entity: &str, id: Uuid, versions: &Versions) {
        let Some(entity) = registry.entity(entity) else {
            return;
        };
        let parents = |record: &Record| {
            let foreigns = entity.foreigns();
            let parents =
                foreigns.filter_map(|foreign| Some((foreign.reference, parent_id(record, foreign.field)?)));
            parents.collect()
        };
        let is_plugin = entity.name() == "plugins";
        let only_version = match versions {
            [Some(record), None] | [None, Some(record)] if is_plugin => Some(record),
            _ => None,
        };
        self.records.push(Written {
            id: (entity.name(), id),
            is_about_callers: entity.admission().is_some(),
            revokes: revokes(entity, versions) || (is_plugin && self.secrets.add(registry, versions)),
            plugin: only_version
                .and_then(|record| record.get("name"))
                .and_then(Value::as_str)
                .map(str::to_owned),
            parents: versions.each_ref().map(|version| version.as_ref().map(parents)),
        });
    }

    /// Returns the entities that the undo must leave unchanged. The set is empty if the change revokes nothing.
    pub(super) fn into_excluded_from_undo(mut self) -> HashSet<RecordId> {
        for record in &mut self.records {
            record.revokes |= record
                .plugin
                .as_ref()
                .is_some_and(|name| self.secrets.is_revoked_in(name));
        }
        let revoking = || self.records.iter().filter(|record| record.revokes);
        let mut kept: HashSet<RecordId> = revoking().map(|record| record.id).collect();
        // Related entities are kept too: a route must not be restored without the plugin that protected it, and a key
        // that replaced a revoked key must stay.
        let owners: HashSet<RecordId> = revoking().flat_map(|record| record.parents_in(0)).collect();
        let of_plugins = revoking().filter(|record| record.id.0 == "plugins");
        let protected: HashSet<RecordId> = of_plugins.flat_map(|record| record.parents_in(0)).collect();
        loop {
            let all = || self.records.iter().filter(|record| kept.contains(&record.id));
            let needed: HashSet<RecordId> = all().flat_map(|record| record.parents_in(1)).collect();
            // Among the entities that the undo leaves alone, find those that the change created and those that it deleted.
            let [created, deleted] = [0, 1].map(|version| {
                let missing = all().filter(|record| record.parents[version].is_none());
                missing.map(|record| record.id).collect::<HashSet<RecordId>>()
            });
            let must_stay = |record: &&Written| {
                let (is_created, is_deleted) = (record.parents[0].is_none(), record.parents[1].is_none());
                let replaces = record.is_about_callers
                    && record
                        .parents_in(1)
                        .any(|parent_record| owners.contains(&parent_record));
                (is_created && (replaces || needed.contains(&record.id)))
                    || (is_deleted && protected.contains(&record.id))
                    || record.parents_in(0).any(|parent| deleted.contains(&parent))
                    || record.parents_in(1).any(|parent| created.contains(&parent))
            };
            let more: Vec<RecordId> = self
                .records
                .iter()
                .filter(must_stay)
                .map(|record| record.id)
                .collect();
            let known = kept.len();
            kept.extend(more);
            if kept.len() == known {
                return kept;
            }
        }
    }
}

impl Written {
    fn parents_in(&self, version: usize) -> impl Iterator<Item = RecordId> {
        self.parents[version].iter().flatten().copied()
    }
}

/// Returns whether undoing the change to this entity would restore access that the change took away.
fn revokes(entity: &Entity, versions: &Versions) -> bool {
    match (entity.admission(), versions) {
        (None, _) | (_, [None, _]) | (Some(Admission::Caller), [_, Some(_)]) => false,
        _ => !changed_fields(entity, versions).is_empty(),
    }
}
