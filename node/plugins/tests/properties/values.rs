//! Values for a field, made from its description in the Admin API's schemas. Many are refused, which costs only time.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

/// The only hosts among them end in `.test`, or have one label.
const TEXTS: [&str; 16] = [
    "a",
    "a.test",
    "*.a.test",
    "a.test:1",
    "/",
    "/a",
    "~/(a|b)$",
    "a:b",
    "GET",
    "http://a.test/a",
    "{}",
    "1",
    " ",
    "(",
    "ä\n",
    "00000000-0000-4000-8000-000000000001",
];

const NUMBERS: [f64; 11] = [
    0.0,
    1.0,
    -1.0,
    0.5,
    2.0,
    200.0,
    256.0,
    65_536.0,
    4_294_967_296.0,
    9e15,
    1e20,
];

/// They name the entity, say which schema applies to it, or have a schema of their own.
const FIXED: [&str; 3] = ["id", "name", "config"];

/// Each way to make one field at any depth null or empty, with the path of that field.
pub fn blanked(field: &Value, old: &Value) -> Vec<(String, Value)> {
    let mut found = Vec::new();
    for (name, member) in members(field) {
        for (path, value) in [Value::Null, empty(member)]
            .into_iter()
            .map(|blank| (String::new(), blank))
            .chain(blanked(member, &old[name]))
        {
            if value != old[name] {
                found.push((format!(".{name}{path}"), with(old, name, value)));
            }
        }
    }
    if let Some(first) = old.get(0) {
        let inner = blanked(&field["elements"], first).into_iter();
        found.extend(inner.map(|(path, value)| (format!(".0{path}"), json!([value]))));
    }
    found
}

/// The entity `old` with another value in one field at any depth.
pub fn changed_entity(schema: &Value, old: &Value, random: &mut StdRng) -> Value {
    let mut fields = members(schema);
    fields.retain(|(name, field)| !FIXED.contains(name) && field["type"] != "foreign");
    match fields.choose(random) {
        Some((name, field)) => with(old, name, changed(field, &old[*name], random)),
        None => old.clone(),
    }
}

/// The value `old` with another value in one field at any depth.
pub fn changed(field: &Value, old: &Value, random: &mut StdRng) -> Value {
    let kind = field["type"].as_str().unwrap_or_default();
    match random.random_range(0..if kind == "record" { 40 } else { 8 }) {
        0 => return Value::Null,
        1 => return empty(field),
        _ => {}
    }
    let old = if old.is_null() {
        &sample(field, random)
    } else {
        old
    };
    match (kind, members(field).choose(random)) {
        ("record", Some((name, member))) => with(old, name, changed(member, &old[*name], random)),
        ("array" | "set", _) => json!([changed(&field["elements"], &old[0], random)]),
        _ => sample(field, random),
    }
}

/// A value with all that is required.
fn sample(field: &Value, random: &mut StdRng) -> Value {
    let listed = |rule: &str, random: &mut StdRng| field[rule].as_array()?.choose(random).cloned();
    if let Some(value) = listed("one_of", random).or_else(|| listed("between", random)) {
        return value;
    }
    match field["type"].as_str().unwrap_or_default() {
        "string" => json!(TEXTS.choose(random)),
        "integer" | "number" => json!(NUMBERS.choose(random)),
        "boolean" => json!(random.random_bool(0.5)),
        "array" | "set" => json!([sample(&field["elements"], random)]),
        "map" => {
            let key = sample(&field["keys"], random);
            let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            json!({ key: sample(&field["values"], random) })
        }
        "record" => {
            let mut needed = members(field);
            needed.retain(|(_, member)| member["required"] == true && member["default"].is_null());
            let values = needed
                .into_iter()
                .map(|(name, member)| (name.to_owned(), sample(member, random)));
            Value::Object(values.collect())
        }
        _ => json!({}),
    }
}

fn empty(field: &Value) -> Value {
    match field["type"].as_str().unwrap_or_default() {
        "string" => json!(""),
        "integer" | "number" => json!(0),
        "boolean" => json!(false),
        "array" | "set" => json!([]),
        _ => json!({}),
    }
}

pub fn members(field: &Value) -> Vec<(&str, &Value)> {
    let fields = field["fields"].as_array().into_iter().flatten();
    let fields = fields.filter_map(Value::as_object).flatten();
    fields.map(|(name, field)| (name.as_str(), field)).collect()
}

pub fn with(record: &Value, name: &str, value: Value) -> Value {
    let mut record = record.as_object().cloned().unwrap_or_default();
    record.insert(name.to_owned(), value);
    Value::Object(record)
}
