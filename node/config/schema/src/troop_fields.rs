//! Preserves troop-specific fields (see `Field::own`) when a client replaces a record (`PUT`) without mentioning them.
//! If the body has such a field with any value, even null, the client's value is used.

use crate::{
    entity::Entity,
    field::{Field, Kind},
    layers::Layers,
    record::{Record, is_blank},
};
use serde_json::Value;

/// The paths of the troop-specific fields that a client knows. If it omits one of them from a `PUT`, it intends to
/// remove it. A path that ends with a dot covers all fields below it.
#[derive(Clone, Debug, Default)]
pub struct KnownFields(pub Vec<&'static str>);

impl KnownFields {
    fn contains(&self, path: &str) -> bool {
        let fits = |known: &&str| *known == path || (known.ends_with('.') && path.starts_with(known));
        self.0.iter().any(fits)
    }
}

impl Entity {
    /// Copies the troop-specific fields of `stored` into `body`, unless `body` has them or the client knows them.
    /// Returns the paths of the copied fields.
    pub fn keep_troop_specific_fields(
        &self,
        body: &mut Record,
        stored: &Record,
        known: &KnownFields,
    ) -> Vec<String> {
        let mut layers = self.layers(body);
        // If the request changes the plugin's name, the stored configuration does not apply to the new plugin.
        if layers.subschema.map(std::ptr::from_ref) != self.layers(stored).subschema.map(std::ptr::from_ref) {
            layers.subschema = None;
        }
        let mut copier = FieldCopier {
            known,
            copied_paths: Vec::new(),
        };
        copier.record(layers, body, stored, "");
        copier.copied_paths.sort_unstable();
        copier.copied_paths.dedup();
        copier.copied_paths
    }

    /// Copies the fields that troop sets itself from `stored` into `body`, unless `body` has them.
    pub fn keep_state(&self, body: &mut Record, stored: &Record) {
        for (name, _) in self.shape().fields().filter(|(_, field)| field.is_state) {
            if let Some(value) = stored.get(name) {
                body.entry(name).or_insert_with(|| value.clone());
            }
        }
    }

    /// Returns whether the entity has troop-specific fields outside a plugin's `config`.
    pub fn has_troop_specific_fields(&self) -> bool {
        self.shape()
            .fields()
            .any(|(_, field)| field.is_troop_specific || has_troop_specific(field))
    }

    /// Removes all troop-specific fields from a stored record. Returns the paths and values of those that differ from
    /// their defaults.
    pub fn take_troop_specific_fields(&self, record: &mut Record) -> Vec<(String, Value)> {
        let mut taken = Vec::new();
        take_troop_specific(self.layers(record), record, "", &mut taken);
        taken
    }
}

fn take_troop_specific(
    layers: Layers<'_>,
    record: &mut Record,
    prefix: &str,
    taken: &mut Vec<(String, Value)>,
) {
    for (name, field) in layers.fields() {
        if field.is_troop_specific {
            let value = record.remove(name);
            let value = value.filter(|value| !is_blank(value) && field.default.as_ref() != Some(value));
            taken.extend(value.map(|value| (format!("{prefix}{name}"), value)));
            continue;
        }
        let (kind, values) = match (&field.kind, record.get_mut(name)) {
            (Kind::Array(element) | Kind::Set(element), Some(Value::Array(list))) => {
                (&element.kind, &mut list[..])
            }
            (kind, Some(value)) => (kind, std::slice::from_mut(value)),
            (_, None) => continue,
        };
        let Kind::Record(shape) = kind else { continue };
        for members in values.iter_mut().filter_map(Value::as_object_mut) {
            take_troop_specific(Layers::plain(shape), members, &format!("{prefix}{name}."), taken);
        }
    }
}

struct FieldCopier<'a> {
    known: &'a KnownFields,
    copied_paths: Vec<String>,
}

impl FieldCopier<'_> {
    fn record(&mut self, layers: Layers<'_>, sent: &mut Record, stored: &Record, prefix: &str) {
        for (name, field) in layers.fields() {
            let Some(old) = stored.get(name) else { continue };
            let path = format!("{prefix}{name}");
            if let Some(new) = sent.get_mut(name) {
                self.value(field, new, old, &path);
            } else if field.is_troop_specific {
                let is_default = field
                    .default
                    .as_ref()
                    .map_or(is_blank(old), |default| default == old);
                // An unlisted field is always kept, because it is only stored if it has an effect.
                if (field.is_unlisted || !is_default) && !self.known.contains(&path) {
                    sent.insert(name.to_owned(), old.clone());
                    self.copied_paths.push(path);
                }
            } else if field.required && field.default.is_none() {
                // A required nested record that is not sent would be rebuilt from defaults, so its troop-specific
                // fields must be kept too.
                let mut made = Value::Object(Record::new());
                self.value(field, &mut made, old, &path);
                if made.as_object().is_some_and(|made| !made.is_empty()) {
                    sent.insert(name.to_owned(), made);
                }
            }
        }
    }

    fn value(&mut self, field: &Field, sent: &mut Value, stored: &Value, path: &str) {
        match (&field.kind, sent, stored) {
            (Kind::Record(shape), Value::Object(sent), Value::Object(stored)) => {
                self.record(Layers::plain(shape), sent, stored, &format!("{path}."));
            }
            (Kind::Array(element) | Kind::Set(element), Value::Array(sent), Value::Array(stored))
                if has_troop_specific(element) =>
            {
                for (at, old) in counterparts(sent, stored) {
                    self.value(element, &mut sent[at], &stored[old], path);
                }
            }
            _ => {}
        }
    }
}

fn has_troop_specific(field: &Field) -> bool {
    match &field.kind {
        Kind::Record(shape) => shape
            .fields()
            .any(|(_, field)| field.is_troop_specific || has_troop_specific(field)),
        Kind::Array(element) | Kind::Set(element) => has_troop_specific(element),
        _ => false,
    }
}

/// Pairs the index of each sent list element with the index of the stored element that it replaces. Elements have no
/// ids, so unchanged elements are paired first. The rest are paired in order, if equally many remain on both sides.
fn counterparts(sent: &[Value], stored: &[Value]) -> Vec<(usize, usize)> {
    let mut free: Vec<usize> = (0..stored.len()).collect();
    let (mut pairs, mut changed) = (Vec::new(), Vec::new());
    for (at, element) in sent.iter().enumerate() {
        match free.iter().position(|old| is_part_of(element, &stored[*old])) {
            Some(found) => pairs.push((at, free.remove(found))),
            None => changed.push(at),
        }
    }
    if changed.len() == free.len() {
        pairs.extend(changed.into_iter().zip(free));
    }
    pairs
}

fn is_part_of(sent: &Value, stored: &Value) -> bool {
    match sent {
        Value::Object(members) => members
            .iter()
            .all(|(name, member)| is_part_of(member, &stored[name])),
        Value::Number(number) => number.as_f64() == stored.as_f64(),
        _ => sent == stored || (is_blank(sent) && is_blank(stored)),
    }
}
