//! Records as JSON objects: values by path, which of them count as empty, and normalized numbers.
//!
//! Lua has a single number type and prints `80.0` and `8e1` as `80`. Every incoming value is normalized once.

use serde_json::{Number, Value};

/// Field names to values.
pub type Record = serde_json::Map<String, Value>;

/// The value at a path such as `config.redis.host`; null if there is none.
pub(crate) fn value_at<'a>(record: &'a Record, path: &str) -> &'a Value {
    const NOTHING: &Value = &Value::Null;
    match path.split_once('.') {
        None => record.get(path).unwrap_or(NOTHING),
        Some((head, rest)) => match record.get(head) {
            Some(Value::Object(inner)) => value_at(inner, rest),
            _ => NOTHING,
        },
    }
}

/// The values at a path, in all elements of the lists on the way and at its end, without nulls.
pub fn values_at<'a>(value: &'a Value, path: &str) -> Vec<&'a Value> {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        Value::Null => Vec::new(),
        Value::Array(list) => list.iter().flat_map(|one| values_at(one, path)).collect(),
        _ if path.is_empty() => vec![value],
        _ => values_at(&value[name], rest),
    }
}

/// Kong: null, the empty string and the empty table count as nothing.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Empty, or an object with nothing but such members.
pub(crate) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().all(is_blank),
        value => is_empty(value),
    }
}

/// As [`is_blank`], but an empty text within an object is a value.
pub(crate) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().all(|one| !one.is_string() && is_unset(one)),
        value => is_empty(value),
    }
}

/// Above this a double no longer holds every integer, and Kong prints an exponent.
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
