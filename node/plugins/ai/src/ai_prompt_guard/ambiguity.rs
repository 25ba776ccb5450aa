//! Requests that a service may read differently than the guard does. They are refused.

use crate::message::folded;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use std::{collections::HashSet, fmt};
use troop_plugin_api::Request;

/// The members in which some API has its prompt.
const PROMPTS: [&str; 7] = [
    "contents",
    "input",
    "inputs",
    "instances",
    "message",
    "messages",
    "prompt",
];

/// `document` is the parsed `body`.
pub(super) fn is_ambiguous(request: &Request<'_>, body: &[u8], document: &Value) -> bool {
    let members = document.as_object().into_iter().flatten();
    let prompts = members.filter(|(name, value)| !value.is_null() && PROMPTS.contains(&&*folded(name)));
    prompts.count() > 1
        || is_encoded(request)
        || has_similar_names(document)
        || serde_json::from_slice::<UniqueNames>(body).is_err()
}

/// Whether the service would decode the body into another text. Most charsets agree on ASCII; UTF-7 and UTF-16 do not.
fn is_encoded(request: &Request<'_>) -> bool {
    let mut is_encoded = false;
    request.each_header("content-encoding", &mut |value| {
        is_encoded |= !value.is_empty() && !value.eq_ignore_ascii_case(b"identity");
    });
    request.each_header("content-type", &mut |value| {
        let value = folded(&String::from_utf8_lossy(value));
        is_encoded |= value.replace("utf8", "").contains("utf");
    });
    is_encoded
}

/// Whether the request, a message or a part of one has two members that some servers take for the same.
fn has_similar_names(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_similar_names),
        Value::Object(members) => {
            let mut seen = HashSet::new();
            members.iter().any(|(name, value)| {
                let name = folded(name);
                let has_messages = matches!(&*name, "messages" | "contents" | "content" | "parts");
                !seen.insert(name) || (has_messages && has_similar_names(value))
            })
        }
        _ => false,
    }
}

/// JSON in which no object has a name twice. Of two, some parsers keep the first and some the last.
struct UniqueNames;

impl<'de> Deserialize<'de> for UniqueNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UniqueNames)
    }
}

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut seen = HashSet::new();
        while let Some((name, UniqueNames)) = members.next_entry::<String, UniqueNames>()? {
            if !seen.insert(name) {
                return Err(A::Error::custom("a name is given twice"));
            }
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<UniqueNames>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}
