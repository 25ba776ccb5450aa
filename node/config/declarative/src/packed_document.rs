//! A parsed document whose collections are packed, that is, kept as JSON text. It takes about as much memory as its
//! source, whereas a tree of values takes up to ninety times as much. Its entities are parsed one at a time while it is
//! loaded.

use crate::{
    limits::{UNPACKED_ENTRIES_MAX, UNPACKED_OBJECTS_MAX},
    packed::{PackedLists, ValueCounts},
    text::{self, Format, ReadError, Reading},
};
use serde_json::Value;
use troop_schema::Record;

#[derive(Clone, Debug, PartialEq)]
pub struct PackedDocument {
    /// The top-level members. A list that is kept in `lists` appears here as an empty list.
    pub(crate) members: Record,
    pub(crate) lists: PackedLists,
}

impl PackedDocument {
    /// Parses a JSON or YAML text.
    ///
    /// # Errors
    /// Fails if the text has a syntax error, exceeds a limit or is not an object.
    pub fn from_text(text: &str) -> Result<Self, ReadError> {
        text::read_packed(text, Format::Either).and_then(PackedDocument::of)
    }

    /// Parses a JSON text without the clean-up that `from_text` applies first.
    ///
    /// # Errors
    /// Fails if the text has a syntax error, exceeds a limit or is not an object.
    pub fn from_json(json: &str) -> Result<Self, ReadError> {
        text::read_packed_json(json).and_then(PackedDocument::of)
    }

    /// Returns the top-level members. Lists that are kept as JSON text appear empty.
    pub fn members(&self) -> &Record {
        &self.members
    }

    /// Serializes the document without the members in `left_out`. The JSON has no spaces and sorted members, so equal
    /// documents give equal text.
    pub fn to_json_without(&self, left_out: &[&str]) -> String {
        let mut json = String::from("{");
        let members = self.members.iter();
        for (name, value) in members.filter(|(name, _)| !left_out.contains(&name.as_str())) {
            if json.len() > 1 {
                json.push(',');
            }
            json.push_str(&Value::from(name.as_str()).to_string());
            json.push(':');
            match self.lists.get(name) {
                Some(list) => list.write_json(&mut json),
                None => json.push_str(&value.to_string()),
            }
        }
        json.push('}');
        json
    }

    /// Builds the document from a parse result. Kong: an empty list is accepted as an empty object.
    fn of(reading: Reading) -> Result<Self, ReadError> {
        let members = match reading.value {
            Value::Object(members) => members,
            Value::Array(list) if list.is_empty() => Record::new(),
            _ => return Err(ReadError::NotAnObject),
        };
        Ok(PackedDocument {
            members,
            lists: reading.lists,
        })
    }

    /// Parses all top-level lists into values, except those for which `is_collection` returns true.
    pub(crate) fn unpack_others(&mut self, is_collection: impl Fn(&str) -> bool) -> Result<(), ReadError> {
        let others = self.lists.iter().filter(|(name, _)| !is_collection(name));
        let (names, counts): (Vec<String>, Vec<ValueCounts>) =
            others.map(|(name, list)| (name.clone(), list.counts)).unzip();
        if counts.iter().map(|counts| counts.objects).sum::<usize>() > UNPACKED_OBJECTS_MAX {
            return Err(ReadError::TooManyObjects);
        }
        if counts.iter().map(|counts| counts.entries).sum::<usize>() > UNPACKED_ENTRIES_MAX {
            return Err(ReadError::TooManyEntries);
        }
        names.iter().for_each(|name| self.unpack(name));
        Ok(())
    }

    pub(crate) fn unpack(&mut self, name: &str) {
        if let Some(list) = self.lists.remove(name) {
            self.members.insert(name.to_owned(), list.iter().collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_has_the_values_of_the_text() {
        for text in [
            r#"{"b": [{"y": "1\n2", "x": [{}]}, 5, []], "a": {"c": [1]}, "e": []}"#,
            r#"{"a": [1], "a": [2], "b": [1], "b": 2, "c": [1], "c": []}"#,
            "a: [1]\na: [2]\nb: [1]\nb: 2",
            "a: &list [{x: 1}]\nb: *list\nc: [&one {x: 2}, *one]",
            "a: [1]\n<<: [{a: [2], b: [3]}, {c: [4]}]\nc: [5]",
            "&all\na: [1]",
        ] {
            let packed = PackedDocument::from_text(text).unwrap();
            let whole = text::from_yaml(text).unwrap();
            assert_eq!(packed.to_json_without(&[]), whole.to_string(), "{text}");
        }
    }

    #[test]
    fn a_collection_takes_no_more_memory_than_its_text() {
        let count = UNPACKED_OBJECTS_MAX + 1;
        let json = format!(r#"{{"routes":[{}]}}"#, vec![r#"{"a":1}"#; count].join(","));
        for text in [json.clone(), format!("routes:\n{}", "- a: 1\n".repeat(count))] {
            let mut packed = PackedDocument::from_text(&text).unwrap();
            assert_eq!(packed.members()["routes"], json!([]));
            assert_eq!(packed.to_json_without(&[]), json);
            assert_eq!(packed.unpack_others(|name| name == "routes"), Ok(()));
            assert_eq!(packed.unpack_others(|_| false), Err(ReadError::TooManyObjects));
        }
    }

    #[test]
    fn too_many_entries_in_one_entity_or_outside_the_collections_are_refused() {
        let entries = vec!["1"; UNPACKED_ENTRIES_MAX + 1].join(",");
        let members =
            Vec::from_iter((0..UNPACKED_ENTRIES_MAX + 100).map(|n| format!(r#""{n}":1"#))).join(",");
        for text in [
            format!(r#"{{"routes":[{{"paths":[{entries}]}}]}}"#),
            format!(r#"{{"routes":[{{"headers":{{{members}}}}}]}}"#),
            format!("routes:\n- paths: [{entries}]"),
        ] {
            assert_eq!(
                PackedDocument::from_text(&text).err(),
                Some(ReadError::TooManyEntries)
            );
        }
        let mut packed = PackedDocument::from_text(&format!(r#"{{"other":[{entries}]}}"#)).unwrap();
        assert_eq!(packed.unpack_others(|_| false), Err(ReadError::TooManyEntries));
    }

    #[test]
    fn too_many_objects_in_one_entity_are_refused() {
        let objects = vec!["{}"; UNPACKED_OBJECTS_MAX].join(",");
        for text in [
            format!(r#"{{"services":[{{"routes":[{objects}]}}]}}"#),
            format!("services:\n- routes: [{objects}]"),
        ] {
            assert_eq!(PackedDocument::from_text(&text), Err(ReadError::TooManyObjects));
        }
    }
}
