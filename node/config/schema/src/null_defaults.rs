//! Replaces nulls in stored records with the defaults of their fields.
//!
//! Kong: an optional field accepts null even if it has a default, and is then stored and shown as null. So the default
//! is applied when a record is read for use, which also covers records that are already stored.

use crate::{
    entities,
    field::{Field, Kind, Shape},
};
use serde_json::Value;
use std::{collections::BTreeMap, sync::LazyLock};
use troop_expression::Flavor;

/// Replaces each null in a record of a built-in entity with the field's default, at any depth. A plugin's `config` is
/// left unchanged, because the plugin interprets it.
pub fn fill_nulls(entity: &str, record: &mut Value) {
    fill(entity, record, false);
}

/// Like [`fill_nulls`], but also adds the fields that have a default and are absent.
pub fn fill_nulls_and_gaps(entity: &str, record: &mut Value) {
    fill(entity, record, true);
}

fn fill(entity: &str, record: &mut Value, adds: bool) {
    // The `expressions` flavor is used because its route schema has all fields.
    static SHAPES: LazyLock<BTreeMap<&str, Shape>> = LazyLock::new(|| {
        let tables = entities::all(&BTreeMap::new(), Flavor::Expressions);
        tables
            .iter()
            .map(|table| (table.name(), table.shape().clone()))
            .collect()
    });
    if let Some(shape) = SHAPES.get(entity) {
        fill_record(shape, record, adds);
    }
}

fn fill_record(shape: &Shape, record: &mut Value, adds: bool) {
    for (name, field) in shape.fields() {
        if let (true, Some(members), Some(_)) = (adds, record.as_object_mut(), field.declared_default()) {
            members.entry(name).or_insert(Value::Null);
        }
        if let Some(value) = record.get_mut(name) {
            fill_value(field, value, adds);
        }
    }
}

fn fill_value(field: &Field, value: &mut Value, adds: bool) {
    match (field.kind(), value) {
        (_, value @ Value::Null) => *value = field.declared_default().cloned().unwrap_or_default(),
        (Kind::Record(shape), record) => fill_record(shape, record, adds),
        (Kind::Array(element) | Kind::Set(element), Value::Array(list)) => {
            list.iter_mut().for_each(|value| fill_value(element, value, adds));
        }
        _ => {}
    }
}
