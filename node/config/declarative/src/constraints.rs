//! Constraints between records: unique fields and references.
//!
//! Kong: duplicates are reported first; references only if there are none, because names must be unambiguous.
//! Kong checks the id and the field an entity is found by. The store also enforces other unique fields and
//! compound keys, so they are checked here too, before anything is written.

use crate::{load_errors::LoadErrors, path::PathSegment, validate::Validated};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use troop_schema::{Entity, FieldError, FieldErrors, MASK, Record, Registry};

/// Reports records that share an id, a unique field or a compound key.
///
/// Kong: one at the top of the document is listed with its entity; a nested one under its own collection, by
/// its index in the one it is nested in, and with no entity.
///
/// Kong: the error contains the value, also that of a key. For people, who may read it in a log, a secret is masked.
pub(crate) fn duplicates(registry: &Registry, validated: &[Validated<'_>], load_errors: &mut LoadErrors) {
    let mut seen = HashSet::new();
    let mut all = Lists::new();
    let mut nested = Lists::new();
    for one in validated {
        let Some((fields, value)) = duplicate(one, &mut seen) else {
            continue;
        };
        let text = duplicate_text(one, &fields, &value);
        let redacted = registry.redacted(one.entity, one.record.clone());
        let is_secret = one.record.get(&fields) != redacted.get(&fields);
        let masked = duplicate_text(one, &fields, if is_secret { MASK } else { &value });
        add_error(&mut all, one, &text);
        if one.path.is_nested() {
            add_error(&mut nested, one, &text);
            load_errors.add_path(&one.path, &masked);
        } else {
            let mut errors = FieldErrors::new();
            errors.add_entity_error(text);
            let known = load_errors.diagnostics.len();
            load_errors.add_record(one.entity, &one.path, one.given.clone(), &errors);
            for diagnostic in &mut load_errors.diagnostics[known..] {
                diagnostic.text.clone_from(&masked);
            }
        }
    }
    for (name, list) in all {
        load_errors.add_collection(name, FieldError::List(list));
    }
    for (name, list) in nested {
        load_errors.add_without_entity(name, FieldError::List(list));
    }
}

/// Errors of collections by index.
type Lists = BTreeMap<&'static str, Vec<Option<FieldError>>>;

fn add_error(lists: &mut Lists, one: &Validated<'_>, text: &str) {
    let list = lists.entry(one.entity.name()).or_default();
    let at = match one.path.segments().last() {
        Some(PathSegment::Index(at)) => *at,
        _ => 0,
    };
    if list.len() <= at {
        list.resize(at + 1, None);
    }
    list[at].get_or_insert_with(|| text.into());
}

/// The key of this record that an earlier one has, too. Adds its keys to `seen`.
fn duplicate(one: &Validated<'_>, seen: &mut HashSet<(&'static str, Key)>) -> Option<Key> {
    let entity = one.entity.name();
    let mut twins = keys(one);
    twins.retain(|key| !seen.insert((entity, key.clone())));
    twins.into_iter().next()
}

fn duplicate_text(one: &Validated<'_>, fields: &str, value: &str) -> String {
    let entity = one.entity.name();
    format!("uniqueness violation: '{entity}' entity with {fields} set to '{value}' already declared")
}

/// Names of the fields, and their value.
type Key = (String, String);

/// The keys that must be unique, the field the record is found by first.
fn keys(one: &Validated<'_>) -> Vec<Key> {
    let (entity, record) = (one.entity, &one.record);
    let mut keys: Vec<_> = unique_fields(entity)
        .into_iter()
        .filter_map(|field| Some((field.to_owned(), record.get(field)?.as_str()?.to_owned())))
        // In an export without secrets, all have the same.
        .filter(|(_, value)| value != MASK)
        .collect();
    keys.push(("primary key".to_owned(), one.id.to_string()));
    // Dangling references all have the placeholder id and would seem to be duplicates.
    if let Some(fields) = entity.unique_together().filter(|_| one.dangling.is_empty()) {
        keys.push((fields.join(", "), together(fields, record)));
    }
    keys
}

/// The field it is found by comes first.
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

/// Reports dangling references. Kong: by collection and by the name, or else the id, of the record that
/// refers.
pub(crate) fn dangling(validated: &[Validated<'_>], load_errors: &mut LoadErrors) {
    let mut all: BTreeMap<&str, FieldErrors> = BTreeMap::new();
    for one in validated.iter().filter(|one| !one.dangling.is_empty()) {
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
