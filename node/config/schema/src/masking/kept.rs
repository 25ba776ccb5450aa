//! Keeps the secrets of a list or a map that a client edits without seeing them.
//!
//! An update replaces a list or a map as a whole. To add one header, a client must therefore send the other headers back
//! as it saw them, with asterisks. In a list or map that the client has edited, such an entry stands for the stored one.
//! All other asterisks stay, and the write is then refused: it is unclear which secret they mean, or the client has
//! sent back what it read, perhaps from another cluster.

use super::records::redact;
use crate::{
    field::{Field, Kind},
    layers::Layers,
    masking_rule::MASK,
    record::Record,
};
use serde_json::Value;
use std::collections::BTreeMap;

/// The stored value at some place, and its masked form.
#[derive(Clone, Copy)]
struct Old<'v> {
    stored: &'v Value,
    shown: &'v Value,
}

impl<'v> Old<'v> {
    fn at(self, index: impl serde_json::value::Index + Copy) -> Option<Old<'v>> {
        Some(Old {
            stored: self.stored.get(index)?,
            shown: self.shown.get(index)?,
        })
    }
}

/// Puts the secrets of `stored` back into the edited lists and maps of `record`.
pub(crate) fn keep_secrets(layers: Layers<'_>, record: &mut Record, stored: &Record) {
    if !record.values().any(has_mask) {
        return;
    }
    let mut shown = stored.clone();
    redact(layers, &mut shown);
    for (name, field) in layers.fields() {
        if let (Some(new), Some(stored), Some(shown)) =
            (record.get_mut(name), stored.get(name), shown.get(name))
        {
            keep(field, new, Old { stored, shown }, false);
        }
    }
}

/// Returns whether any text in `value` contains the asterisks that stand for a secret.
pub fn has_mask(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(MASK),
        Value::Array(list) => list.iter().any(has_mask),
        Value::Object(members) => members.values().any(has_mask),
        _ => false,
    }
}

/// `is_in_edited` says whether `new` lies inside a list or map that the client has edited.
fn keep(field: &Field, new: &mut Value, old: Old<'_>, is_in_edited: bool) {
    if new == old.stored || old.shown == old.stored {
        return;
    }
    if new == old.shown {
        if is_in_edited {
            new.clone_from(old.stored);
        }
        return;
    }
    match (&field.kind, new) {
        (Kind::Record(shape), Value::Object(members)) => {
            for (name, field) in shape.fields() {
                if let (Some(new), Some(old)) = (members.get_mut(name), old.at(name)) {
                    keep(field, new, old, is_in_edited);
                }
            }
        }
        (Kind::Map(_, values), Value::Object(entries)) => {
            for (key, new) in entries {
                if let Some(old) = old.at(key.as_str()) {
                    keep(values, new, old, true);
                }
            }
        }
        (Kind::Array(elements) | Kind::Set(elements), Value::Array(list)) => {
            keep_elements(elements, list, old)
        }
        _ => {}
    }
}

/// Pairs the elements that look alike in their order. If one of several such elements was added or removed, it is unclear
/// which, and none of them is paired.
fn keep_elements(field: &Field, list: &mut [Value], old: Old<'_>) {
    let mut alike = BTreeMap::<_, (Vec<&mut Value>, Vec<Old<'_>>)>::new();
    for new in list {
        alike.entry(look(field, new)).or_default().0.push(new);
    }
    for old in (0..).map_while(|at: usize| old.at(at)) {
        alike.entry(look(field, old.shown)).or_default().1.push(old);
    }
    for (new, old) in alike.into_values().filter(|(new, old)| new.len() == old.len()) {
        for (new, old) in new.into_iter().zip(old) {
            keep(field, new, old, true);
        }
    }
}

/// Returns what identifies a list element: its strings, except those in its own lists and maps. They name the header or
/// the server that a secret belongs to, so a secret never follows an element to another name.
fn look(field: &Field, value: &Value) -> Vec<Option<String>> {
    match &field.kind {
        Kind::Record(shape) => {
            let fields = shape.fields();
            fields
                .flat_map(|(name, field)| look(field, &value[name]))
                .collect()
        }
        Kind::String => vec![value.as_str().map(str::to_owned)],
        _ => Vec::new(),
    }
}
