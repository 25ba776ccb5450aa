//! Checks the constraints between the entities of a document: unique fields and references.
//!
//! Kong: duplicates are reported first, and references are checked only if there are none, because names must be
//! unambiguous. Kong checks only the id and the lookup name. troop's store also enforces other unique fields and
//! compound keys, so those are checked here too, before anything is written.

use crate::{
    limits::INVALID_RECORDS_MAX, load_errors::LoadErrors, packed::key_fields, path::PathSegment,
    validate::Validated,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use troop_schema::{Entity, FieldError, FieldErrors, MASK, Record};

/// Reports entities that share an id, a unique field or a compound key.
///
/// Kong: the location of the error depends on the key (see [`place`]). A nested entity is listed in the per-entity
/// errors only if its id is the duplicate.
///
/// Kong: the error contains the duplicate value. A secret is masked there unless it is very short, and it is always
/// masked in the human-readable lines.
pub(crate) fn duplicates(validated: &[Validated<'_>], load_errors: &mut LoadErrors) {
    let checked = types_with_possible_duplicates(validated);
    let validated = Vec::from_iter(validated.iter().filter(|one| checked.contains(one.entity.name())));
    // Reserve room for an id and one other key per entity. Growing the set would rehash every key, each from a random
    // place in memory.
    let mut seen = HashSet::with_capacity(2 * validated.len());
    let mut all = Collections::new();
    let mut without_entity = Collections::new();
    let found = validated
        .into_iter()
        .filter_map(|one| Some((one, duplicate(one, &mut seen)?)));
    for (one, (fields, value)) in found.take(INVALID_RECORDS_MAX) {
        let secret = fields.split(", ").find(|field| one.entity.is_secret_key(field));
        let quoted = one
            .entity
            .quoted_key(secret.unwrap_or(&fields), &value.as_str().into());
        let text = duplicate_text(one, &fields, quoted.as_str().unwrap_or(MASK));
        let masked = duplicate_text(one, &fields, if secret.is_some() { MASK } else { &value });
        let (collection, place) = place(one, &fields);
        let error = with_error(all.remove(&collection), &place, &text);
        all.insert(collection.clone(), error);
        if one.path.is_nested() && fields != PRIMARY_KEY {
            let error = with_error(without_entity.remove(&collection), &place, &text);
            without_entity.insert(collection, error);
            load_errors.add_path(&one.path, &masked);
        } else {
            let mut errors = FieldErrors::new();
            errors.add_entity_error(text);
            let known = load_errors.diagnostics.len();
            load_errors.add_record(one.entity, &one.path, with_parent(one), &errors);
            for diagnostic in &mut load_errors.diagnostics[known..] {
                diagnostic.text.clone_from(&masked);
            }
        }
    }
    for (name, error) in all {
        load_errors.add_collection(&name, error);
    }
    for (name, error) in without_entity {
        load_errors.add_without_entity(&name, error);
    }
}

/// Different stored entities share no key. So a type can have duplicates only if one of its entities is new, changed or listed
/// twice.
fn types_with_possible_duplicates(validated: &[Validated<'_>]) -> BTreeSet<&'static str> {
    let (stored, others): (Vec<_>, Vec<_>) = validated.iter().partition(|one| one.is_stored);
    let mut stored = Vec::from_iter(
        stored
            .into_iter()
            .map(|one| (one.id.as_u128(), one.entity.name())),
    );
    stored.sort_unstable();
    let twice = stored
        .windows(2)
        .filter(|pair| pair[0] == pair[1])
        .map(|pair| pair[0].1);
    let mut types = BTreeSet::from_iter(twice);
    types.extend(others.into_iter().map(|one| one.entity.name()));
    types
}

const PRIMARY_KEY: &str = "primary key";

/// Errors by the name of their collection.
type Collections = BTreeMap<String, FieldError>;

/// Returns the collection under which a duplicate of `fields` is reported, and the path to the error within that
/// collection.
///
/// Kong: a duplicate name or id is reported at the entity's index, and for an id that is within the parent if the
/// entity is nested. Other unique fields are reported under the entity's name.
fn place(one: &Validated<'_>, fields: &str) -> (String, Vec<PathSegment>) {
    let (entity, segments) = (one.entity, one.path.segments());
    let is_other =
        entity.endpoint_key() != Some(fields) && entity.unique_fields().any(|segment| segment == fields);
    let error_path = match segments {
        [.., PathSegment::Key(parent), index, key, segment] if fields == PRIMARY_KEY => {
            return (parent.clone(), vec![index.clone(), key.clone(), segment.clone()]);
        }
        _ if is_other => PathSegment::Key(one.name.clone().unwrap_or_else(|| one.id.to_string())),
        _ => segments.last().cloned().unwrap_or(PathSegment::Index(0)),
    };
    (entity.name().to_owned(), vec![error_path])
}

/// Inserts the error `text` into `errors` at the path `error_path`. An existing error at that path is kept. The new error is
/// dropped if it would mix indexes and names at the same level.
fn with_error(errors: Option<FieldError>, error_path: &[PathSegment], text: &str) -> FieldError {
    match (error_path, errors) {
        ([], None) => text.to_owned().into(),
        ([PathSegment::Index(_), ..], None) => {
            with_error(Some(FieldError::List(Vec::new())), error_path, text)
        }
        ([PathSegment::Key(_), ..], None) => with_error(Some(FieldErrors::new().into()), error_path, text),
        ([PathSegment::Index(at), rest @ ..], Some(FieldError::List(mut list))) => {
            list.resize(list.len().max(at + 1), None);
            list[*at] = Some(with_error(list[*at].take(), rest, text));
            FieldError::List(list)
        }
        ([PathSegment::Key(key), rest @ ..], Some(FieldError::Fields(mut fields))) => {
            let inner = with_error(fields.at(key).cloned(), rest, text);
            fields.set(key, inner);
            fields.into()
        }
        (_, Some(errors)) => errors,
    }
}

/// Returns the record as it was written in the document. Kong: it gets the id that was derived from its name, and a nested entity
/// also gets the reference to its parent.
fn with_parent(one: &Validated<'_>) -> Record {
    let mut given = one.given.unpack();
    if one.has_stable_id {
        given.insert("id".to_owned(), one.id.to_string().into());
    }
    if let [.., PathSegment::Key(parent), _, _, _] = one.path.segments()
        && let Some(foreign) = one
            .entity
            .foreigns()
            .find(|foreign| foreign.reference == parent.as_str())
        && let Some(reference) = one.record.unpack().remove(foreign.field)
    {
        given.insert(foreign.field.to_owned(), reference);
    }
    given
}

/// Adds the entity's unique keys to `seen`, and returns the first key that an earlier entity already has.
fn duplicate(one: &Validated<'_>, seen: &mut HashSet<(&'static str, Key)>) -> Option<Key> {
    let entity = one.entity.name();
    let mut duplicate_keys = keys(one);
    duplicate_keys.retain(|key| !seen.insert((entity, key.clone())));
    duplicate_keys.into_iter().next()
}

fn duplicate_text(one: &Validated<'_>, fields: &str, value: &str) -> String {
    let entity = one.entity.name();
    format!("uniqueness violation: '{entity}' entity with {fields} set to '{value}' already declared")
}

/// A unique key, as its comma-separated field names and its value.
type Key = (String, String);

/// Returns the entity's unique keys in the order in which Kong checks them: the lookup name, the id, and then the
/// others.
fn keys(one: &Validated<'_>) -> Vec<Key> {
    let (entity, record) = (one.entity, &one.record.only(&key_fields(one.entity)));
    let mut keys: Vec<_> = unique_fields(entity)
        .into_iter()
        .filter_map(|field| Some((field.to_owned(), record.get(field)?.as_str()?.to_owned())))
        // Masked values are skipped, because in an export without secrets they are all equal.
        .filter(|(_, value)| value != MASK)
        .collect();
    let has_name = keys
        .first()
        .is_some_and(|(field, _)| entity.endpoint_key() == Some(field.as_str()));
    keys.insert(
        usize::from(has_name),
        (PRIMARY_KEY.to_owned(), one.id.to_string()),
    );
    // Dangling references all have the placeholder id and would seem to be duplicates.
    if let Some(fields) = entity
        .unique_together_in(record)
        .filter(|_| one.dangling.is_empty())
    {
        keys.push((fields.join(", "), together(&fields, record)));
    }
    keys
}

/// Returns the entity's unique fields, with its lookup field (such as `name`) first.
fn unique_fields(entity: &Entity) -> Vec<&'static str> {
    let found_by = entity.endpoint_key();
    let mut fields: Vec<_> = entity.unique_fields().collect();
    fields.sort_by_key(|field| Some(*field) != found_by);
    fields
}

fn together(fields: &[&'static str], record: &Record) -> String {
    let parts = fields.iter().map(|field| match record.get(*field) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Object(reference)) => reference
            .get("id")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned(),
        _ => String::new(),
    });
    parts.collect::<Vec<_>>().join(", ")
}

/// Reports dangling references. Kong: they are grouped by collection, and keyed by the name or else the id of the
/// referring entity.
pub(crate) fn dangling(validated: &[Validated<'_>], load_errors: &mut LoadErrors) {
    let mut all: BTreeMap<&str, FieldErrors> = BTreeMap::new();
    let found = validated.iter().filter(|one| !one.dangling.is_empty());
    for one in found.take(INVALID_RECORDS_MAX) {
        let texts = one.dangling.iter().map(|dangling| Some(dangling.text().into()));
        let id = one.id.to_string();
        let errors = all.entry(one.entity.name()).or_default();
        errors.set(
            one.name.as_deref().unwrap_or(&id),
            FieldError::List(texts.collect()),
        );
        for dangling in &one.dangling {
            load_errors.add_path(&one.path.key(dangling.field), &dangling.text());
        }
    }
    for (name, errors) in all {
        load_errors.add_without_entity(name, errors.clone().into());
        load_errors.add_collection(name, errors.into());
    }
}
