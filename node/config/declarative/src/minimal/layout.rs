//! Decides which record is nested in which, by what name a record is referred to, and which ids have to be written.

use crate::{
    export::is_nested_in,
    identity::stable_id,
    match_ids,
    records::{Records, referred_id},
    reference,
};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use troop_schema::{Entity, Foreign, Record, Registry};
use uuid::{Uuid, fmt::Hyphenated};

/// The name of a record's schema, and the id of the record.
pub(super) type RecordId = (&'static str, Uuid);

pub(super) struct Layout<'a> {
    all: &'a Records,
    selected: &'a Records,
    names: HashMap<RecordId, String>,
    /// The selected records, by their parent and their schema.
    children: HashMap<(Option<RecordId>, &'static str), Vec<Uuid>>,
    needed_ids: HashSet<Uuid>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(registry: &Registry, all: &'a Records, selected: &'a Records) -> Self {
        let mut layout = Layout {
            all,
            selected,
            names: unique_names(registry, all),
            children: HashMap::new(),
            needed_ids: HashSet::new(),
        };
        for entity in registry.entities() {
            for (id, record) in all.of(entity.name()) {
                layout.add(entity, *id, record);
            }
        }
        for entity in registry.entities() {
            layout.keep_ids_of_duplicates(entity);
        }
        layout
    }

    /// Adds ids that have to be written for other reasons than those of the layout, and what follows from all of them.
    pub(super) fn keep_ids(&mut self, registry: &Registry, ids: Vec<Uuid>) {
        self.needed_ids.extend(ids);
        for entity in registry.entities() {
            self.keep_ids_of_reused_names(entity);
        }
    }

    pub(super) fn record(&self, (entity, id): RecordId) -> Option<Record> {
        self.all.get(entity, &id)
    }

    /// The unique name by which a document can refer to the record.
    pub(super) fn name(&self, record: RecordId) -> Option<&str> {
        self.names.get(&record).map(String::as_str)
    }

    pub(super) fn needs_id(&self, (_, id): RecordId) -> bool {
        self.needed_ids.contains(&id)
    }

    pub(super) fn children(
        &self,
        parent: Option<RecordId>,
        entity: &'static str,
    ) -> impl Iterator<Item = (RecordId, Record)> {
        let ids = self.children.get(&(parent, entity)).into_iter().flatten();
        ids.filter_map(move |id| Some(((entity, *id), self.all.get(entity, id)?)))
    }

    /// The record that this record is nested in, and the field that refers to it. An owner without a name is preferred,
    /// because a reference to that owner would need an id.
    pub(super) fn parent(&self, entity: &Entity, record: &Record) -> Option<(&'static str, RecordId)> {
        let selected = owners(entity, record).filter(|(_, (owner, id))| self.selected.has(owner, id));
        selected.min_by_key(|(_, owner)| self.names.contains_key(owner))
    }

    fn add(&mut self, entity: &Entity, id: Uuid, mut record: Record) {
        let is_selected = self.selected.has(entity.name(), &id);
        let (parent_field, parent) = self.parent(entity, &record).filter(|_| is_selected).unzip();
        if is_selected {
            self.children.entry((parent, entity.name())).or_default().push(id);
        }
        // The hash of a password is salted with the id of its consumer. A plugin's conversion may use any id.
        let is_converted = entity.converts(&record);
        let depends_on_ids = is_converted || entity.name() == "basicauth_credentials";
        self.needed_ids.extend(is_converted.then_some(id));
        for foreign in entity.foreigns() {
            if let Some(other) = record.remove(foreign.field).as_ref().and_then(referred_id) {
                let has_name = self.names.contains_key(&(foreign.reference, other));
                if depends_on_ids || !(has_name || parent_field == Some(foreign.field)) {
                    self.needed_ids.insert(other);
                }
            }
        }
        record.remove("id");
        // The loader does not resolve other fields that hold an id, such as `anonymous` of a plugin, or a script.
        let text = Value::Object(record).to_string();
        let windows = text.as_bytes().windows(Hyphenated::LENGTH);
        self.needed_ids
            .extend(windows.filter_map(|window| Uuid::try_parse_ascii(window).ok()));
    }

    /// A record without a name is recognized by its content. Two records with the same content could be confused.
    fn keep_ids_of_duplicates(&mut self, entity: &Entity) {
        let mut by_content = HashMap::new();
        for (id, record) in self.selected.of(entity.name()) {
            if match_ids::names(entity, &record, &[]).is_empty()
                && let Some(other) = by_content.insert(match_ids::content(entity, &record), *id)
            {
                self.needed_ids.extend([*id, other]);
            }
        }
    }

    /// The loader computes a missing id from the name. A record that had this name earlier may still have that id.
    fn keep_ids_of_reused_names(&mut self, entity: &Entity) {
        let records = self.selected.of(entity.name());
        let computed = records.filter_map(|(id, record)| Some((stable_id(entity, &record, None)?, *id)));
        let by_computed_id: HashMap<Uuid, Uuid> = computed.collect();
        for mut taken in by_computed_id.keys() {
            while self.needed_ids.contains(taken)
                && let Some(id) = by_computed_id.get(taken)
                && self.needed_ids.insert(*id)
            {
                taken = id;
            }
        }
    }
}

/// The records that this record could be nested in, each with the field that refers to it.
pub(super) fn owners(entity: &Entity, record: &Record) -> impl Iterator<Item = (&'static str, RecordId)> {
    let can_nest = move |foreign: &Foreign| {
        // If two fields refer to the same schema, nesting stands for the first field.
        let first = entity
            .foreigns()
            .find(|other| other.reference == foreign.reference);
        first.is_some_and(|first| first.field == foreign.field)
            && foreign.reference != entity.name()
            && (entity.name() == "plugins" || is_nested_in(entity, foreign))
    };
    entity.foreigns().filter(can_nest).filter_map(move |foreign| {
        let id = referred_id(record.get(foreign.field)?)?;
        Some((foreign.field, (foreign.reference, id)))
    })
}

/// An API key is the name of its credential. Such secret names are left out.
fn unique_names(registry: &Registry, records: &Records) -> HashMap<RecordId, String> {
    let has_unique_name = |entity: &&Entity| {
        entity
            .unique_fields()
            .any(|field| entity.endpoint_key() == Some(field))
    };
    let mut names = HashMap::new();
    for entity in registry.entities().filter(has_unique_name) {
        for (id, record) in records.of(entity.name()) {
            if let Some(name) = reference::name(entity, &record)
                && reference::name(entity, &registry.redacted(entity, record.clone())) == Some(name)
            {
                names.insert((entity.name(), *id), name.to_owned());
            }
        }
    }
    names
}
