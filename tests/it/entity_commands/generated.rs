//! Values and edits for the properties of commands, made from the documents of `/schemas`. An edit is generated together
//! with its result, so no code of the commands says what it should do. The node refuses many values, which costs only time.

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use serde_json::{Value, json};

/// The only hosts among them end in `.test`, or have one label.
const TEXTS: [&str; 24] = [
    "a",
    "b",
    "7",
    "true",
    "a.test",
    "b.test",
    "/a",
    "/b",
    "~/(a|b)$",
    "X-A:1",
    "X-B:2, 3",
    "Authorization:s3cret",
    "GET",
    "POST",
    "http://a.test/a",
    "https://u:s3cret@b.test",
    "192.0.2.1",
    "192.0.2.0/24",
    "return 1",
    "{}",
    "@a=b",
    " it's $a ",
    "ä\n\u{202e}",
    "",
];

const KEYS: [&str; 7] = [
    "a",
    "b",
    "Authorization",
    "request.headers.cookie",
    "404",
    "x-",
    "k]=\"",
];

const NUMBERS: [u64; 8] = [0, 1, 2, 5, 60, 200, 404, 5_000];

pub(super) fn rounds(count: u64) -> impl Iterator<Item = (u64, StdRng)> {
    troop_tests::seeds::seeds(count).map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

pub(super) fn members(field: &Value) -> Vec<(&str, &Value)> {
    let fields = field["fields"].as_array().into_iter().flatten();
    let fields = fields.filter_map(Value::as_object).flatten();
    fields.map(|(name, field)| (name.as_str(), field)).collect()
}

pub(super) fn is_scalar(field: &Value) -> bool {
    matches!(
        field["type"].as_str(),
        Some("string" | "integer" | "number" | "boolean")
    )
}

/// A record gets its required fields, and some of its other fields.
pub(super) fn sample(field: &Value, random: &mut StdRng) -> Value {
    let listed = |rule: &str, random: &mut StdRng| field[rule].as_array()?.choose(random).cloned();
    if let Some(value) = listed("one_of", random).or_else(|| listed("between", random)) {
        return value;
    }
    let count = random.random_range(1..=3);
    match field["type"].as_str().unwrap_or_default() {
        "string" => json!(TEXTS.choose(random)),
        "number" if count == 1 => json!(0.5),
        "integer" | "number" => json!(NUMBERS.choose(random)),
        "boolean" => json!(random.random_bool(0.5)),
        "array" | "set" => (0..count).map(|_| sample(&field["elements"], random)).collect(),
        "map" => (0..count)
            .map(|_| (key(field, random), sample(&field["values"], random)))
            .collect(),
        "record" => {
            let mut chosen = members(field);
            let share = 1.5 / (chosen.len() + 1).max(2) as f64;
            chosen.retain(|(_, member)| {
                (member["required"] == true && member["default"].is_null()) || random.random_bool(share)
            });
            chosen
                .into_iter()
                .map(|(name, member)| (name, sample(member, random)))
                .collect()
        }
        _ => json!({"type": "object", "maxProperties": count}),
    }
}

/// The arguments of an edit of the value `old` or of a part of it, and the value that they mean.
pub(super) fn edit(name: &str, field: &Value, old: &Value, random: &mut StdRng) -> (Vec<String>, Value) {
    let (mut new, choice) = (old.clone(), random.random_range(0..10));
    let arguments = match (field["type"].as_str().unwrap_or_default(), &mut new) {
        ("record", Value::Object(record)) if choice > 0 && !members(field).is_empty() => {
            let mut all = members(field);
            let has_parts =
                |(member, _): &(&str, &Value)| old[*member].is_array() || old[*member].is_object();
            if choice > 4 && all.iter().any(has_parts) {
                all.retain(has_parts);
            }
            let (member, inner) = *all.choose(random).expect("the record has fields");
            let (arguments, value) = edit(&format!("{name}.{member}"), inner, &old[member], random);
            record.insert(member.to_owned(), value);
            arguments
        }
        ("map", Value::Object(map)) if choice > 0 => {
            let present = map.keys().choose(random).filter(|_| choice > 3).cloned();
            let key = present.unwrap_or_else(|| key(field, random));
            let is_plain = key.chars().all(|letter| letter.is_ascii_alphanumeric());
            let name = match is_plain {
                true => format!("{name}.{key}"),
                false if key.contains(']') => format!("{name}[{}]", json!(key)),
                false => format!("{name}[{key}]"),
            };
            let (arguments, value) = edit(&name, &field["values"], &old[&key], random);
            match value {
                Value::Null => map.remove(&key),
                value => map.insert(key, value),
            };
            arguments
        }
        ("array" | "set", Value::Array(list)) if choice > 1 && !list.is_empty() => {
            edit_list(name, &field["elements"], list, random)
        }
        _ if choice == 0 && random.random_bool(0.5) => {
            new = Value::Null;
            vec![format!("{name}=")]
        }
        _ => {
            new = sample(field, random);
            assignments(name, field, &new)
        }
    };
    (arguments, new)
}

/// The arguments that set a whole value.
pub(super) fn assignments(name: &str, field: &Value, value: &Value) -> Vec<String> {
    let texts: Option<Vec<String>> = match value {
        Value::Array(list) => list
            .iter()
            .map(|one| plain_text(&field["elements"], one))
            .collect(),
        one => plain_text(field, one).map(|text| vec![text]),
    };
    match texts {
        Some(texts) => texts.iter().map(|text| format!("{name}={text}")).collect(),
        None => vec![format!("{name}:={value}")],
    }
}

fn edit_list(name: &str, element: &Value, list: &mut Vec<Value>, random: &mut StdRng) -> Vec<String> {
    let (at, added) = (random.random_range(0..list.len()), sample(element, random));
    match random.random_range(0..5) {
        0 if !list.contains(&added) => {
            list.push(added.clone());
            assignments(&format!("{name}+"), element, &added)
        }
        1 if is_scalar(element) => {
            let removed = list[at].clone();
            list.retain(|one| *one != removed);
            assignments(&format!("{name}-"), element, &removed)
        }
        2 => {
            list.remove(at);
            vec![format!("{name}[{}]=", at + 1)]
        }
        _ => {
            let (arguments, value) = edit(&format!("{name}[{}]", at + 1), element, &list[at], random);
            list[at] = value;
            list.retain(|one| !one.is_null());
            arguments
        }
    }
}

fn plain_text(field: &Value, value: &Value) -> Option<String> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    (is_scalar(field) && !text.is_empty()).then_some(text)
}

fn key(map: &Value, random: &mut StdRng) -> String {
    let listed = map["keys"]["one_of"]
        .as_array()
        .and_then(|keys| keys.choose(random)?.as_str());
    listed
        .or(KEYS.choose(random).copied())
        .expect("there are keys")
        .to_owned()
}
