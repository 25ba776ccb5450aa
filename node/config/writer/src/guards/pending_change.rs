//! The pending change of a rollout. Its operations are stored in system rows instead of being applied, together with
//! the conditions under which they are still valid for the committed state. The conditions refer to rows rather than to
//! the history, so any node can check them at any time. The rows are encrypted whenever entities are.

use super::stored::{StoredGuard, part_key};
use crate::{error::ChangeError, pending_writes::PendingWrites, reads::Reads};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use troop_catalog::{
    Conditions, PLUGIN_CODE, PluginCode, children_prefix, code_unchanged_since, decode, parent_id,
};
use troop_schema::{Entity, Record, Registry};
use troop_store::{Ensure, Guard, Key, Op, ReadView, Revision, ViewError, codec, scan_all};
use uuid::Uuid;

/// The maximum size of a rollout's change, which is about 10,000 entities. The leader and the nodes in a stage keep its
/// operations in memory, and read every affected row once a second.
pub(crate) const PENDING_MAX_BYTES: usize = 8 << 20;
/// The maximum size of one row of a stored pending change, unless a single operation is larger. This is half the chunk
/// size of a staged change set.
const PART_BYTES: usize = 256 << 10;
const ROWS_PER_READ: usize = 64;

/// One element of a stored pending change. It is serialized with bincode, so the order of the variants must not change.
#[derive(Serialize, Deserialize)]
enum Item {
    Op(Op),
    Condition(Condition),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Condition {
    /// The row must still have this modification revision, or must still be absent if the revision is `None`.
    Unchanged(Key, Option<Revision>),
    /// An entity that the change refers to must still exist.
    Present(Key),
    /// No row may have this prefix after the change. This ensures that nothing refers to an entity that the change
    /// deletes.
    Empty(Key),
    /// Plugin code must be unchanged since this revision, so that the schemas that validated the change are still
    /// current.
    CodeOf(Revision),
    /// The change replaces the schema of the plugin with this id, so no instance of that plugin may have been written
    /// since the rollout began.
    NoNewInstance(u128),
    /// No record with this key prefix may have been written since the rollout began. This covers the entities defined
    /// by a plugin whose code the change replaces.
    NoNewRecord(Key),
}

#[derive(Debug)]
pub struct PendingChange {
    revision: Revision,
    writes: PendingWrites,
    conditions: Vec<Condition>,
}

impl PendingChange {
    /// Reads the stored change of the rollout `guard`, which must still be pending in `view`.
    pub fn read(view: &dyn ReadView, guard: &StoredGuard) -> Result<Self, ViewError> {
        let unreadable = || ViewError::Read(format!("roll-out {} has no readable change", guard.revision));
        let (mut ops, mut conditions) = (Vec::new(), Vec::new());
        let rollout = guard.row.rollout.as_ref().ok_or_else(unreadable)?;
        for number in 0..rollout.parts {
            let row = view.get(&part_key(rollout.place, number))?;
            let row = row
                .filter(|row| row.created == guard.revision)
                .ok_or_else(unreadable)?;
            for item in codec::unpack::<Vec<Item>>(&row.value).map_err(|_| unreadable())? {
                match item {
                    Item::Op(op) => ops.push(op),
                    Item::Condition(condition) => conditions.push(condition),
                }
            }
        }
        Ok(PendingChange {
            revision: guard.revision,
            writes: PendingWrites::of(ops, guard.revision),
            conditions,
        })
    }

    /// Returns the operations that store a change as system rows without applying it. The transaction must also include
    /// the change's own preconditions, which ensure that the change is valid for `view`.
    pub(super) fn parts(
        view: &dyn ReadView,
        registry: &Registry,
        place: u16,
        ops: Vec<Op>,
    ) -> Result<Vec<Op>, ChangeError> {
        let change = PendingChange {
            revision: view.revision(),
            writes: PendingWrites::of(ops, view.revision()),
            conditions: Vec::new(),
        };
        let mut items: Vec<Item> = change.ops().iter().cloned().map(Item::Op).collect();
        items.extend(change.relies_on(view, registry)?.into_iter().map(Item::Condition));
        let mut parts: Vec<(usize, Vec<Item>)> = Vec::new();
        for item in items {
            let len = codec::packed_len(&item);
            match parts.last_mut() {
                Some((bytes, part)) if *bytes + len <= PART_BYTES => {
                    *bytes += len;
                    part.push(item);
                }
                _ => parts.push((len, vec![item])),
            }
        }
        let mut ops = Vec::new();
        for (number, (_, part)) in (0..).zip(parts) {
            let value = codec::pack(&part).map_err(|error| ChangeError::Invalid(error.to_string()))?;
            ops.push(Op::Put {
                key: part_key(place, number),
                value: value.into(),
            });
        }
        Ok(ops)
    }

    pub fn ops(&self) -> &[Op] {
        self.writes.ops()
    }

    /// Returns each changed entity once, as its type, its id and its JSON. The JSON is `None` for a deletion.
    pub fn records(&self) -> impl Iterator<Item = (&str, Uuid, Option<&[u8]>)> {
        self.writes.records()
    }

    /// Returns a view of the committed state with this change applied on top. The changed rows have the rollout's
    /// revision.
    pub fn over<'a>(&'a self, view: &'a dyn ReadView) -> impl ReadView + 'a {
        self.writes.over(view)
    }

    /// Returns the reason why the change is no longer valid for the committed state, or `None` if it is still valid.
    pub fn conflict(&self, view: &dyn ReadView) -> Result<Option<String>, ViewError> {
        for condition in &self.conditions {
            if !self.holds(view, condition)? {
                return Ok(Some(format!("another write has {}", condition.violation_text())));
            }
        }
        Ok(None)
    }

    /// Converts the change's conditions into transaction preconditions. Also returns the `Reads` value that covers the
    /// conditions which cannot be expressed that way.
    pub(crate) fn conditions(&self) -> (Conditions, Reads) {
        let (mut all, mut reads) = (Conditions::default(), Reads::Guarded);
        for condition in &self.conditions {
            match condition {
                Condition::Unchanged(key, Some(revision)) => {
                    let (key, revision) = (key.clone(), *revision);
                    all.guards.push(Guard::RevisionIs { key, revision });
                }
                Condition::Unchanged(key, None) => all.guards.push(Guard::Absent(key.clone())),
                Condition::Present(key) => all.guards.push(Guard::Present(key.clone())),
                Condition::Empty(prefix) => all.ensures.push(Ensure::PrefixEmpty(prefix.clone())),
                Condition::CodeOf(revision) => all.guards.push(code_unchanged_since(*revision)),
                Condition::NoNewInstance(_) | Condition::NoNewRecord(_) => reads = Reads::Plugins,
            }
        }
        (all, reads)
    }

    fn relies_on(
        &self,
        view: &dyn ReadView,
        registry: &Registry,
    ) -> Result<BTreeSet<Condition>, ChangeError> {
        let rows = self.writes.rows();
        let mut all = BTreeSet::from([Condition::CodeOf(PluginCode::changed_at(view)?)]);
        for key in rows.keys().filter(|key| !key.is_system()) {
            let modified = view.get(key)?.map(|row| row.modified);
            all.insert(Condition::Unchanged(key.clone(), modified));
        }
        // The `optional` conditions are added only if they hold now, because a list of ids in a document may name an
        // entity that does not exist.
        let (mut optional, mut consumers) = (BTreeSet::new(), BTreeSet::new());
        for (name, id, after) in self.records() {
            if name == PLUGIN_CODE {
                all.insert(Condition::NoNewInstance(id.as_u128()));
                for plugin in registry
                    .plugins()
                    .filter(|plugin| PluginCode::id(plugin.name()) == id)
                {
                    for plugin_entity in plugin.entities() {
                        all.insert(Condition::NoNewRecord(Key::record(plugin_entity.name(), &[])));
                    }
                }
            } else if after.is_none() {
                for child in registry.children(name) {
                    all.insert(Condition::Empty(children_prefix(child.entity, child.field, id)));
                }
                for (entity, field) in registry.soft_children(name) {
                    optional.insert(Condition::Empty(children_prefix(entity.name(), field, id)));
                }
            } else if let Some((entity, after)) = registry.entity(name).zip(after) {
                let record = decode(name, after)?;
                if let Some(consumer) = parent_id(&record, "consumer").filter(|_| name != "plugins") {
                    consumers.insert(consumer);
                }
                let parents = parents(entity, &record).into_iter();
                optional.extend(
                    parents
                        .filter(|key| !rows.contains_key(key))
                        .map(Condition::Present),
                );
            }
        }
        // Abort the rollout if another credential of the same consumer changes. An operator who revokes a consumer's
        // credentials cannot see the pending ones, which must not become valid afterwards.
        for consumer in consumers {
            for key in credentials_of(view, registry, consumer)? {
                let modified = view.get(&key)?.map(|row| row.modified);
                all.insert(Condition::Unchanged(key, modified));
            }
        }
        for condition in optional {
            if self.holds(view, &condition)? {
                all.insert(condition);
            }
        }
        Ok(all)
    }

    fn holds(&self, view: &dyn ReadView, condition: &Condition) -> Result<bool, ViewError> {
        Ok(match condition {
            Condition::Unchanged(key, modified) => view.get(key)?.map(|row| row.modified) == *modified,
            Condition::Present(key) => view.get(key)?.is_some(),
            Condition::Empty(prefix) => self.over(view).scan(prefix, None, 1)?.is_empty(),
            Condition::CodeOf(revision) => PluginCode::changed_at(view)? == *revision,
            Condition::NoNewRecord(prefix) => !self.has_newer(view, prefix, |_| true)?,
            Condition::NoNewInstance(id) => {
                !self.has_newer(view, &Key::record("plugins", &[]), |record| {
                    let name = record.get("name").and_then(Value::as_str);
                    name.is_none_or(|name| PluginCode::id(name).as_u128() == *id)
                })?
            }
        })
    }

    fn has_newer(
        &self,
        view: &dyn ReadView,
        prefix: &Key,
        counts: impl Fn(&Record) -> bool,
    ) -> Result<bool, ViewError> {
        for found in scan_all(view, prefix, ROWS_PER_READ) {
            let (key, row) = found?;
            let entity = key.as_record().map_or("", |(entity, _)| entity);
            if row.modified > self.revision
                && decode(entity, &row.value)
                    .ok()
                    .is_none_or(|record| counts(&record))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Condition {
    fn violation_text(&self) -> String {
        match self {
            Condition::Unchanged(key, _) if key.as_record().is_some() => format!("changed {}", named(key)),
            Condition::Unchanged(key, _) => format!("taken a name or another unique value of {}", named(key)),
            Condition::Present(key) => format!("deleted {}, which the change refers to", named(key)),
            Condition::Empty(key) => format!("made {} refer to what the change deletes", named(key)),
            Condition::CodeOf(_) => "changed the code of a plugin".to_owned(),
            Condition::NoNewInstance(_) | Condition::NoNewRecord(_) => {
                "configured the plugin whose code the change replaces".to_owned()
            }
        }
    }
}

/// Describes a key for an error message. For an index key only the entity type is given, because the indexed values may
/// be credentials.
fn named(key: &Key) -> String {
    match key.as_record() {
        Some((entity, id)) => format!("{entity}/{}", Uuid::from_slice(id).unwrap_or_default()),
        None => key
            .as_index()
            .map_or("entities", |(entity, ..)| entity)
            .to_owned(),
    }
}

/// Returns the keys of a consumer's credentials. These are all entities that belong to the consumer, except its
/// plugins, tokens, sessions and caller block.
fn credentials_of(view: &dyn ReadView, registry: &Registry, consumer: Uuid) -> Result<Vec<Key>, ViewError> {
    let mut keys = Vec::new();
    for child in registry.children("consumers") {
        let entity = registry.entity(child.entity);
        if child.entity == "plugins" || !entity.is_some_and(Entity::is_configuration) {
            continue;
        }
        let prefix = children_prefix(child.entity, child.field, consumer);
        for found in scan_all(view, &prefix, ROWS_PER_READ) {
            let (key, _) = found?;
            keys.extend(key.strip_prefix(&prefix).map(|id| Key::record(child.entity, id)));
        }
    }
    Ok(keys)
}

fn parents(entity: &Entity, record: &Record) -> Vec<Key> {
    let mut keys = Vec::new();
    for foreign in entity.foreigns() {
        let id = parent_id(record, foreign.field);
        keys.extend(id.map(|id| Key::record(foreign.reference, id.as_bytes())));
    }
    for (field, reference) in entity.soft_references() {
        let listed = record.get(field).and_then(Value::as_array).into_iter().flatten();
        let ids = listed.filter_map(|id| id.as_str()?.parse::<Uuid>().ok());
        keys.extend(ids.map(|id| Key::record(reference, id.as_bytes())));
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_condition_stay_as_they_are() {
        let key = || Key::from_bytes(vec![7_u8]);
        let stored_key = [1, 0, 0, 0, 0, 0, 0, 0, 7];
        for (condition, variant, rest) in [
            (
                Condition::Unchanged(key(), None),
                0_u8,
                [&stored_key[..], &[0]].concat(),
            ),
            (Condition::Present(key()), 1, stored_key.to_vec()),
            (Condition::Empty(key()), 2, stored_key.to_vec()),
            (Condition::CodeOf(Revision::ZERO), 3, vec![0; 8]),
            (Condition::NoNewInstance(0), 4, vec![0; 16]),
            (Condition::NoNewRecord(key()), 5, stored_key.to_vec()),
        ] {
            let expected: Vec<u8> = [vec![1, 0, 0, 0, variant, 0, 0, 0], rest].concat();
            assert_eq!(codec::pack(&Item::Condition(condition)).unwrap(), expected);
        }
    }
}
