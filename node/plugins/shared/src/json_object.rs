//! Editing of a JSON object. Members that are not changed keep their bytes.
//! Parsing and serializing the whole document would round long numbers, sort members and change their
//! spelling. So members are cut out of the text and joined again.

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;

#[derive(Debug, PartialEq)]
pub struct JsonObject {
    /// The text before the first member.
    before: Bytes,
    members: Vec<Member>,
    /// The text from the closing brace on.
    after: Bytes,
}

#[derive(Debug, PartialEq)]
struct Member {
    /// `None` if the name is not valid Unicode.
    name: Option<String>,
    /// Name, colon and value, with surrounding whitespace.
    text: Bytes,
    value_at: usize,
}

impl Member {
    /// `text` must be a member of a valid document.
    fn read(text: Bytes) -> Member {
        let start = text.iter().position(|byte| *byte == b'"').unwrap_or_default();
        let end = start + string_length(&text[start..]);
        let colon = text[end..].iter().position(|byte| *byte == b':');
        Member {
            name: serde_json::from_slice(&text[start..end]).ok(),
            value_at: end + colon.map_or(0, |at| at + 1),
            text,
        }
    }

    fn new(name: &str, value: &[u8]) -> Member {
        let mut text = Value::from(name).to_string().into_bytes();
        text.push(b':');
        let value_at = text.len();
        text.extend_from_slice(value);
        Member {
            name: Some(name.to_owned()),
            text: text.into(),
            value_at,
        }
    }

    fn has_name(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }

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

/// A list of what is there and one more value. Kong: only strings and lists keep what was there.
pub fn appended(there: Option<&[u8]>, value: &Value) -> Vec<u8> {
    let there: &[u8] = match there {
        Some([b'[', list @ .., b']']) => list.trim_ascii(),
        Some(text @ [b'"', ..]) => text,
        _ => b"",
    };
    let comma: &[u8] = if there.is_empty() { b"" } else { b"," };
    [b"[", there, comma, value.to_string().as_bytes(), b"]"].concat()
}

impl JsonObject {
    pub fn empty() -> JsonObject {
        JsonObject {
            before: Bytes::from_static(b"{"),
            members: Vec::new(),
            after: Bytes::from_static(b"}"),
        }
    }

    /// Parses a document; `None` if it is invalid or not an object.
    pub fn read(document: &Bytes) -> Option<JsonObject> {
        serde_json::from_slice::<IgnoredAny>(document).ok()?;
        let start = document.len() - document.trim_ascii_start().len() + 1;
        if document[start - 1] != b'{' {
            return None;
        }
        let (mut at, mut member_at, mut depth) = (start, start, 1);
        let mut members = Vec::new();
        // The document is valid, so only brackets, commas and strings matter here.
        while depth > 0 {
            match document[at] {
                b'"' => at += string_length(&document[at..]) - 1,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b',' if depth == 1 => {
                    members.push(document.slice(member_at..at));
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
            members.push(document.slice(member_at..end));
        }
        let first_at = if members.is_empty() { member_at } else { start };
        Some(JsonObject {
            before: document.slice(..first_at),
            members: members.into_iter().map(Member::read).collect(),
            after: document.slice(end..),
        })
    }

    /// The value of a member, as written. As in most parsers, the last of several counts.
    pub fn value(&self, name: &str) -> Option<&[u8]> {
        let member = self.members.iter().rfind(|member| member.has_name(name))?;
        Some(member.value())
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
        if let Some(value) = self.value(old).map(<[u8]>::to_vec) {
            self.put(old, new, &value);
        }
    }

    pub fn set(&mut self, name: &str, value: &Value) {
        self.put(name, name, value.to_string().as_bytes());
    }

    pub fn append(&mut self, name: &str, value: &Value) {
        let list = appended(self.value(name), value);
        self.put(name, name, &list);
    }

    /// Puts a member in the place of the last one called `old`, or at the end. Removes all others called
    /// `old` or `new`.
    fn put(&mut self, old: &str, new: &str, value: &[u8]) {
        let position = self.members.iter().rposition(|member| member.has_name(old));
        let mut put = Some(Member::new(new, value));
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
        let members: Vec<&[u8]> = self.members.iter().map(|member| &*member.text).collect();
        [&self.before, members.join(&b',').as_slice(), &self.after]
            .concat()
            .into()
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
    fn a_value_is_appended_to_strings_and_lists() {
        for (there, then) in [
            (r#"{"a":"x"}"#, r#"{"a":["x",2]}"#),
            (r#"{"a":[ 1.50 ]}"#, r#"{"a":[1.50,2]}"#),
            (r#"{"a":[]}"#, r#"{"a":[2]}"#),
            (r#"{"a":7}"#, r#"{"a":[2]}"#),
            ("{}", r#"{"a":[2]}"#),
        ] {
            check(there, |o| o.append("a", &json!(2)), then);
        }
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
