//! Tracks what a plan has read, and decides which later writes make it outdated. Transaction preconditions (`Guard`)
//! cover single rows. Conditions that they cannot express, such as "no other entity has this tag", are checked against
//! the history instead. The same is done if there are too many preconditions for one log entry. Any other write does
//! not conflict with the plan.

use super::controller_writes::{ControllerWrites, had_controller_at};
use crate::{
    error::ChangeError,
    reads::Reads,
    roles::{Consulted, sees},
    writer::Writer,
};
use serde_json::Value;
use std::{
    cell::OnceCell,
    collections::{BTreeSet, HashMap, HashSet},
};
use troop_api_types::changes::Selection;
use troop_catalog::{Conditions, UniqueKey, children_prefix, decode, parent_id};
use troop_declarative::TagSelection;
use troop_schema::{Entity, Record, Registry, managed};
use troop_store::{
    Ensure, EventBody, Guard, Key, Op, ReadView, Revision, read, state_machine::RESTORED_CHANNEL,
};
use uuid::Uuid;

/// The number of history events fetched per read. It is small because each event may hold two values of up to a
/// megabyte each.
const EVENTS_PER_READ: usize = 16;

pub(super) struct Dependencies {
    /// The revision of the state from which the change was computed.
    pub since: Revision,
    pub reads: Reads,
    /// The plan's conditions on entity rows and their index rows.
    pub conditions: Conditions,
    /// The entity types that the plan writes or deletes.
    pub written: BTreeSet<String>,
    /// The entity types of which the plan deletes at least one entity. This is tracked only for `Reads::Everything`.
    deleted: BTreeSet<String>,
    controller: ControllerWrites,
}

/// The conditions of a plan, indexed by the key that they apply to.
struct Rows<'a> {
    /// The keys that have a precondition. The value is true if only a deletion of the row would violate it.
    guarded: HashMap<&'a Key, bool>,
    empty_prefixes: HashSet<&'a Key>,
}

/// An entity that a concurrent write has changed, with its versions before and after that write.
struct Written<'a> {
    entity: &'a Entity,
    id: &'a [u8],
    before: Option<Record>,
    after: Option<Record>,
}

impl Dependencies {
    pub fn new(since: Revision, reads: Reads) -> Self {
        Dependencies {
            since,
            reads,
            conditions: Conditions::default(),
            written: BTreeSet::new(),
            deleted: BTreeSet::new(),
            controller: ControllerWrites::default(),
        }
    }

    pub fn note(&mut self, ops: &[Op]) {
        let is_whole = self.reads == Reads::Everything;
        for op in ops {
            if is_whole {
                self.controller.note(op);
            }
            let (Op::Put { key, .. } | Op::Delete { key }) = op else {
                continue;
            };
            let Some((schema, _)) = key.as_record() else {
                continue;
            };
            if !self.written.contains(schema) {
                self.written.insert(schema.to_owned());
            }
            if is_whole && matches!(op, Op::Delete { .. }) && !self.deleted.contains(schema) {
                self.deleted.insert(schema.to_owned());
            }
        }
    }

    /// Checks the writes after revision `since` against the plan. Returns this node's current revision if none of them
    /// affects the plan, and `None` otherwise.
    pub fn unaffected_until(
        &self,
        writer: &Writer,
        consulted: &Consulted,
        since: Revision,
    ) -> Result<Option<Revision>, ChangeError> {
        let (registry, rows) = (writer.catalog.registry(), OnceCell::new());
        read(&*writer.store, |view| {
            let (history, first) = (view.history(), Revision::new(since.get().saturating_add(1)));
            if history.complete_floor()? > first {
                return Ok(None);
            }
            let excludes_managed = had_controller_at(view, self.since)?;
            let matters = |event: &EventBody| {
                let EventBody::Broadcast { channel, .. } = event else {
                    // An event that cannot be interpreted always counts as a conflict, such as a change to plugin code
                    // or to a newly added plugin entity type.
                    let Some(written) = Written::of(registry, event) else {
                        return Ok(true);
                    };
                    let is_in_rows = rows
                        .get_or_init(|| Rows::of(&self.conditions))
                        .are_touched_by(&written);
                    let is_consulted = written
                        .versions()
                        .any(|record| consulted.includes(&writer.role, written.entity, record));
                    return Ok(is_in_rows
                        || is_consulted
                        || self.has_read(writer, view, &written, excludes_managed)?);
                };
                Ok::<_, ChangeError>(channel == RESTORED_CHANNEL)
            };
            let mut next = (first, 0);
            loop {
                let events = history.from(next.0, next.1, EVENTS_PER_READ)?;
                for event in &events {
                    if matters(&event.body)? {
                        return Ok(None);
                    }
                }
                match events.last() {
                    Some(last) if events.len() == EVENTS_PER_READ => next = (last.revision, last.ordinal + 1),
                    _ => return Ok(Some(view.revision().max(since))),
                }
            }
        })
    }

    /// Returns whether the plan depends on the concurrently `written` entity through its `Reads` scope. `excludes_managed` is
    /// true if the plan excluded the Kubernetes controller's entities.
    fn has_read(
        &self,
        writer: &Writer,
        view: &dyn ReadView,
        written: &Written<'_>,
        excludes_managed: bool,
    ) -> Result<bool, ChangeError> {
        let (registry, entity) = (writer.catalog.registry(), written.entity);
        let selection = match &self.reads {
            Reads::Guarded => return Ok(false),
            Reads::Plugins => {
                let is_of_plugin = entity.name() == "plugins" || registry.is_of_plugin(entity.name());
                return Ok(is_of_plugin || (written.after.is_none() && entity.is_configuration()));
            }
            Reads::Everything if !entity.is_configuration() => {
                return Ok(self.concerns_tokens(registry, entity));
            }
            Reads::Everything => {
                let latest = written.versions().last();
                return Ok(!(excludes_managed
                    && latest
                        .is_some_and(|latest_version| self.controller.is_harmless(entity, latest_version))));
            }
            Reads::Selection(selection) => selection,
        };
        for record in written.versions() {
            let is_left_out = !entity.is_configuration()
                || (excludes_managed && managed::is_managed(entity.name(), record));
            if !is_left_out
                && is_selected(selection, entity, record)
                && sees(&writer.role, registry, view, entity, record)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a concurrent write of a runtime entity, such as a token or session, conflicts with the plan.
    /// Logins create these all the time, so such a write conflicts only if the plan writes the same entity type, writes
    /// one of its child types, or deletes entities of one of its parent types.
    fn concerns_tokens(&self, registry: &Registry, entity: &Entity) -> bool {
        let mut children = registry.children(entity.name()).iter();
        self.written.contains(entity.name())
            || entity
                .foreigns()
                .any(|foreign| self.deleted.contains(foreign.reference))
            || children.any(|child| self.written.contains(child.entity))
    }
}

fn is_selected(selection: &Selection, entity: &Entity, record: &Record) -> bool {
    let is_of_consumers = |name: &str| matches!(name, "consumers" | "consumer_groups");
    let mut parents = entity
        .foreigns()
        .filter(|foreign| parent_id(record, foreign.field).is_some());
    let is_skipped = selection.skip_consumers
        && (is_of_consumers(entity.name()) || parents.any(|foreign| is_of_consumers(foreign.reference)));
    let by_tags = TagSelection {
        select_tags: selection.select_tags.clone(),
        ignore_tags: selection.ignore_tags.clone(),
    };
    !selection.keep_others && !is_skipped && by_tags.contains(record)
}

impl<'a> Rows<'a> {
    fn of(conditions: &'a Conditions) -> Self {
        let mut guarded = HashMap::new();
        for guard in &conditions.guards {
            if let Some(key) = guarded_key(guard) {
                *guarded.entry(key).or_insert(true) &= matches!(guard, Guard::Present(_));
            }
        }
        let prefixes = conditions
            .ensures
            .iter()
            .map(|Ensure::PrefixEmpty(prefix)| prefix);
        Rows {
            guarded,
            empty_prefixes: prefixes.collect(),
        }
    }

    fn are_touched_by(&self, written: &Written<'_>) -> bool {
        let entity = written.entity;
        let precondition = self.guarded.get(&Key::record(entity.name(), written.id));
        let mut unique_keys = written
            .versions()
            .flat_map(|record| UniqueKey::all_of(entity, record));
        let mut parents = written
            .after
            .iter()
            .flat_map(|record| prefixes_of_parents(entity, record));
        precondition.is_some_and(|only_deletion| !only_deletion || written.after.is_none())
            || unique_keys.any(|unique| self.guarded.contains_key(&unique.key))
            || parents.any(|prefix| self.empty_prefixes.contains(&prefix))
    }
}

/// Returns the key prefixes of the index rows that list `record` as a child of each entity that it refers to.
fn prefixes_of_parents(entity: &Entity, record: &Record) -> Vec<Key> {
    let mut parents: Vec<(&str, Uuid)> = Vec::new();
    for foreign in entity.foreigns() {
        parents.extend(parent_id(record, foreign.field).map(|id| (foreign.field, id)));
    }
    for (field, _) in entity.soft_references() {
        let listed = record.get(field).and_then(Value::as_array).into_iter().flatten();
        parents.extend(listed.filter_map(|id| Some((field, id.as_str()?.parse().ok()?))));
    }
    let prefix = |(field, id)| children_prefix(entity.name(), field, id);
    parents.into_iter().map(prefix).collect()
}

impl<'a> Written<'a> {
    /// Decodes a history event. Returns `None` if the event is not about a known entity type, or if its entity cannot
    /// be decoded.
    fn of(registry: &'a Registry, event: &'a EventBody) -> Option<Self> {
        let EventBody::Crud {
            schema,
            id,
            entity: after,
            old_entity: before,
            ..
        } = event
        else {
            return None;
        };
        let [before, after] =
            [before, after].map(|bytes| bytes.as_deref().map(|json| decode(schema, json)).transpose());
        Some(Written {
            entity: registry.entity(schema)?,
            id,
            before: before.ok()?,
            after: after.ok()?,
        })
    }

    fn versions(&self) -> impl Iterator<Item = &Record> {
        self.before.iter().chain(&self.after)
    }
}

pub(super) fn guarded_key(guard: &Guard) -> Option<&Key> {
    match guard {
        Guard::Absent(key) | Guard::Present(key) | Guard::RevisionIs { key, .. } => Some(key),
        Guard::GlobalRevisionIs(_) | Guard::UnchangedSince(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_cannot_be_read_is_not_taken_for_an_empty_one() {
        let registry = Registry::new(Vec::new()).unwrap();
        for (record, is_understood) in [("{}", true), ("{", false)] {
            let event = EventBody::Crud {
                schema: "routes".to_owned(),
                operation: troop_store::Operation::Create,
                id: vec![1; 16].into(),
                entity: Some(record.into()),
                old_entity: None,
            };
            assert_eq!(
                Written::of(&registry, &event).is_some(),
                is_understood,
                "{record}"
            );
        }
    }
}
