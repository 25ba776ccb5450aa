//! Finds the fields in which two versions of a record differ, each with what it declares about traffic. A null field has its
//! default. A member that the schema lacks declares nothing.

use crate::traffic::{TrafficEffect, TrafficRule};
use serde_json::Value;

/// One field whose value differs. It has no `Debug`, because the values may be secrets.
pub struct FieldDifference<'v> {
    /// The path of the field, which leads through records with dots.
    pub path: String,
    pub effect: Option<TrafficEffect>,
    pub is_masked: bool,
    /// Whether the field only counts as changed, because the reader may not learn whether it is.
    pub is_hidden: bool,
    pub old: &'v Value,
    pub new: &'v Value,
}

/// Returns the fields that differ. For a reader who `is_blind` to secrets, every masked field that has a value differs, because
/// reporting "unchanged" would confirm a guess.
pub fn differences<'v>(
    rules: &'v [TrafficRule],
    old: &'v Value,
    new: &'v Value,
    is_blind: bool,
) -> Vec<FieldDifference<'v>> {
    let mut found = Vec::new();
    add_differences(rules, [Some(old), Some(new)], ("", is_blind), &mut found);
    found
}

/// Returns the value of a field in a record, or null if the record itself is absent.
pub(crate) fn value_of<'v>(record: Option<&'v Value>, rule: &'v TrafficRule) -> &'v Value {
    let value = |record: &'v Value| {
        record
            .get(rule.field)
            .filter(|value| !value.is_null())
            .unwrap_or(&rule.default)
    };
    record.map_or(&Value::Null, value)
}

/// Returns the record in a field, or `None` if the field is optional and has none.
pub(crate) fn record_of<'v>(record: Option<&'v Value>, rule: &'v TrafficRule) -> Option<&'v Value> {
    let value = value_of(record, rule);
    (record.is_some() && (rule.is_required || !value.is_null())).then_some(value)
}

fn add_differences<'v>(
    rules: &'v [TrafficRule],
    records: [Option<&'v Value>; 2],
    (prefix, is_blind): (&str, bool),
    found: &mut Vec<FieldDifference<'v>>,
) {
    for rule in rules {
        let [old, new] = records.map(|record| value_of(record, rule));
        let is_hidden = is_blind && rule.is_masked && !is_empty(old) && !is_empty(new);
        if !rule.nested.is_empty() {
            let inner = records.map(|record| record_of(record, rule));
            add_differences(
                &rule.nested,
                inner,
                (&format!("{prefix}{}.", rule.field), is_blind),
                found,
            );
        } else if (is_hidden || !is_same(old, new))
            && !(rule.is_generated && (old.is_null() || new.is_null()))
        {
            found.push(FieldDifference {
                path: format!("{prefix}{}", rule.field),
                effect: rule.effect,
                is_masked: rule.is_masked,
                is_hidden,
                old,
                new,
            });
        }
    }
    let members = records
        .into_iter()
        .flatten()
        .filter_map(Value::as_object)
        .flat_map(|members| members.keys());
    for name in members.filter(|name| rules.iter().all(|rule| rule.field != *name)) {
        let [old, new] = records.map(|record| record.map_or(&Value::Null, |record| &record[name]));
        let path = format!("{prefix}{name}");
        if (!is_same(old, new) || (is_blind && !is_empty(new)))
            && found.iter().all(|known| known.path != path)
        {
            found.push(FieldDifference {
                path,
                effect: None,
                is_masked: true,
                is_hidden: is_blind,
                old,
                new,
            });
        }
    }
}

/// Compares two values. A number may be written with a fraction, and a record may leave out its null members.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::Object(ours), Value::Object(theirs)) => ours
            .keys()
            .chain(theirs.keys())
            .all(|name| is_same(&one[name], &other[name])),
        _ => one == other,
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}
