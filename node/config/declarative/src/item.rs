//! Splits a document into items, one per entity, with nested entities below their parent. Each item gets its path in
//! the document and its id.
//!
//! Entities are not validated here. Only errors of the nested structure are recorded with the item: a collection that
//! is not a list, an element that is not an object, or a child that names a different parent.

use crate::{
    deck::{self, DeckOptions, Dialect},
    diagnostic::Diagnostic,
    header,
    identity::{self, Parent},
    limits::INVALID_RECORDS_MAX,
    memberships::{self, GROUPS},
    packed::PackedList,
    packed_document::PackedDocument,
    partials::Partials,
    path::Path,
};
use serde_json::Value;
use troop_schema::{Child, Entity, FieldError, FieldErrors, MEMBERSHIPS, Record, Registry, WriteContext};
use uuid::Uuid;

pub(crate) type List<'r> = Vec<Item<'r>>;

/// The top-level collections of a document. All their elements are known to be objects.
pub(crate) type Collections<'r> = Vec<(&'r Entity, PackedList)>;

/// The collection of Kong's internal values, such as its cluster id. `kong config db_export` writes it, and troop
/// ignores it.
const PARAMETERS: &str = "parameters";

pub(crate) struct Item<'r> {
    pub(crate) entity: &'r Entity,
    pub(crate) path: Path,
    /// The entity's fields as written in the document, without its nested collections and without comments.
    pub(crate) given: Record,
    pub(crate) id: Id,
    pub(crate) parent: Option<NestedIn>,
    /// The errors that were found in the item's structure, before schema validation.
    pub(crate) errors: FieldErrors,
    pub(crate) children: Vec<(&'static str, List<'r>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Id {
    /// The id is written in the document. It has not been validated yet.
    Given(String),
    /// The id is derived from the entity's name.
    Stable(String),
    Random(String),
}

impl Id {
    pub(crate) fn text(&self) -> &str {
        match self {
            Id::Given(id) | Id::Stable(id) | Id::Random(id) => id,
        }
    }
}

/// The parent of a nested item.
#[derive(Clone, Debug)]
pub(crate) struct NestedIn {
    /// The child's field that refers to the parent.
    pub(crate) field: &'static str,
    pub(crate) id: Id,
    /// The parent's name, which is the value of its lookup field.
    name: Option<String>,
}

/// The ids of the items that have none in the document, in the order of the items. A second pass over the document takes them
/// from here, so that it gets the same random ids and need not derive the others again.
#[derive(Default)]
pub(crate) struct MadeIds {
    /// Each id, with whether it is derived from the item's name.
    all: Vec<(Uuid, bool)>,
    next: usize,
}

impl MadeIds {
    pub(crate) fn rewind(&mut self) {
        self.next = 0;
    }

    fn next(&mut self, stable: impl FnOnce() -> Option<Uuid>, context: &mut WriteContext<'_>) -> Id {
        if self.next == self.all.len() {
            self.all
                .push(stable().map_or_else(|| (context.uuid(), false), |id| (id, true)));
        }
        let (id, is_stable) = self.all[self.next];
        self.next += 1;
        let text = id
            .hyphenated()
            .encode_lower(&mut Uuid::encode_buffer())
            .to_owned();
        if is_stable {
            Id::Stable(text)
        } else {
            Id::Random(text)
        }
    }
}

pub(crate) struct Unpacker<'r, 'd> {
    pub(crate) registry: &'r Registry,
    pub(crate) dialect: Dialect,
    pub(crate) deck_options: &'d DeckOptions,
    pub(crate) partials: &'d mut Partials,
    pub(crate) made_ids: &'d mut MadeIds,
    /// The names of unset environment variables, which appear in the document in place of their values.
    pub(crate) unknown: &'d [String],
    pub(crate) warnings: &'d mut Vec<Diagnostic>,
}

/// Returns the collections of a document whose header has been removed. Unknown and malformed members are reported in
/// `errors`.
pub(crate) fn collections<'r>(
    registry: &'r Registry,
    document: PackedDocument,
    errors: &mut FieldErrors,
) -> Collections<'r> {
    let PackedDocument { members, mut lists } = document;
    let mut collections = Vec::new();
    for (name, value) in members {
        let Some(entity) = registry.entity(&name) else {
            if name != PARAMETERS {
                errors.set(&name, "unknown field");
            }
            continue;
        };
        let list = match lists.remove(&name) {
            Some(list) => Ok(list),
            None => elements(value).map(PackedList::from_iter),
        };
        let checked = list.and_then(|list| {
            check_records(list.are_records())?;
            Ok(list)
        });
        match checked {
            Ok(list) => collections.push((entity, list)),
            Err(error) => errors.set(&name, error),
        }
    }
    collections
}

impl<'r> Unpacker<'r, '_> {
    /// Converts an element of one of the top-level [`Collections`] into an item.
    pub(crate) fn at_top(
        &mut self,
        entity: &'r Entity,
        index: usize,
        element: Value,
        context: &mut WriteContext<'_>,
    ) -> Item<'r> {
        let path = Path::root().key(entity.name()).index(index);
        self.item(entity, into_record(element), path, None, context)
    }

    fn list(
        &mut self,
        entity: &'r Entity,
        list: Vec<Record>,
        path: &Path,
        parent: Option<&NestedIn>,
        context: &mut WriteContext<'_>,
    ) -> List<'r> {
        list.into_iter()
            .enumerate()
            .map(|(index, given)| self.item(entity, given, path.index(index), parent, context))
            .collect()
    }

    fn item(
        &mut self,
        entity: &'r Entity,
        mut given: Record,
        path: Path,
        parent: Option<&NestedIn>,
        context: &mut WriteContext<'_>,
    ) -> Item<'r> {
        let mut errors = FieldErrors::new();
        header::remove_comments(&mut given, &mut errors);
        if self.dialect == Dialect::Deck {
            deck::drop_invalid_url_fields(
                (self.registry, entity),
                (&mut given, &path),
                self.unknown,
                self.warnings,
            );
            self.translate(entity, &mut given, &mut errors);
        }
        if entity.name() == "plugins" {
            self.partials.expand(&mut given, &mut errors);
        }
        if let Some(parent) = parent {
            remove_parent_reference(&mut given, parent, &mut errors);
        }
        let id = self.id(entity, &mut given, parent, context);
        let mut item = Item {
            entity,
            path,
            given,
            id,
            parent: parent.cloned(),
            errors,
            children: Vec::new(),
        };
        self.unnest(&mut item, context);
        item
    }

    fn translate(&self, entity: &Entity, given: &mut Record, errors: &mut FieldErrors) {
        self.deck_options.apply(entity, given, errors);
        for foreign in entity.foreigns() {
            let key = self
                .registry
                .entity(foreign.reference)
                .and_then(Entity::endpoint_key);
            if let (Some(key), Some(value)) = (key, given.get_mut(foreign.field)) {
                deck::reference(key, value);
            }
        }
    }

    /// Returns the item's id: the given id, or else a stable or random id. `id: null` counts as no id.
    fn id(
        &mut self,
        entity: &Entity,
        given: &mut Record,
        parent: Option<&NestedIn>,
        context: &mut WriteContext<'_>,
    ) -> Id {
        match given.get("id") {
            Some(Value::Null) => drop(given.remove("id")),
            Some(Value::String(id)) => return Id::Given(id.to_ascii_lowercase()),
            Some(other) => return Id::Given(other.to_string()),
            None => {}
        }
        let parent = parent.map(|parent| Parent {
            field: parent.field,
            id: parent.id.text(),
        });
        self.made_ids
            .next(|| identity::stable_id(entity, given, parent), context)
    }

    fn unnest(&mut self, item: &mut Item<'r>, context: &mut WriteContext<'_>) {
        let name = item
            .entity
            .endpoint_key()
            .and_then(|key| item.given.get(key)?.as_str());
        let name = name.map(str::to_owned);
        for child in self.registry.children(item.entity.name()) {
            let are_groups = child.entity == MEMBERSHIPS && child.field == "consumer";
            for member in std::iter::once(child.entity).chain(are_groups.then_some(GROUPS)) {
                let Some(value) = item.given.remove(member) else {
                    continue;
                };
                let parent = NestedIn {
                    field: child.field,
                    id: item.id.clone(),
                    name: name.clone(),
                };
                self.nested(item, child, (member, value), &parent, context);
            }
        }
    }

    fn nested(
        &mut self,
        item: &mut Item<'r>,
        child: &Child,
        (member, value): (&'static str, Value),
        parent: &NestedIn,
        context: &mut WriteContext<'_>,
    ) {
        let Some(entity) = self.registry.entity(child.entity) else {
            return;
        };
        match as_list(value) {
            Err(error) => item.errors.set(member, error),
            Ok(mut list) => {
                if member == GROUPS && child.entity == MEMBERSHIPS {
                    list = list.into_iter().map(memberships::of_entry).collect();
                }
                let list = self.list(entity, list, &item.path.key(member), Some(parent), context);
                item.children.push((member, list));
            }
        }
    }
}

/// Returns the objects in a nested collection. A single invalid element makes the whole collection invalid.
///
/// Kong: null is an empty collection, and an empty table is accepted both as a collection and as an object.
fn as_list(value: Value) -> Result<Vec<Record>, FieldError> {
    let list = elements(value)?;
    let is_record = |element: &Value| element.is_object() || element.as_array().is_some_and(Vec::is_empty);
    check_records(list.iter().map(is_record))?;
    Ok(list.into_iter().map(into_record).collect())
}

fn elements(collection: Value) -> Result<Vec<Value>, FieldError> {
    match collection {
        Value::Null => Ok(Vec::new()),
        Value::Array(list) => Ok(list),
        Value::Object(table) if table.is_empty() => Ok(Vec::new()),
        _ => Err("expected an array".into()),
    }
}

fn check_records(are_records: impl Iterator<Item = bool>) -> Result<(), FieldError> {
    let others = are_records.enumerate().filter(|(_, is_record)| !is_record);
    let mut errors = Vec::new();
    for (at, _) in others.take(INVALID_RECORDS_MAX) {
        errors.resize(at, None);
        errors.push(Some("expected a record".into()));
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(FieldError::List(errors))
    }
}

fn into_record(element: Value) -> Record {
    match element {
        Value::Object(record) => record,
        _ => Record::new(),
    }
}

/// Removes a nested child's explicit reference to its parent, because the nesting implies it. A reference to any other
/// entity is an error.
fn remove_parent_reference(given: &mut Record, parent: &NestedIn, errors: &mut FieldErrors) {
    let Some(value) = given.remove(parent.field) else {
        return;
    };
    let named = value.get("id").unwrap_or(&value);
    let repeats = match named.as_str() {
        Some(named) => named.eq_ignore_ascii_case(parent.id.text()) || parent.name.as_deref() == Some(named),
        None => named.is_null(),
    };
    if !repeats {
        errors.set(parent.field, "value must be null");
    }
}
