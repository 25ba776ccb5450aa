//! Exports entities as the document that a person would keep in version control. It has no defaults, timestamps or
//! unnecessary ids, references are by name, and secrets are replaced with variables.
//!
//! The text depends only on the configuration, not on the order of creation or on the omitted ids. Unlike with an
//! [`Export`](crate::Export), the whole document is held in memory, because it has to be sorted.

mod defaults;
mod label;
mod layout;
mod node;
mod secrets;
mod variables;

use self::{
    label::Label,
    layout::{Layout, RecordId},
    node::Node,
    secrets::SecretFinder,
};
use crate::{
    deck::{INFO, SELECT_TAGS},
    excerpt::{EXCERPT, Excerpt},
    export::has_stored_forms,
    header::{CURRENT_VERSION, FORMAT_VERSION, TRANSFORM},
    memberships::GROUPS,
    order::parents_first,
    records::{Records, referred_id},
    ttl,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_schema::{Auto, Entity, MEMBERSHIPS, Record, Registry};
use uuid::Uuid;

pub struct MinimalExport {
    document: Node,
    secrets: BTreeMap<String, String>,
}

impl MinimalExport {
    /// Exports the entities that belong to `select_tags`. The other entities are only used to look up names for
    /// references.
    pub fn new(registry: &Registry, records: &Records, select_tags: &[String]) -> Self {
        let selected = records.owned_by(registry, select_tags);
        let mut header = vec![(FORMAT_VERSION, json!(CURRENT_VERSION))];
        if !select_tags.is_empty() {
            header.push((INFO, json!({ SELECT_TAGS: select_tags })));
        }
        if has_stored_forms(registry, &selected) {
            header.push((TRANSFORM, json!(false)));
        }
        let mut layout = Layout::new(registry, records, &selected);
        layout.keep_ids(registry, ids_in_labels(registry, &layout, &selected));
        let builder = Builder {
            registry,
            order: parents_first(registry),
            layout,
            select_tags,
        };
        let header = header
            .iter()
            .map(|(name, value)| ((*name).to_owned(), Node::from(value)));
        let mut document = Node::Map(header.chain(builder.collections(None)).collect());
        let secrets = variables::assign(&mut document);
        MinimalExport { document, secrets }
    }

    /// Marks an export without select tags as an excerpt.
    #[must_use]
    pub fn into_excerpt(mut self, excerpt: &Excerpt) -> Self {
        if let Node::Map(members) = &mut self.document {
            members.insert(1, (INFO.to_owned(), Node::from(&json!({ EXCERPT: excerpt }))));
        }
        self
    }

    pub fn to_yaml(&self) -> String {
        self.document.to_yaml()
    }

    pub fn to_json(&self) -> String {
        self.document.to_json()
    }

    /// Returns the value of each secret variable that the document refers to, keyed by the variable's name.
    pub fn secrets(&self) -> &BTreeMap<String, String> {
        &self.secrets
    }
}

/// Returns the entity ids that are used in the names of secret variables. These ids must stay in the document.
fn ids_in_labels(registry: &Registry, layout: &Layout<'_>, selected: &Records) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for entity in registry.entities() {
        for (id, record) in selected.of(entity.name()) {
            if SecretFinder::new(registry, entity, &record).needs_variables(&record) {
                Label::of_record(registry, layout, (entity.name(), *id), &mut ids);
            }
        }
    }
    ids
}

struct Builder<'a> {
    registry: &'a Registry,
    order: Vec<&'a Entity>,
    layout: Layout<'a>,
    select_tags: &'a [String],
}

impl Builder<'_> {
    /// Builds the collections that are nested in `parent`, or the top-level collections if `parent` is `None`.
    fn collections(&self, parent: Option<RecordId>) -> Vec<(String, Node)> {
        let mut collections = Vec::new();
        for entity in &self.order {
            let children = self.layout.children(parent, entity.name());
            let mut list: Vec<Node> = children
                .map(|(id, record)| self.record(entity, id, &record))
                .collect();
            // Sorting by JSON text sorts by name, which is the first member. Secret variables are not named yet, so
            // they do not affect the order.
            list.sort_by_cached_key(Node::to_json);
            let are_groups = entity.name() == MEMBERSHIPS && parent.is_some();
            if !list.is_empty() {
                let name = if are_groups { GROUPS } else { entity.name() };
                collections.push((name.to_owned(), Node::List(list)));
            }
        }
        collections
    }

    fn record(&self, entity: &Entity, id: RecordId, record: &Record) -> Node {
        let fields = self.fields(entity, id, record);
        if entity.name() == MEMBERSHIPS && !fields.contains_key("consumer") {
            return Node::from(&json!({ "name": fields.get("consumer_group") }));
        }
        let finder = SecretFinder::new(self.registry, entity, record);
        let label = finder
            .hides_any(record)
            .then(|| Label::of_record(self.registry, &self.layout, id, &mut Vec::new()));
        let mut members = finder.members(&fields, &label.unwrap_or_default());
        let first = ["name"]
            .into_iter()
            .chain(entity.endpoint_key())
            .chain(["id", "url"]);
        let order: Vec<&str> = first.chain(entity.field_names()).collect();
        members.sort_by_key(|(name, _)| {
            order
                .iter()
                .position(|field| field == name)
                .unwrap_or(order.len())
        });
        members.extend(self.collections(Some(id)));
        Node::Map(members)
    }

    /// Returns the fields of an entity that the export must contain, with secrets still in clear text.
    fn fields(&self, entity: &Entity, id: RecordId, record: &Record) -> Record {
        let mut fields = record.clone();
        ttl::for_export(entity, &mut fields);
        for (name, auto) in entity.self_filled_fields() {
            let is_needless_id = name == "id" && !self.layout.needs_id(id);
            if is_needless_id || matches!(auto, Auto::CreatedAt | Auto::UpdatedAt) {
                fields.remove(name);
            }
        }
        if let Some(derived) = entity.derived() {
            fields.remove(derived);
        }
        self.omit_select_tags(&mut fields);
        let mut fields = defaults::without_defaults(self.registry, entity, fields);
        if entity.name() == "services" {
            defaults::use_url(entity, record, &mut fields);
        }
        for foreign in entity.foreigns() {
            if let Some(other) = fields.get(foreign.field).and_then(referred_id) {
                let name = self.layout.name((foreign.reference, other));
                let reference = name.map_or_else(|| other.to_string(), str::to_owned);
                fields.insert(foreign.field.to_owned(), reference.into());
            }
        }
        if let Some((field, _)) = self.layout.parent(entity, record) {
            fields.remove(field);
        }
        fields
    }

    /// Removes the select tags from an entity's `tags`. The loader appends them again, so they can be removed only if
    /// they are at the end of the list.
    fn omit_select_tags(&self, fields: &mut Record) {
        let appended: Vec<Value> = self.select_tags.iter().map(|tag| json!(tag)).collect();
        if let Some(Value::Array(tags)) = fields.get_mut("tags")
            && !appended.is_empty()
            && tags.ends_with(&appended)
        {
            tags.truncate(tags.len() - appended.len());
            if tags.is_empty() {
                fields.remove("tags");
            }
        }
    }
}
