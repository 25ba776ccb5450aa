//! Edits JSON bodies while preserving the bytes of everything that is not changed.
//! Parsing and serializing the whole document would round long numbers, sort members and change their spelling. So the
//! text is split into members, which are joined again after the edit. [`JsonNode`] does that at any depth.

pub mod lists;
pub mod paths;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;

/// A JSON object that is split into its members. Inside a [`JsonNode`] it may also represent an array, whose members
/// have no names.
#[derive(Debug, PartialEq)]
pub struct JsonObject {
    /// The text before the first member.
    before: Bytes,
    members: Vec<JsonNode>,
    /// The text from the closing brace on.
    after: Bytes,
}

/// A document, a member of an object, or an element of a list.
#[derive(Debug, PartialEq)]
pub struct JsonNode {
    /// The member's name. It is `None` for a document or an array element, and for a name that is not valid Unicode.
    name: Option<Box<str>>,
    /// The original text of the member: its name, the colon and the value, with surrounding whitespace.
    text: Bytes,
    value_at: usize,
    /// The value split into its members, once a path has descended into it. It then replaces the value in `text`.
    opened: Option<Box<JsonObject>>,
}

impl JsonNode {
    /// Parses a document; `None` if it is invalid.
    pub fn read(document: &Bytes) -> Option<JsonNode> {
        serde_json::from_slice::<IgnoredAny>(document).ok()?;
        Some(JsonNode::unnamed(document.clone()))
    }

    /// Serializes the value, including the whitespace around it.
    pub fn to_text(&self) -> Vec<u8> {
        let mut text = Vec::with_capacity(self.text.len());
        self.write_value(&mut text);
        text
    }

    /// Returns whether the JSON value is neither an object nor an array.
    pub fn is_scalar(&self) -> bool {
        !matches!(self.value(), [b'{' | b'[', ..])
    }

    fn unnamed(text: Bytes) -> JsonNode {
        JsonNode {
            name: None,
            text,
            value_at: 0,
            opened: None,
        }
    }

    /// Builds the node for an object member. `text` must be one member of a valid JSON document.
    fn named(text: Bytes) -> JsonNode {
        let start = text.iter().position(|byte| *byte == b'"').unwrap_or_default();
        let end = start + string_length(&text[start..]);
        let colon = text[end..].iter().position(|byte| *byte == b':');
        JsonNode {
            name: serde_json::from_slice(&text[start..end]).ok(),
            value_at: end + colon.map_or(0, |at| at + 1),
            ..JsonNode::unnamed(text)
        }
    }

    fn write_value(&self, out: &mut Vec<u8>) {
        match &self.opened {
            Some(opened) => opened.write_to(out),
            None => out.extend_from_slice(&self.text[self.value_at..]),
        }
    }

    fn is_object(&self) -> bool {
        self.value().starts_with(b"{")
    }

    fn has_name(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }

    /// Returns the original text of the value, without any changes that were made in `opened`.
    fn value(&self) -> &[u8] {
        self.text[self.value_at..].trim_ascii()
    }
}

/// The length of the JSON string at the start of `text`, including both quotes.
fn string_length(text: &[u8]) -> usize {
    let mut escaped = false;
    let end = text.iter().skip(1).position(|byte| {
        let ends = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        ends
    });
    end.map_or(text.len(), |at| at + 2)
}

fn member_text(name: &str, value: &[u8]) -> Vec<u8> {
    [Value::from(name).to_string().as_bytes(), b":", value].concat()
}

impl JsonObject {
    /// Parses a document; `None` if it is invalid or not an object.
    pub fn read(document: &Bytes) -> Option<JsonObject> {
        JsonNode::read(document)?
            .is_object()
            .then(|| JsonObject::split(document))
    }

    /// Splits `document`, which must be a valid JSON object or array, into its members.
    fn split(document: &Bytes) -> JsonObject {
        let start = document.len() - document.trim_ascii_start().len() + 1;
        let member = |text: Bytes| match document[start - 1] {
            b'{' => JsonNode::named(text),
            _ => JsonNode::unnamed(text),
        };
        let (mut at, mut member_at, mut depth) = (start, start, 1);
        let mut members = Vec::new();
        // The document is valid, so only brackets, commas and strings matter here.
        while depth > 0 {
            match document[at] {
                b'"' => at += string_length(&document[at..]) - 1,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b',' if depth == 1 => {
                    members.push(member(document.slice(member_at..at)));
                    member_at = at + 1;
                }
                _ => {}
            }
            at += 1;
        }
        let end = at - 1;
        if document[member_at..end].trim_ascii().is_empty() {
            member_at = end;
        } else {
            members.push(member(document.slice(member_at..end)));
        }
        let first_at = if members.is_empty() { member_at } else { start };
        JsonObject {
            before: document.slice(..first_at),
            members,
            after: document.slice(end..),
        }
    }

    /// Returns the raw JSON text of a member's value.
    pub fn value(&self, name: &str) -> Option<&[u8]> {
        self.member(name).map(JsonNode::value)
    }

    /// Finds a member by name. If the name is repeated, the last member is returned, as in most JSON parsers.
    fn member(&self, name: &str) -> Option<&JsonNode> {
        self.members.iter().rfind(|member| member.has_name(name))
    }

    pub fn members(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.members
            .iter()
            .filter_map(|member| Some((member.name.as_deref()?, member.value())))
    }

    pub fn remove(&mut self, name: &str) {
        self.members.retain(|member| !member.has_name(name));
    }

    pub fn rename(&mut self, old: &str, new: &str) {
        if let Some(value) = self.member(old).map(JsonNode::to_text) {
            self.put(old, new, &value);
        }
    }

    pub fn set(&mut self, name: &str, value: &Value) {
        self.put(name, name, value.to_string().as_bytes());
    }

    /// Writes the member `new` at the position of the last member named `old`, or at the end if there is none. All
    /// other members named `old` or `new` are removed.
    fn put(&mut self, old: &str, new: &str, value: &[u8]) {
        let position = self.members.iter().rposition(|member| member.has_name(old));
        let mut put = Some(JsonNode::named(member_text(new, value.trim_ascii()).into()));
        let mut members = Vec::with_capacity(self.members.len() + 1);
        for (at, member) in self.members.drain(..).enumerate() {
            if position == Some(at) {
                members.extend(put.take());
            } else if !member.has_name(old) && !member.has_name(new) {
                members.push(member);
            }
        }
        members.extend(put);
        self.members = members;
    }

    pub fn write(&self) -> Bytes {
        let mut text = Vec::new();
        self.write_to(&mut text);
        text.into()
    }

    fn write_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.before);
        for (at, member) in self.members.iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            out.extend_from_slice(&member.text[..member.value_at]);
            member.write_value(out);
        }
        out.extend_from_slice(&self.after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(document: &'static str, change: impl FnOnce(&mut JsonObject), expected: &str) {
        let mut object = JsonObject::read(&Bytes::from(document)).expect("an object");
        change(&mut object);
        assert_eq!(String::from_utf8_lossy(&object.write()), expected);
    }

    #[test]
    fn members_are_changed_by_name() {
        check(r#"{"a":1,"b":2,"a":3}"#, |o| o.remove("a"), r#"{"b":2}"#);
        check(r#"{"a":1,"b":2}"#, |o| o.rename("a", "b"), r#"{"b":1}"#);
        check(
            r#"{"a":1,"b":2}"#,
            |o| o.set("a", &json!("x")),
            r#"{"a":"x","b":2}"#,
        );
        check("{ }", |o| o.set("a\"", &json!(1)), r#"{ "a\"":1}"#);
        check(r#"{"a":1}"#, |o| o.remove("a"), "{}");
        check(r#"{"\u0061\"":1}"#, |o| o.remove("a\""), "{}");
    }

    #[test]
    fn members_that_are_not_changed_keep_their_bytes() {
        for document in [
            "{}",
            " { } ",
            r#"{"id":12345678901234567890123,"x":1.10,"y":1e400}"#,
            "\n{ \"z\" : [1, {\"a\": \"},]\\\\\"}],\n \"a\" : \"\\ud800 \\/\" }\n",
            r#"{"b":1,"a":2,"b":3}"#,
        ] {
            check(document, |o| o.remove("other"), document);
        }
        check(
            r#"{"id": 12345678901234567890123, "a": 1}"#,
            |o| o.rename("id", "number"),
            r#"{"number":12345678901234567890123, "a": 1}"#,
        );
    }

    #[test]
    fn only_valid_objects_are_parsed() {
        for document in ["", "[1]", "{", "{\"a\":1}x", "\"{\"", "{'a':1}"] {
            assert_eq!(JsonObject::read(&Bytes::from(document)), None, "{document}");
        }
    }
}
