//! Helpers for records as JSON objects: lookup by path, tests for emptiness, and normalization of numbers.
//!
//! Lua has a single number type, and prints `80.0` and `8e1` as `80`. Every incoming number is normalized in the same
//! way, once.

use serde_json::{Number, Value};

/// An entity or a nested record as a JSON object, which maps field names to values.
pub type Record = serde_json::Map<String, Value>;

/// Returns the value at a path such as `config.redis.host`, or null if there is none.
pub(crate) fn value_at<'a>(record: &'a Record, path: &str) -> &'a Value {
    const NOTHING: &Value = &Value::Null;
    match first_and_rest(path) {
        None => record.get(path).unwrap_or(NOTHING),
        Some((head, rest)) => match record.get(head) {
            Some(Value::Object(inner)) => value_at(inner, rest),
            _ => NOTHING,
        },
    }
}

/// Splits a path at its first dot. For a few bytes, this is much faster than `split_once`.
pub(crate) fn first_and_rest(path: &str) -> Option<(&str, &str)> {
    let dot = path.bytes().position(|byte| byte == b'.')?;
    Some((&path[..dot], &path[dot + 1..]))
}

/// Returns all non-null values at a dotted path. Lists along the path and at its end are flattened.
pub fn values_at<'a>(value: &'a Value, path: &str) -> Vec<&'a Value> {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        Value::Null => Vec::new(),
        Value::Array(list) => list.iter().flat_map(|one| values_at(one, path)).collect(),
        _ if path.is_empty() => vec![value],
        _ => values_at(&value[name], rest),
    }
}

/// Returns whether a value is empty. Kong: null, the empty string and the empty table all count as empty.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns whether a value is empty, or is an object whose members are all blank in the same sense.
pub(crate) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().all(is_blank),
        value => is_empty(value),
    }
}

/// Like [`is_blank`], except that an empty string inside an object counts as a value.
pub(crate) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().all(|one| !one.is_string() && is_unset(one)),
        value => is_empty(value),
    }
}

/// The largest whole number that is converted to an integer (2^53). Above it, a double cannot represent every integer,
/// and Kong prints an exponent.
const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

/// Turns numbers without a fraction into integers, recursively.
pub fn tidy(value: &mut Value) {
    match value {
        Value::Number(number) => tidy_number(number),
        Value::Array(list) => list.iter_mut().for_each(tidy),
        Value::Object(map) => map.values_mut().for_each(tidy),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

fn tidy_number(number: &mut Number) {
    if number.is_f64()
        && let Some(float) = number.as_f64()
        && float.fract() == 0.0
        && float.abs() <= WHOLE_MAX
    {
        *number = Number::from(float as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn whole_floats_become_integers() {
        let mut value = json!({"a": [80.0, 1.5, 1e20, -0.0], "b": 8e1});
        tidy(&mut value);
        assert_eq!(value, json!({"a": [80, 1.5, 1e20, 0], "b": 80}));
    }
}
