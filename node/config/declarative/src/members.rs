//! Splits the text of a JSON object into its members without parsing their values. Most steps of a comparison need only
//! a few fields of each entity.

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use std::{fmt, iter};

/// Returns the name and the text of each member of `object`, which must be valid JSON. Escapes in names are not resolved.
pub(crate) fn members(object: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = object;
    iter::from_fn(move || {
        let start = rest.bytes().position(|byte| byte == b'"')? + 1;
        let end = string_end(rest.as_bytes(), start);
        let (name, value) = (&rest[start..end], &rest[end + 1..].trim_ascii_start()[1..]);
        let (value, later) = value.split_at(value_end(value.as_bytes()));
        rest = later;
        Some((name, value.trim_ascii()))
    })
}

/// Returns the position of the quote that ends the string whose content begins at `at`.
fn string_end(text: &[u8], mut at: usize) -> usize {
    while text[at] != b'"' {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at
}

fn value_end(text: &[u8]) -> usize {
    let (mut at, mut depth) = (0, 0_usize);
    loop {
        match text[at] {
            b'"' => at = string_end(text, at + 1),
            b',' | b'}' if depth == 0 => return at,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// Returns whether `text` can be parsed as an object, without allocating it.
pub(crate) fn is_object(text: &str) -> bool {
    text.starts_with('{') && serde_json::from_str::<AnyValue>(text).is_ok()
}

/// Unlike serde's `IgnoredAny`, this has the same limits on depth, numbers and escapes as a parsed value.
struct AnyValue;

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(AnyValue)
    }
}

macro_rules! accept {
    ($($method:ident($($scalar:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $scalar)?) -> Result<Self, E> {
            Ok(self)
        }
    )*};
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    accept! { visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str) }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while list.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self, A::Error> {
        while object.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{
        collection::{btree_map, vec},
        prelude::*,
    };
    use serde_json::{Value, json};

    const SIGNS: &str = r#"[a"\\{}\[\],: é\n]{0,4}"#;

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            any::<Option<i8>>().prop_map(Value::from),
            SIGNS.prop_map(Value::from)
        ]
        .prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..3).prop_map(Value::from),
                btree_map(SIGNS, inner, 0..3).prop_map(Value::from_iter)
            ]
        })
    }

    proptest! {
        #[test]
        fn members_are_those_that_the_parser_finds(object in btree_map(SIGNS, value(), 0..4)) {
            for text in [json!(object).to_string(), format!("{:#}", json!(object))] {
                prop_assert!(is_object(&text) && !is_object(&text[..text.len() - 1]));
                let pairs = members(&text).map(|(name, value)| serde_json::from_str::<(String, Value)>(&format!("[\"{name}\",{value}]")).unwrap());
                prop_assert_eq!(Vec::from_iter(pairs), Vec::from_iter(object.clone()));
            }
        }
    }
}
